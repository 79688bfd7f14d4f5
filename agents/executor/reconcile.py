"""Compares the book with the venue: orders, trades and funding are read first, then positions and the balance.

These reads are not one snapshot, so a trade between two of them looks like a difference. A difference counts once two
rounds in a row have found it with the same figures. It is reported, and never corrected by a made-up fill.
"""

from __future__ import annotations

from collections.abc import Iterator
from decimal import Decimal

from quorum.agents.executor.ledger import margined_cost, report, write
from quorum.agents.executor.messages import Command, ReadFunding, ReadHoldings, ReadOrders, ReadTrades
from quorum.agents.executor.state import (
    MAX_FAILURES,
    MAX_UNPLACED,
    OVERLAP_NS,
    POLL_NS,
    RECONCILE_NS,
    WATCH_NS,
    Difference,
    Line,
    State,
)
from quorum.agents.rules.money import ZERO, floor_to_step, plain, total
from quorum.schemas.base import NS_PER_DAY, NS_PER_S, derived_id
from quorum.schemas.events.placements import AccountReconciled
from quorum.schemas.venue import Holdings

BALANCE_TOLERANCE = Decimal("0.0001")
"""Share of the account by which the balance may drift in a day, since venues round amounts in their own ways."""


def reads(state: State) -> list[Command]:
    """Return the reads of one round."""
    commands: list[Command] = [ReadOrders()]
    for key, line in state.lines.items():
        if line.opened_at:
            commands.append(ReadTrades(key, line.trades_until - OVERLAP_NS))
            if line.market.kind == "perpetual":
                commands.append(ReadFunding(key, line.funding_until - OVERLAP_NS))
    return [*commands, ReadHoldings()]


def on_holdings(state: State, holdings: Holdings) -> None:
    """End a round: report what differs for the second time, and record where book and venue agree."""
    found = list(state.foreign_orders)
    for line in state.lines.values():
        found += [*_stuck(state, line), *_position(state, line, holdings)]
    balance = None if found else _comparable_balance(state, holdings)
    drift = None if balance is None else _drift(state, balance)
    state.differences = {each: state.differences.get(each, 0) + 1 for each in ([drift] if drift else found)}
    confirmed = [each for each, count in state.differences.items() if count == 2]  # noqa: PLR2004
    for each in confirmed:
        report(state, each)
    if drift in confirmed:  # a deposit is reported once; the new balance is then the reference
        state.differences, state.balance = {}, None
    for key, line in () if state.differences else state.lines.items():
        is_due = state.now - line.agreed_at >= NS_PER_DAY or (state.balance is None and balance is not None)
        if is_due and _is_comparable(line):
            name = derived_id(key, f"{state.book}/reconciled", state.now)
            write(state, AccountReconciled, name, key, line.trades_until, balance=balance)
    state.reconciled_at = state.now
    state.reconcile_at = state.now + (POLL_NS if 1 in state.differences.values() else RECONCILE_NS)
    if any(not (line.is_confirmed or line.may_close) for line in state.lines.values() if line.market.kind != "spot"):
        state.reconcile_at = state.now + WATCH_NS  # a stop may be waiting


def _is_comparable(line: Line) -> bool:
    return line.is_steady or not line.opened_at


def _position(state: State, line: Line, holdings: Holdings) -> Iterator[Difference]:
    key = line.market.instrument
    held = holdings.positions.get(key, ZERO) - state.account.other_holdings.get(key, ZERO)
    line.is_confirmed |= (held - line.position) * line.position >= ZERO
    if not _is_comparable(line):  # no news either way, so what has been reported stands
        yield from (
            d for d, count in state.differences.items() if (d.kind, d.instrument) == ("position", key) and count > 1
        )
        return
    spare = line.dust + line.market.lot_size if line.market.kind == "spot" else ZERO
    if held == line.position or line.position < held < line.position + spare:  # dust may stay or be swept
        line.shortfall = ZERO
        return
    advice = (
        "Look for a transfer in the venue's history and undo it, or correct `other_holdings` of the account."
        " A manual trade does not help, because the book records it too."
        if line.opened_at
        else "Close it at the venue, or list it under `other_holdings` of the account."
        " A book with paper fills needs a new name."
    )
    found = Difference("position", key, f"the book holds {plain(line.position)}, the venue {plain(held)}", advice)
    if found in state.differences:
        line.is_confirmed = True
        line.shortfall = max(line.position - held if line.position > ZERO else held - line.position, ZERO)
    yield found


def _stuck(state: State, line: Line) -> Iterator[Difference]:
    key, long_ago = line.market.instrument, state.now - line.market.in_flight_s * NS_PER_S
    for name, placed in line.live.items():
        listed = (each.trade for each in line.unbooked.values())  # they wait behind a trade whose order is unknown
        waiting = total(trade.quantity for trade in listed if trade.venue_order in placed.venue_orders)
        if placed.reported > placed.booked + waiting and (placed.changed_at < long_ago or state.is_read_only):
            text = f"order {name} has filled {plain(placed.reported)}, but its trades add up to {plain(placed.booked)}"
            advice = "Check the position and its stop at the venue now, then see Missing trades in docs/executor.md."
            yield Difference("trades", key, text, advice)
        elif placed.status in ("sent", "canceling") and placed.changed_at < long_ago - RECONCILE_NS:
            text = f"the venue does not say what became of order {name}"
            yield Difference("order", key, text, "Cancel it at the venue, and check that the position has a stop.")
    for order in line.orders.values():
        if order.is_triggered and order.failures >= MAX_FAILURES and line.position:
            text = f"the venue refuses to close the position for its {order.role}"
            yield Difference("stop", key, text, "Close the position at the venue now; the book records that trade.")
        elif (
            order.unplaced >= MAX_UNPLACED and line.position and (order.is_triggered or order.role in ("stop", "exit"))
        ):
            advice = "Protect or close the position at the venue now, and check that the account may still trade."
            yield Difference("stop", key, f"the venue answers, but does not take the {order.role}", advice)


def _comparable_balance(state: State, holdings: Holdings) -> Decimal | None:
    """Return the balance, unless it is in motion. Brokers settle open positions in ways that no ledger here shows."""
    lines = list(state.lines.values())
    if all(_is_comparable(line) and not (line.position and line.market.kind in ("margin", "future")) for line in lines):
        return plain(holdings.balances.get(lines[0].market.quote, ZERO))
    return None


def _drift(state: State, balance: Decimal) -> Difference | None:
    if state.balance is None:
        return None
    expected, market = state.balance + margined_cost(state), next(iter(state.lines.values())).market
    size = max(abs(expected), *(abs(line.cost) for line in state.lines.values()))
    if abs(balance - expected) <= size * BALANCE_TOLERANCE:
        return None
    text = f"the balance is {balance} {market.quote}, but the book's trades lead to {plain(expected)}"
    advice = "Look for a transfer, interest or a charge at the venue. Change the book's `cash` if it should count."
    return Difference("balance", market.instrument, text, advice)


def unprotected(line: Line) -> Decimal:
    """Return the whole lots of a position for which no stop is known to rest, as after a trade by hand."""
    resting = total(each.left for each in line.live.values() if each.order.role == "stop" and each.status == "open")
    return plain(floor_to_step(max(abs(line.position) - resting, ZERO), line.market.lot_size))
