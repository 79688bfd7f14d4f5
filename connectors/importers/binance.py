"""Raw recordings of Binance's streams. A line contains the receive time in ns, a space, and the original message.

Trades and best bids and offers are imported; messages of other streams are counted in the report.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated, Any

import msgspec
import pyarrow as pa

from quorum.connectors.files.unpacking import MAX_LINE_BYTES, lines
from quorum.connectors.importers.batch import Batch
from quorum.connectors.importers.raw import ROW, UNREADABLE, Progress, open_bytes
from quorum.connectors.importers.report import Report, printable
from quorum.connectors.importers.settings import Settings, check_instrument
from quorum.connectors.importers.values import floats
from quorum.schemas import codec
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.errors import ArchiveError
from quorum.schemas.fields import INT64_MAX, LATEST_NS

_STREAMS = {"trade": "trades", "bookTicker": "quotes"}


_Id = Annotated[int, msgspec.Meta(ge=0, le=INT64_MAX)]
_Ms = Annotated[int, msgspec.Meta(ge=0, le=LATEST_NS // NS_PER_MS)]


class _Trade(msgspec.Struct):
    s: str
    t: _Id
    p: str
    q: str
    m: bool
    T: _Ms


class _BookTicker(msgspec.Struct):
    s: str
    u: _Id
    b: str
    B: str
    a: str
    A: str
    T: _Ms | None = None
    """Time of the order book's change; set for futures, missing for spot."""


class _Message(msgspec.Struct):
    stream: str = ""
    data: msgspec.Raw = msgspec.Raw()


_message = msgspec.json.Decoder(_Message)
_events: dict[str, msgspec.json.Decoder[Any]] = {
    "trades": msgspec.json.Decoder(_Trade),
    "quotes": msgspec.json.Decoder(_BookTicker),
}
Rows = dict[str, list[tuple[int, int, Any]]]


def is_recording(path: Path) -> bool:
    """Return whether a file is a recording, judging by its first line."""
    if path.suffix in (".parquet", ".zip"):
        return False
    try:
        with open_bytes(path, lambda _: None) as file:
            received, _, message = file.readline(MAX_LINE_BYTES).partition(b" ")
    except UNREADABLE:
        return False
    return received.isdigit() and message.startswith(b"{")


def read_binance(path: Path, settings: Settings, report: Report, progress: Progress) -> Iterator[Batch]:
    """Yield the trades and the quotes of one symbol in a recording. Raises ArchiveError."""
    instrument = check_instrument(settings.instrument)
    try:
        rows = _rows(path, report, progress)
    except UNREADABLE as error:
        raise ArchiveError(f"{path}: cannot be read: {error}") from None
    found = sorted({event.s for kind in rows.values() for _, _, event in kind})
    symbol = settings.symbol or (found[0] if len(found) == 1 else "")
    if symbol not in found:
        raise ArchiveError(
            f"{path}: contains {printable(', '.join(found)) or 'no trades or quotes'}; choose one with --symbol"
        )
    current = report
    for kind, make in (("trades", _trades), ("quotes", _quotes)):
        matching = [row for row in rows[kind] if row[2].s == symbol]
        if matching:
            current.kind, current.keys = kind, [instrument]
            current.rows_read = len(matching) + current.rows_dropped
            batch = make(matching, instrument, current)
            batch.used, current.symbol = {"symbol"}, printable(symbol)
            yield batch
            current = _copy(report)


def _copy(report: Report) -> Report:
    return Report(source=report.source, path=report.path, source_sha256=report.source_sha256, kind=report.kind)


def _rows(path: Path, report: Report, progress: Progress) -> Rows:
    rows: Rows = {"trades": [], "quotes": []}
    others: Counter[str] = Counter()
    with open_bytes(path, progress) as file:
        for number, line in enumerate(lines(file, path), 1):
            digits, _, text = line.partition(b" ")
            try:
                received = _received(digits)
                message = _message.decode(text)
                kind = _STREAMS.get(message.stream.partition("@")[2])
                if kind is None:
                    others[message.stream or "(unnamed)"] += 1
                else:
                    rows[kind].append((number, received, _events[kind].decode(message.data)))
            except (*codec.UNREADABLE, ValueError):
                example = f"row {number}: {line.decode('utf-8', 'replace')}"
                report.drop("not a receive time followed by a message", 1, example)
    for stream, count in sorted(others.items()):
        report.notes.append(f"{count:,} messages of another stream skipped: {stream}")
    return rows


def _received(digits: bytes) -> int:
    at = int(digits)
    if not 0 < at < LATEST_NS:
        raise ValueError(digits)
    return at


def _trades(rows: list[tuple[int, int, _Trade]], instrument: str, report: Report) -> Batch:
    events = [event for _, _, event in rows]
    columns = _envelope(rows, instrument) | {
        "number": pa.array([event.t for event in events], pa.int64()),
        "occurred_at": pa.array([event.T * NS_PER_MS for event in events], pa.int64()),
        "price": _numbers([event.p for event in events]),
        "size": _numbers([event.q for event in events]),
        "side": pa.array([-1 if event.m else 1 for event in events], pa.int8()),
    }
    return Batch("trades", pa.table(columns), report, received=True)


def _quotes(rows: list[tuple[int, int, _BookTicker]], instrument: str, report: Report) -> Batch:
    events = [event for _, _, event in rows]
    timed = all(event.T is not None for event in events)
    if not timed:
        report.notes.append("no event time in the source: occurred_at is the receive time")
    occurred = [event.T * NS_PER_MS if timed and event.T else received for _, received, event in rows]
    columns = _envelope(rows, instrument) | {
        "number": pa.array([event.u for event in events], pa.int64()),
        "occurred_at": pa.array(occurred, pa.int64()),
        "bid": _numbers([event.b for event in events]),
        "ask": _numbers([event.a for event in events]),
        "bid_size": _numbers([event.B for event in events]),
        "ask_size": _numbers([event.A for event in events]),
    }
    return Batch("quotes", pa.table(columns), report, received=True, timed=timed)


def _envelope(rows: list[tuple[int, int, Any]], instrument: str) -> dict[str, Any]:
    return {
        "key": pa.array([instrument] * len(rows), pa.string()),
        "observed_at": pa.array([received for _, received, _ in rows], pa.int64()),
        ROW: pa.array([number for number, _, _ in rows], pa.int64()),
    }


def _numbers(texts: list[str]) -> pa.ChunkedArray:
    return floats(pa.chunked_array([pa.array(texts, pa.string())]))
