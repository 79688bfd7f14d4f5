"""The consensus stage asks the voters, counts their answers, and later measures how each call turned out.

Receives:  prices, series and vetted news for its questions; passages, verdicts, and changes of a model's stage.
Owns:      `state/consensus.py`: the schedule of questions, the open votes, and the calls with their accuracy.
Emits:     `QuestionAsked`, `ConsensusReached`, `ConsensusFailed`, `OutcomeMeasured` and `MoveMeasured`.

A vote runs through `questions`, `documents`, `screen`, `tally`, `second_round` and `outcomes`, in this order.
"""

from collections.abc import Sequence

from quorum.agents import agenda
from quorum.agents.consensus import (
    chart,
    documents,
    earlier_record,
    exact_times,
    outcomes,
    past_votes,
    plans,
    questions,
    scoring,
    screen,
    second_round,
    tally,
)
from quorum.agents.consensus.tally import VoteResult
from quorum.agents.desk import Desk
from quorum.agents.ingestion.bars import candles_in, is_valid_revision
from quorum.agents.instrument import InstrumentState
from quorum.agents.rollout import rounds
from quorum.agents.state.consensus import ShownPrice, Voting
from quorum.market.bars import Candle
from quorum.market.frame import Row
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import AnalysisRequested, BacklogFound, HistoryGiven, RecordGiven
from quorum.schemas.events.corporate_actions import CorporateActionApplied, CorporateActionTaken
from quorum.schemas.events.decisions import ConsensusFailed, ConsensusReached, NewsVetted
from quorum.schemas.events.documents import PassagesRetrieved
from quorum.schemas.events.market import FundingSettled, SeriesPublished
from quorum.schemas.events.rollout import ModelStageChanged
from quorum.schemas.events.verdicts import VerdictFailed, VerdictGiven


def on_market_data(desk: Desk, instrument: InstrumentState, row: Row, closed_bars: Sequence[Candle]) -> None:
    """Update the open calls and the candles of the prompts with a market event, and the bars that it closed."""
    if instrument.name in desk.voting.outcomes.calls:
        outcomes.apply_market_data(desk, instrument, row, closed_bars)
    for bar in closed_bars:
        chart.add_bar(desk, instrument, bar)
    if desk.has_late_bars:  # only then can a question be waiting for a feed
        questions.wake_question_waiting_for_feed(desk, instrument)


def on_event(desk: Desk, event: Event) -> Sequence[VoteResult]:  # noqa: C901 - one case for each kind of event
    """Apply an event that concerns the voters, and return the results of the votes that it decides."""
    match event:
        case VerdictGiven() | VerdictFailed() if desk.has_voters:
            return _on_answer(desk, event)
        case ModelStageChanged():
            return tally.drop_demoted_voter(desk, event)
        # A vote's result is scored like an answer, unless it is on the portfolio or a newer vote has superseded it.
        case ConsensusReached() if event.weights is None:
            outcomes.record_vote_result(desk, event)
        case ConsensusFailed() if event.reason != "superseded":
            outcomes.record_vote_result(desk, event)
        case NewsVetted():
            questions.ask_on_news(desk, event)
        case BacklogFound() if desk.has_voters:
            questions.on_backlog(desk, event)
        case AnalysisRequested():
            questions.ask_on_request(desk, event)
        case PassagesRetrieved():
            documents.record_passages(desk, event)
        case SeriesPublished() | FundingSettled():
            chart.store_series_event(desk, event)
        case HistoryGiven():
            _on_history(desk, event)
        case RecordGiven():
            earlier_record.take_record(desk, event)
        case CorporateActionApplied() if event.action != "delisting":
            _adjust_prices(desk.voting, event)
    return ()


def publish_outcomes(desk: Desk) -> None:
    """Publish the outcomes of the calls that are over, and record them for later prompts and for models on trial."""
    for call in outcomes.publish_finished(desk):
        past_votes.record_outcome(desk.voting.questions, call)
        rounds.record_outcome(desk.rollout, call)


def on_timer(desk: Desk) -> Sequence[VoteResult]:
    """Ask the questions that are due, and return the results of the votes that new answers or a deadline decide."""
    # A question may first wait for passages from the book's documents, and then for the screening model's answer.
    # If either is overdue, the question goes on without it.
    documents.ask_voters_if_search_timed_out(desk)
    if desk.book.analysts.models:
        questions.ask_on_schedule(desk)
        if desk.book.analysts.when == "entry":
            questions.ask_before_entries(desk)
    screen.ask_voters_if_screening_timed_out(desk)
    return [*second_round.begin_overdue(desk), *tally.close_due(desk)]


def on_late_action(desk: Desk, instrument: InstrumentState, action: CorporateActionTaken) -> None:
    """Correct the scores of calls when a split or a dividend is reported late, after the prices that reflect it.

    Until then, the calls have counted its price jump as a move of the market.
    """
    if action.action in ("split", "dividend"):
        outcomes.correct_for_late_action(desk, instrument, action)


def on_settings(desk: Desk, old_book: Book) -> None:
    """Discard the open questions and other voting state that a change of the book's settings has invalidated."""
    if not desk.has_voters:
        desk.voting = Voting()
    for module in questions, documents, screen, tally, chart, past_votes:
        module.on_settings(desk, old_book)

    # Calls about an instrument that has left the book will get no more prices.
    outcomes_state = desk.voting.outcomes
    outcomes_state.calls = {name: calls for name, calls in outcomes_state.calls.items() if name in desk.instruments}


def _on_answer(desk: Desk, answer: VerdictGiven | VerdictFailed) -> Sequence[VoteResult]:
    """Count a model's answer or failure, and return the results of the votes that it decides."""
    # In a second round a model has heard the others. So only its first answer counts towards its accuracy.
    if isinstance(answer, VerdictGiven) and not answer.is_second_round:
        outcomes.record_verdict(desk, answer)
        rounds.record_verdict_for_trials(desk.book, desk.voting, desk.rollout, answer)
        past_votes.record_vote(desk, answer)
        plans.record_plan(desk, answer)
    exact_times.record_answer(desk, answer)

    results = [*tally.count_answer(desk, answer), *second_round.begin_if_answered(desk, answer.question)]

    # If the answer is the screening model's, it decides whether the other models are asked at all.
    screen.end_question_or_ask_voters(desk, answer)
    agenda.retry_postponed(desk)  # entries may have waited for this vote
    return results


def _on_history(desk: Desk, history: HistoryGiven) -> None:
    """Fill the prompts' candles and series from warm-up history. If it corrects earlier bars, rescore the calls too."""
    instrument = desk.instruments.get(history.instrument)
    has_books_bar_length = history.interval_ns == desk.bar_s * NS_PER_S
    if instrument and has_books_bar_length:
        _apply_past_bars(desk, instrument, history)
        chart.record_past_split(desk, instrument.name, history.split_at)

    for reading in history.readings:
        if reading.observed_at <= desk.now:  # a later one would be look-ahead
            chart.store_reading(desk, reading)


def _apply_past_bars(desk: Desk, instrument: InstrumentState, history: HistoryGiven) -> None:
    """Rebuild the prompts' candles from a history's bars. If they correct earlier bars, also score the calls again."""
    bars = []
    for bar in candles_in(history):
        is_complete = bar.open != 0.0 and bar.start > 0  # a history may lack either, which gives 0
        has_begun = bar.start * NS_PER_S < desk.now  # a later one would be look-ahead
        if is_complete and has_begun:
            bars.append(bar)

    is_correction = history.revises
    if is_correction and not is_valid_revision(instrument.market, history):
        return
    chart.rebuild_candles(desk, instrument, bars)
    if is_correction:
        outcomes.restore_past_calls(desk.book, desk.voting, instrument, history.calls, desk.now)
        outcomes.rescore(desk, instrument, bars)
    earlier_record.score_given_calls(desk, instrument)


def _adjust_prices(voting: Voting, action: CorporateActionApplied) -> None:
    """Adjust the prices in the voting state for a split or a dividend, so that it is not taken for a price move."""
    instrument_name = action.key
    if shown := voting.questions.last_shown.get(instrument_name):
        voting.questions.last_shown[instrument_name] = ShownPrice(shown.observed_at, shown.price * action.factor)
    if calls := voting.outcomes.calls.get(instrument_name):
        scoring.adjust_prices(calls, action.factor)
    chart.adjust_candles(voting, action)
    if action.action != "split":
        return
    plans.adjust_for_split(voting.questions, instrument_name, action.factor)

    # The voters' stops and take-profits will be in the old prices, so the vote's result is scaled by this factor.
    for question in voting.tally.open_questions.values():
        if question.instrument == instrument_name:
            question.split_factor *= action.factor

    # A question that waits for a document search would be asked at the old prices, so it is dropped.
    voting.documents.searches = {
        question_id: search
        for question_id, search in voting.documents.searches.items()
        if instrument_name not in search.passages
    }
    voting.documents.reset_timer()
