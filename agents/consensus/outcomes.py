"""Records each answer as a call, and publishes its outcome once `scoring` has ended it.

Each question also gets a *baseline call*, a BUY that belongs to no voter. Its outcome, `MoveMeasured`, is what buying
would have made, and so what a HOLD has passed up. A live book with daily bars keeps its calls for a month, because late
data may change their outcomes.
"""

from collections.abc import Sequence
from operator import attrgetter

from msgspec.structs import replace

from quorum.agents import agenda
from quorum.agents.consensus import scoring
from quorum.agents.desk import Desk
from quorum.agents.ingestion.indicators import regime_of
from quorum.agents.instrument import InstrumentState
from quorum.agents.policy.ways_of_asking import horizon_min
from quorum.agents.state.accuracy import Accuracy
from quorum.agents.state.consensus import NO_MODEL, Call, InstrumentCalls, OutcomesState, Voting
from quorum.agents.state.ingestion import MarketState
from quorum.agents.state.scorecards import TIMEFRAMES, timeframe_index
from quorum.agents.state.snapshot import NEVER
from quorum.market.bars import Candle, grace_ns
from quorum.market.frame import BAR, Row
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_MS, NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import VOTE_NAME, MoveMeasured, OutcomeMeasured
from quorum.schemas.events.control import PastCall
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.decisions import ConsensusFailed, ConsensusReached
from quorum.schemas.events.verdicts import ANALYSIS, PORTFOLIO, VerdictGiven
from quorum.schemas.zones import DAY_S

REVISABLE_NS = 31 * NS_PER_DAY
"""For this long after its end, a call is scored again if late data changes its prices."""
SAME_RETURN_PCT = 1e-6
"""A return that changes by less is not published again. Adjusted prices differ in their last digits."""


# Calls


def record_verdict(desk: Desk, verdict: VerdictGiven) -> None:
    """Record a model's answer as a call to be scored, even if it came too late to trade.

    A HOLD is recorded only because it takes back the model's earlier call if that has not started.
    """
    if verdict.question.startswith(ANALYSIS):  # an analysis that a person has requested is not scored
        return

    # Portfolio weights are not scored. Only each instrument's price move after the question is measured.
    if verdict.instrument == PORTFOLIO:
        for member in desk.instrument_list:
            if member.spec.traded:
                _open_baseline_call(desk.book, desk.voting, member, verdict, desk.now)

    instrument = desk.instruments.get(verdict.instrument)
    if instrument is None:
        return

    # An earlier answer that a later vote has used again is no new call.
    open_calls = _calls_about(desk.voting.outcomes, instrument.name).open
    if verdict.repeats and any(call.id == verdict.repeats for call in open_calls):
        return

    # The voter's call has the same start and horizon as the baseline, which measures the plain price move.
    _open_baseline_call(desk.book, desk.voting, instrument, verdict, desk.now)
    baseline = _call_on_price_move(desk.book, instrument, verdict.id, verdict.question, desk.now)
    voters_call = replace(baseline, model=verdict.model, action=verdict.action, confidence=verdict.confidence)
    _open_call(desk.voting.outcomes, voters_call)


def record_vote_result(desk: Desk, result: ConsensusReached | ConsensusFailed) -> None:
    """Record the result of a vote as a call, which is scored like a model's under the name `VOTE_NAME`.

    A failed vote counts as a HOLD, which takes back the vote's earlier call if that has not started.
    """
    instrument = desk.instruments.get(result.instrument)
    if instrument is None:  # the vote was about the portfolio, or its instrument has left the book
        return
    if result.question.startswith(ANALYSIS):  # an analysis that a person has requested is not scored
        return

    # The call has the start and the horizon of any other that is made now, but the vote's answer.
    call = _call_on_price_move(desk.book, instrument, result.id, result.question, desk.now)
    call.model = VOTE_NAME
    if isinstance(result, ConsensusFailed):
        call.action = "HOLD"
    else:
        call.action = result.action
        call.confidence = result.confidence
    _open_call(desk.voting.outcomes, call)


def _calls_about(outcomes: OutcomesState, instrument_name: str) -> InstrumentCalls:
    """Return the store of an instrument's calls. An empty one is created on first use."""
    return outcomes.calls.setdefault(instrument_name, InstrumentCalls())


def _open_baseline_call(
    book: Book, voting: Voting, instrument: InstrumentState, verdict: VerdictGiven, now: int
) -> None:
    """Start measuring the price move after a verdict's question, unless an earlier answer to it already has."""
    outcomes = voting.outcomes
    newest_first = reversed(_calls_about(outcomes, instrument.name).open)
    if not any(call.question == verdict.question for call in newest_first):
        _open_call(outcomes, _call_on_price_move(book, instrument, verdict.id, verdict.question, now))


def _call_on_price_move(book: Book, instrument: InstrumentState, call_id: str, question_id: str, now: int) -> Call:
    """Build a BUY of no model, made now, which measures the price move over the horizon that questions name."""
    return Call(
        id=call_id,
        question=question_id,
        instrument=instrument.name,
        model=NO_MODEL,
        action="BUY",
        confidence=0.0,
        made_at=now,
        tradable_from=_tradable_from(instrument.market, now),
        horizon_ns=horizon_min(book) * NS_PER_MIN,
        regime=regime_of(instrument.market),
    )


def _tradable_from(market: MarketState, now: int) -> int:
    """Return the time from which a price can start a call that is made now. That is usually `now`.

    A live bar arrives a little after its end, when the next one has already begun. An order that follows it at once
    still gets that next bar's open, so a call that is made within this grace period starts there too.
    """
    if not market.row:  # no market event has come yet
        return now
    last_event_kind, *_ = market.row
    if last_event_kind != BAR:
        return now

    last_bar = scoring.span_of_row(market.row, market.price)
    bar_length_s = (last_bar.ended_at - last_bar.began_at) // NS_PER_S
    has_bar_just_ended = now - last_bar.ended_at < grace_ns(bar_length_s)
    return market.priced_at if has_bar_just_ended else now


def _open_call(outcomes: OutcomesState, call: Call) -> None:
    """Give a new call its serial number, and add it to its instrument's open calls."""
    call.number = outcomes.call_count
    outcomes.call_count += 1
    calls = _calls_about(outcomes, call.instrument)
    calls.open.append(call)

    # The call is measured from the next price that could be traded, so that price must not be skipped.
    calls.skip_checks_until = 0


def apply_market_data(desk: Desk, instrument: InstrumentState, row: Row, closed_bars: Sequence[Candle]) -> None:
    """Advance an instrument's open calls by a market event, and request a clock event if one of them is over.

    A book with daily bars scores on those alone, so that a look at the price in mid-session changes no score.
    """
    calls = desk.voting.outcomes.calls[instrument.name]
    if desk.bar_s >= DAY_S:
        spans = [scoring.span_of_candle(instrument, bar) for bar in closed_bars]
    else:
        spans = [scoring.span_of_row(row, instrument.market.price)]

    for span in spans:
        has_finished_call = scoring.advance_calls(calls, span, instrument.clock)
        if has_finished_call:
            _request_publication(desk)


def _request_publication(desk: Desk) -> None:
    """Have the outcomes of the finished calls published at the end of this moment."""
    desk.voting.outcomes.due = desk.now
    agenda.decide_by(desk, desk.now)


# Outcomes


def publish_finished(desk: Desk) -> list[Call]:
    """Publish the outcomes of the calls that are over, and the weekly scorecards that are due. Return those calls."""
    outcomes = desk.voting.outcomes
    if desk.now < outcomes.due:
        return []
    outcomes.due = NEVER

    # A live book with daily bars keeps finished calls for a while, because late data may change their outcomes.
    may_be_revised = desk.is_live and desk.bar_s >= DAY_S
    all_finished = list[Call]()
    for instrument_name, calls in list(outcomes.calls.items()):
        finished = [call for call in calls.open if call.is_over]
        all_finished += finished
        calls.open = [call for call in calls.open if not call.is_over]
        if may_be_revised:
            still_revisable = [call for call in calls.revisable if desk.now - call.horizon_ends_at < REVISABLE_NS]
            calls.revisable = still_revisable + finished
        if not (calls.open or calls.revisable):
            del outcomes.calls[instrument_name]

    # Outcomes are published in the order in which their calls were made.
    all_finished.sort(key=attrgetter("number"))
    for call in all_finished:
        if not call.is_scored:  # a HOLD, or an answer that a newer one took back, is neither right nor wrong
            continue
        is_baseline = call.model == NO_MODEL  # it belongs to no voter, and only measures the move after a question
        if is_baseline:
            _publish_price_move(desk, call)
        else:
            _publish_outcome(desk, call)

    if all_finished and outcomes.scorecards.first_week_ends_at <= desk.now:
        for draft in outcomes.scorecards.pop_finished(desk.now):
            desk.publish(draft)
    return all_finished


def _publish_price_move(desk: Desk, baseline: Call) -> None:
    """Emit how the price has moved after a question, as measured by a call that belongs to no voter."""
    measured = desk.emit(
        MoveMeasured,
        baseline.instrument,
        desk.cause,
        instrument=baseline.instrument,
        question=baseline.question,
        revises=baseline.outcome_id,
        started_at=baseline.started_at,
        ended_at=baseline.ended_at,
        return_pct=baseline.return_pct,
        opens=baseline.returns_at_day_opens,
    )
    baseline.outcome_id = measured.id


def _publish_outcome(desk: Desk, call: Call) -> None:
    """Emit whether a BUY or a SELL was right, and add that to its model's record. It may revise an earlier outcome."""
    # The best and the worst excursion are measured in the call's direction.
    high_ratio = call.high / call.start_price
    low_ratio = call.low / call.start_price
    if call.action == "BUY":
        is_correct = call.return_pct > 0.0
        best_return = high_ratio - 1.0
        worst_return = low_ratio - 1.0
    else:
        is_correct = call.return_pct < 0.0
        best_return = 1.0 - low_ratio
        worst_return = 1.0 - high_ratio

    outcome = desk.emit(
        OutcomeMeasured,
        call.instrument,
        desk.cause,
        instrument=call.instrument,
        question=call.question,
        revises=call.outcome_id,
        started_at=call.started_at,
        ended_at=call.ended_at,
        return_pct=call.return_pct,
        prediction=call.id,
        model=call.model,
        action=call.action,
        confidence=call.confidence,
        horizon_ms=max((call.ended_at - call.made_at) // NS_PER_MS, 1),
        correct=is_correct,
        best_pct=100.0 * best_return,
        worst_pct=100.0 * worst_return,
        timeframe=TIMEFRAMES[timeframe_index(_nominal_duration_ns(call, desk.bar_s) // NS_PER_MS)],
        regime=call.regime,
    )

    # A revision leaves the weekly scorecard as it is, but corrects the accuracy by which votes are weighted.
    is_revision = call.outcome_id != ""
    if not is_revision:
        desk.voting.outcomes.scorecards.add(outcome)
    if desk.book.consensus.learns and call.model in desk.book.asked:
        accuracy = desk.voting.tally.accuracy.setdefault(call.model, Accuracy())
        accuracy.add(outcome, was_correct=call.was_correct)
    call.outcome_id = outcome.id
    call.was_correct = outcome.correct


def _nominal_duration_ns(call: Call, bar_s: int) -> int:
    """Return the duration by which a finished call is grouped with others into a timeframe.

    That is its horizon, and not the time that has passed, which a holiday would extend. But a call cannot end within
    a bar, so if a bar is longer than the horizon, the time that has passed counts, up to one bar.
    """
    elapsed_ns = call.ended_at - call.started_at
    return max(call.horizon_ns, min(elapsed_ns, bar_s * NS_PER_S))


# Late data


def restore_past_calls(
    book: Book, voting: Voting, instrument: InstrumentState, past_calls: Sequence[PastCall], now: int
) -> None:
    """Open earlier calls again as if they had seen no price, to be rescored. They replace those with the same ids."""
    outcomes = voting.outcomes
    calls = _calls_about(outcomes, instrument.name)
    restored_ids = {past.id for past in past_calls}
    calls.open = [call for call in calls.open if call.id not in restored_ids]
    calls.revisable = [call for call in calls.revisable if call.id not in restored_ids]

    questions_with_baseline = set[str]()
    for past in past_calls:
        baseline = _call_on_price_move(book, instrument, past.id, past.question, now)
        baseline = replace(baseline, made_at=past.made_at, tradable_from=past.made_at, horizon_ns=past.horizon_ns)
        voters_call = replace(
            baseline,
            model=past.model,
            action=past.action,
            confidence=past.confidence,
            outcome_id=past.outcome,
            was_correct=past.was_correct,
        )

        # The first model's answer to a question also opens the baseline, which measures the plain price move.
        if past.question not in questions_with_baseline and past.model != VOTE_NAME:
            questions_with_baseline.add(past.question)
            _open_call(outcomes, baseline)
        _open_call(outcomes, voters_call)


def rescore(desk: Desk, instrument: InstrumentState, corrected_bars: Sequence[Candle]) -> None:
    """Score an instrument's calls again on corrected daily bars, which must reach up to the present."""
    calls = desk.voting.outcomes.calls.get(instrument.name)
    spans = [scoring.span_of_candle(instrument, bar) for bar in corrected_bars]
    if not (calls and spans):
        return

    # A call keeps its score if the bars begin after it, or if it was recorded without the time of its start.
    oldest_first = sorted([*calls.revisable, *calls.open], key=attrgetter("number"))
    originals = [call for call in oldest_first if call.tradable_from >= spans[0].began_at]

    # Fresh copies of the other calls are run through the corrected bars.
    replayed = InstrumentCalls(open=[call.unstarted() for call in originals])
    first_tradable_at = min((call.tradable_from for call in originals), default=NEVER)
    for span in spans:
        if span.ended_at > first_tradable_at:
            scoring.advance_calls(replayed, span, instrument.clock)

    # For speed, the highs and lows of recent prices wait in a buffer. Each call gets them before any is replaced.
    scoring.apply_buffered_high_low(replayed)
    scoring.apply_buffered_high_low(calls)

    # Each copy replaces its original, and will be published again, unless both have finished with the same outcome.
    revised_by_number = {}
    for original, copy in zip(originals, replayed.open, strict=True):
        if not _has_same_outcome(original, copy):
            revised_by_number[copy.number] = copy
    calls.revisable = [call for call in calls.revisable if call.number not in revised_by_number]
    unrevised = [call for call in calls.open if call.number not in revised_by_number]
    _replace_open_calls(desk, calls, [*unrevised, *revised_by_number.values()])


def _has_same_outcome(original: Call, rescored: Call) -> bool:
    """Return whether a call is over, and has the same outcome on corrected prices."""
    if not (original.is_over and rescored.is_over):
        return False
    if original.started_at != rescored.started_at or original.ended_at != rescored.ended_at:
        return False
    # A superseded call is never scored, so it has no return to compare.
    return original.is_superseded or abs(original.return_pct - rescored.return_pct) < SAME_RETURN_PCT


def correct_for_late_action(desk: Desk, instrument: InstrumentState, action: CorporateActionTaken) -> None:
    """Correct the calls that span a split or a dividend of which the book has learned only after later prices."""
    calls = desk.voting.outcomes.calls.get(instrument.name)
    if calls is None:
        return

    # Each call's high and low must be up to date before they are corrected.
    scoring.apply_buffered_high_low(calls)
    for call in [*calls.revisable, *calls.open]:
        if _was_running_at(call, action.occurred_at):
            _adjust_call(call, action, instrument.market.price)

    # The corrected calls that were over are opened again, so that their new outcomes are published.
    corrected = [call for call in calls.revisable if _was_running_at(call, action.occurred_at)]
    calls.revisable = [call for call in calls.revisable if not _was_running_at(call, action.occurred_at)]
    _replace_open_calls(desk, calls, [*corrected, *calls.open])


def _was_running_at(call: Call, time: int) -> bool:
    """Return whether a call had started before a time, and had not yet ended."""
    # A call starts with the first price that could be traded, unless a newer answer has taken it back before that.
    is_awaiting_start = call.awaited_start_price != ""
    if is_awaiting_start or call.is_superseded:
        return False
    return call.started_at < time < (call.ended_at or NEVER)


def _adjust_call(call: Call, action: CorporateActionTaken, market_price: float) -> None:
    """Adjust a call to a split or a dividend after its start, when it has already seen prices from after that."""
    if action.action == "split":
        price_factor = float(1 / action.ratio)
    elif action.per_share < call.start_price:
        price_factor = 1.0 - action.per_share / call.start_price
    else:
        price_factor = 1.0  # such a dividend would leave no positive price to measure a return from
    call.start_price *= price_factor

    # The returns at the opens since the action were measured from the unadjusted starting price.
    returns_at_day_opens = []
    for day in call.returns_at_day_opens:
        if day.at >= action.occurred_at:
            returns_at_day_opens.append(replace(day, return_pct=(100.0 + day.return_pct) / price_factor - 100.0))
        else:
            returns_at_day_opens.append(day)
    call.returns_at_day_opens = tuple(returns_at_day_opens)

    # The high and the low mix old and new prices. Only the first and the last price are certain.
    last_price = call.end_price or market_price
    call.high = max(call.start_price, last_price)
    call.low = min(call.start_price, last_price)


def _replace_open_calls(desk: Desk, calls: InstrumentCalls, new_open_calls: Sequence[Call]) -> None:
    """Replace an instrument's open calls, and have the outcomes of those that are over published."""
    calls.open = sorted(new_open_calls, key=attrgetter("number"))
    calls.skip_checks_until = 0  # the next price must look at each call
    _request_publication(desk)
