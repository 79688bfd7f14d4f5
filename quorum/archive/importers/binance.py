"""Raw recordings of Binance's streams. A line contains the receive time in ns, a space, and the original message.

Trades, best bids and offers and, if wanted, depth are imported; messages of other streams are counted in the report.
The order book is rebuilt from a REST snapshot and its changes, as in Binance's "How to manage a local order book".
"""

from __future__ import annotations

import io
import re
from collections import Counter, deque
from collections.abc import Iterator
from typing import Annotated, Any

import msgspec
import numpy as np
import pyarrow as pa
from msgspec import field

from quorum.archive.importers.batch import Batch
from quorum.archive.importers.market import market_batch
from quorum.archive.importers.order_book import Levels
from quorum.archive.importers.raw_tables import ROW
from quorum.archive.importers.report import Report
from quorum.archive.importers.settings import Settings
from quorum.archive.layout import DEPTH
from quorum.connectors.files.size_limits import lines
from quorum.schemas import codec
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.market import depth_of
from quorum.schemas.fields import INT64_MAX, LATEST_NS, MAX_SIZE

_Id = Annotated[int, msgspec.Meta(ge=0, le=INT64_MAX)]
_Ms = Annotated[int, msgspec.Meta(ge=0, le=LATEST_NS // NS_PER_MS)]
_Number = Annotated[float, msgspec.Meta(ge=0, le=MAX_SIZE)]
_Levels = list[tuple[_Number, _Number]]


class _Trade(msgspec.Struct):
    symbol: str = field(name="s")
    number: _Id = field(name="t")
    price: str = field(name="p")
    size: str = field(name="q")
    is_buyer_maker: bool = field(name="m")
    ts: _Ms = field(name="T")


class _BookTicker(msgspec.Struct):
    symbol: str = field(name="s")
    number: _Id = field(name="u")
    bid: str = field(name="b")
    bid_size: str = field(name="B")
    ask: str = field(name="a")
    ask_size: str = field(name="A")
    ts: _Ms | None = field(name="T", default=None)
    """Time of the order book's change; set for futures, missing for spot."""
    depth: Any = None


class _Snapshot(msgspec.Struct):
    number: _Id = field(name="lastUpdateId")
    bids: _Levels
    asks: _Levels


class _Change(msgspec.Struct):
    symbol: str = field(name="s")
    first: _Id = field(name="U")
    number: _Id = field(name="u")
    bids: _Levels = field(name="b")
    asks: _Levels = field(name="a")
    previous: int | None = field(name="pu", default=None)
    """Number of the message before it; set for futures, whose numbers are not consecutive."""
    ts: _Ms | None = field(name="T", default=None)


class _Message(msgspec.Struct):
    stream: str = ""
    data: msgspec.Raw = msgspec.Raw()


_STREAMS: dict[str, tuple[str, Any]] = {"trade": ("trades", _Trade), "bookTicker": ("quotes", _BookTicker)}
"""Kind of row and shape of the message by stream. The fields of a message have the names of our columns."""
Rows = dict[str, list[tuple[int, int, Any]]]
"""Position, receive time and message of each row, by kind."""


class _OrderBook:
    """Turns snapshots and changes into quotes. After a gap or a crossed book, it waits for the next snapshot."""

    def __init__(self, levels: int) -> None:
        self._levels, self._symbol = levels, ""
        self._book, self._is_known = Levels(), False
        self._waiting = deque[_Change](maxlen=1_000)  # a snapshot is older than the changes just before it
        self._quotes: list[tuple[int, int, Any]] = []
        self._spans: list[list[int]] = []
        """First and last update id of each stretch in which the book is known."""
        self._known = 0.0, 0.0
        """Lowest and highest price of the snapshot. Beyond them, a level is known only once it changes."""
        self._notes: Counter[str] = Counter()

    def add(self, row: int, received: int, message: _Snapshot | _Change) -> None:
        """Apply a message. Raises ArchiveError at a second symbol, because a snapshot does not name its own."""
        if isinstance(message, _Change):
            if self._symbol not in ("", message.symbol):
                raise ArchiveError(f"row {row}: --depth needs one recording for each symbol; split this one")
            self._symbol = message.symbol
            self._waiting.append(message)
        elif not self._is_known and message.bids and message.asks:
            self._book, self._is_known = Levels(), True
            self._put(message)
            self._known = min(message.bids)[0], max(message.asks)[0]
            self._spans.append([message.number + 1, message.number])
        while self._is_known and self._waiting:
            if self._waiting[0].number > self._spans[-1][1] and (fault := self._apply(row, received, self._waiting[0])):
                self._is_known = False
                self._notes[f"times that {fault} left no depth until the next snapshot"] += 1
            else:
                self._waiting.popleft()

    def _put(self, message: _Snapshot | _Change) -> None:
        for side, levels in enumerate((message.bids, message.asks)):
            for price, size in levels:
                self._book.put(side, price, size)

    def _apply(self, row: int, received: int, change: _Change) -> str:
        """Add the quote after a change, or return why there is none."""
        if (change.first - 1 if change.previous is None else change.previous) > self._spans[-1][1]:
            return "a gap in the update ids"
        self._put(change)
        bids, asks = self._book.best(self._levels)
        if not (bids and asks) or bids[0][0] > asks[0][0]:
            return "a crossed or empty book"
        if bids[-1][0] < self._known[0] or asks[-1][0] > self._known[1]:
            self._notes["quotes that reach beyond the snapshot, where levels may be missing"] += 1
        bid, bid_size, ask, ask_size = map(str, (*bids[0], *asks[0]))
        depth, self._spans[-1][1] = np.array(depth_of(bids, asks)), change.number
        quote = _BookTicker(change.symbol, change.number, bid, bid_size, ask, ask_size, change.ts, depth)
        self._quotes.append((row, received, quote))
        return ""

    def merged(self, tickers: list[tuple[int, int, Any]], report: Report) -> list[tuple[int, int, Any]]:
        """Return the quotes, and the best bids and offers where the book is unknown. Raises ArchiveError."""
        if not self._quotes:
            raise ArchiveError("has no snapshot of the order book to apply its updates to; leave out --depth")
        kept = [
            each
            for each in tickers
            if each[2].symbol != self._symbol or not any(lo <= each[2].number <= hi for lo, hi in self._spans)
        ]
        report.notes.append(f"{len(self._quotes):,} quotes with depth replace {len(tickers) - len(kept):,} without")
        report.notes += (f"{what}: {count:,}" for what, count in self._notes.items())
        return sorted(kept + self._quotes, key=lambda each: each[0])


def is_recording(data: bytes) -> bool:
    """Return whether a file's first line looks like a recording of Binance's streams: a time, a space and JSON."""
    return re.match(rb"\d+ \{", data) is not None


def read_binance(data: bytes, settings: Settings, report: Report) -> Iterator[Batch]:
    """Yield the trades and the quotes in a recording. Raises ArchiveError."""
    rows = _rows(data, report, _OrderBook(settings.depth) if settings.depth > 1 else None)
    if not any(rows.values()):
        raise ArchiveError("contains no trades or quotes")
    for kind, of_kind in rows.items():
        if of_kind:
            positions, received, events = zip(*of_kind, strict=True)
            picked = {ROW: pa.array(positions), "observed_at": pa.array(received, pa.timestamp("ns", "UTC"))}
            for name in events[0].__struct_fields__:
                values = [getattr(event, name) for event in events]
                if name == DEPTH.name:
                    picked[name] = pa.array([each if type(each) is np.ndarray else None for each in values], DEPTH.type)
                elif None not in values:
                    picked[name] = pa.array(values, pa.timestamp("ms", "UTC") if name == "ts" else None)
            report.kind, report.format = kind, "recording of Binance's streams"
            batch = Batch(settings, report, used={"depth"})
            yield market_batch({name: pa.chunked_array([picked[name]]) for name in picked}, batch)
            report = report.sibling(report.source)


def _rows(data: bytes, report: Report, book: _OrderBook | None) -> Rows:
    rows: Rows = {kind: [] for kind, _ in _STREAMS.values()}
    others: Counter[str] = Counter()
    with io.BytesIO(data) as file:
        for number, line in enumerate(lines(file, report.source), 1):
            digits, _, text = line.partition(b" ")
            try:
                received, message = _received(digits), msgspec.json.decode(text, type=_Message)
                kind, shape = _STREAMS.get(message.stream.partition("@")[2], ("", None))
                if kind:
                    rows[kind].append((number, received, msgspec.json.decode(message.data, type=shape)))
                elif book and message.stream.split("@")[1:2] == ["depth"]:
                    book.add(number, received, msgspec.json.decode(message.data, type=_Change, strict=False))
                elif book and not message.stream and b"lastUpdateId" in text:
                    book.add(number, received, msgspec.json.decode(text, type=_Snapshot, strict=False))
                else:
                    others[message.stream or "(unnamed)"] += 1
            except (*codec.UNREADABLE, ValueError):
                example = f"row {number}: {line.decode('utf-8', 'replace')}"
                report.drop("not a receive time followed by a message", 1, example)
    for stream, count in sorted(others.items()):
        report.notes.append(f"{count:,} messages of another stream skipped: {stream}")
    if book:
        rows["quotes"] = book.merged(rows["quotes"], report)
    elif any("@depth" in stream for stream in others):
        report.notes.append("the order book is not imported (--depth)")
    return rows


def _received(digits: bytes) -> int:
    at = int(digits)
    if not 0 < at < LATEST_NS:
        raise ValueError(digits)
    return at
