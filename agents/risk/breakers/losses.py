"""Trips the breakers on drawdown, daily loss, flash moves, and losing trades or failed votes in a row.

The scan checks equity at every price and moves at every closed bar. Another flash move, losing streak or model outage
extends its breaker.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from quorum.agents.common.limits import are_all_priced, fall_pct, latest
from quorum.agents.common.money import ZERO, subtract
from quorum.agents.common.records import DAILY_LOSS, DAY_START, DRAWDOWN, FLASH_MOVE, HIGHEST, RETURN
from quorum.agents.common.snapshot import NEVER
from quorum.agents.risk.agent import Risk
from quorum.agents.risk.breakers.board import trip, update_deadlines
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.decisions import Breaker, ConsensusFailed, ConsensusReached


def adapt(risk: Risk, before: Book) -> None:
    """Keep losses the same in percent when cash is deposited or withdrawn. Measure a new limit from here on.

    An open breaker stays open until its time is up or an operator resets it, even if its limit has changed.
    """
    state, paid = risk.state.breakers, float(subtract(risk.book.cash, before.cash))
    equity = risk.view.float_equity()
    state.samples = {key: values for key, values in state.samples.items() if risk.book.breakers.uses(key.split()[:1])}
    state.streaks = {name: length for name, length in state.streaks.items() if before.breakers.uses([name])}
    if paid and equity > 0.0:
        state.marks *= (equity + paid) / equity
    if before.breakers.max_drawdown_pct is None:
        state.marks[HIGHEST] = equity + paid
    if before.breakers.max_daily_loss_pct is None:
        state.marks[DAY_START], state.day_end = equity + paid, NEVER
    update_deadlines(risk)


def on_row(risk: Risk, k: int, event: Event, bits: int, equity: float) -> Iterator[Event]:
    """Trip the breakers whose limits `event`, market data of the `k`-th instrument, has broken.

    `equity` is the equity that was checked.
    """
    yield from _trip_losses(risk, event, bits, equity)
    if bits & FLASH_MOVE:
        yield from trip(risk, event, "flash_move", 100.0 * abs(risk.view.market.rows.item(k, RETURN)))


def is_unchecked(risk: Risk) -> bool:
    """Return whether the scan has yet to check equity at the newest prices, because others of that time are missing."""
    seen = risk.view.market.seen
    return not are_all_priced(-1, latest(seen), seen, risk.view.portfolio.exposures, risk.fills_at)


def on_clock_ticked(risk: Risk, event: ClockTicked) -> Iterable[Event]:
    """Check a day's last prices before the next day begins, even if others are missing, as those of a closed market."""
    state, view, now = risk.state.breakers, risk.view, event.observed_at
    is_over = now >= max(state.day_end, state.due) and risk.book.breakers.max_daily_loss_pct is not None
    is_due = is_over and is_unchecked(risk) and not view.prices_due(now)
    return check_losses(risk, event, view.float_equity()) if is_due else ()


def check_losses(risk: Risk, cause: Event, equity: float) -> Iterator[Event]:
    """Check an equity between two prices against the limits on drawdown and daily loss."""
    marks, until = risk.state.breakers.marks.tolist(), tuple(risk.state.breakers.open_until.tolist())
    bits = risk.losses.call(equity, marks[HIGHEST], marks[DAY_START], risk.loss_limits, until, cause.observed_at)
    return _trip_losses(risk, cause, bits, equity)


def _trip_losses(risk: Risk, event: Event, bits: int, equity: float) -> Iterator[Event]:
    state = risk.state.breakers
    if bits & DRAWDOWN:
        yield from trip(risk, event, "drawdown", fall_pct(equity, float(state.marks[HIGHEST])))
    if bits & DAILY_LOSS:
        state.is_new_day = False
        yield from trip(risk, event, "daily_loss", fall_pct(equity, float(state.marks[DAY_START])))


def on_position_changed(risk: Risk, event: PositionChanged) -> Iterable[Event]:
    """Count consecutive losing trades, after fees. A trade ends when its position is closed or reversed."""
    pnl = risk.view.portfolio.trade_pnl
    return () if pnl is None else _count(risk, event, "losing_streak", is_bad=pnl < ZERO)


def on_vote(risk: Risk, event: ConsensusReached | ConsensusFailed) -> Iterable[Event]:
    """Count consecutive questions without a usable answer. A disagreement or an abstention is an answer."""
    is_bad = type(event) is ConsensusFailed and event.reason == "no_quorum"
    return _count(risk, event, "model_outage", is_bad=is_bad)


def _count(risk: Risk, event: Event, breaker: Breaker, *, is_bad: bool) -> Iterable[Event]:
    """Extend or end a streak. One that reaches its limit trips the breaker and starts again."""
    streaks = risk.state.breakers.streaks
    streaks[breaker] = streaks.get(breaker, 0) + 1 if is_bad else 0
    if is_bad and (limit := risk.book.breakers.limit(breaker)) and streaks[breaker] >= limit:
        return trip(risk, event, breaker, streaks.pop(breaker))
    return ()
