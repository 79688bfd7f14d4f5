"""What each replay of the chain reads: market data, texts, commands and the clock, from reference or session."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from quorum.agents.common.snapshot import NEVER
from quorum.agents.frame import Frame
from quorum.replay.engine import RANK_OF
from quorum.research.gap.market import Compared, Market, on_time, ranked
from quorum.research.gap.session import Session, Timed, live_rank
from quorum.research.gap.steps import Step
from quorum.schemas.base import Event
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.control import BacklogFound, ClockTicked, Command, HistoryGiven
from quorum.schemas.events.execution import FundingPaid
from quorum.schemas.events.market import FundingSettled
from quorum.schemas.events.predictions import PositionPredicted, Prediction
from quorum.schemas.events.texts import NewsPublished, TweetPosted
from quorum.storage.archive.files import Place
from quorum.storage.archive.sources import open_archive
from quorum.strategies.model.predictor import LATENCY_NS

Published = TweetPosted | NewsPublished | FundingSettled


class Inputs:
    """The inputs of all steps. Without an archive, the session's own data is the reference."""

    def __init__(self, session: Session, archive: Place | None) -> None:
        """Read the session's period from the archive. Raises ArchiveError if it has no market data for it."""
        self._session = session
        self._reference = self._on_time = ranked(session.market.frame)
        self._published: list[Event] = [each for each in session.entries if isinstance(each, Published)]
        self.compared: Compared | None = None
        if archive is not None:
            book = replace(session.book, instruments=tuple(session.instruments.values()))
            source = open_archive(archive, book, session.start, session.end + 1)
            self._reference = ranked(Frame.joined(source.frames(), source.instruments))
            if not len(self._reference.frame):
                raise ArchiveError(
                    f"{archive}: has no market data for the session's period; run `quorum data download`"
                )
            self._on_time, self.compared = on_time(session.market.frame, self._reference.frame)
            self._published = [*source.texts(), *source.funding()]
        self._times = {(type(each), each.id): each.observed_at for each in self._published}
        self._changed_at_seq = [*session.books, NEVER][1]

    def market(self, step: Step) -> Market:
        """Return the market data of a step."""
        if step >= Step.INPUT_DELAYS:
            return self._session.market
        return self._on_time if step >= Step.DATA else self._reference

    def events(self, step: Step) -> Iterator[Timed]:
        """Yield the other inputs of a step that do not answer a question or an order of its replay."""
        if step < Step.DATA:
            yield from ((each.observed_at, RANK_OF[type(each)], each) for each in self._published)
        for entry in self._session.entries:
            if step < self.first_step(entry):
                continue
            if isinstance(entry, Prediction) and step < Step.VERDICT_DELAYS:
                lasting = replace(entry, expires_at=0) if isinstance(entry, PositionPredicted) else entry
                yield entry.occurred_at + LATENCY_NS, RANK_OF[type(entry)], lasting
            elif step < Step.INPUT_DELAYS:
                yield self._times.get((type(entry), entry.id), entry.observed_at), RANK_OF[type(entry)], entry
            else:
                yield entry.observed_at, live_rank(entry), entry

    def first_step(self, entry: Event) -> Step:
        """Return the first step that reads a journal entry."""
        if isinstance(entry, ClockTicked | BacklogFound):
            return Step.INPUT_DELAYS
        is_warm_up = isinstance(entry, HistoryGiven) and entry.seq < self._changed_at_seq
        if is_warm_up or entry.seq == self._session.first_seq or isinstance(entry, Prediction):
            return Step.BACKTEST
        if isinstance(entry, Published):
            return Step.DATA
        if isinstance(entry, Command):
            return Step.COMMANDS
        is_real_funding = isinstance(entry, FundingPaid) and self._session.has_real_funding
        return Step.FUNDING if is_real_funding else Step.REPORTS
