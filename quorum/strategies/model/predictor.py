"""Turns market data into a model's answers, as events: in batches for a replay, and bar by bar for a live book."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import groupby
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
import numpy as np

from quorum.agents.common.actions import splits_among
from quorum.agents.common.authority import Authority
from quorum.agents.common.calendar import clocks
from quorum.agents.common.frame import Floats, Frame, index_of
from quorum.agents.common.snapshot import pack, unpack
from quorum.agents.series import bars as b
from quorum.agents.series.warmup import adopt
from quorum.connectors.files.trust import may_run_live, trusted_copy
from quorum.schemas.base import NS_PER_S, Event, derived_id
from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from quorum.schemas.book.model import model_sha256
from quorum.schemas.book.weights import Weights
from quorum.schemas.errors import BookError
from quorum.schemas.events.actions import ActionTaken
from quorum.schemas.events.control import HistoryGiven
from quorum.schemas.events.market import MARKET_EVENTS, FundingSettled, SeriesPublished
from quorum.schemas.events.predictions import LATENCY_NS, PositionPredicted, Prediction, PredictionFailed
from quorum.schemas.fields import as_name
from quorum.strategies.model.define import for_topic
from quorum.strategies.model.features import DUE, FEATURES, FeatureRows, complete
from quorum.strategies.model.fitted import SPOT_CHECKS, Fitted
from quorum.strategies.runtime import UntrustedError

GRACE_NS = 10 * NS_PER_S
"""Time by which the next live answer may be late before the last one expires."""


class Cause(NamedTuple):
    """The market event that closed a bar, and when it was observed. A bar that was overdue has only a time."""

    id: str
    at: int

    @classmethod
    def of(cls, row: Floats, frame: Frame | None) -> Cause:
        """Return the cause of a row of features."""
        if frame is None or row[DUE]:
            return cls("", int(row[DUE]) * NS_PER_S)
        return cls(frame.id(i := int(row[b.ROW])), frame.observed_at.item(i))


class Author:
    """Builds the events of one book's model."""

    def __init__(self, book: Book, code: Code) -> None:
        """Run nothing."""
        self._book, self._digest = book, model_sha256(book, code)

    def predicted(
        self, row: Floats, closed_by: Cause, names: tuple[str, ...], position: float | None, at: int
    ) -> PositionPredicted:
        """Return the answer for a row of features, observed `at` this time."""
        values = row[FEATURES].tolist()
        features = ", ".join(f"{name} {x + 0.0:.6g}" for name, x in zip(names, values, strict=True))
        envelope = self._envelope(self._book.instruments[int(row[b.INSTRUMENT])].id, *closed_by, at)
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
    actions: dict[str, ActionTaken]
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

    def answers(self, frame: Frame, coming: Iterable[Event] = ()) -> list[Prediction]:
        """Return the answers that change what is wanted, or only a failure: no answer of a faulty batch is traded."""
        self.features.expect(coming)
        at = frame.observed_at.item(0)
        try:
            rows = complete(self.features.advance(frame))
            if not len(rows):
                return []
            try:
                positions = self.fitted.positions(rows)
            except BookError:
                at = Cause.of(rows[self.fitted.first_failing(rows)], frame).at
                raise
            self.fitted.check_rows_alone(rows, positions, self._spots)
        except BookError as error:
            return [self._author.failed(str(error), at, at + LATENCY_NS)]
        return self._turns(frame, rows, positions)

    def _turns(self, frame: Frame, rows: Floats, positions: Floats) -> list[Prediction]:
        is_turn = np.zeros(len(rows), np.bool_)
        moments = 2 * rows[:, b.ROW] - (rows[:, DUE] != 0.0)  # an overdue step precedes its row
        for k, before in enumerate(self._last):
            own = np.flatnonzero(rows[:, b.INSTRUMENT] == k)
            own = own[np.diff(moments[own], append=np.inf) != 0]  # of bars that close together, the last counts
            answers = np.append(before, positions[own])
            is_turn[own], self._last[k] = answers[1:] != answers[:-1], answers[-1]
        order = np.lexsort((positions != 0.0, moments))  # exits first, to make room for entries
        causes = {i: Cause.of(rows[i], frame) for i in order[is_turn[order]].tolist()}
        return [
            self._author.predicted(rows[i], cause, self.features.names, positions.item(i), cause.at + LATENCY_NS)
            for i, cause in causes.items()
        ]

    def snapshot(self) -> bytes:
        """Encode the state."""
        return pack(_Saved(self.features.values, self.features.forming, self.features.actions, self._last))

    def restore(self, data: bytes) -> None:
        """Restore a snapshot."""
        own = self.features
        own.values, own.forming, own.actions, self._last = msgspec.structs.astuple(unpack(data, _Saved))


def _original(file: Weights) -> Path:
    return Path(file.path)


class LivePredictor:
    """Asks a model for the newest bar of each instrument. For a book from a journal."""

    def __init__(self, book: Book, code: Code) -> None:
        """Load the model. Raises BookError if that fails, or if its source or a file is not trusted here."""
        if not may_run_live(code):
            raise UntrustedError(code)
        self.features = FeatureRows(book, code, may_compile=False)
        self._fitted, self._author = Fitted(code, self.features, trusted_copy), Author(book, code)
        self._clocks, self._bar_ns = clocks(book), book.features.bar_s * NS_PER_S
        self._unanswered: dict[float, tuple[Floats, Cause]] = {}
        self._book, self._instruments = book.name, tuple(each.id for each in book.instruments)
        self._authority, self._seq, self._failure = Authority(), 0, ""
        self._settings = book
        self._now = 0
        """Time of the newest entry."""

    def read(self, entries: Iterable[Event]) -> None:
        """Advance the features by entries of a journal partition. An unanswered bar gives way to a newer one."""
        for are_prices, run in groupby(self._own(entries), lambda entry: type(entry) in MARKET_EVENTS):
            events: list[Any] = list(run)
            if are_prices:
                self._advance(Frame.of_events(events, self._instruments))
            for event in () if are_prices else events:
                self._advance(event.observed_at)
                if type(event) is HistoryGiven:
                    self._adopt(event)
                else:
                    self.features.graph.publish(event, index_of(self._instruments), self.features.forming)
        self._advance(self._now)

    def _own(self, entries: Iterable[Event]) -> Iterator[Event]:
        """Yield the book's market data, series and history, each entry once."""
        for entry in entries:
            if entry.book == self._book and entry.seq > self._seq:
                self._seq, self._now = entry.seq, entry.observed_at
                self.features.expect((entry,))
                if type(entry) in (HistoryGiven, SeriesPublished, FundingSettled) or (
                    type(entry) in MARKET_EVENTS and entry.key in self._instruments
                ):
                    yield entry

    def _adopt(self, history: HistoryGiven) -> None:
        graph, state = self.features.graph, (self.features.values, self.features.forming)
        has_split = bool(splits_among(self.features.actions.values()))
        if not self._authority.refuse(self._settings, history) and not has_split:  # history is in today's shares
            with suppress(ValueError, msgspec.DecodeError):  # for other features; the desk says if these stay cold
                adopt(graph, self._instruments, history.series, state, history.observed_at // NS_PER_S)

    def _advance(self, by: Frame | int) -> None:
        """Advance the features by market data, or else to a time."""
        try:
            rows, frame = (
                (self.features.advance(by), by) if isinstance(by, Frame) else (self.features.wait_until(by), None)
            )
            newest = {row[b.INSTRUMENT]: row for row in rows}
            self._unanswered |= {k: (row, Cause.of(row, frame)) for k, row in newest.items()}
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

    def _answer(self, row: Floats, cause: Cause, clock: Callable[[], int]) -> PositionPredicted:
        rows = complete(row[None])
        position = self._fitted.positions(rows).item() if len(rows) else None
        answer = self._author.predicted(row, cause, self.features.names, position, max(cause.at, clock()))
        next_bar_at = self._clocks[answer.key].after(cause.at, self._bar_ns)
        return msgspec.structs.replace(answer, expires_at=next_bar_at + GRACE_NS)
