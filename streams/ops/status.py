"""How a live book is doing now. The terminal, the API, the health pages and messages all show one `BookStatus`."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, datetime
from decimal import Decimal
from typing import TYPE_CHECKING, Literal

import msgspec

from quorum.ledger.money import ZERO, plain, total
from quorum.projection.state import MONEY_WORDS, BookState, Money, State, WorkingOrder
from quorum.schemas.base import NS_PER_S, venue_of
from quorum.schemas.events.decisions import HALTING, BreakerTripped
from quorum.schemas.events.operations import BookValue

if TYPE_CHECKING:  # they load numpy, without which the web server starts sooner
    from quorum.streams.ops.book_view import BookView
    from quorum.streams.ops.overview import Overview
OUT_OF_ORDER: frozenset[State] = frozenset({"stopped", "no worker", "behind", "no venue"})
NAMED_STALE = 3
MAX_DUST = Decimal("0.01")
"""Fraction of a position (0.01 is 1 %) that may be uncovered while its stops still count as covering all of it.

A fee paid in the base asset leaves a remainder below one lot, which no stop order can cover.
"""
StopKept = Literal["none", "unknown", "simulated", "venue", "partly", "executor", "unconfirmed", "own"]
_STOP_WORDS: dict[StopKept, str] = {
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
    stop_kept: StopKept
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
        lines = [f"{self.book}: {self.state}, {self.money_text}", *filter(None, [self.reason]), self.equity_text]
        for held in self.holdings:
            worth = "" if held.price is None else f" at {held.price:,.8g} ({held.unrealised_pnl:+,.2f})"
            lines.append(f"{held.quantity:f} {held.instrument}{worth}, {held.stop_text}")
        if not self.positions_known:
            return [*lines, "positions unknown; check them at the venue"]
        return lines if self.holdings else [*lines, "no positions"]


def status_of(view: BookView, now: int, logged: BookState | None = None) -> BookStatus:
    """Return a book's status at `now`, in ns.

    A caller that tracks commands, breakers and orders in a timeline, instead of in `view`, passes that timeline's
    newest state as `logged`.
    """
    state = view.state(now, logged.status if logged else None)
    value = view.valuation
    mark = view.mark
    priced_at = value.priced_at if value else 0
    needed = None if state in ("killed", "retired") else value  # such a book needs no prices
    stale = needed.stale if needed else ()
    held_back = view.held_back if needed else []
    trips = logged.breakers if logged else view.projection.breakers.values()
    blocked = "" if state == "retired" else view.blocked
    halt = _about_halt(trips, view.halts) if state == "halted" or (view.halts and state != "retired") else ""
    if state in OUT_OF_ORDER:
        remarks = [blocked, _about_workers(view, state, now), halt]
    else:
        remarks = [blocked, halt, *held_back, about_prices(needed)]
    return BookStatus(
        book=view.book,
        now=now,
        state=state,
        is_alarming=state in OUT_OF_ORDER or bool(stale or blocked or held_back),
        reason="; ".join(filter(None, remarks)),
        money=view.money,
        money_text=MONEY_WORDS[view.money] + (f" at {', '.join(view.accounts)}" if view.accounts else ""),
        venues=view.accounts,
        currency=view.currency,
        equity=mark.equity if mark else None,
        pnl=mark.profit if mark else None,
        pnl_today=logged.pnl_today if logged else view.profit_today(now),
        priced_at=priced_at or None,
        price_age_s=round((now - priced_at) / NS_PER_S, 3) if priced_at else None,
        stale=stale,
        opens_at=value.opens_at if value and value.opens_at > now else None,
        holdings=_holdings(view, logged.orders if logged else view.projection.working_orders(view.ticks), now),
        positions_known=view.projects_positions if logged else view.knows_positions,
        lag=view.lag,
        manual=view.manual,
        locked=view.locked,
    )


def _holdings(view: BookView, orders: Sequence[WorkingOrder], now: int) -> list[HeldPosition]:
    values = {each.instrument: each for each in view.valuation.positions} if view.valuation else {}
    stops = stops_of(orders)
    holdings = []
    without: StopKept = "unknown" if view.desk_orders > len(orders) else "none"
    for name, quantity in view.positions.items():
        value = values.get(name)
        own = stops.get(name, [])
        levels = tuple(sorted({plain(each.level) for each in own if each.level}))
        kept = _stop_kept(view, own, quantity, now) if own else without
        holdings.append(
            HeldPosition(
                instrument=name,
                quantity=quantity,
                price=value.price if value else None,
                priced_at=value.priced_at if value else None,
                unrealised_pnl=value.unrealised_pnl if value else None,
                stops=levels,
                stop_kept=kept,
                stop_text=_STOP_WORDS[kept].format(", ".join(f"{each:f}" for each in levels)),
            )
        )
    return holdings


def stops_of(orders: Sequence[WorkingOrder]) -> dict[str, list[WorkingOrder]]:
    """Return the stops by instrument, without those whose entries have not begun to fill."""
    unfilled = {each.order.id for each in orders if not each.filled}
    stops = defaultdict(list)
    for each in orders:
        if each.order.role == "stop" and each.level and not each.is_canceling and each.order.protects not in unfilled:
            stops[each.order.instrument].append(each)
    return stops


def _stop_kept(view: BookView, stops: Sequence[WorkingOrder], quantity: Decimal, now: int) -> StopKept:
    if view.money == "paper":
        return "simulated"
    venue = venue_of(stops[0].order.instrument)
    if view.has_settings and venue not in view.reporting:
        return "own"
    if stops[0].resting is None:
        return "unconfirmed"
    if not (resting := total(each.resting or ZERO for each in stops)):
        return "executor"
    if view.is_down or any(view.venue_problems(now, bans=False)):
        return "unconfirmed"
    bare = quantity.copy_abs() - resting
    dust = min(view.lot_sizes.get(stops[0].order.instrument, ZERO), resting * MAX_DUST)
    return "venue" if bare <= ZERO or bare < dust else "partly"


def document(overview: Overview, now: int, *, retired: bool = False) -> dict[str, object]:
    """Return the state of all books for JSON: money as decimal strings, times in ns, `null` if unknown."""
    return {"now": now, "books": [_book(overview, view, now) for view in overview.in_order(retired=retired)]}


def _book(overview: Overview, view: BookView, now: int) -> dict[str, object]:
    projection = view.projection
    breakers = breakers_of(view)
    return {
        **msgspec.to_builtins(status_of(view, now)),
        "instruments": view.instruments,
        "command": view.command,
        "stopped": view.stopped,
        "pending_commands": msgspec.to_builtins(view.pending_commands),
        "seq": view.seq,
        "journal_seq": view.journal_seq,
        "entry_at": view.entry_at or None,
        "age_s": round((now - view.entry_at) / NS_PER_S, 3) if view.entry_at else None,
        "equity_at": view.mark.at if view.mark else None,
        "cash": None if view.cash is None else str(view.cash),
        "positions": {name: str(quantity) for name, quantity in view.positions.items()},
        "breakers": {name: trip.until for name, trip in breakers.items()},
        "breaker_responses": {name: trip.response for name, trip in breakers.items()},
        "orders": msgspec.to_builtins([each.order for each in projection.orders.values()]),
        "confirmations": msgspec.to_builtins(view.waiting(now)),
        "alert": msgspec.to_builtins(view.current_alert),
        "partial": overview.partial_of(view.book),
    }


def _about_workers(view: BookView, state: State, now: int) -> str:
    """Return why a book is out of order at `now`, with any operator's command that its state hides."""
    command = "killed" if view.command == "closing" else view.command
    asked = f"; an operator has {command} it" if command else ""
    match state:
        case "stopped":
            return f"stopped, {view.stopped}{asked}"
        case "no worker" | "behind" | "no venue" if view.missing_topics:
            return f"restore {', '.join(sorted(view.missing_topics))} before you start any worker{asked}"
        case "no worker":
            return f"{_why_no_worker(view, now)}{asked}"
        case "behind" if view.lag is None:
            return f"no desk has read its journal recently; start one, or wait until it catches up{asked}"
        case "behind":
            return f"the desk is {age_text(now - view.entry_at)} and {view.lag:,} records behind, or not running{asked}"
        case _:
            return "; ".join(view.venue_problems(now)) + asked


def _about_halt(trips: Iterable[BreakerTripped], alerts: Mapping[str, str]) -> str:
    """Return which breakers halt a book, how that ends, and why. `alerts` has the texts of their alerts."""
    until = dict.fromkeys(alerts, 0) | {each.rule: each.until for each in trips if each.response in HALTING}
    end = "ends by itself" if all(until.values()) else "waits for an operator"
    causes = "; ".join(filter(None, alerts.values()))
    return f"the halt by {', '.join(sorted(until))} {end}" + (causes and f" ({causes})")


def about_prices(value: BookValue | None) -> str:
    """Return which prices a book lacks, or when its market opens; empty if it has all."""
    if value and value.stale:
        more = f" and {value.stale_count - NAMED_STALE:,} more" if value.stale_count > NAMED_STALE else ""
        names = ", ".join(value.stale[:NAMED_STALE]) + more
        lack = f"no current price of {names}" if value.priced_at else f"no price of {names} has come yet"
        return f"{lack}; if this lasts, see docs/runbook.md#stale-data"
    if value and value.opens_at:
        return f"the market opens on {datetime.fromtimestamp(value.opens_at // NS_PER_S, UTC):%a %Y-%m-%d at %H:%M} UTC"
    return ""


def _why_no_worker(view: BookView, now: int) -> str:
    if view.is_down:
        command = view.continues_with or f"quorum {'live' if view.accounts else 'paper'} BOOK.yaml"
        return f"its process is not running; continue it with `{command}`"
    if view.journal_seq is None and view.seq:
        return (
            f"its journal is missing, although a desk had reached record {view.seq:,}; see docs/runbook.md#lost-topic"
        )
    if view.journal_seq is None:
        return "no sequencer has started its journal; start `quorum live` or a sequencer"
    silent = age_text(now - (view.entry_at if view.lag == 0 and view.entry_at else view.journal_at))
    return f"no clock entry for {silent}; start `quorum paper` or `quorum live`, or see in its log why it cannot write"


def age_text(ns: int) -> str:
    """Format a duration; a negative one is marked as ahead of this machine's clock."""
    seconds = abs(ns) / NS_PER_S
    if seconds < 1:
        return f"{seconds:.1f}s"
    minutes, rest = divmod(int(seconds), 60)
    hours, minutes = divmod(minutes, 60)
    if hours:
        span = f"{hours}h {minutes}m"
    elif minutes:
        span = f"{minutes}m {rest}s"
    else:
        span = f"{rest}s"
    return f"{span} ahead" if ns < 0 else span


def breakers_of(view: BookView) -> dict[str, BreakerTripped]:
    """Return a book's open breakers, sorted and named as `drawdown` or `flash_move INSTRUMENT`."""
    trips = sorted(view.projection.breakers.items())
    return {name if key == view.book else f"{name} {key}": trip for (name, key), trip in trips}
