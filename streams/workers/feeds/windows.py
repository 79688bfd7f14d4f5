"""Collects a stream's records by interval, and publishes each interval's results once, in order, even after a crash.

A *window* is one interval of one key, such as an instrument. An interval is *over* once a record has been read that was
observed `LATENESS_NS` after its end. A `Watermark` of a few numbers stores the progress: a successor that continues
from it publishes the same results again, with the same ids.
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


class Watermark(msgspec.Struct, frozen=True):
    """The progress of a `Windows`: which time windows are finished, and which are too incomplete to publish."""

    finished_at: int = 0
    """Intervals that were over by this time are finished."""
    complete_from: int = 0
    """Intervals that began before this time are incomplete, and are not published."""


class _OpenWindow(NamedTuple):
    """The records of one key in an interval that is not over."""

    rows: Any
    first_offsets: dict[PartitionId, int]
    """The offset of the window's first record in each partition."""


class Windows:
    """Collects events into time windows, and emits each window's results once its interval is over."""

    def __init__(
        self,
        intervals_ns: tuple[int, ...],
        event_types: tuple[type[Event], ...],
        time_field: str,
        rows_of: Callable[[Any], Any],
        empty_rows: Callable[[], Any],
        results_of: Callable[[Any, str, int], Iterator[Event]],
    ) -> None:
        """Assign the events of `event_types` to an interval of each length in `intervals_ns`, by their `time_field`.

        A window begins with `empty_rows()`, and is extended by `rows_of(event)` for each event. Once it is over,
        `results_of(rows, key, interval_ns)` yields what to publish.
        """
        self._intervals_ns = intervals_ns
        self._event_types = event_types
        self._time_field = time_field
        self._rows_of = rows_of
        self._empty_rows = empty_rows
        self._results_of = results_of
        self._open_windows: dict[tuple[int, str, int], _OpenWindow] = {}
        """By the interval's end, the key, and the interval's length."""
        self._earliest_end = NEVER
        """When the first of the open windows ends."""
        self.watermark = Watermark()
        self.late_count = 0
        """The number of records that arrived after their interval was finished, counted once per interval."""

    def add(self, event: Event, partition: PartitionId, offset: int) -> None:
        """Add an event to the time windows that contain it, except those that are finished or incomplete.

        `partition` and `offset` locate its Kafka record, so that a successor can read the open windows again.
        """
        if type(event) not in self._event_types:
            return
        event_time: int = getattr(event, self._time_field)
        rows = self._rows_of(event)

        for interval_ns in self._intervals_ns:
            begins_at = event_time - event_time % interval_ns
            ends_at = begins_at + interval_ns
            if ends_at + LATENESS_NS <= self.watermark.finished_at:  # a published result is never revised
                self.late_count += 1
            elif begins_at >= self.watermark.complete_from:
                window = self._open_windows.get((ends_at, event.key, interval_ns))
                if window is None:
                    window = _OpenWindow(self._empty_rows(), {})
                    self._open_windows[ends_at, event.key, interval_ns] = window
                    self._earliest_end = min(self._earliest_end, ends_at)
                window.first_offsets.setdefault(partition, offset)
                window.rows.extend(rows)

    @property
    def next_over_at(self) -> int:
        """When the first of the open windows is over: at its end, plus the allowance for late records."""
        return self._earliest_end + LATENESS_NS

    def emit(self, now: int) -> Iterator[Event]:
        """Advance the watermark to `now`, and yield the results of the windows that are over by then.

        They are ordered by end, key and length, so that a successor publishes them in the same order.
        """
        if now <= self.watermark.finished_at:
            return
        self.watermark = msgspec.structs.replace(self.watermark, finished_at=now)
        if self.next_over_at > now:
            return

        for ends_at, key, interval_ns in sorted(self._open_windows):
            if ends_at + LATENESS_NS > now:
                break
            window = self._open_windows.pop((ends_at, key, interval_ns))
            # Since the window was opened, a partition may have turned out to lack its first records.
            is_complete = ends_at - interval_ns >= self.watermark.complete_from
            if is_complete:
                yield from self._results_of(window.rows, key, interval_ns)
        self._earliest_end = min((ends_at for ends_at, _, _ in self._open_windows), default=NEVER)

    def watermark_before(self, ends_at: int) -> Watermark:
        """Return the watermark to resume from in order to publish all windows that end at or after `ends_at`."""
        # Of each length, the first such window is the one that contains the last nanosecond before `ends_at`.
        last_ns = ends_at - 1
        earliest_begin = min(last_ns // interval_ns * interval_ns for interval_ns in self._intervals_ns)

        # A window is finished `LATENESS_NS` after its end. The watermark stops just short of that.
        return Watermark(finished_at=last_ns + LATENESS_NS, complete_from=earliest_begin)

    def first_needed_offset(self, partition: PartitionId, default: int) -> int:
        """Return the offset of a partition's first record in an open window, or `default` if it has none."""
        windows = self._open_windows.values()
        offsets = (window.first_offsets[partition] for window in windows if partition in window.first_offsets)
        return min(offsets, default=default)


# Bars


def bar_windows() -> Windows:
    """Return windows that build bars from trades, by the time at which they occurred."""
    return Windows(tuple(INTERVALS.values()), (TradeTicked,), "occurred_at", _packed_trade, bytearray, _build_bar)


def _packed_trade(trade: TradeTicked) -> bytes:
    """Return a trade as a row of the type `_TRADE`."""
    return _pack_trade(_trade_number(trade.id), trade.occurred_at, trade.observed_at, trade.price, trade.size)


def _trade_number(id: str) -> int:
    """Return the venue's number of a trade, which ends its id. For another id, return a digest, as the lake does."""
    _, _, number = id.rpartition("/")
    if number.isdecimal() and len(number) <= INT64_DIGITS:
        return int(number)
    return int.from_bytes(blake2b(id.encode(), digest_size=8).digest()) >> 1  # 63 bits fit a signed int64


def _build_bar(packed_trades: bytearray, instrument: str, interval_ns: int) -> Iterator[Event]:
    """Build the bar of one window's trades, with the code that builds the lake's bars, so that both are the same."""
    rows = np.frombuffer(packed_trades, _TRADE)
    columns = {name: np.ascontiguousarray(rows[name]) for name in rows.dtype.names or ()}
    trades = pa.table({"key": pa.array([instrument] * len(rows), pa.string()), **columns})
    return bar_events(bars_of(trades, interval_ns))


# Sentiment


def sentiment_windows(extra_measure: Measure | None = None) -> Windows:
    """Return windows that score the sentiment of tweets and news, grouped by the time at which they were observed.

    The results of `extra_measure`, a further scorer, follow the built-in ones.
    """
    text_types = (TweetPosted, NewsPublished)
    score = partial(_score_texts, extra_measure)
    return Windows(
        intervals_ns=(INTERVAL_NS,),
        event_types=text_types,
        time_field="observed_at",
        rows_of=lambda text: [text_row(text)],
        empty_rows=list,
        results_of=score,
    )


def _score_texts(extra_measure: Measure | None, rows: list[Row], _key: str, _interval_ns: int) -> Iterator[Event]:
    """Yield the sentiment of one window's texts by the built-in lexicons, and then by `extra_measure`."""
    texts = pa.Table.from_pylist(rows, schema=TEXT_COLUMNS)
    yield from sentiment_of(texts)
    if extra_measure is not None:
        yield from extra_measure(texts)
