"""Turns market data into a model's answers, as events: in batches for a replay, and bar by bar for a live book."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import groupby
from pathlib import Path
from typing import Any

import msgspec
import numpy as np

from quorum.agents.common.actions import splits_among, without_splits
from quorum.agents.common.authority import Authority
from quorum.agents.common.calendar import clocks
from quorum.agents.common.frame import Floats, Frame, index_of
from quorum.agents.common.snapshot import pack, unpack
from quorum.agents.series import bars as b
from quorum.agents.series.warmup import adopt
from quorum.connectors.files.trust import is_trusted, trusted_copy
from quorum.schemas.base import NS_PER_DAY, NS_PER_MS, NS_PER_S, Event, derived_id
from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from quorum.schemas.book.model import model_sha256
from quorum.schemas.book.weights import Weights
from quorum.schemas.errors import BookError
from quorum.schemas.events.control import HistoryGiven
from quorum.schemas.events.market import MARKET_EVENTS, FundingSettled, SeriesPublished
from quorum.schemas.events.predictions import PositionPredicted, Prediction, PredictionFailed
from quorum.schemas.fields import as_name
from quorum.strategies.model.define import for_topic
from quorum.strategies.model.features import FEATURES, FeatureRows, complete
from quorum.strategies.model.fitted import SPOT_CHECKS, Fitted
from quorum.strategies.runtime import UntrustedError

LATENCY_NS = 50 * NS_PER_MS
"""Time from a bar to its answer in a replay."""
GRACE_NS = 10 * NS_PER_S
"""Time by which the next live answer may be late before the last one expires."""


class Author:
    """Builds the events of one book's model."""

    def __init__(self, book: Book, code: Code) -> None:
        """Run nothing."""
        self._book, self._digest = book, model_sha256(book, code)

    def predicted(
        self, frame: Frame, row: list[float], names: tuple[str, ...], position: float | None, at: int
    ) -> PositionPredicted:
        """Return the answer for a row of features, observed `at` this time."""
        i, key = int(row[b.ROW]), frame.instruments[int(row[b.INSTRUMENT])]
        features = ", ".join(f"{name} {x + 0.0:.6g}" for name, x in zip(names, row[FEATURES], strict=True))
        envelope = self._envelope(key, frame.id(i), frame.observed_at.item(i), at)
        return PositionPredicted(**envelope, position=position, features=as_name(features))

    def failed(self, error: str, occurred_at: int, at: int) -> PredictionFailed:
        """Return a failure, observed `at` this time."""
        return PredictionFailed(**self._envelope(self._book.name, "", occurred_at, at), error=as_name(error))

    def _envelope(self, key: str, cause: str, occurred_at: int, at: int) -> dict[str, Any]:
        book = self._book.name
        fields = {"id": derived_id(cause, f"{book}/predictor/{key}", at), "key": key, "book": book, "cause": cause}
        return fields | {"occurred_at": occurred_at, "observed_at": at, "model_sha256": self._digest}


class _Saved(msgspec.Struct, frozen=True):
    values: np.ndarray
    forming: np.ndarray
    sides: np.ndarray


class BatchPredictor:
    """Asks a model for a whole frame at once. For a book that was read from the user's own files."""

    def __init__(self, book: Book, code: Code, spots: int = SPOT_CHECKS) -> None:
        """Load the model. Raises BookError if that fails."""
        self.features = FeatureRows(book, code, may_compile=True)
        self.fitted = Fitted(code, self.features, _original)
        self._author, self._spots = Author(book, code), spots
        self._last = np.full(len(book.instruments), np.nan)
        """The last answer for each instrument."""

    def answers(self, frame: Frame) -> list[Prediction]:
        """Return the answers that change what is wanted, or only a failure: no answer of a faulty batch is traded."""
        failed_at = 0
        try:
            rows = complete(self.features.advance(frame))
            if not len(rows):
                return []
            try:
                positions = self.fitted.positions(rows)
            except BookError:
                failed_at = int(rows[self.fitted.first_failing(rows), b.ROW])
                raise
            self.fitted.check_rows_alone(rows, positions, self._spots)
        except BookError as error:
            at = frame.observed_at.item(failed_at)
            return [self._author.failed(str(error), at, at + LATENCY_NS)]
        return self._turns(frame, rows, positions)

    def _turns(self, frame: Frame, rows: Floats, positions: Floats) -> list[Prediction]:
        is_turn = np.zeros(len(rows), np.bool_)
        for k, before in enumerate(self._last):
            own = np.flatnonzero(rows[:, b.INSTRUMENT] == k)
            own = own[np.diff(rows[own, b.ROW], append=np.inf) != 0]  # of bars that close together, the last counts
            answers = np.append(before, positions[own])
            is_turn[own], self._last[k] = answers[1:] != answers[:-1], answers[-1]
        rows, positions = rows[is_turn], positions[is_turn]
        times = frame.observed_at[rows[:, b.ROW].astype(np.int64)] + LATENCY_NS
        return [
            self._author.predicted(frame, rows[i].tolist(), self.features.names, positions.item(i), times.item(i))
            for i in np.lexsort((positions != 0.0, rows[:, b.ROW])).tolist()  # exits first, to make room for entries
        ]

    def snapshot(self) -> bytes:
        """Encode the state."""
        return pack(_Saved(self.features.values, self.features.forming, self._last))

    def restore(self, data: bytes) -> None:
        """Restore a snapshot."""
        self.features.values, self.features.forming, self._last = msgspec.structs.astuple(unpack(data, _Saved))


def _original(file: Weights) -> Path:
    return Path(file.path)


class LivePredictor:
    """Asks a model for the newest bar of each instrument. For a book from a journal."""

    def __init__(self, book: Book, code: Code) -> None:
        """Load the model. Raises BookError if that fails, or if its source or a file is not trusted here."""
        if not is_trusted(code):
            raise UntrustedError(code)
        self.features = FeatureRows(book, code, may_compile=False)
        self._fitted, self._author = Fitted(code, self.features, trusted_copy), Author(book, code)
        self._clocks, self._bar_ns = clocks(book), book.features.bar_s * NS_PER_S
        self._unanswered: dict[float, tuple[Frame, Floats]] = {}
        self._book, self._instruments = book.name, tuple(each.id for each in book.instruments)
        self._authority, self._seq, self._failure = Authority(), 0, ""
        self._settings = book
        self._splits: dict[tuple[str, int], tuple[str, int, float]] = {}
        """By instrument and day, since a feed may repeat them."""

    def read(self, entries: Iterable[Event]) -> None:
        """Advance the features by entries of a journal partition. An unanswered bar gives way to a newer one."""
        for are_prices, run in groupby(self._own(entries), lambda entry: type(entry) in MARKET_EVENTS):
            events: list[Any] = list(run)
            if are_prices:
                self._advance(without_splits(Frame.of_events(events, self._instruments), self._splits.values()))
            for event in () if are_prices else events:
                if type(event) is HistoryGiven:
                    self._adopt(event)
                else:
                    self.features.graph.publish(event, index_of(self._instruments), self.features.forming)

    def _own(self, entries: Iterable[Event]) -> Iterator[Event]:
        """Yield the book's market data, series and history, each entry once."""
        for entry in entries:
            if entry.book == self._book and entry.seq > self._seq:
                self._seq = entry.seq
                for split in splits_among((entry,)):
                    self._splits.setdefault((entry.key, entry.occurred_at // NS_PER_DAY), split)
                if type(entry) in (HistoryGiven, SeriesPublished, FundingSettled) or (
                    type(entry) in MARKET_EVENTS and entry.key in self._instruments
                ):
                    yield entry

    def _adopt(self, history: HistoryGiven) -> None:
        graph, state = self.features.graph, (self.features.values, self.features.forming)
        if not self._authority.refuse(self._settings, history) and not self._splits:  # history is in today's shares
            with suppress(ValueError, msgspec.DecodeError):  # for other features; the desk says if these stay cold
                adopt(graph, self._instruments, history.series, state, history.observed_at // NS_PER_S)

    def _advance(self, frame: Frame) -> None:
        try:
            self._unanswered |= {row[b.INSTRUMENT]: (frame, row) for row in self.features.advance(frame)}
        except BookError as error:
            self._unanswered, self._failure = {}, str(error)

    def answers(self, clock: Callable[[], int]) -> list[Prediction]:
        """Return an answer for each instrument with a new bar, exits first, or only a failure."""
        unanswered, failure = self._unanswered.values(), self._failure
        self._unanswered, self._failure = {}, ""
        if not failure:
            try:
                return [*sorted((self._answer(*each, clock) for each in unanswered), key=lambda a: bool(a.position))]
            except BookError as error:
                failure = for_topic(error)
        now = clock()
        return [self._author.failed(failure, now, now)]

    def _answer(self, frame: Frame, row: Floats, clock: Callable[[], int]) -> PositionPredicted:
        rows, bar_at = complete(row[None]), frame.observed_at.item(int(row[b.ROW]))
        position = self._fitted.positions(rows).item() if len(rows) else None
        answer = self._author.predicted(frame, row.tolist(), self.features.names, position, max(bar_at, clock()))
        next_bar_at = self._clocks[answer.key].after(bar_at, self._bar_ns)
        return msgspec.structs.replace(answer, expires_at=next_bar_at + GRACE_NS)
