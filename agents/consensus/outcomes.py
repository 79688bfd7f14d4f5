"""Scores every BUY and SELL, of a single model or of the combined vote, against the later price. HOLD is not scored.

A prediction is scored at the first multiple of the question interval after its horizon ends. The horizon counts from
the whole minute, so that the seconds that an answer takes do not add another interval.

The starting price is the last price if that is fresh. Otherwise the model may have read in the news how the price has
moved since, so the start is the first price that an order could get: the next open, or the current bar's close.
"""

from __future__ import annotations

from operator import attrgetter

from quorum.agents.consensus import excursions
from quorum.agents.desk import Desk
from quorum.agents.ingestion.indicators import regime_of
from quorum.agents.ingestion.late_bars import are_bars_due
from quorum.agents.state.accuracy import Accuracy
from quorum.agents.state.consensus import FRESH_NS, Prediction, Predictions
from quorum.agents.state.scorecards import TIMEFRAMES, timeframe_index
from quorum.agents.state.snapshot import NEVER
from quorum.market.bars import BAR_POLL_NS
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_MS
from quorum.schemas.events.accounting import OutcomeMeasured
from quorum.schemas.events.decisions import ConsensusReached
from quorum.schemas.events.verdicts import ANALYSIS, VerdictGiven

MAX_HORIZON_NS = 7 * NS_PER_DAY
"""Maximum horizon. Predictions for longer are measured after this time."""


def predict(desk: Desk, event: VerdictGiven | ConsensusReached) -> None:
    """Record a BUY or SELL for later scoring, even if it came too late to vote.

    Its horizon defaults to a vote's lifetime.
    """
    state = desk.voting.outcomes
    instrument = desk.instruments.get(event.instrument)
    now = desk.now
    if (
        event.action == "HOLD"
        or event.question.startswith(ANALYSIS)
        or not instrument
        or instrument.market.price <= 0.0
    ):
        return
    model, horizon_ms = (event.model, event.horizon_ms) if isinstance(event, VerdictGiven) else ("consensus", None)
    horizon_ns = desk.book.strategy.bias_ttl_min * NS_PER_MIN if horizon_ms is None else horizon_ms * NS_PER_MS
    horizon_ns = min(horizon_ns, MAX_HORIZON_NS)
    market = instrument.market
    prediction = Prediction(
        until=_boundary(desk, max(now, instrument.clock.after(_minute(now), horizon_ns))),
        number=state.noted,
        id=event.id,
        instrument=instrument.name,
        model=model,
        action=event.action,
        confidence=event.confidence,
        made_at=now,
        price=market.price,
        regime=regime_of(market),
        high=market.price,
        low=market.price,
    )
    if now - market.priced_at > FRESH_NS:
        prediction.awaits = "close" if instrument.clock.age(market.priced_at, now) else "open"
        prediction.horizon_ns = horizon_ns
    predictions = state.of.setdefault(instrument.name, Predictions())
    excursions.settle(predictions)
    predictions.open.append(prediction)
    state.noted, state.due = state.noted + 1, min(state.due, prediction.until)


def measure_due(desk: Desk) -> list[OutcomeMeasured]:
    """Score the predictions whose horizon has ended against the price, and return their outcomes, oldest first.

    This also publishes the weekly summaries that are due.
    """
    state = desk.voting.outcomes
    over = list[Prediction]()
    if desk.now < state.due:
        return []
    for name, predictions in list(state.of.items()):
        excursions.settle(predictions)
        for each in predictions.open:
            if each.until <= desk.now:
                _postpone_if_early(desk, each)
        over += [each for each in predictions.open if each.until <= desk.now]
        predictions.open = [each for each in predictions.open if each.until > desk.now]
        if not predictions.open:
            del state.of[name]
    state.due = min([each.until for own in state.of.values() for each in own.open], default=NEVER)
    measured = [_measure(desk, each) for each in sorted(over, key=attrgetter("number"))]
    if over and state.scorecards.due <= desk.now:
        for draft in state.scorecards.close(desk.now):
            desk.publish(draft)
    return measured


def _postpone_if_early(desk: Desk, prediction: Prediction) -> None:
    """Postpone a measurement if the horizon began late, its last bar is on its way, or nothing has traded since."""
    instrument = desk.instruments[prediction.instrument]
    started_at = prediction.started_at
    now = desk.now
    ends_at = started_at and instrument.clock.after(_minute(started_at), prediction.horizon_ns)
    has_traded = instrument.market.priced_at > started_at and instrument.market.seen_at > prediction.made_at
    if are_bars_due(desk, [instrument.name]):
        prediction.until = now + BAR_POLL_NS
    elif prediction.awaits or ends_at > now or not has_traded:
        prediction.until = _boundary(desk, max(now + 1, ends_at))


def _measure(desk: Desk, prediction: Prediction) -> OutcomeMeasured:
    key = prediction.instrument
    start = prediction.price
    is_buy = prediction.action == "BUY"
    price = desk.instruments[key].market.price
    horizon_ms = (desk.now - prediction.made_at) // NS_PER_MS
    high = max(prediction.high, price) / start
    low = min(prediction.low, price) / start
    measured = desk.emit(
        OutcomeMeasured,
        key,
        desk.cause,
        instrument=key,
        prediction=prediction.id,
        model=prediction.model,
        action=prediction.action,
        confidence=prediction.confidence,
        horizon_ms=horizon_ms,
        return_pct=100.0 * (price / start - 1.0),
        correct=price > start if is_buy else price < start,
        best_pct=100.0 * (high - 1.0 if is_buy else 1.0 - low),
        worst_pct=100.0 * (low - 1.0 if is_buy else 1.0 - high),
        timeframe=TIMEFRAMES[timeframe_index(horizon_ms)],
        regime=prediction.regime,
    )
    desk.voting.outcomes.scorecards.add(measured)
    if desk.book.consensus.learns and prediction.model in desk.book.asked:
        desk.voting.consensus.accuracy.setdefault(prediction.model, Accuracy()).add(measured)
    return measured


def _minute(time: int) -> int:
    return time - time % NS_PER_MIN


def _boundary(desk: Desk, time: int) -> int:
    """Return the first boundary of the asking interval at or after a time."""
    every = desk.book.analysts.every_min * NS_PER_MIN
    return -(-time // every) * every
