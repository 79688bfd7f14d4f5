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
    if event.action == "HOLD" or event.question.startswith(ANALYSIS):
        return
    instrument = desk.instruments.get(event.instrument)
    if not instrument or instrument.market.price <= 0.0:
        return

    if isinstance(event, VerdictGiven):
        model = event.model
        horizon_ms = event.horizon_ms
    else:
        model = "consensus"
        horizon_ms = None
    horizon_ns = desk.book.strategy.bias_ttl_min * NS_PER_MIN if horizon_ms is None else horizon_ms * NS_PER_MS
    horizon_ns = min(horizon_ns, MAX_HORIZON_NS)

    state = desk.voting.outcomes
    now = desk.now
    market = instrument.market
    ends_at = instrument.clock.after(_minute(now), horizon_ns)
    prediction = Prediction(
        until=_boundary(desk, max(now, ends_at)),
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

    # After a stale price, the prediction starts at the first one that an order could get.
    if now - market.priced_at > FRESH_NS:
        has_been_open = instrument.clock.age(market.priced_at, now) != 0
        prediction.awaits = "close" if has_been_open else "open"
        prediction.horizon_ns = horizon_ns

    # The high and low so far belong only to the older predictions.
    predictions = state.of.setdefault(instrument.name, Predictions())
    excursions.settle(predictions)
    predictions.open.append(prediction)
    state.noted += 1
    state.due = min(state.due, prediction.until)


def measure_due(desk: Desk) -> list[OutcomeMeasured]:
    """Score the predictions whose horizon has ended against the price, and return their outcomes, oldest first.

    This also publishes the weekly summaries that are due.
    """
    state = desk.voting.outcomes
    if desk.now < state.due:
        return []

    ended = list[Prediction]()
    for name, predictions in list(state.of.items()):
        excursions.settle(predictions)
        for each in predictions.open:
            if each.until <= desk.now:
                _postpone_if_early(desk, each)
        ended += [each for each in predictions.open if each.until <= desk.now]
        predictions.open = [each for each in predictions.open if each.until > desk.now]
        if not predictions.open:
            del state.of[name]
    state.due = min([each.until for predictions in state.of.values() for each in predictions.open], default=NEVER)

    measured = [_measure(desk, each) for each in sorted(ended, key=attrgetter("number"))]
    if ended and state.scorecards.due <= desk.now:
        for draft in state.scorecards.close(desk.now):
            desk.publish(draft)
    return measured


def _postpone_if_early(desk: Desk, prediction: Prediction) -> None:
    """Postpone a measurement if the horizon began late, its last bar is on its way, or nothing has traded since."""
    instrument = desk.instruments[prediction.instrument]
    now = desk.now

    # Only a prediction that has waited for its first price has a `started_at`. Its horizon counts from there.
    started_at = prediction.started_at
    ends_at = instrument.clock.after(_minute(started_at), prediction.horizon_ns) if started_at else 0
    has_traded = instrument.market.priced_at > started_at and instrument.market.seen_at > prediction.made_at

    if are_bars_due(desk, [instrument.name]):
        prediction.until = now + BAR_POLL_NS
    elif prediction.awaits or ends_at > now or not has_traded:
        prediction.until = _boundary(desk, max(now + 1, ends_at))


def _measure(desk: Desk, prediction: Prediction) -> OutcomeMeasured:
    """Emit a prediction's outcome at the current price, and add it to the scorecards and the model's accuracy."""
    key = prediction.instrument
    start = prediction.price
    is_buy = prediction.action == "BUY"
    price = desk.instruments[key].market.price
    horizon_ms = (desk.now - prediction.made_at) // NS_PER_MS

    # The highest and lowest price since the prediction, as multiples of its starting price.
    high_ratio = max(prediction.high, price) / start
    low_ratio = min(prediction.low, price) / start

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
        best_pct=100.0 * (high_ratio - 1.0 if is_buy else 1.0 - low_ratio),
        worst_pct=100.0 * (low_ratio - 1.0 if is_buy else 1.0 - high_ratio),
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
