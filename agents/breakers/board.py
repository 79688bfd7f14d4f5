"""Trips and resets circuit breakers, according to the table in `schemas.book.breakers`.

As in an electric circuit, an open breaker is one that has tripped.
"""

from math import inf

from msgspec.structs import replace

from quorum.agents import agenda
from quorum.agents.desk import Desk
from quorum.agents.goals import auctions
from quorum.agents.goals.progress import reset_entry_sizes
from quorum.agents.instrument import InstrumentState
from quorum.agents.orders.requests import cancel_entries
from quorum.agents.state.breakers import RepeatedBreach, Restriction
from quorum.agents.state.snapshot import NEVER
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.book.breakers import EFFECTS, measured
from quorum.schemas.events.decisions import BreakerReset, BreakerResponse, BreakerTripped
from quorum.schemas.fields import as_name


def is_open(desk: Desk, name: str, instrument: InstrumentState | None = None) -> bool:
    """Return whether a circuit breaker has tripped and is still in force.

    If the settings have since changed its response, this returns False, so that the breaker can trip with the new
    response.
    """
    restriction = (instrument or desk.breakers).restrictions.get(name)
    return restriction is not None and restriction.response == desk.book.breakers.response(name)


def measure(desk: Desk, name: str, value: float, instrument: InstrumentState | None = None) -> None:
    """Compare a measured value with a circuit breaker's limit, and record a breach if it is above.

    The breaker trips once all events with the current timestamp are processed. If it has tripped already, it is
    extended only when its cooldown ends, so that a lasting condition does not flood the log.
    """
    limit = desk.book.breakers.limit(name)
    if limit is None or value <= limit:
        return

    scope = instrument or desk.breakers
    if is_open(desk, name, instrument):
        scope.restrictions[name] = replace(
            scope.restrictions[name], repeated_breach=RepeatedBreach(_resets_at(desk, name), float(value))
        )
    else:
        scope.breaches[name] = max(float(value), scope.breaches.get(name, 0.0))
        _mark_dirty(desk, instrument)


def count_rate(desk: Desk, name: str, *, is_bad: bool) -> None:
    """Add a good or bad outcome to a circuit breaker that limits the percentage of bad ones among the latest outcomes.

    The percentage is always taken of the full window. Otherwise a failure at the very start would count as 100 %.
    """
    if desk.book.breakers.limit(name):
        latest = desk.breakers.recent_outcomes.setdefault(name, [])
        window = desk.book.breakers.rate_window
        latest.append(is_bad)
        del latest[:-window]
        if is_bad:
            measure(desk, name, 100 * latest.count(True) / window)


def count_streak(desk: Desk, name: str, *, is_bad: bool) -> None:
    """Count consecutive bad outcomes for a circuit breaker. At its limit, trip the breaker and restart the count."""
    if limit := desk.book.breakers.limit(name):
        streaks = desk.breakers.streaks
        streaks[name] = streaks.get(name, 0) + 1 if is_bad else 0
        if streaks[name] >= limit:
            trip(desk, name, float(streaks.pop(name)))


def trip_breached(desk: Desk, instrument: InstrumentState | None = None) -> None:
    """Trip every circuit breaker for which `measure` has recorded a breach, on one instrument or on the whole book."""
    breaches = (instrument or desk.breakers).breaches
    for name in sorted(breaches):
        trip(desk, name, breaches.pop(name), instrument)


def _resets_at(desk: Desk, name: str) -> int:
    """Return when a breaker that trips now resets by itself, in ns, or `NEVER`."""
    settings = desk.book.breakers
    ends = {"cooldown": desk.now + settings.cooldown_min * NS_PER_MIN, "day_end": desk.day_end()}
    return ends.get(settings.reset(name) or "", NEVER)


def trip(desk: Desk, name: str, value: float, instrument: InstrumentState | None = None) -> None:
    """Trip a circuit breaker on one instrument or on the whole book. If it has tripped already, extend it."""
    is_new = not is_open(desk, name, instrument)
    if is_new and name in (instrument or desk.breakers).restrictions:  # it is in force with an earlier response
        reset(desk, name, instrument, "operator")
    event = _trip(desk, name, instrument, _resets_at(desk, name), value)
    if not is_new:
        return

    text = f"{event.key}: the {name} breaker tripped{measured(event)} and {EFFECTS[event.response]}"
    desk.alert("critical" if event.response == "close" else "warning", text, event.key, "breaker")

    if event.response == "ask":  # a person must see the entries that are under way, too
        covered = instrument.listings if instrument else desk.instrument_list
        for each in covered:
            cancel_entries(desk, each, name)
            reset_entry_sizes(each)


def halt(desk: Desk, key: str, problem: str) -> None:
    """Raise a critical alert about `problem`, and block all of the book's entries until an operator resumes it.

    `key` is the instrument or the book that the alert names. Stops and exits still work.
    """
    desk.alert("critical", f"{key}: {problem}; nothing is opened until an operator resumes the book", key, "invariant")
    if "invariant" not in desk.breakers.restrictions:
        _trip(desk, "invariant", None, NEVER)


def block_entries(desk: Desk, name: str, reason: str = "", until: int = NEVER) -> None:
    """Block all entries until a given time, with a circuit breaker that is tripped directly and has no threshold.

    If that breaker is already in force, the later end applies.
    """
    before = desk.breakers.restrictions.get(name)
    until = max(until, before.until if before else 0)
    _trip(desk, name, None, until, reason=as_name(reason) if reason else "")


def impose(desk: Desk, name: str, response: BreakerResponse) -> None:
    """Restrict the whole book at an operator's command, until an operator resumes it."""
    desk.breakers.restrictions[name] = Restriction("operator", response)
    agenda.mark_all_dirty(desk)


def lift(desk: Desk, name: str) -> None:
    """Lift a restriction that an operator has imposed."""
    del desk.breakers.restrictions[name]
    _await_next_auction(desk, None)
    agenda.mark_all_dirty(desk)


def open_breaker_names(desk: Desk) -> list[str]:
    """Return the names of the breakers that are open, on the whole book or on any instrument."""
    names = set()
    for restrictions in desk.breakers.restrictions, *(instrument.restrictions for instrument in desk.instrument_list):
        names |= {name for name, restriction in restrictions.items() if restriction.source == "breaker"}
    return sorted(names)


def lift_all(desk: Desk) -> None:
    """Lift all restrictions of operators and breakers, and forget the failures that have tripped one."""
    for instrument in None, *desk.instrument_list:  # None stands for the whole book
        restrictions = (instrument or desk.breakers).restrictions
        for name, restriction in list(restrictions.items()):
            if restriction.source == "breaker":
                reset(desk, name, instrument, "operator")
                desk.breakers.recent_outcomes.pop(name, None)
            elif restriction.source == "operator":
                lift(desk, name)

    desk.breakers.position_doubts.clear()  # an operator resumes only after comparing the book with the venue
    desk.breakers.suspended.clear()


def _trip(
    desk: Desk, name: str, instrument: InstrumentState | None, until: int, value: float = 0.0, reason: str = ""
) -> BreakerTripped:
    """Put a breaker's restriction in force until a time in ns, and emit `BreakerTripped`."""
    response = desk.book.breakers.response(name)
    (instrument or desk.breakers).restrictions[name] = Restriction("breaker", response, until)
    agenda.set_timer(desk, until, instrument)
    key = _mark_dirty(desk, instrument)

    return desk.emit(
        BreakerTripped,
        key,
        desk.cause,
        rule=name,
        limit=float(desk.book.breakers.limit(name) or 0),
        value=value,
        until=0 if until == NEVER else until,
        response=response,
        reason=reason,
    )


def reset(desk: Desk, name: str, instrument: InstrumentState | None, reason: str) -> None:
    """Reset a tripped circuit breaker, which lifts its restriction on trading."""
    response = (instrument or desk.breakers).restrictions.pop(name).response
    if name == "drawdown":  # a flat book would never get back within the limit
        desk.breakers.peak_equity = desk.breakers.equity

    _await_next_auction(desk, instrument)
    key = _mark_dirty(desk, instrument)
    desk.emit(BreakerReset, key, desk.cause, rule=name, reason=reason, response=response)


def _await_next_auction(desk: Desk, instrument: InstrumentState | None) -> None:
    """Keep the entries that a lifted restriction has held back from being sent between two auctions."""
    for each in instrument.listings if instrument else desk.instrument_list:
        auctions.schedule_again(desk, each)


def reset_expired(desk: Desk, instrument: InstrumentState | None = None) -> None:
    """Reset the circuit breakers whose cooldown has ended, except those whose cause persists."""
    settings = desk.book.breakers
    for name, restriction in list((instrument or desk.breakers).restrictions.items()):
        # It is still in force. An instrument's timers must be set again at each of its decisions.
        if restriction.until > desk.now:
            if instrument:
                agenda.set_timer(desk, restriction.until, instrument)
            continue

        # A breach during the cooldown extends it, unless the limit has since been raised or turned off.
        extended_until, value = restriction.repeated_breach
        if extended_until > desk.now and value > (settings.limit(name) or inf):
            _trip(desk, name, instrument, extended_until, value)
        elif restriction.response == "close" and _is_closing(desk, instrument):
            until = desk.now + settings.cooldown_min * NS_PER_MIN
            _trip(desk, name, instrument, until, reason="a position is still closing")
        else:
            reset(desk, name, instrument, "new_day" if settings.reset(name) == "day_end" else "cooldown")


def _is_closing(desk: Desk, instrument: InstrumentState | None) -> bool:
    """Return whether an instrument, or any of the book's, still has a position or an entry that may fill."""
    covered = [instrument] if instrument else [desk.instruments[name] for name in desk.active]
    return any(each.position_with_entries(1) or each.position_with_entries(-1) for each in covered)


def suspend_breakers(desk: Desk, instrument: InstrumentState) -> None:
    """Remember the tripped circuit breakers of an instrument that is removed from the book, in case it is added again.

    Meanwhile the log shows them as reset.
    """
    for name, restriction in sorted(instrument.restrictions.items()):
        if restriction.source == "breaker":
            desk.breakers.suspended.setdefault(instrument.name, {})[name] = restriction
            desk.emit(
                BreakerReset, instrument.name, desk.cause, rule=name, reason="operator", response=restriction.response
            )


def restore_breakers(desk: Desk, instrument: InstrumentState) -> None:
    """Restore the circuit breakers that were tripped when an instrument was removed from the book,
    unless they expired.
    """
    for name, restriction in desk.breakers.suspended.pop(instrument.name, {}).items():
        extended_until, _ = restriction.repeated_breach
        until = max(restriction.until, extended_until)
        if until > desk.now:
            _trip(desk, name, instrument, until, reason="it was open when the instrument was removed")


def _mark_dirty(desk: Desk, instrument: InstrumentState | None) -> str:
    """Decide again on what a breaker covers, and return its key."""
    if instrument:
        agenda.mark_symbol_dirty(desk, instrument)
        return instrument.name
    agenda.mark_all_dirty(desk)
    return desk.book.name
