"""How a live book is doing now. The terminal, the API, the health pages and messages all show one `BookStatus`."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, datetime
from decimal import Decimal
from typing import TYPE_CHECKING, Literal, NamedTuple

import msgspec

from quorum.ledger.money import ZERO, plain, total
from quorum.projection.state import MONEY_WORDS, BookState, Money, State, WorkingOrder
from quorum.schemas.base import NS_PER_S, venue_of
from quorum.schemas.events.decisions import HALTING, BreakerTripped
from quorum.schemas.events.operations import BookValue
from quorum.schemas.zones import utc_minute
from quorum.streams.transports.kafka.backlog import describe_input_backlog

if TYPE_CHECKING:  # they load numpy, without which the web server starts sooner
    from quorum.streams.ops.book_view import BookView
    from quorum.streams.ops.overview import Overview
OUT_OF_ORDER: frozenset[State] = frozenset({"stopped", "no worker", "behind", "no venue"})
MAX_NAMED_STALE_INSTRUMENTS = 3
MAX_DUST = Decimal("0.01")
"""Fraction of a position (0.01 is 1 %) that may be uncovered while its stops still count as covering all of it.

A fee paid in the base asset leaves a remainder below one lot, which no stop order can cover.
"""
StopLocation = Literal["none", "unknown", "simulated", "venue", "partly", "executor", "unconfirmed", "own"]
_STOP_WORDS: dict[StopLocation, str] = {
    "none": "no stop",
    "unknown": "stop unknown",
    "simulated": "stop {} (simulated)",
    "venue": "stop {} (at the venue)",
    "partly": "stop {} (partly at the venue)",
    "executor": "stop {} (NOT at the venue)",
    "unconfirmed": "stop {} (unconfirmed)",
    "own": "stop {} (your executor's)",
}


class HeldPosition(msgspec.Struct, frozen=True, kw_only=True):
    """An open position. Its price and its PnL are null beyond a book's first 20 positions."""

    instrument: str
    quantity: Decimal
    """The position's quantity; negative if short."""
    price: float | None
    priced_at: int | None
    unrealised_pnl: Decimal | None
    stops: tuple[Decimal, ...]
    """The prices of its stops, lowest first. Each entry may have its own."""
    stop_kept: StopLocation
    """Where the position's stops are kept.

    `venue`: stop orders for the whole position rest at the venue. `executor`: no stop rests there, so the stops work
    only while Quorum's executor runs. `unconfirmed`: that executor is missing or has a problem. `own`: the stops were
    sent to the user's own executor.
    """
    stop_text: str
    """The stop prices and where they are kept, in words, such as "stop 95 (at the venue)"."""


class BookStatus(msgspec.Struct, frozen=True, kw_only=True):
    """How a live book is doing at `now`. Times are in ns, amounts in the book's currency, and null means unknown."""

    book: str
    now: int
    state: State
    is_alarming: bool
    """Whether something is broken, so that a person should look."""
    reason: str
    """What is broken, what has halted the book, or until when the market is closed; otherwise empty."""
    money: Money
    """The kind of money at stake.

    `real`: a real account. `paper`: the simulated exchange. `play`: a testnet or a broker's paper account. `unknown`:
    your own executor, which may trade real money.
    """
    money_text: str
    """The same in words and with the venues, such as "paper" or "REAL MONEY at kraken"."""
    venues: tuple[str, ...]
    """The venues at which the book has an account; empty for paper trading."""
    currency: str
    equity: Decimal | None
    """Cash plus positions at the latest prices that the desk has seen, including quotes and trades between bars."""
    pnl: Decimal | None
    pnl_today: Decimal | None
    """Profit or loss since midnight UTC, after fees."""
    priced_at: int | None
    """Time in ns of the stalest price among the book's positions or, if it has none, among its instruments."""
    price_age_s: float | None
    stale: tuple[str, ...]
    """Instruments that have no current price although their market is open; at most 20."""
    opens_at: int | None
    """If all of the book's markets are closed, the time in ns at which the first one opens; otherwise null."""
    holdings: list[HeldPosition]
    positions_known: bool
    """False if the positions shown may not be the desk's, as after a loss of `portfolio`."""
    lag: int | None
    """Number of journal records that the desk has not processed."""
    unread_inputs: dict[str, int]
    """By input topic on Kafka, the number of offsets that the book's sequencer has not read, if there are any."""
    late_roles: list[Literal["sequencer", "desk", "strategy", "executor"]]
    """The roles that are missing or cannot keep up."""
    manual: tuple[str, ...]
    """Instruments that the strategy leaves alone because of a manual trade; at most 20."""
    locked: tuple[str, ...]
    """Flat instruments in which a side waits for a new signal, or for the command `unlock`; at most 20."""

    @property
    def equity_text(self) -> str:
        """Equity, today's PnL and the age of the prices behind them."""
        equity = "unknown" if self.equity is None else f"{self.equity:,.2f} {self.currency}"
        today = "" if self.pnl_today is None else f", today {self.pnl_today:+,.2f}"
        age = f"prices {age_text(self.now - self.priced_at)} old" if self.priced_at else "no price yet"
        return f"equity {equity}{today}, {age}"

    def lines(self) -> list[str]:
        """Return the status as short lines of plain text."""
        lines = [f"{self.book}: {self.state}, {self.money_text}"]
        if self.reason:
            lines.append(self.reason)
        lines.append(self.equity_text)

        for position in self.holdings:
            price_and_pnl = ""
            if position.price is not None:
                price_and_pnl = f" at {position.price:,.8g} ({position.unrealised_pnl:+,.2f})"
            lines.append(f"{position.quantity:f} {position.instrument}{price_and_pnl}, {position.stop_text}")

        if not self.positions_known:
            lines.append("positions unknown; check them at the venue")
        elif not self.holdings:
            lines.append("no positions")
        return lines


def status_of(view: BookView, now: int, timeline_state: BookState | None = None) -> BookStatus:
    """Return a book's status at `now`.

    A timeline is a book's history, which can be queried at any journal record. A caller that tracks commands, breakers
    and orders in one, instead of in `view`, passes its newest state.
    """
    state = view.state(now, timeline_state.status if timeline_state else None)
    breaker_trips = timeline_state.breakers if timeline_state else view.projection.breakers.values()
    orders = timeline_state.orders if timeline_state else view.projection.working_orders(view.tick_sizes)

    valuation = view.valuation
    equity_mark = view.equity_mark
    priced_at = valuation.priced_at if valuation else 0

    problems = _problems_of(view, state, breaker_trips, now)

    # A timeline has only the positions that follow from the events that were read, so those must be complete too.
    are_positions_known = view.projection_has_all_positions if timeline_state else view.knows_positions

    at_venues = f" at {', '.join(view.accounts)}" if view.accounts else ""
    return BookStatus(
        book=view.book,
        now=now,
        state=state,
        is_alarming=problems.is_alarming,
        reason=problems.reason,
        money=view.money_kind,
        money_text=MONEY_WORDS[view.money_kind] + at_venues,
        venues=view.accounts,
        currency=view.currency,
        equity=equity_mark.equity if equity_mark else None,
        pnl=equity_mark.profit if equity_mark else None,
        pnl_today=timeline_state.pnl_today if timeline_state else view.profit_today(now),
        priced_at=priced_at or None,
        price_age_s=round((now - priced_at) / NS_PER_S, 3) if priced_at else None,
        stale=problems.stale_instruments,
        opens_at=valuation.opens_at if valuation and valuation.opens_at > now else None,
        holdings=_positions_with_stops(view, orders, now),
        positions_known=are_positions_known,
        lag=view.lag,
        unread_inputs=view.backlog.unread_inputs,
        late_roles=view.late_roles(state, now),
        manual=view.manually_traded_instruments,
        locked=view.instruments_awaiting_new_signal,
    )


class _Problems(NamedTuple):
    """What keeps a book from trading normally, as its `BookStatus` shows it."""

    is_alarming: bool
    reason: str
    stale_instruments: tuple[str, ...]


def _problems_of(view: BookView, state: State, breaker_trips: Iterable[BreakerTripped], now: int) -> _Problems:
    """Return what is broken or halted in a book. A halt or a closed market alone is explained, but is not alarming."""
    valuation = view.valuation

    # A book that no longer trades needs no prices, so their lack is no problem.
    stale_instruments: tuple[str, ...] = ()
    withheld_price_reasons: list[str] = []
    price_remark = ""
    if valuation and state not in ("killed", "retired"):
        stale_instruments = valuation.stale
        withheld_price_reasons = view.withheld_price_reasons
        price_remark = describe_missing_prices(valuation)

    # A halt is mentioned even if another state takes precedence over it.
    is_halted = state == "halted" or (bool(view.halts) and state != "retired")
    halt_remark = _describe_halt(breaker_trips, view.halts) if is_halted else ""
    blocked_partitions = "" if state == "retired" else view.blocked_partitions_message
    is_out_of_order = state in OUT_OF_ORDER
    if is_out_of_order:
        remarks = [blocked_partitions, _why_out_of_order(view, state, now), halt_remark]
    else:
        remarks = [blocked_partitions, halt_remark, *withheld_price_reasons, price_remark]

    return _Problems(
        is_alarming=is_out_of_order or bool(stale_instruments or blocked_partitions or withheld_price_reasons),
        reason="; ".join(remark for remark in remarks if remark),
        stale_instruments=stale_instruments,
    )


def _positions_with_stops(view: BookView, orders: Sequence[WorkingOrder], now: int) -> list[HeldPosition]:
    """Return each open position of a book with its price, its PnL and the stops among the working `orders`."""
    position_values = view.valuation.positions if view.valuation else ()
    value_by_instrument = {value.instrument: value for value in position_values}
    stops_by_instrument = stops_of(orders)

    # If the desk has more orders than were read, a position that seems to have no stop may have one.
    has_unread_orders = view.reported_order_count > len(orders)
    location_without_stops: StopLocation = "unknown" if has_unread_orders else "none"

    positions = []
    for instrument, quantity in view.positions.items():
        value = value_by_instrument.get(instrument)
        stops = stops_by_instrument.get(instrument, [])
        stop_levels = tuple(sorted({plain(stop.level) for stop in stops if stop.level}))
        stop_location = _stop_location(view, stops, quantity, now) if stops else location_without_stops
        positions.append(
            HeldPosition(
                instrument=instrument,
                quantity=quantity,
                price=value.price if value else None,
                priced_at=value.priced_at if value else None,
                unrealised_pnl=value.unrealised_pnl if value else None,
                stops=stop_levels,
                stop_kept=stop_location,
                stop_text=_STOP_WORDS[stop_location].format(", ".join(f"{level:f}" for level in stop_levels)),
            )
        )
    return positions


def stops_of(orders: Sequence[WorkingOrder]) -> dict[str, list[WorkingOrder]]:
    """Return the stop orders that protect a position now, by instrument."""
    unfilled_order_ids = {working.order.id for working in orders if not working.filled}
    stops = defaultdict(list)
    for working in orders:
        if working.order.role != "stop" or not working.level or working.is_canceling:
            continue

        # A stop is sent together with its entry, and protects nothing until that begins to fill.
        entry_id = working.order.protects
        if entry_id not in unfilled_order_ids:
            stops[working.order.instrument].append(working)
    return stops


def _stop_location(view: BookView, stops: Sequence[WorkingOrder], position: Decimal, now: int) -> StopLocation:
    """Return where the stops of one position are kept, which decides whether they work while Quorum is down."""
    if view.money_kind == "paper":
        return "simulated"
    instrument = stops[0].order.instrument
    if view.has_settings and venue_of(instrument) not in view.quorum_executor_venues:
        return "own"

    # `resting` is the quantity that rests at the venue as a stop order; None until the executor has said so.
    if stops[0].resting is None:
        return "unconfirmed"
    resting_quantity = total(stop.resting or ZERO for stop in stops)
    if resting_quantity == 0:
        return "executor"

    # Without a healthy executor, nobody would report that the stop orders have left the venue.
    if view.is_down or any(view.venue_problems(now, with_entry_bans=False)):
        return "unconfirmed"

    # A fee paid in the base asset leaves a remainder below one lot, which no stop order can cover.
    uncovered_quantity = position.copy_abs() - resting_quantity
    dust_quantity = min(view.lot_sizes.get(instrument, ZERO), resting_quantity * MAX_DUST)
    is_covered = uncovered_quantity <= ZERO or uncovered_quantity < dust_quantity
    return "venue" if is_covered else "partly"


def status_json(overview: Overview, now: int, *, retired: bool = False) -> dict[str, object]:
    """Return the state of all books for JSON: money as decimal strings, times in ns, `null` if unknown."""
    views = overview.sorted_views(retired=retired)
    return {
        "now": now,
        "books": [_book_json(view, now, is_partial=overview.is_partly_read(view.book)) for view in views],
    }


def _book_json(view: BookView, now: int, *, is_partial: bool) -> dict[str, object]:
    """Return one book's object in the JSON of `quorum status`. `is_partial` says that old records were not read."""
    breakers = breakers_of(view)
    return {
        **msgspec.to_builtins(status_of(view, now)),
        "instruments": view.instruments,
        "command": view.commanded_status,
        "stopped": view.stop_reason,
        "pending_commands": msgspec.to_builtins(view.pending_commands),
        "seq": view.seq,
        "journal_seq": view.journal_seq,
        "entry_at": view.desk_time or None,  # the time of the last processed journal record, not of an order
        "age_s": round((now - view.desk_time) / NS_PER_S, 3) if view.desk_time else None,
        "equity_at": view.equity_mark.at if view.equity_mark else None,
        "cash": None if view.cash is None else str(view.cash),
        "positions": {instrument: str(position) for instrument, position in view.positions.items()},
        "breakers": {name: trip.until for name, trip in breakers.items()},
        "breaker_responses": {name: trip.response for name, trip in breakers.items()},
        "orders": msgspec.to_builtins([working.order for working in view.projection.orders.values()]),
        "confirmations": msgspec.to_builtins(view.open_confirmations(now)),
        "alert": msgspec.to_builtins(view.current_alert),
        "partial": is_partial,
    }


def _why_out_of_order(view: BookView, state: State, now: int) -> str:
    """Return why a book is in one of the states `OUT_OF_ORDER` at `now`, and what to do about it."""
    if state == "stopped":
        reason = f"stopped, {view.stop_reason}"
    elif view.missing_topics:
        reason = f"restore {', '.join(sorted(view.missing_topics))} before you start any worker"
    elif state == "no worker":
        reason = _why_no_worker(view)
    elif state == "behind":
        reason = _why_behind(view, now)
    else:
        reason = "; ".join(view.venue_problems(now))

    # These states take precedence over "paused" and "killed", so the reason has to mention such a command.
    operator_action = "killed" if view.commanded_status == "closing" else view.commanded_status
    return f"{reason}; an operator has {operator_action} it" if operator_action else reason


def _why_behind(view: BookView, now: int) -> str:
    """Return which of a book's sequencer and desk is behind, and by how much."""
    backlog = view.backlog
    if not backlog.are_inputs_late:
        return _describe_desk_lag(view, now)

    reason = describe_input_backlog(backlog.unread_inputs, backlog.slow_desks)
    return f"{reason}; {_describe_desk_lag(view, now)}" if backlog.is_desk_late else reason


def _describe_desk_lag(view: BookView, now: int) -> str:
    """Return how far a book's desk is behind its journal."""
    if view.lag is None:
        return "no desk has read its journal recently; start one, or wait until it catches up"
    return f"the desk is {age_text(now - view.desk_time)} and {view.lag:,} records behind, or not running"


def _describe_halt(trips: Iterable[BreakerTripped], alert_by_breaker: Mapping[str, str]) -> str:
    """Return which breakers halt a book, how that ends, and why."""
    # An end time of 0 means that an operator must resume the book. That is assumed if the trip is too old to be read.
    ends_at_by_breaker = dict.fromkeys(alert_by_breaker, 0)
    for trip in trips:
        if trip.response in HALTING:
            ends_at_by_breaker[trip.rule] = trip.until
    ending = "waits for an operator" if 0 in ends_at_by_breaker.values() else "ends by itself"

    sentence = f"the halt by {', '.join(sorted(ends_at_by_breaker))} {ending}"
    causes = "; ".join(alert for alert in alert_by_breaker.values() if alert)
    return f"{sentence} ({causes})" if causes else sentence


def describe_missing_prices(valuation: BookValue | None) -> str:
    """Return which prices a book lacks, or when its market opens; empty if it has all prices."""
    if valuation is None:
        return ""

    if valuation.stale:
        instruments = ", ".join(valuation.stale[:MAX_NAMED_STALE_INSTRUMENTS])
        unnamed_count = valuation.stale_count - MAX_NAMED_STALE_INSTRUMENTS
        if unnamed_count > 0:
            instruments += f" and {unnamed_count:,} more"
        has_had_price = valuation.priced_at != 0
        problem = f"no current price of {instruments}" if has_had_price else f"no price of {instruments} has come yet"
        return f"{problem}; if this lasts, see docs/runbook.md#stale-data"

    is_market_closed = valuation.opens_at != 0
    if is_market_closed:
        opening = datetime.fromtimestamp(valuation.opens_at // NS_PER_S, UTC)
        return f"the market opens on {opening:%a %Y-%m-%d at %H:%M} UTC"
    return ""


def _why_no_worker(view: BookView) -> str:
    """Return why nothing is written to a book's journal, and what the operator should do."""
    if view.is_down:
        command_line = view.continues_with or f"quorum {'live' if view.accounts else 'paper'} BOOK.yaml"
        return f"its process is not running; continue it with `{command_line}`"
    if view.journal_seq is None and view.seq:
        return (
            f"its journal is missing, although a desk had reached record {view.seq:,}; see docs/runbook.md#lost-topic"
        )
    if view.journal_seq is None:
        return "no sequencer has started its journal; start `quorum live` or a sequencer"

    # Other books may write to the same journal partition, so the time of a desk without a backlog is more exact.
    is_desk_caught_up = view.lag == 0 and view.desk_time != 0
    last_record_at = view.desk_time if is_desk_caught_up else view.journal_written_at

    # A time, because a screen reader would repeat the page's alarm whenever an age in it changes.
    remedy = "start `quorum paper` or `quorum live`, or see in its log why it cannot write"
    return f"no clock entry since {utc_minute(last_record_at)}; {remedy}"


def age_text(age_ns: int) -> str:
    """Format an age, such as "2m 5s". A negative one is marked as ahead of this machine's clock."""
    total_seconds = abs(age_ns) / NS_PER_S
    if total_seconds < 1:
        return f"{total_seconds:.1f}s"

    minutes, seconds = divmod(int(total_seconds), 60)
    hours, minutes = divmod(minutes, 60)
    if hours > 0:
        text = f"{hours}h {minutes}m"
    elif minutes > 0:
        text = f"{minutes}m {seconds}s"
    else:
        text = f"{seconds}s"
    return f"{text} ahead" if age_ns < 0 else text


def breakers_of(view: BookView) -> dict[str, BreakerTripped]:
    """Return a book's open breakers, sorted and named as `drawdown` or `flash_move INSTRUMENT`."""
    trips = {}
    for (breaker, book_or_instrument), trip in sorted(view.projection.breakers.items()):
        label = breaker if book_or_instrument == view.book else f"{breaker} {book_or_instrument}"
        trips[label] = trip
    return trips
