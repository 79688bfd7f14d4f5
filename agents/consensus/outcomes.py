"""Records each answer as a call, and publishes its outcome once `scoring` has ended it.

Each question is also recorded as a call of the market itself. Its outcome, `MoveMeasured`, is what buying would have
made, and so what a HOLD has passed up. A live book with daily bars keeps its calls for a month, because late data may
change their outcomes.
"""

from collections.abc import Sequence
from operator import attrgetter
from typing import Any

from msgspec.structs import replace

from quorum.agents import agenda
from quorum.agents.consensus import scoring
from quorum.agents.desk import Desk
from quorum.agents.ingestion.indicators import regime_of
from quorum.agents.instrument import InstrumentState
from quorum.agents.policy.ways_of_asking import horizon_min
from quorum.agents.state.accuracy import Accuracy
from quorum.agents.state.consensus import MARKET, Prediction, Predictions
from quorum.agents.state.scorecards import TIMEFRAMES, timeframe_index
from quorum.agents.state.snapshot import NEVER
from quorum.market.bars import Candle, grace_ns
from quorum.market.frame import BAR, Row
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_MS, NS_PER_S
from quorum.schemas.events.accounting import VOTE_NAME, MoveMeasured, OutcomeMeasured
from quorum.schemas.events.control import PastCall
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.decisions import ConsensusFailed, ConsensusReached
from quorum.schemas.events.verdicts import ANALYSIS, PORTFOLIO, VerdictGiven
from quorum.schemas.zones import DAY_S

REVISABLE_NS = 31 * NS_PER_DAY
"""How long after its end a call is scored again if late data changes its prices."""
SAME_RETURN_PCT = 1e-6
"""A return that changes by less is not published again. Adjusted prices differ in their last digits."""


# Calls


def record_call(desk: Desk, event: VerdictGiven | ConsensusReached | ConsensusFailed) -> None:
    """Record an answer or the result of a vote for scoring, even if it came too late to trade.

    A HOLD or a failed vote is recorded only because it takes back a call that has not started.
    """
    if event.question.startswith(ANALYSIS):
        return
    # Weights are not scored. Only each instrument's price move after the question is measured.
    if event.instrument == PORTFOLIO and isinstance(event, VerdictGiven):
        for each in (each for each in desk.instrument_list if each.spec.traded):
            _record_market_call(desk, each, event)

    instrument = desk.instruments.get(event.instrument)
    if instrument is None:
        return
    if isinstance(event, VerdictGiven):
        # An answer that a later vote has used again is no new call.
        if event.repeats and any(each.id == event.repeats for each in _predictions_of(desk, instrument.name).open):
            return
        _record_market_call(desk, instrument, event)

    # The voter's own call has the same start and horizon as the one that measures the price move.
    call = _market_call(desk, instrument, event.id, event.question)
    call.model = event.model if isinstance(event, VerdictGiven) else VOTE_NAME
    call.action = "HOLD"
    if not isinstance(event, ConsensusFailed):
        call.action = event.action
        call.confidence = event.confidence
    _open_call(desk, call)


def _predictions_of(desk: Desk, instrument: str) -> Predictions:
    return desk.voting.outcomes.of.setdefault(instrument, Predictions())


def _record_market_call(desk: Desk, instrument: InstrumentState, answer: VerdictGiven) -> None:
    """Start measuring the price move after a question, unless an earlier answer to it already has."""
    if not any(each.question == answer.question for each in reversed(_predictions_of(desk, instrument.name).open)):
        _open_call(desk, _market_call(desk, instrument, answer.id, answer.question))


def _market_call(desk: Desk, instrument: InstrumentState, id: str, question: str) -> Prediction:
    """Return a BUY of no model, made now, which measures the price move over the horizon that questions name."""
    market = instrument.market

    # An order that follows a bar at once still gets the next bar's open, also at the simulated exchange.
    follows_bar = False
    if market.row and market.row[0] == BAR:
        last = scoring.span_of_row(market.row, market.price)
        follows_bar = desk.now - last.ended_at < grace_ns((last.ended_at - last.began_at) // NS_PER_S)

    return Prediction(
        id=id,
        question=question,
        instrument=instrument.name,
        model=MARKET,
        action="BUY",
        confidence=0.0,
        made_at=desk.now,
        tradable_from=market.priced_at if follows_bar else desk.now,
        horizon_ns=horizon_min(desk.book) * NS_PER_MIN,
        regime=regime_of(market),
    )


def _open_call(desk: Desk, call: Prediction) -> None:
    state = desk.voting.outcomes
    predictions = _predictions_of(desk, call.instrument)
    call.number = state.noted
    state.noted += 1
    predictions.open.append(call)
    predictions.next_end = 0  # the next price may start it


def follow_prices(desk: Desk, instrument: InstrumentState, row: Row, closed: Sequence[Candle]) -> None:
    """Show a market event to the open calls, and ask for a clock event if one is over.

    A book with daily bars scores on those alone, so that a look at the price in mid-session changes no score.
    """
    predictions = desk.voting.outcomes.of[instrument.name]
    if desk.bar_s >= DAY_S:
        spans = [scoring.span_of_candle(instrument, bar) for bar in closed]
    else:
        spans = [scoring.span_of_row(row, instrument.market.price)]

    for span in spans:
        if scoring.follow(predictions, span, instrument.clock):
            _measure_soon(desk)


def _measure_soon(desk: Desk) -> None:
    desk.voting.outcomes.due = desk.now
    agenda.decide_by(desk, desk.now)


# Outcomes


def measure_due(desk: Desk) -> list[Prediction]:
    """Publish the outcomes of the calls that are over, and the weekly summaries that are due. Return those calls."""
    state = desk.voting.outcomes
    if desk.now < state.due:
        return []
    state.due = NEVER

    over = list[Prediction]()
    for name, predictions in list(state.of.items()):
        ended = [call for call in predictions.open if call.is_over]
        over += ended
        predictions.open = [call for call in predictions.open if not call.is_over]
        # A live book with daily bars keeps them for a while, because late data may change their outcomes.
        if desk.is_live and desk.bar_s >= DAY_S:
            recent = (call for call in predictions.past if desk.now - call.until < REVISABLE_NS)
            predictions.past = [*recent, *ended]
        if not (predictions.open or predictions.past):
            del state.of[name]

    over.sort(key=attrgetter("number"))
    for call in over:
        if call.is_scored:
            _publish(desk, call)
    if over and state.scorecards.due <= desk.now:
        for draft in state.scorecards.close(desk.now):
            desk.publish(draft)
    return over


def _publish(desk: Desk, call: Prediction) -> None:
    """Emit a call's outcome, in place of an earlier one if it has one."""
    key = call.instrument
    fields: dict[str, Any] = {"started_at": call.started_at, "ended_at": call.ended_at, "return_pct": call.return_pct}
    fields |= {"instrument": key, "question": call.question, "revises": call.outcome}
    # Such a call belongs to no voter. It only measures the price move after its question.
    if call.model == MARKET:
        call.outcome = desk.emit(MoveMeasured, key, desk.cause, **fields, opens=call.opens).id
        return

    # The highest and lowest price since the start, as multiples of the starting price.
    high_ratio = call.high / call.price
    low_ratio = call.low / call.price
    is_buy = call.action == "BUY"

    # A holiday does not make a call's timeframe longer, but a bar that is longer than its horizon does.
    elapsed_ns = call.ended_at - call.running_since
    length_ns = max(call.horizon_ns or elapsed_ns, min(elapsed_ns, desk.bar_s * NS_PER_S))
    measured = desk.emit(
        OutcomeMeasured,
        key,
        desk.cause,
        **fields,
        prediction=call.id,
        model=call.model,
        action=call.action,
        confidence=call.confidence,
        horizon_ms=max((call.ended_at - call.made_at) // NS_PER_MS, 1),
        correct=call.return_pct > 0.0 if is_buy else call.return_pct < 0.0,
        best_pct=100.0 * (high_ratio - 1.0 if is_buy else 1.0 - low_ratio),
        worst_pct=100.0 * (low_ratio - 1.0 if is_buy else 1.0 - high_ratio),
        timeframe=TIMEFRAMES[timeframe_index(length_ns // NS_PER_MS)],
        regime=call.regime,
    )

    # A weekly summary stays as it was published. The accuracy that weighs votes follows a revision.
    if not call.outcome:
        desk.voting.outcomes.scorecards.add(measured)
    if desk.book.consensus.learns and call.model in desk.book.asked:
        accuracy = desk.voting.consensus.accuracy.setdefault(call.model, Accuracy())
        accuracy.add(measured, was_correct=call.was_correct)
    call.outcome = measured.id
    call.was_correct = measured.correct


# Late data


def recall(desk: Desk, instrument: InstrumentState, calls: Sequence[PastCall]) -> None:
    """Record earlier answers as calls that have seen no price, in place of those with the same ids."""
    predictions = _predictions_of(desk, instrument.name)
    ids = {each.id for each in calls}
    predictions.open = [call for call in predictions.open if call.id not in ids]
    predictions.past = [call for call in predictions.past if call.id not in ids]

    questions = set[str]()
    for each in calls:
        market_call = _market_call(desk, instrument, each.id, each.question)
        market_call = replace(market_call, made_at=each.made_at, tradable_from=each.made_at, horizon_ns=each.horizon_ns)
        voters_call = replace(market_call, model=each.model, action=each.action, confidence=each.confidence)
        # Each question also gets one call that only measures the price move.
        if each.question not in questions and each.model != VOTE_NAME:
            questions.add(each.question)
            _open_call(desk, market_call)
        _open_call(desk, replace(voters_call, outcome=each.outcome, was_correct=each.was_correct))


def rescore(desk: Desk, instrument: InstrumentState, history: Sequence[Candle]) -> None:
    """Score an instrument's calls again on corrected daily bars, which must reach up to the present."""
    predictions = desk.voting.outcomes.of.get(instrument.name)
    spans = [scoring.span_of_candle(instrument, bar) for bar in history]
    if not (predictions and spans):
        return

    # A call keeps its score if the history begins after it, or if it was recorded without the time of its start.
    calls = sorted([*predictions.past, *predictions.open], key=attrgetter("number"))
    covered = [call for call in calls if call.tradable_from >= spans[0].began_at]
    again = Predictions(open=[call.unstarted() for call in covered])
    first_at = min((call.tradable_from for call in covered), default=NEVER)
    for span in spans:
        if span.ended_at > first_at:
            scoring.follow(again, span, instrument.clock)
    scoring.settle(again)
    scoring.settle(predictions)

    # What is over and has not changed needs no new outcome. All other calls go through `measure_due` again.
    revised = {new.number: new for old, new in zip(covered, again.open, strict=True) if not _is_same(old, new)}
    predictions.past = [call for call in predictions.past if call.number not in revised]
    unchanged = [call for call in predictions.open if call.number not in revised]
    _reopen(desk, predictions, [*unchanged, *revised.values()])


def _is_same(old: Prediction, new: Prediction) -> bool:
    """Return whether a call is over, and has the same outcome on corrected prices."""
    if not (old.is_over and new.is_over) or (old.started_at, old.ended_at) != (new.started_at, new.ended_at):
        return False
    return old.is_superseded or abs(old.return_pct - new.return_pct) < SAME_RETURN_PCT


def follow_late_action(desk: Desk, instrument: InstrumentState, action: CorporateActionTaken) -> None:
    """Correct the calls that span a split or a dividend of which the book has learned only after later prices."""
    predictions = desk.voting.outcomes.of.get(instrument.name)
    if predictions is None:
        return
    scoring.settle(predictions)

    def spans_it(call: Prediction) -> bool:
        has_started = not (call.awaits or call.is_superseded)
        return has_started and call.running_since < action.occurred_at < (call.ended_at or NEVER)

    # The starting price is adjusted to the new prices, and so are the returns at the opens since the action.
    for call in filter(spans_it, [*predictions.past, *predictions.open]):
        if action.action == "split":
            factor = float(1 / action.ratio)
        else:
            factor = 1.0 - action.per_share / call.price if action.per_share < call.price else 1.0
        call.price *= factor
        call.opens = tuple(
            replace(day, return_pct=(100.0 + day.return_pct) / factor - 100.0) if day.at >= action.occurred_at else day
            for day in call.opens
        )

        # The extremes mix old and new prices, so only those that are certain stay.
        last = call.end_price or instrument.market.price
        call.high = max(call.price, last)
        call.low = min(call.price, last)

    # The corrected calls that were over are published again.
    revised = list(filter(spans_it, predictions.past))
    predictions.past = [call for call in predictions.past if not spans_it(call)]
    _reopen(desk, predictions, [*revised, *predictions.open])


def _reopen(desk: Desk, predictions: Predictions, calls: Sequence[Prediction]) -> None:
    predictions.open = sorted(calls, key=attrgetter("number"))
    predictions.next_end = 0
    _measure_soon(desk)
