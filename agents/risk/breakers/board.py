"""Opens a breaker as the table says, extends it, and resets it when its time is up or an operator says so."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from quorum.agents.common.records import DAY_START, HIGHEST
from quorum.agents.common.snapshot import NEVER
from quorum.agents.risk.agent import Risk
from quorum.agents.state.risk import Constraint, Effect
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, Event
from quorum.schemas.book.breakers import BREAKERS, EFFECTS, measured
from quorum.schemas.events.control import BookResumed, ClockTicked
from quorum.schemas.events.decisions import Breaker, BreakerAction, BreakerReset, BreakerTripped
from quorum.schemas.events.operations import AlertRaised

EFFECT_OF: dict[BreakerAction, Effect] = {"stop": "no_increase", "close": "flat", "ask": "confirm", "alert": "none"}
ACTION_OF = {effect: action for action, effect in EFFECT_OF.items()}


def find(risk: Risk, breaker: Breaker, instrument: str = "") -> Constraint | None:
    """Return a breaker if it is open. If the book now gives it another action, it counts as closed and may trip."""
    trip = risk.state.constraint(breaker, instrument)
    return trip if trip and trip.effect == EFFECT_OF[risk.book.breakers.action(breaker)] else None


def _scope(risk: Risk, cause: Event, breaker: Breaker, instrument: str) -> str:
    """Return what a breaker's row says it applies to: the book (""), or an instrument, by default that of `cause`."""
    if BREAKERS[breaker].scope == "book":
        return ""
    if (key := instrument or cause.key) not in risk.index_of:
        raise ValueError(f"the {breaker} breaker needs one of the book's instruments, not {key!r}; pass `instrument`")
    return key


def sample(risk: Risk, cause: Event, breaker: Breaker, value: float, count: int, instrument: str = "") -> list[float]:
    """Remember a value, and return the latest `count` in the breaker's scope, oldest first.

    A resume drops them. A split drops those of its instrument, which may be prices or quantities.
    """
    instrument = _scope(risk, cause, breaker, instrument)
    latest = risk.state.breakers.samples.setdefault(f"{breaker} {instrument}" if instrument else breaker, [])
    latest.append(value)
    del latest[:-count]
    return latest


def breach(risk: Risk, cause: Event, breaker: Breaker, value: float, instrument: str = "") -> list[Event]:
    """Trip a breaker if it is on and `value` is above its limit.

    If it is open, only note the breach, so that a lasting condition causes no flood. Raises KeyError if it has no row.
    """
    limit = getattr(risk.book.breakers, BREAKERS[breaker].setting)
    if limit is None or value <= limit:
        return []
    instrument = _scope(risk, cause, breaker, instrument)
    if opened := find(risk, breaker, instrument):
        opened.last_breach = cause.observed_at, float(value)
        return []
    return trip(risk, cause, breaker, value, instrument)


def trip(risk: Risk, cause: Event, breaker: Breaker, value: float, instrument: str = "") -> list[Event]:
    """Open or extend a breaker that has a limit, and raise an alert if it was closed."""
    action, instrument = risk.book.breakers.action(breaker), _scope(risk, cause, breaker, instrument)
    is_new, before = not find(risk, breaker, instrument), risk.state.constraint(breaker, instrument)
    resets = [_reset(risk, cause, before, "operator")] if is_new and before else []  # the book has changed its action
    opened = Constraint("breaker", breaker, EFFECT_OF[action], instrument, _until(risk, breaker, cause.observed_at))
    tripped = _open(risk, cause, opened, value)
    if not is_new:
        return [tripped]
    text = f"{tripped.key}: the {breaker} breaker tripped{measured(tripped)} and {EFFECTS[action]}"
    severity = "critical" if action == "close" else "warning"
    return [*resets, tripped, risk.emit(AlertRaised, cause, instrument, severity=severity, text=text)]


def halt(risk: Risk, cause: Event, breaker: Breaker, until: int = NEVER, value: float = 0.0) -> BreakerTripped:
    """Block the whole book's entries with a breaker that has no limit; by default until an operator resumes it."""
    return _open(risk, cause, Constraint("breaker", breaker, "no_increase", until=until), value)


def trip_custom(risk: Risk, cause: Event, breaker: Breaker, reason: str, until: int) -> Event:
    """Trip a breaker for a function in `risk.code`. The functions share it, so the longest halt counts."""
    before = find(risk, breaker)
    return replace(halt(risk, cause, breaker, max(until, before.until if before else 0)), reason=reason)


def _until(risk: Risk, breaker: Breaker, breached_at: int) -> int:
    reset = risk.book.breakers.reset(breaker)
    if reset == "cooldown":
        return breached_at + risk.book.breakers.cooldown_min * NS_PER_MIN
    return risk.view.day_end(breached_at) if reset == "day_end" else NEVER


def _open(risk: Risk, cause: Event, opened: Constraint, value: float = 0.0) -> BreakerTripped:
    """Record and announce an open breaker."""
    risk.impose(opened)
    update_deadlines(risk)
    breaker = opened.reason
    return risk.emit(
        BreakerTripped,
        cause,
        opened.instrument,
        rule=breaker,
        limit=float(risk.book.breakers.limit(breaker) or 0),
        value=float(value),
        until=0 if opened.until == NEVER else opened.until,
        action=ACTION_OF[opened.effect],
    )


def _reset(risk: Risk, cause: Event, opened: Constraint, reason: str) -> Event:
    risk.lift(opened.name, opened.instrument)
    action = ACTION_OF[opened.effect]
    return risk.emit(BreakerReset, cause, opened.instrument, rule=opened.reason, reason=reason, action=action)


# Resets


def on_clock_ticked(risk: Risk, event: ClockTicked) -> Iterable[Event]:
    """Start a new day when one ends, and reset breakers whose time is up, once the bars of that moment are in."""
    state, now = risk.state.breakers, event.observed_at
    if state.day_end == NEVER:
        state.day_end = risk.view.day_end(now)
        update_deadlines(risk)
    if now < state.due:
        return ()
    state.waits_until = risk.view.prices_due(now)
    if state.waits_until:
        update_deadlines(risk)
        return ()
    if now >= state.day_end:
        state.day_end, state.is_new_day = risk.view.day_end(now), True
        state.marks[DAY_START] = risk.view.float_equity()
    over = [each for each in risk.state.set_by("breaker") if each.until <= now]
    answers = [_extend(risk, event, each) or _expire(risk, event, each) for each in over]
    update_deadlines(risk)
    return answers


def _extend(risk: Risk, event: ClockTicked, opened: Constraint) -> Event | None:
    """Keep an expired breaker open if its limit was broken again, or if it is still closing a position."""
    view, now, breaker, last = risk.view, event.observed_at, opened.reason, opened.last_breach
    is_same_day = breaker == "daily_loss" and risk.book.breakers.reset(breaker) == "cooldown"
    if is_same_day and view.loss_pct(DAY_START) > risk.loss_limits.daily_loss:
        last = now, view.loss_pct(DAY_START)
    limit = risk.book.breakers.limit(breaker)  # new settings may have raised or removed it
    if last and limit is not None and last[1] > limit and (until := _until(risk, breaker, last[0])) > now:
        return _open(risk, event, replace(opened, until=until, last_breach=None), last[1])
    if opened.effect == "flat" and any(
        view.largest_quantity(k) and opened in view.constraints_on(k) for k in risk.index_of.values()
    ):
        until = now + risk.book.breakers.cooldown_min * NS_PER_MIN
        return replace(
            _open(risk, event, replace(opened, until=until, last_breach=None)), reason="a position is still closing"
        )
    return None


def _expire(risk: Risk, event: ClockTicked, opened: Constraint) -> Event:
    if opened.reason == "drawdown":  # a flat book would never get back within the limit
        risk.state.breakers.marks[HIGHEST] = risk.view.float_equity()
    if opened.reason == "backlog":
        return _reset(risk, event, opened, "caught_up")
    is_daily = risk.book.breakers.reset(opened.reason) == "day_end"
    return _reset(risk, event, opened, "new_day" if is_daily else "cooldown")


def begin_day(risk: Risk, now: int) -> None:
    """Begin the day in which `now` lies. A scan has already recorded the equity at its start."""
    risk.state.breakers.day_end, risk.state.breakers.is_new_day = risk.view.day_end(now), True
    update_deadlines(risk)


def on_book_resumed(risk: Risk, event: BookResumed) -> Iterable[Event]:
    """Reset every breaker except the backlog's. Losses and rates are measured from here on."""
    resets = [
        _reset(risk, event, each, "operator") for each in risk.state.set_by("breaker") if each.reason != "backlog"
    ]
    risk.state.breakers.marks[:] = risk.view.float_equity()
    risk.state.breakers.samples.clear()
    update_deadlines(risk)
    return resets


def update_deadlines(risk: Risk) -> None:
    """Recompute `due`, `open_until` and `day_at` from the open breakers, for the clock and the scan."""
    state, book = risk.state.breakers, risk.book
    state.due = min((each.until for each in risk.state.set_by("breaker")), default=NEVER)
    daily = find(risk, "daily_loss")
    daily_until = 0 if daily is None else daily.until if state.is_new_day else NEVER
    state.open_until[:] = NEVER if find(risk, "drawdown") else 0, daily_until
    is_marked = NS_PER_DAY % (book.mark_every_min * NS_PER_MIN) == 0 and not risk.view.day_calendar
    is_watched = book.breakers.max_daily_loss_pct is not None
    state.day_at = state.day_end if is_watched and is_marked and state.due == NEVER and not state.waits_until else NEVER
    if is_watched:
        state.due = min(state.due, state.day_end)
    state.due = max(state.due, state.waits_until)
