"""The questions that a book asks over an archive, each with the return that followed it."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from quorum.connectors.voters import computed
from quorum.connectors.voters.protocol import abstention
from quorum.replay.backtest import Backtest, Data
from quorum.replay.cassette.find import Span
from quorum.replay.cassette.gateway import answered
from quorum.replay.cassette.recorded import Verdict
from quorum.replay.past import Past
from quorum.replay.settings import Progress
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN
from quorum.schemas.book.book import Book, ConsensusSettings
from quorum.schemas.book.rollout import RolloutSettings
from quorum.schemas.errors import BookError
from quorum.schemas.events.verdicts import PricePart, VerdictRequested
from quorum.storage.archive.sources import open_archive


class Move(NamedTuple):
    """What the price did after a question."""

    request: VerdictRequested
    until: int
    change: float
    """Return from the question's price to the price at `until`, as a fraction."""

    @property
    def at(self) -> int:
        """Time of the question."""
        return self.request.observed_at


class History:
    """A gateway that abstains, and keeps the questions by instrument."""

    def __init__(self, book: Book) -> None:
        """Start without questions."""
        self._every = book.analysts.every_min * NS_PER_MIN
        self._abstention = computed(abstention("Only the question is needed."))
        self.requests: dict[str, list[VerdictRequested]] = {}

    def answer(self, request: VerdictRequested) -> Verdict:
        """Keep a request and abstain."""
        self.requests.setdefault(request.instrument, []).append(request)
        return answered(request, self._abstention, 0)

    def moves(self, horizon_ns: int) -> list[Move]:
        """Return moves over a horizon that do not overlap within an instrument, in order of time."""
        return _in_order([move for each in self.requests.values() for move in self._moves(each, horizon_ns)])

    def _moves(self, requests: Sequence[VerdictRequested], horizon_ns: int) -> Iterator[Move]:
        times, first = [each.observed_at for each in requests], 0
        while (last := bisect_left(times, times[first] + horizon_ns)) < len(times):
            if times[last] - times[first] <= 2 * max(horizon_ns, self._every):  # or a gap in the data lies between
                yield _move(requests[first], requests[last])
            first = last

    def days(self) -> list[Move]:
        """Return the moves from each UTC day's first question to the next day's, in order of time."""
        moves = []
        for requests in self.requests.values():
            first = {each.observed_at // NS_PER_DAY: each for each in reversed(requests)}
            moves += [_move(each, first[day + 1]) for day, each in first.items() if day + 1 in first]
        return _in_order(moves)


def read_history(book: Book, span: Span, on_progress: Callable[[Progress], None]) -> History:
    """Replay a book without trading and return its unmasked questions. Raises BookError if they depend on trades."""
    if book.questions_depend_on_trades:
        raise BookError(
            f"book {book.name}: with rag.show_to_models a question depends on earlier answers, so its versions cannot"
            " be compared; turn that off for this test"
        )
    asks = replace(
        book,
        analysts=replace(book.analysts, models=book.analysts.models[:1], screen="", mask=False),
        consensus=ConsensusSettings(agree=1),
        rollout=RolloutSettings(),
        strategy=replace(book.strategy, rule="none", settings={}),
        risk=replace(book.risk, code=None),
    )
    source, history = open_archive(span.archive, asks, span.start_ns, span.end_ns), History(book)
    run = Backtest(asks, Data.streamed(source, Past(span.archive, asks, span.start_ns)), history)
    for _ in run:
        on_progress(Progress(*source.span, run.now, run.seq))
    return history


def close_of(request: VerdictRequested) -> float:
    """Return the last price of a question."""
    return next(part.close for part in request.prompt if isinstance(part, PricePart))


def _move(first: VerdictRequested, last: VerdictRequested) -> Move:
    return Move(first, last.observed_at, close_of(last) / close_of(first) - 1)


def _in_order(moves: list[Move]) -> list[Move]:
    return sorted(moves, key=lambda move: (move.at, move.request.instrument))
