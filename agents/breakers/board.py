"""Trips and resets circuit breakers, according to the table in `schemas.book.breakers`.

As in an electric circuit, an open breaker is one that has tripped. A breaker covers one instrument or the whole book;
`instrument` is None for the latter. The instrument or `desk.breakers`, the breaker's *scope*, then has its restriction.
"""

from math import inf

from msgspec.structs import replace

from quorum.agents import agenda
from quorum.agents.desk import Desk
from quorum.agents.goals import auctions
from quorum.agents.goals.progress import reset_entry_sizes
from quorum.agents.instrument import InstrumentState
from quorum.agents.orders.requests import cancel_entries
from quorum.agents.state.breakers import Breakers, RepeatedBreach, Restriction
from quorum.agents.state.snapshot import NEVER
from quorum.schemas.alerts.catalog import Problem
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.book.breakers import BREAKERS
from quorum.schemas.events.decisions import BreakerReset, BreakerResponse, BreakerTripped
from quorum.schemas.fields import as_name

_TRIP_ALERTS = {
    "stop": "breaker_blocks_entries",
    "close": "breaker_closes_positions",
    "ask": "breaker_holds_entries",
    "alert": "breaker_blocks_nothing",
}
"""The code of a trip's alert, by the breaker's response."""


def is_open(desk: Desk, name: str, instrument: InstrumentState | None = None) -> bool:
    """Return whether a circuit breaker is open on an instrument, or with None on the whole book.

    If the settings have since changed its response, it counts as closed, so that it can trip with the new response.
    """
    scope = instrument or desk.breakers
    restriction = scope.restrictions.get(name)
    return restriction is not None and restriction.response == desk.book.breakers.response(name)


def open_breaker_names(breakers: Breakers, instrument_list: list[InstrumentState]) -> list[str]:
    """Return the names of the breakers that are open, on the whole book or on any instrument."""
    names = set()
    for restrictions in breakers.restrictions, *(instrument.restrictions for instrument in instrument_list):
        names |= {name for name, restriction in restrictions.items() if restriction.source == "breaker"}
    return sorted(names)


# Measuring


def record_if_over_limit(desk: Desk, name: str, value: float, instrument: InstrumentState | None = None) -> None:
    """Record a breach if a value is above the limit of the breaker `name`, for an instrument or else the whole book."""
    limit = desk.book.breakers.limit(name)
    if limit is None or value <= limit:
        return

    scope = instrument or desk.breakers
    if is_open(desk, name, instrument):
        # An open breaker is extended only when its cooldown ends, so that a lasting condition does not flood the log.
        breach = RepeatedBreach(_resets_at(desk, name), float(value))
        scope.restrictions[name] = replace(scope.restrictions[name], repeated_breach=breach)
    else:
        # The next decision trips the breaker once, with the worst value of this moment.
        scope.breaches[name] = max(float(value), scope.breaches.get(name, 0.0))
        _mark_scope_dirty(desk, instrument)


def count_rate(desk: Desk, name: str, *, is_bad: bool) -> None:
    """Add a good or bad outcome to a breaker that limits the percentage of bad ones among the latest outcomes."""
    settings = desk.book.breakers
    if not settings.limit(name):
        return

    outcomes = desk.breakers.recent_outcomes.setdefault(name, [])
    outcomes.append(is_bad)
    del outcomes[: -settings.rate_window]

    # The percentage is always of the full window. Otherwise a failure at the very start would count as 100 %.
    if is_bad:
        record_if_over_limit(desk, name, 100 * outcomes.count(True) / settings.rate_window)


def count_streak(desk: Desk, name: str, *, is_bad: bool) -> None:
    """Count consecutive bad outcomes for a circuit breaker. At its limit, trip the breaker and restart the count."""
    limit = desk.book.breakers.limit(name)
    if not limit:
        return

    streaks = desk.breakers.streaks
    streaks[name] = streaks.get(name, 0) + 1 if is_bad else 0
    if streaks[name] >= limit:
        trip(desk, name, float(streaks.pop(name)))


# Tripping


def trip_breached(desk: Desk, instrument: InstrumentState | None = None) -> None:
    """Trip every circuit breaker that has a recorded breach, on one instrument or on the whole book."""
    scope = instrument or desk.breakers
    breaches = scope.breaches
    for name in sorted(breaches):
        trip(desk, name, breaches.pop(name), instrument)


def trip(desk: Desk, name: str, value: float, instrument: InstrumentState | None = None) -> None:
    """Trip a breaker on an instrument, or with None on the whole book, and alert. If it is open, only extend it.

    `value` is the measurement that has broken its limit.
    """
    scope = instrument or desk.breakers
    was_open = is_open(desk, name, instrument)

    # If the settings have changed the breaker's response, the log first shows the end of the old one.
    if not was_open and name in scope.restrictions:
        reset(desk, name, instrument, "operator")
    event = _open_breaker(desk, name, instrument, _resets_at(desk, name), value)
    if was_open:
        return

    code = _TRIP_ALERTS[event.response]
    unit = BREAKERS[name].unit
    desk.alert(code, event.key, key=event.key, breaker=name, value=round(event.value, 2), limit=event.limit, unit=unit)

    # With `ask`, a person must confirm each entry. Working entries are canceled, so that they are proposed again.
    if event.response == "ask":
        for listing in instrument.listings if instrument else desk.instrument_list:
            cancel_entries(desk, listing, name)
            reset_entry_sizes(listing)


def halt(desk: Desk, key: str, problem: Problem) -> None:
    """Raise a critical alert about `problem`, and block all of the book's entries until an operator resumes it.

    `key` is the instrument or the book that the alert names. Stops and exits still work.
    """
    desk.alert("halted", key, key=key, reason=problem)
    if "invariant" not in desk.breakers.restrictions:
        _open_breaker(desk, "invariant", None, NEVER)


def block_entries(desk: Desk, name: str, reason: str = "", until: int = NEVER) -> None:
    """Block all entries until a given time, by opening the book-wide breaker `name`, which has no limit.

    If that breaker is already open, the later end applies.
    """
    existing = desk.breakers.restrictions.get(name)
    until = max(until, existing.until if existing else 0)
    _open_breaker(desk, name, None, until, reason=as_name(reason) if reason else "")


def _resets_at(desk: Desk, name: str) -> int:
    """Return when a breaker that trips now resets by itself, or `NEVER` if an operator must reset it."""
    settings = desk.book.breakers
    reset_times = {"cooldown": desk.now + settings.cooldown_min * NS_PER_MIN, "day_end": desk.day_end()}
    return reset_times.get(settings.reset(name) or "", NEVER)


def _open_breaker(
    desk: Desk, name: str, instrument: InstrumentState | None, until: int, value: float = 0.0, reason: str = ""
) -> BreakerTripped:
    """Restrict an instrument, or with None the whole book, until the time `until`. Emit and return `BreakerTripped`."""
    response = desk.book.breakers.response(name)
    scope = instrument or desk.breakers
    scope.restrictions[name] = Restriction("breaker", response, until)

    # The orders are reviewed now, and again when the restriction ends.
    agenda.set_timer(desk, until, instrument)
    _mark_scope_dirty(desk, instrument)

    return desk.emit(
        BreakerTripped,
        instrument.name if instrument else desk.book.name,
        desk.cause,
        rule=name,
        limit=float(desk.book.breakers.limit(name) or 0),
        value=value,
        until=0 if until == NEVER else until,
        response=response,
        reason=reason,
    )


def _mark_scope_dirty(desk: Desk, instrument: InstrumentState | None) -> None:
    """Have the orders of an instrument's symbol reviewed at the next decision, or with None those of the whole book."""
    if instrument:
        agenda.mark_symbol_dirty(desk, instrument)
    else:
        agenda.mark_all_dirty(desk)


# Resetting


def reset(desk: Desk, name: str, instrument: InstrumentState | None, reason: str) -> None:
    """Reset an open breaker on an instrument, or with None on the whole book, and emit `BreakerReset`."""
    scope = instrument or desk.breakers
    restriction = scope.restrictions.pop(name)

    # Drawdown is measured afresh. A book that the breaker has kept flat would never get back within the limit.
    if name == "drawdown":
        desk.breakers.peak_equity = desk.breakers.equity

    _requeue_auction_entries(desk, instrument)
    _mark_scope_dirty(desk, instrument)
    key = instrument.name if instrument else desk.book.name
    desk.emit(BreakerReset, key, desk.cause, rule=name, reason=reason, response=restriction.response)


def reset_expired(desk: Desk, instrument: InstrumentState | None = None) -> None:
    """Reset the breakers of an instrument, or of the whole book, whose time is up, unless their cause persists."""
    settings = desk.book.breakers
    scope = instrument or desk.breakers
    for name, restriction in list(scope.restrictions.items()):
        if restriction.until > desk.now:
            if instrument:  # its timers must be set again at each of its decisions
                agenda.set_timer(desk, restriction.until, instrument)
            continue

        # A breach during the cooldown extends it, unless the limit has since been raised or turned off.
        breach = restriction.repeated_breach
        if breach.open_until > desk.now and breach.value > (settings.limit(name) or inf):
            _open_breaker(desk, name, instrument, breach.open_until, breach.value)

        # A breaker that closes positions stays open until they are gone.
        elif restriction.response == "close" and _is_closing(desk, instrument):
            until = desk.now + settings.cooldown_min * NS_PER_MIN
            _open_breaker(desk, name, instrument, until, reason="a position is still closing")

        else:
            reset(desk, name, instrument, "new_day" if settings.reset(name) == "day_end" else "cooldown")


def _is_closing(desk: Desk, instrument: InstrumentState | None) -> bool:
    """Return whether an instrument, or with None any of the book's, still has a position or an entry that may fill."""
    listings = [instrument] if instrument else [desk.instruments[name] for name in desk.active_instruments]
    return any(listing.position_with_entries(1) or listing.position_with_entries(-1) for listing in listings)


def _requeue_auction_entries(desk: Desk, instrument: InstrumentState | None) -> None:
    """Queue entries that have missed their auction for the next one, now that a restriction on them has ended.

    A book that trades only at auctions would otherwise send them at once. With None, this covers the whole book.
    """
    for listing in instrument.listings if instrument else desk.instrument_list:
        auctions.requeue_missed_entry(desk, listing)


# Operators


def impose(desk: Desk, name: str, response: BreakerResponse) -> None:
    """Restrict the whole book at an operator's command, until an operator resumes it."""
    desk.breakers.restrictions[name] = Restriction("operator", response)
    agenda.mark_all_dirty(desk)


def lift(desk: Desk, name: str) -> None:
    """Lift a restriction that an operator has imposed."""
    del desk.breakers.restrictions[name]
    _requeue_auction_entries(desk, None)
    agenda.mark_all_dirty(desk)


def lift_all(desk: Desk) -> None:
    """Lift all restrictions of operators and breakers when an operator resumes the book. Those of calendars stay."""
    for instrument in None, *desk.instrument_list:  # None stands for the whole book
        scope = instrument or desk.breakers
        for name, restriction in list(scope.restrictions.items()):
            if restriction.source == "breaker":
                reset(desk, name, instrument, "operator")
                desk.breakers.recent_outcomes.pop(name, None)  # or the next failure would trip it again
            elif restriction.source == "operator":
                lift(desk, name)

    # An operator resumes only after comparing the book's positions with the venue's.
    desk.breakers.position_doubts.clear()

    # The breakers of instruments that have left the book end too.
    desk.breakers.suspended.clear()


# Instruments that leave the book and return


def suspend_breakers(desk: Desk, instrument: InstrumentState) -> None:
    """Remember the open breakers of an instrument that is removed from the book, in case it is added again.

    Meanwhile the log shows them as reset.
    """
    for name, restriction in sorted(instrument.restrictions.items()):
        if restriction.source == "breaker":
            desk.breakers.suspended.setdefault(instrument.name, {})[name] = restriction
            response = restriction.response
            desk.emit(BreakerReset, instrument.name, desk.cause, rule=name, reason="operator", response=response)


def restore_breakers(desk: Desk, instrument: InstrumentState) -> None:
    """Open the breakers again that were open when an instrument was removed from the book, unless their time is up."""
    for name, restriction in desk.breakers.suspended.pop(instrument.name, {}).items():
        until = max(restriction.until, restriction.repeated_breach.open_until)
        if until > desk.now:
            _open_breaker(desk, name, instrument, until, reason="it was open when the instrument was removed")
