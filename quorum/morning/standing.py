"""Finds the votes that still stand, because nothing has changed since their questions."""

from bisect import bisect_left
from collections.abc import Sequence
from itertools import takewhile
from operator import attrgetter
from typing import NamedTuple, cast

from quorum.agents.consensus.prompt import instruction_of
from quorum.agents.consensus.sections import prompt_sections
from quorum.agents.desk import Desk
from quorum.agents.ingestion.text_window import instruments_concerned
from quorum.connectors.models.provider import parameters_in
from quorum.morning.session import AskSession
from quorum.replay.cassette.recorded import Verdict, is_answer
from quorum.schemas.book.book import Book, book_of
from quorum.schemas.events.control import AnalysisRequested
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.parts import AccountPart, FigurePart, TermsPart
from quorum.schemas.events.verdicts import (
    Brief,
    InstructionPart,
    PricePart,
    PromptPart,
    QuestionAsked,
    VerdictFailed,
    VerdictGiven,
)
from quorum.schemas.migrations.verdicts import with_code
from quorum.schemas.topics import BOOKS, TOPIC_OF
from quorum.schemas.voter_inputs import INPUTS

SMALL_MOVE_ATR = 0.25
"""In a running session, a price within this distance counts as unchanged. Otherwise each look would be paid."""


class Standing(NamedTuple):
    """Questions about one instrument, and their verdicts, oldest first."""

    questions: Sequence[QuestionAsked] = ()
    verdicts: Sequence[Verdict] = ()

    @property
    def last(self) -> list[Verdict]:
        """The verdicts of the last question that has any."""
        return [each for each in self.verdicts if each.question == self.verdicts[-1].question]

    def is_settled(self, book: Book) -> bool:
        """Return whether the last vote has heard exactly the book's models, and each has answered."""
        has_all = {each.model for each in self.last} in ({*book.asked}, {book.analysts.screen})
        return has_all and all(self._holds(book, each) for each in self.last)

    def answers(self, book: Book) -> dict[str, Verdict]:
        """Return the answers that a further vote can count again, by model."""
        first_hand = (each for each in self.verdicts if not (each.repeats or each.is_second_round))
        return {each.model: each for each in first_hand if self._holds(book, each)}

    def _holds(self, book: Book, verdict: Verdict) -> bool:
        """Return whether a verdict is an answer of one of the book's models, under the settings that it has now."""
        model = book.models.get(verdict.model)
        if model is None or not is_answer(verdict):
            return False
        briefs = (x for each in self.questions if each.question == verdict.question for x in each.briefs)
        brief = next((x for x in briefs if x.model == verdict.model), Brief(model=verdict.model, inputs=INPUTS))
        parameters = parameters_in(book, verdict.model) if model.is_outside else ""
        then = verdict.parameters_sha256, brief.role, {*brief.inputs}, brief.text
        own = book.own_prompt(verdict.model)
        return then == (parameters, model.role, {*model.inputs}, own.text if own else "")


def asked_since(session: AskSession, instrument: str, seq: int) -> Standing:
    """Return the questions about an instrument after a journal record."""
    asked = session.since(seq, TOPIC_OF[QuestionAsked], QuestionAsked)
    return _with_verdicts(session, [each for each in asked if each.instrument == instrument])


def still_standing(session: AskSession, request: AnalysisRequested) -> Standing:
    """Return the earlier questions that would tell a model nothing new if a request repeated them."""
    desk = cast("Desk", session.desk)
    instrument = desk.instruments[request.instrument]
    market = instrument.market
    present = [instruction_of(desk.book), *prompt_sections(desk, instrument, request)]

    texts = (
        each
        for each in desk.texts.quotable
        if each.is_vetted and instrument.name in instruments_concerned(desk, each.key)
    )
    changed_at = max([market.closed_at, *(each.observed_at for each in texts)])
    before = bisect_left(session.journal, changed_at, key=attrgetter("observed_at"))

    # No question from before a change of the extras stands, although it may differ only in its plans or its order.
    if session.since(before, BOOKS, BookChanged):
        before = max(before, _extras_changed_at(session, desk.book))

    def is_current(question: QuestionAsked) -> bool:
        price = next(part.close for part in question.prompt if type(part) is PricePart)
        is_near = abs(price - market.price) <= SMALL_MOVE_ATR * market.atr
        return is_near and _facts(question.prompt) == _facts(present)

    return _with_verdicts(session, [*filter(is_current, asked_since(session, instrument.name, before).questions)])


def _extras_changed_at(session: AskSession, book: Book) -> int:
    """Return the number of the journal record before the one that gave the book its present `analysts.extras`."""
    changes = reversed(session.since(0, BOOKS, BookChanged))
    same = takewhile(lambda each: {*book_of(each.settings).analysts.extras} == {*book.analysts.extras}, changes)
    return min((each.seq - 1 for each in same), default=0)


def _with_verdicts(session: AskSession, questions: Sequence[QuestionAsked]) -> Standing:
    ids = {each.question for each in questions}
    later = session.journal[questions[0].seq :] if questions else []
    verdicts = [each for each in later if isinstance(each, VerdictGiven | VerdictFailed) and each.question in ids]
    return Standing(questions, [with_code(each) for each in verdicts])


def _facts(prompt: Sequence[PromptPart]) -> list[object]:
    """Return what a question says, apart from its stories and from what changes with each minute and each price."""
    facts: list[object] = []
    for part in prompt:
        match part:
            case InstructionPart():
                facts.append(part)
            case PricePart():
                facts.append((part.bars, part.range_weeks))
            case TermsPart():
                facts.append((part.last_close, part.horizon_min, part.shortable, part.symbol, part.unknown))
            case AccountPart():
                facts.append((part.quantity, part.entry_price))
            case FigurePart() if part.period != "valuation":
                facts.append((part.label, part.period, part.value))
    return facts
