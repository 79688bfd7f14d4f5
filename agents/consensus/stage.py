"""The consensus stage asks the voters, counts their answers, and later measures how each prediction turned out.

Receives:  prices, series and vetted news for its questions; passages, verdicts, and changes of a model's stage.
Owns:      `state/consensus.py`: the schedule of questions, the open votes, and the predictions with their accuracy.
Emits:     `QuestionAsked`, `ConsensusReached`, `ConsensusFailed`, `OutcomeMeasured` and `MoveMeasured`.

A vote runs through `questions`, `documents`, `screen`, `tally`, `second_round` and `outcomes`, in this order.
"""

from collections.abc import Sequence

from quorum.agents import agenda
from quorum.agents.consensus import (
    chart,
    documents,
    outcomes,
    parts,
    questions,
    scoring,
    screen,
    second_round,
    tally,
)
from quorum.agents.consensus.tally import Result
from quorum.agents.desk import Desk
from quorum.agents.ingestion.bars import candles_in, is_valid_revision
from quorum.agents.instrument import InstrumentState
from quorum.agents.rollout import rounds
from quorum.agents.state.consensus import Voting
from quorum.market.bars import Candle
from quorum.market.frame import Row
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import AnalysisRequested, HistoryGiven
from quorum.schemas.events.corporate_actions import CorporateActionApplied, CorporateActionTaken
from quorum.schemas.events.decisions import ConsensusFailed, ConsensusReached, NewsVetted
from quorum.schemas.events.documents import PassagesRetrieved
from quorum.schemas.events.market import FundingSettled, SeriesPublished
from quorum.schemas.events.rollout import ModelStageChanged
from quorum.schemas.events.verdicts import VerdictFailed, VerdictGiven


def on_market_data(desk: Desk, instrument: InstrumentState, row: Row, closed: Sequence[Candle]) -> None:
    """Update the open predictions and the candles of the prompts with a market event, and the bars that it closed."""
    if instrument.name in desk.voting.outcomes.of:
        outcomes.follow_prices(desk, instrument, row, closed)
    for bar in closed:
        chart.add_bar(desk, instrument, bar)
    if desk.has_late_bars:
        questions.end_wait_for_feed(desk, instrument)


def on_event(desk: Desk, event: Event) -> Sequence[Result]:  # noqa: C901 - one case for each kind of event
    """Take an event that concerns the voters, and return the votes that it decides."""
    match event:
        case VerdictGiven() | VerdictFailed() if desk.has_voters:
            return _count_answer(desk, event)
        case ModelStageChanged():
            return tally.strike(desk, event)
        # A vote's result is scored like an answer, unless it is on the portfolio or a newer vote has superseded it.
        case ConsensusReached() if event.weights is None:
            outcomes.record_call(desk, event)
        case ConsensusFailed() if event.reason != "superseded":
            outcomes.record_call(desk, event)
        case NewsVetted():
            questions.ask_on_news(desk, event)
        case AnalysisRequested():
            questions.ask_on_request(desk, event)
        case PassagesRetrieved():
            documents.record_passages(desk, event)
        case SeriesPublished() | FundingSettled():
            chart.record_number(desk, event)
        case HistoryGiven():
            _warm_up(desk, event)
        case CorporateActionApplied() if event.action != "delisting":
            _adjust_prices(desk, event)
    return ()


def publish_outcomes(desk: Desk) -> None:
    """Publish the outcomes of the calls that are over, and show them to the next questions and to the rollout."""
    for call in outcomes.measure_due(desk):
        parts.remember_outcome(desk, call)
        rounds.record_outcome(desk, call)


def on_timer(desk: Desk) -> Sequence[Result]:
    """Ask the scheduled questions, and return the votes that this moment's answers or a deadline decide."""
    documents.release_overdue(desk)
    if desk.book.analysts.models:
        questions.ask_on_schedule(desk)
        if desk.book.analysts.when == "entry":
            questions.ask_before_entries(desk)
    screen.pass_over_silence(desk)
    return [*second_round.begin_overdue(desk), *tally.close_due(desk)]


def on_late_action(desk: Desk, instrument: InstrumentState, action: CorporateActionTaken) -> None:
    """Mend the scores that a split or a dividend has spoiled, because later prices came before it."""
    if action.action in ("split", "dividend"):
        outcomes.follow_late_action(desk, instrument, action)


def on_settings(desk: Desk, old: Book) -> None:
    """Discard the open questions and other voting state that a change of the book's settings has invalidated."""
    if not desk.has_voters:
        desk.voting = Voting()
    for module in questions, documents, screen, tally, chart, parts:
        module.adapt(desk, old)
    desk.voting.outcomes.of = {name: each for name, each in desk.voting.outcomes.of.items() if name in desk.instruments}


def _count_answer(desk: Desk, answer: VerdictGiven | VerdictFailed) -> Sequence[Result]:
    """Count a model's answer, and return the votes that it decides."""
    # Only a first answer is the model's own, so only that counts towards its accuracy.
    if isinstance(answer, VerdictGiven) and not answer.is_second_round:
        outcomes.record_call(desk, answer)
        rounds.record_verdict(desk, answer)
        parts.remember_vote(desk, answer)

    results = [*tally.count(desk, answer), *second_round.begin_if_answered(desk, answer.question)]
    screen.record_answer(desk, answer)
    agenda.retry_postponed(desk)  # entries may have waited for this vote
    return results


def _warm_up(desk: Desk, history: HistoryGiven) -> None:
    """Start the candles and the series of the prompts from the past, or correct them and the scores."""
    instrument = desk.instruments.get(history.instrument)
    if instrument and history.interval_ns == desk.bar_s * NS_PER_S:
        # A candle needs its open and its time, which a history may lack.
        past = [bar for bar in candles_in(history) if bar.open and 0 < bar.start * NS_PER_S < desk.now]
        if not history.revises:
            chart.learn(desk, instrument, past)
        elif is_valid_revision(instrument.market, history):
            chart.learn(desk, instrument, past)
            outcomes.recall(desk, instrument, history.calls)
            outcomes.rescore(desk, instrument, past)
        chart.note_past_split(desk, instrument.name, history.split_at)
    for reading in history.readings:
        if reading.observed_at <= desk.now:
            chart.publish(desk, reading)


def _adjust_prices(desk: Desk, action: CorporateActionApplied) -> None:
    """Adjust the prices in the voting state for a split or a dividend, so that it is not scored as a price move."""
    state = desk.voting
    name = action.key
    if name in state.questions.asked:
        asked_at, price = state.questions.asked[name]
        state.questions.asked[name] = asked_at, price * action.factor
    if predictions := state.outcomes.of.get(name):
        scoring.adjust_prices(predictions, action.factor)
    chart.adjust_prices(desk, action)
    if action.action != "split":
        return

    # The voters' stops and take-profits will be in the old prices, so `tally` scales them by this factor.
    for question in state.consensus.open.values():
        if question.instrument == name:
            question.factor *= action.factor

    # A question that waits for passages would be asked at the old prices.
    state.documents.open = {id: each for id, each in state.documents.open.items() if name not in each.found}
    state.documents.reset_due()
