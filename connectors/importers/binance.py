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
from msgspec import field
from msgspec.structs import replace

from quorum.connectors.files.unpacking import MAX_LINE_BYTES, lines
from quorum.connectors.importers.batch import Batch
from quorum.connectors.importers.market import market_batch
from quorum.connectors.importers.raw import ROW, UNREADABLE, Progress, open_bytes
from quorum.connectors.importers.report import Report, printable
from quorum.connectors.importers.settings import Settings
from quorum.connectors.importers.values import floats
from quorum.schemas import codec
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.errors import ArchiveError
from quorum.schemas.fields import INT64_MAX, LATEST_NS

_Id = Annotated[int, msgspec.Meta(ge=0, le=INT64_MAX)]
_Ms = Annotated[int, msgspec.Meta(ge=0, le=LATEST_NS // NS_PER_MS)]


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


class _Message(msgspec.Struct):
    stream: str = ""
    data: msgspec.Raw = msgspec.Raw()


_STREAMS: dict[str, tuple[str, Any]] = {"trade": ("trades", _Trade), "bookTicker": ("quotes", _BookTicker)}
"""Kind of row and shape of the message by stream. The fields of a message have the names of our columns."""
Rows = dict[str, list[tuple[int, int, Any]]]
"""Position, receive time and message of each row, by kind."""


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
    rows = _rows(path, report, progress)
    found = sorted({event.symbol for kind in rows.values() for _, _, event in kind})
    symbol = settings.symbol or (found[0] if len(found) == 1 else "")
    if symbol not in found:
        raise ArchiveError(f"contains {printable(', '.join(found)) or 'no trades or quotes'}; choose one with --symbol")
    for kind, of_kind in rows.items():
        if matching := [row for row in of_kind if row[2].symbol == symbol]:
            positions, received, events = zip(*matching, strict=True)
            picked = {ROW: pa.array(positions), "observed_at": pa.array(received, pa.timestamp("ns"))}
            for name in events[0].__struct_fields__[1:]:
                column = pa.array(
                    [getattr(event, name) for event in events], pa.timestamp("ms") if name == "ts" else None
                )
                if not column.null_count:
                    picked[name] = floats(column) if column.type == pa.string() else column
            report.kind, report.symbol = kind, printable(symbol)
            yield market_batch(picked, Batch(replace(settings, tz=""), report, used={"symbol"}))
            report = report.sibling(report.source)


def _rows(path: Path, report: Report, progress: Progress) -> Rows:
    rows: Rows = {kind: [] for kind, _ in _STREAMS.values()}
    others: Counter[str] = Counter()
    with open_bytes(path, progress) as file:
        for number, line in enumerate(lines(file, path), 1):
            digits, _, text = line.partition(b" ")
            try:
                received, message = _received(digits), msgspec.json.decode(text, type=_Message)
                kind, shape = _STREAMS.get(message.stream.partition("@")[2], ("", None))
                if kind:
                    rows[kind].append((number, received, msgspec.json.decode(message.data, type=shape)))
                else:
                    others[message.stream or "(unnamed)"] += 1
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
