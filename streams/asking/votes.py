"""Holds a vote on one instrument, in which no model is paid twice on one day."""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping
from concurrent.futures import Future
from datetime import datetime
from threading import Thread

from msgspec.structs import replace

from quorum.connectors.models.provider import parameters_in
from quorum.connectors.voters import offline_voters
from quorum.replay.cassette.ask_models import Recording, blames_account
from quorum.replay.cassette.gateway import answered, as_answer_to
from quorum.replay.cassette.recorded import Verdict, is_answer
from quorum.replay.engine import retrieved
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.documents import PassagesRequested
from quorum.schemas.events.verdicts import NOTHING, QuestionAsked, VerdictFailed, VerdictGiven, VerdictRequested
from quorum.schemas.topics import TOPIC_OF
from quorum.streams.asking.session import AskSession


def midnight_before(now: int) -> int:
    """Return when the day of `now` began on this machine's clock, in ns."""
    local = datetime.fromtimestamp(now // NS_PER_S)  # noqa: DTZ006 - the user's own day is meant
    return int(local.replace(hour=0, minute=0, second=0).timestamp()) * NS_PER_S


def verdicts_since(journal: Iterable[Event], since: int, instrument: str) -> list[Verdict]:
    """Return a journal's verdicts on an instrument from a time on, in ns."""
    verdicts = (each for each in journal if isinstance(each, VerdictGiven | VerdictFailed))
    return [each for each in verdicts if each.instrument == instrument and each.observed_at >= since]


def is_settled(book: Book, todays: list[Verdict]) -> bool:
    """Return whether an instrument's last vote of today has heard exactly the book's models, and each has answered."""
    last = [each for each in todays if each.question == todays[-1].question]
    has_all = {each.model for each in last} in ({*book.asked}, {book.analysts.screen})
    return has_all and all(_still_holds(book, each) for each in last)


def _still_holds(book: Book, verdict: Verdict) -> bool:
    """Return whether a verdict is an answer of one of the book's models, under the settings that it has now."""
    model = book.models.get(verdict.model)
    if model is None or not is_answer(verdict):
        return False
    return verdict.parameters_sha256 == (parameters_in(book, verdict.model) if model.is_outside else "")


class Panel:
    """The book's voters, for one visit. A model whose account has failed is not tried again."""

    def __init__(self, book: Book, recording: Recording) -> None:
        self._book = book
        self._recording = recording
        self._offline = offline_voters(book)
        self._locked_out: dict[str, Verdict] = {}

    def vote(self, session: AskSession, instrument: str, todays: list[Verdict]) -> None:
        """Have the desk ask about an instrument, and journal the answers. Those among `todays` are used again."""
        first_hand = (each for each in todays if not (each.repeats or each.is_second_round))
        earlier = {each.model: each for each in first_hand if _still_holds(self._book, each)}
        seq = session.seq
        session.request_vote(instrument)

        # A search of documents, a screening model or a second round each leads to a further question.
        while seq < session.seq:
            searches = session.since(seq, TOPIC_OF[PassagesRequested], PassagesRequested)
            questions = session.since(seq, TOPIC_OF[QuestionAsked], QuestionAsked)
            seq = session.seq
            session.take([retrieved(self._book, each) for each in searches])
            for question in questions:
                self._answer_all(session, question.requests(), {} if question.is_second_round else earlier)

    def _answer_all(
        self, session: AskSession, requests: list[VerdictRequested], earlier: Mapping[str, Verdict]
    ) -> None:
        """Ask all models at once, and journal each answer as it is collected, with the time at which that happens."""
        pending = [self._in_background(each, earlier.get(each.model)) for each in requests]
        for future in pending:
            verdict = future.result()
            if blames_account(verdict):
                self._locked_out[verdict.model] = verdict
            session.take([replace(verdict, occurred_at=min(verdict.occurred_at, time.time_ns()))])

    def _in_background(self, request: VerdictRequested, earlier: Verdict | None) -> Future[Verdict]:
        """Answer in a thread that Ctrl-C does not wait for."""
        result = Future[Verdict]()

        def work() -> None:
            try:
                result.set_result(self._answer(request, earlier))
            except Exception as error:  # noqa: BLE001 - raised again by the caller
                result.set_exception(error)

        Thread(target=work, name="voter", daemon=True).start()
        return result

    def _answer(self, request: VerdictRequested, earlier: Verdict | None) -> Verdict:
        if known := earlier or self._locked_out.get(request.model):
            return replace(as_answer_to(known, request), repeats=known.id, cost_usd=NOTHING)
        if voter := self._offline.get(request.model):
            return answered(request, voter.answer(request, self._book.analysts.deadline_s), 0)
        return self._recording.ask_model(request)
