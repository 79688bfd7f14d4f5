"""Collects a log's answers, and the scores that the desk has given them, as tables.

Events may come in any order between their types. Ids are kept as hashes, and rows wait in temporary files, because a
long backtest has millions.
"""

from collections import defaultdict
from collections.abc import Iterable
from itertools import count
from math import nan
from typing import Any

import numpy as np
from numpy.typing import NDArray

from quorum.agents.state.scorecards import REGIMES, TIMEFRAMES, timeframe_index
from quorum.projection.handlers import handlers_of
from quorum.reports.league.carried import unpacked
from quorum.reports.spool import Column
from quorum.runs.rundir import RunDir
from quorum.schemas.base import NS_PER_DAY, NS_PER_MS, Event
from quorum.schemas.book.book import Book, book_of
from quorum.schemas.events.accounting import VOTE_NAME, MoveMeasured, OutcomeMeasured
from quorum.schemas.events.control import RecordGiven
from quorum.schemas.events.decisions import ConsensusFailed, ConsensusReached
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.parts import SIDES
from quorum.schemas.events.verdicts import ANALYSIS, ASKED_LATER, PORTFOLIO, VerdictFailed, VerdictGiven
from quorum.schemas.migrations.scores import lifted_outcome
from quorum.schemas.topics import BOOKS, JOURNAL

Rows = NDArray[Any]
Answer = VerdictGiven | ConsensusReached

ANSWER = {"model": "i2", "at": "i8", "symbol": "i2", "id": "i8", "question": "i8", "side": "f8", "confidence": "f8"}
"""`side` is 1 for BUY, -1 for SELL and 0 for HOLD, or a portfolio's weight."""
CALL = ANSWER | {"began": "i8", "until": "i8", "move": "f8", "best": "f8", "worst": "f8"}
CALL |= {"timeframe": "i1", "regime": "i1"}
"""An answer with the price move after it, in percent. An excursion that was not measured is NaN."""
MOVE = {"question": "i8", "symbol": "i2", "began": "i8", "until": "i8", "move": "f8", "number": "i8"}
MOVE_DAY = {"number": "i8", "day": "i4", "move": "f8"}
"""The part of a move that falls on a day in UTC, apart from the first day."""
BILL = {"model": "i2", "at": "i8", "cost": "i8", "is_later": "?"}
COST_UNITS = 10**12
"""Per dollar. Whole numbers add up exactly."""
REGIME_NAMES = (*REGIMES, "unknown")
_BATCH_ROWS = 1_024


class _Table:
    """Rows that are appended one by one, and read all at once."""

    def __init__(self, columns: dict[str, str]) -> None:
        self._type = np.dtype([*columns.items()])
        self._unpacked = list[tuple[object, ...]]()
        self._packed = Column[int]("B")

    def add(self, *row: object) -> None:
        self._unpacked.append(row)
        if len(self._unpacked) >= _BATCH_ROWS:
            self._packed.extend(np.array(self._unpacked, self._type).tobytes())
            self._unpacked = []

    def rows(self) -> Rows:
        packed = (np.frombuffer(each, self._type) for each in self._packed.batches())
        return np.concatenate([*packed, np.array(self._unpacked, self._type)])


class Calls:
    """The answers, scores and bills of one log."""

    def __init__(self, events: Iterable[Event] = (), book: Book | None = None) -> None:
        """`book` has the settings that hold until the first `BookChanged`."""
        self.books: list[tuple[int, Book]] = [(0, book)] if book else []
        """Each version of the settings, with the time from which it held."""
        self.symbols = defaultdict[str, int](count().__next__)
        self.models = defaultdict[str, int](count().__next__)
        self.answers = _Table(ANSWER)
        self.later = _Table(ANSWER)
        """Answers to the stored questions of earlier days."""
        self.outcomes = _Table(CALL)
        self.moves = _Table(MOVE)
        self.move_days = _Table(MOVE_DAY)
        self.bills = _Table(BILL)
        self._moves = count()
        for event in events:
            self.apply(event)

    @classmethod
    def read(cls, run: RunDir) -> Calls:
        """Collect the log of a run. Raises ArchiveError."""
        topics = BOOKS, JOURNAL, "signals", "portfolio"
        return cls((event for topic in topics for event in run.events(topic, *KINDS)), run.book())

    def apply(self, event: Event) -> None:
        """Collect the next event. Other types than `KINDS` are ignored."""
        if handle := _HANDLERS.get(type(event)):
            handle(self, event)

    def on_book_changed(self, event: BookChanged) -> None:
        self.books.append((event.observed_at, book_of(event.settings)))

    def on_record_given(self, event: RecordGiven) -> None:
        for earlier in unpacked(event):
            self.apply(earlier)

    def on_verdict(self, event: VerdictGiven | VerdictFailed) -> None:
        is_later = event.question.startswith(ASKED_LATER)
        if event.question.startswith(ANALYSIS) and not is_later:
            return
        if event.cost_usd:
            self.bills.add(self.models[event.model], event.observed_at, int(event.cost_usd * COST_UNITS), is_later)
        if isinstance(event, VerdictGiven) and not event.is_second_round:
            self._add_answer(self.later if is_later else self.answers, event.model, event)

    def on_consensus_reached(self, event: ConsensusReached) -> None:
        self._add_answer(self.answers, VOTE_NAME, event)

    def on_consensus_failed(self, event: ConsensusFailed) -> None:
        if event.reason != "superseded" and event.instrument != PORTFOLIO:
            self.answers.add(*self._head(VOTE_NAME, event, event.instrument), 0.0, 0.0)

    def _add_answer(self, table: _Table, model: str, event: Answer) -> None:
        if event.instrument != PORTFOLIO:
            table.add(*self._head(model, event, event.instrument), SIDES[event.action], event.confidence)
            return

        # An instrument that the answer leaves out has a weight of 0.
        listed = [each.id for each in self.books[-1][1].instruments if each.traded] if self.books else ()
        for instrument, weight in (dict.fromkeys(listed, 0.0) | (event.weights or {})).items():
            table.add(*self._head(model, event, instrument), weight, event.confidence)

    def _head(self, model: str, event: Answer | ConsensusFailed, instrument: str) -> tuple[int, ...]:
        question = key_of(event.question.removeprefix(ASKED_LATER), instrument)
        return self.models[model], event.observed_at, self.symbols[instrument], key_of(event.id, instrument), question

    def on_outcome_measured(self, event: OutcomeMeasured) -> None:
        if event.action == "HOLD":
            return

        event = lifted_outcome(event)
        answered_at = event.ended_at - event.horizon_ms * NS_PER_MS
        self.outcomes.add(
            self.models[event.model],
            answered_at,
            self.symbols[event.instrument],
            key_of(event.prediction, event.instrument),
            key_of(event.question, event.instrument),
            SIDES[event.action],
            event.confidence,
            event.started_at,
            event.ended_at,
            event.return_pct,
            nan if event.best_pct is None else event.best_pct,
            nan if event.worst_pct is None else event.worst_pct,
            TIMEFRAMES.index(event.timeframe) if event.timeframe else timeframe_index(event.horizon_ms),
            REGIME_NAMES.index(event.regime or "unknown"),
        )

    def on_move_measured(self, event: MoveMeasured) -> None:
        number = next(self._moves)
        question = key_of(event.question, event.instrument)
        symbol = self.symbols[event.instrument]
        self.moves.add(question, symbol, event.started_at, event.ended_at, event.return_pct, number)

        ends = [*(each.return_pct for each in event.opens[1:]), event.return_pct]
        for day, end in zip(event.opens, ends, strict=False):
            self.move_days.add(number, day.at // NS_PER_DAY, end - day.return_pct)


_HANDLERS = handlers_of(Calls)
KINDS = tuple(_HANDLERS)
"""The types of events that a league is made from."""


def key_of(id: str, instrument: str) -> int:
    """Return what stands in the tables for the id of an answer or a question, within this process."""
    return hash((id, instrument))


def last_of_each(rows: Rows, *columns: str) -> Rows:
    """Return the last row with each combination of values in some columns, sorted by those."""
    ordered = rows[np.lexsort([rows[name] for name in reversed(columns)])]
    is_last = np.zeros(len(ordered), bool)
    is_last[-1:] = True
    for name in columns:
        is_last[:-1] |= ordered[name][:-1] != ordered[name][1:]
    return ordered[is_last]


def matches(keys: Rows, sorted_keys: Rows) -> tuple[Rows, Rows]:
    """Return which of some keys are among the sorted ones, and the places of those there."""
    places = sorted_keys.searchsorted(keys)
    is_found = places < len(sorted_keys)
    is_found[is_found] = sorted_keys[places[is_found]] == keys[is_found]
    return is_found, places[is_found]
