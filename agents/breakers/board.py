"""Trips and resets circuit breakers, according to the table in `schemas.book.breakers`.

As in an electric circuit, an open breaker is one that has tripped.
"""

from __future__ import annotations

from math import inf

from msgspec.structs import replace

from quorum.agents.desk import Desk, Holding
from quorum.agents.goals import auctions
from quorum.agents.goals.progress import size_again
from quorum.agents.orders.requests import cancel_entries
from quorum.agents.state.breakers import Constraint
from quorum.agents.state.snapshot import NEVER
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.book.breakers import EFFECTS, measured
from quorum.schemas.events.decisions import BreakerReset, BreakerResponse, BreakerTripped
from quorum.schemas.fields import as_name


def is_open(desk: Desk, name: str, holding: Holding | None = None) -> bool:
    """Return whether a circuit breaker has tripped and is still in force.

    If the settings have since changed its response, this returns False, so that the breaker can trip with the new
    response.
    """
    constraint = (holding or desk.breakers).constraints.get(name)
    return constraint is not None and constraint.response == desk.book.breakers.response(name)


def measure(desk: Desk, name: str, value: float, holding: Holding | None = None) -> None:
    """Compare a measured value with a circuit breaker's limit, and record a breach if it is above.

    The breaker trips once all events with the current timestamp are processed. If it has tripped already, it is
    extended only when its cooldown ends, so that a lasting condition does not flood the log.
    """
    limit, scope = desk.book.breakers.limit(name), holding or desk.breakers
    if limit is None or value <= limit:
        return
    if is_open(desk, name, holding):
        scope.constraints[name] = replace(scope.constraints[name], last_breach=(_until(desk, name), float(value)))
    else:
        scope.breaches[name] = max(float(value), scope.breaches.get(name, 0.0))
        _touch(desk, holding)


def count_rate(desk: Desk, name: str, *, is_bad: bool) -> None:
    """Add a good or bad outcome to a circuit breaker that limits the percentage of bad ones among the latest outcomes.

    The percentage is always taken of the full window. Otherwise a failure at the very start would count as 100 %.
    """
    if desk.book.breakers.limit(name):
        latest, window = desk.breakers.samples.setdefault(name, []), desk.book.breakers.rate_window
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


def trip_breached(desk: Desk, holding: Holding | None = None) -> None:
    """Trip every circuit breaker for which `measure` has recorded a breach, on one instrument or on the whole book."""
    breaches = (holding or desk.breakers).breaches
    for name in sorted(breaches):
        trip(desk, name, breaches.pop(name), holding)


def _until(desk: Desk, name: str) -> int:
    settings = desk.book.breakers
    ends = {"cooldown": desk.now + settings.cooldown_min * NS_PER_MIN, "day_end": desk.day_end()}
    return ends.get(settings.reset(name) or "", NEVER)


def trip(desk: Desk, name: str, value: float, holding: Holding | None = None) -> None:
    """Trip a circuit breaker on one instrument or on the whole book. If it has tripped already, extend it."""
    is_new = not is_open(desk, name, holding)
    if is_new and name in (holding or desk.breakers).constraints:
        reset(desk, name, holding, "operator")
    tripped = _open(desk, name, holding, _until(desk, name), value)
    if is_new:
        text = f"{tripped.key}: the {name} breaker tripped{measured(tripped)} and {EFFECTS[tripped.response]}"
        desk.alert("critical" if tripped.response == "close" else "warning", text, tripped.key, "breaker")
    if is_new and tripped.response == "ask":  # a person must see the entries that are under way, too
        for each in holding.listings if holding else desk.listed:
            cancel_entries(desk, each, name)
            size_again(each)


def halt(desk: Desk, key: str, problem: str) -> None:
    """Raise a critical alert about `problem`, and block all of the book's entries until an operator resumes it.

    `key` is the instrument or the book that the alert names. Stops and exits still work.
    """
    desk.alert("critical", f"{key}: {problem}; nothing is opened until an operator resumes the book", key, "invariant")
    if "invariant" not in desk.breakers.constraints:
        _open(desk, "invariant", None, NEVER)


def block(desk: Desk, name: str, reason: str = "", until: int = NEVER) -> None:
    """Block all entries until a given time, with a circuit breaker that is tripped directly and has no threshold.

    If that breaker is already in force, the later end applies.
    """
    before = desk.breakers.constraints.get(name)
    _open(desk, name, None, max(until, before.until if before else 0), reason=as_name(reason) if reason else "")


def impose(desk: Desk, name: str, response: BreakerResponse) -> None:
    """Restrict the whole book at an operator's command, until an operator resumes it."""
    desk.breakers.constraints[name] = Constraint("operator", response)
    desk.touch_all()


def lift_all(desk: Desk) -> None:
    """Lift all restrictions of operators and breakers, and forget the failures that were counted towards a breaker."""
    for holding in None, *desk.listed:
        constraints = (holding or desk.breakers).constraints
        for name, constraint in list(constraints.items()):
            if constraint.source == "breaker":
                reset(desk, name, holding, "operator")
            elif constraint.source == "operator":
                del constraints[name]
    desk.breakers.samples.clear()
    desk.breakers.suspended.clear()


def _open(
    desk: Desk, name: str, holding: Holding | None, until: int, value: float = 0.0, reason: str = ""
) -> BreakerTripped:
    response, limit = desk.book.breakers.response(name), float(desk.book.breakers.limit(name) or 0)
    (holding or desk.breakers).constraints[name] = Constraint("breaker", response, until)
    desk.wake(until, holding)
    key, until = _touch(desk, holding), 0 if until == NEVER else until
    return desk.emit(
        BreakerTripped,
        key,
        desk.cause,
        rule=name,
        limit=limit,
        value=value,
        until=until,
        response=response,
        reason=reason,
    )


def reset(desk: Desk, name: str, holding: Holding | None, reason: str) -> None:
    """Reset a tripped circuit breaker, which lifts its restriction on trading."""
    response = (holding or desk.breakers).constraints.pop(name).response
    if name == "drawdown":  # a flat book would never get back within the limit
        desk.breakers.peak = desk.breakers.equity
    for each in holding.listings if holding else desk.listed:
        auctions.schedule_again(desk, each)
    desk.emit(BreakerReset, _touch(desk, holding), desk.cause, rule=name, reason=reason, response=response)


def reset_expired(desk: Desk, holding: Holding | None = None) -> None:
    """Reset the circuit breakers whose cooldown has ended, except those whose cause persists."""
    for name, constraint in list((holding or desk.breakers).constraints.items()):
        if constraint.until > desk.now:
            if holding:
                desk.wake(constraint.until, holding)
        elif constraint.last_breach[0] > desk.now and constraint.last_breach[1] > (
            desk.book.breakers.limit(name) or inf
        ):
            _open(desk, name, holding, *constraint.last_breach)
        elif constraint.response == "close" and _is_closing(desk, holding):
            until = desk.now + desk.book.breakers.cooldown_min * NS_PER_MIN
            _open(desk, name, holding, until, reason="a position is still closing")
        else:
            reset(desk, name, holding, "new_day" if desk.book.breakers.reset(name) == "day_end" else "cooldown")


def _is_closing(desk: Desk, holding: Holding | None) -> bool:
    """Return whether an instrument, or any of the book's, still has a position or an entry that may fill."""
    covered = [holding] if holding else [desk.holdings[name] for name in desk.active]
    return any(each.reach(1) or each.reach(-1) for each in covered)


def suspend(desk: Desk, holding: Holding) -> None:
    """Remember the tripped circuit breakers of an instrument that is removed from the book, in case it is added again.

    Meanwhile the log shows them as reset.
    """
    for name, constraint in sorted(holding.constraints.items()):
        if constraint.source == "breaker":
            desk.breakers.suspended.setdefault(holding.name, {})[name] = constraint
            desk.emit(
                BreakerReset, holding.name, desk.cause, rule=name, reason="operator", response=constraint.response
            )


def reopen(desk: Desk, holding: Holding) -> None:
    """Restore the circuit breakers that were tripped when an instrument was removed from the book,
    unless they expired.
    """
    for name, constraint in desk.breakers.suspended.pop(holding.name, {}).items():
        if (until := max(constraint.until, constraint.last_breach[0])) > desk.now:
            _open(desk, name, holding, until, reason="it was open when the instrument was removed")


def _touch(desk: Desk, holding: Holding | None) -> str:
    """Decide again on what a breaker covers, and return its key."""
    if holding:
        desk.touch_symbol(holding)
        return holding.name
    desk.touch_all()
    return desk.book.name
