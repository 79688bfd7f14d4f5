"""Collects a stream's records by interval, and publishes each interval's results once, in order, even after a crash.

An interval is over once a record has been seen that was observed `LATENESS_NS` after its end. A `Watermark` of a few
numbers stores the progress: a successor that continues from it publishes the same results again, with the same ids.
"""

from collections.abc import Callable, Iterator
from functools import partial
from hashlib import blake2b
from struct import Struct
from typing import Any, NamedTuple

import msgspec
import numpy as np
import pyarrow as pa

from quorum.lake.format.columns import bar_events
from quorum.lake.processed.bars import INTERVALS, LATENESS_NS, bars_of
from quorum.lake.processed.sentiment import INTERVAL_NS, TEXT_COLUMNS, Row, sentiment_of, text_row
from quorum.schemas.base import Event
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.events.texts import NewsPublished, SentimentMeasured, TweetPosted
from quorum.streams.transports.kafka.wire import PartitionId

Measure = Callable[[pa.Table], Iterator[SentimentMeasured]]
"""Measures texts given in `TEXT_COLUMNS`, as `sentiment_of` does."""
INT64_DIGITS = 18
NEVER = 2**63 - 1
_TRADE = np.dtype([("number", "i8"), ("occurred_at", "i8"), ("observed_at", "i8"), ("price", "f8"), ("size", "f8")])
"""A trade as a numeric row of 40 bytes."""
_pack_trade = Struct("=3q2d").pack


def _bars(packed: bytearray, key: str, interval_ns: int) -> Iterator[Event]:
    """Build the bar of packed trades."""
    rows = np.frombuffer(packed, _TRADE)
    columns = {name: np.ascontiguousarray(rows[name]) for name in rows.dtype.names or ()}
    trades = pa.table({"key": pa.array([key] * len(rows), pa.string()), **columns})
    return bar_events(bars_of(trades, interval_ns))


def _sentiment(extra_measure: Measure | None, rows: list[Row], _key: str, _interval_ns: int) -> Iterator[Event]:
    """Measure texts by the lexicons, and then by `extra_measure`."""
    texts = pa.Table.from_pylist(rows, schema=TEXT_COLUMNS)
    yield from sentiment_of(texts)
    if extra_measure is not None:
        yield from extra_measure(texts)


def _trade_row(event: TradeTicked) -> bytes:
    return _pack_trade(_number(event.id), event.occurred_at, event.observed_at, event.price, event.size)


def _number(id: str) -> int:
    """Return the venue's number of a trade. For an id in another format, return a digest, as the lake does."""
    number = id.rpartition("/")[2]
    if number.isdecimal() and len(number) <= INT64_DIGITS:
        return int(number)
    return int.from_bytes(blake2b(id.encode(), digest_size=8).digest()) >> 1


class Watermark(msgspec.Struct, frozen=True):
    """The watermark of a `Windows`: which time windows are finished, and which are too incomplete to publish."""

    finished_at: int = 0
    """Time in ns. Intervals that were over by then are finished."""
    complete_from: int = 0
    """Time in ns. Intervals that began earlier are incomplete, and are not published."""


class _Open(NamedTuple):
    """The records of one key in an interval that is not over, and the offset of the first one in each partition."""

    rows: Any
    first: dict[PartitionId, int]


class Windows:
    """Collects records into time windows, and emits each window's results once the window has ended."""

    def __init__(
        self,
        intervals: tuple[int, ...],
        kinds: tuple[type[Event], ...],
        time: str,
        row: Callable[[Any], Any],
        empty: Callable[[], Any],
        results: Callable[[Any, str, int], Iterator[Event]],
    ) -> None:
        """Events of `kinds` are assigned to intervals by their field `time`. Others only advance the time.

        An interval's rows begin `empty`, and are extended by what `row` keeps of each event. `results` receives them
        with their key and the interval's length.
        """
        self._intervals = intervals
        self._kinds = kinds
        self._time = time
        self._row = row
        self._empty = empty
        self._results = results
        self._open: dict[tuple[int, str, int], _Open] = {}
        self._next_end = NEVER
        self.mark = Watermark()
        self.late = 0
        """Records that arrived after their interval was finished, counted once per interval."""

    def add(self, event: Event, place: PartitionId, offset: int) -> None:
        """Add an event to the time windows that contain it, except those that are finished or incomplete.

        `place` and `offset` locate its Kafka record, so that `first_needed` can say where to resume.
        """
        if type(event) not in self._kinds:
            return
        at: int = getattr(event, self._time)
        row = self._row(event)
        for interval_ns in self._intervals:
            opened = at - at % interval_ns
            end = opened + interval_ns
            if end + LATENESS_NS <= self.mark.finished_at:
                self.late += 1
            elif opened >= self.mark.complete_from:
                found = self._open.get((end, event.key, interval_ns))
                if found is None:
                    found = self._open[end, event.key, interval_ns] = _Open(self._empty(), {})
                    self._next_end = min(self._next_end, end)
                found.first.setdefault(place, offset)
                found.rows.extend(row)

    @property
    def due(self) -> int:
        """The time at which the next interval is over, in ns."""
        return self._next_end + LATENESS_NS

    def emit(self, now: int) -> Iterator[Event]:
        """Yield the results of intervals that are over at the time `now`, by end, key and length."""
        if now <= self.mark.finished_at:
            return
        self.mark = msgspec.structs.replace(self.mark, finished_at=now)
        if self.due > now:
            return
        complete = sorted(window for window in self._open if window[0] + LATENESS_NS <= now)
        for end, key, interval_ns in complete:
            found = self._open.pop((end, key, interval_ns))
            if end - interval_ns >= self.mark.complete_from:
                yield from self._results(found.rows, key, interval_ns)
        self._next_end = min((end for end, _, _ in self._open), default=NEVER)

    def mark_before(self, end: int) -> Watermark:
        """Return the watermark to resume from in order to publish all windows that end at or after `end`, in ns."""
        return Watermark(end + LATENESS_NS - 1, min((end - 1) // length * length for length in self._intervals))

    def first_needed(self, place: PartitionId, after: int) -> int:
        """Return the first offset of a partition that is still needed, or `after` if none is."""
        return min((each.first[place] for each in self._open.values() if place in each.first), default=after)


def bar_windows() -> Windows:
    """Return windows that build bars from trades, by the time at which they occurred."""
    return Windows(tuple(INTERVALS.values()), (TradeTicked,), "occurred_at", _trade_row, bytearray, _bars)


def sentiment_windows(extra_measure: Measure | None = None) -> Windows:
    """Return windows that score the sentiment of tweets and news, grouped by the time at which they were observed.

    The results of `extra_measure`, a further scorer, follow the built-in ones.
    """
    kinds = (TweetPosted, NewsPublished)
    results = partial(_sentiment, extra_measure)
    return Windows((INTERVAL_NS,), kinds, "observed_at", lambda event: [text_row(event)], list, results)
