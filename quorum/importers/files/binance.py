"""Raw recordings of Binance's streams. A line contains the receive time in ns, a space, and the original message.

Trades and best bids and offers are imported; messages of other streams are counted in the report.
"""

import io
import re
from collections import Counter
from collections.abc import Iterator
from typing import Annotated, Any

import msgspec
import pyarrow as pa
from msgspec import field

from quorum.archive.import_report import ImportReport
from quorum.files.size_limits import lines
from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.market import market_batch
from quorum.importers.files.raw_tables import ROW
from quorum.importers.files.settings import ImportSettings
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


def is_recording(data: bytes) -> bool:
    """Return whether a file's first line looks like a recording of Binance's streams: a time, a space and JSON."""
    return re.match(rb"\d+ \{", data) is not None


def read_binance(data: bytes, settings: ImportSettings, report: ImportReport) -> Iterator[ImportBatch]:
    """Yield the trades and the quotes in a recording. Raises ArchiveError."""
    rows = _rows(data, report)
    if not any(rows.values()):
        raise ArchiveError("contains no trades or quotes")
    for kind, of_kind in rows.items():
        if of_kind:
            positions, received, events = zip(*of_kind, strict=True)
            picked = {ROW: pa.array(positions), "observed_at": pa.array(received, pa.timestamp("ns", "UTC"))}
            for name in events[0].__struct_fields__:
                values = [getattr(event, name) for event in events]
                if None not in values:
                    picked[name] = pa.array(values, pa.timestamp("ms", "UTC") if name == "ts" else None)
            report.kind = kind
            report.format = "recording of Binance's streams"
            batch = ImportBatch(settings, report)
            yield market_batch({name: pa.chunked_array([picked[name]]) for name in picked}, batch)
            report = report.sibling(report.source)


def _rows(data: bytes, report: ImportReport) -> Rows:
    rows: Rows = {kind: [] for kind, _ in _STREAMS.values()}
    others: Counter[str] = Counter()
    with io.BytesIO(data) as file:
        for number, line in enumerate(lines(file, report.source), 1):
            digits, _, text = line.partition(b" ")
            try:
                received = _received(digits)
                message = msgspec.json.decode(text, type=_Message)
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
