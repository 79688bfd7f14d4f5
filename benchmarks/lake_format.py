"""Measure the lake's file format without Kafka or S3: size compared with JSON lines and plain pyarrow, and CPU time.

The ticks are those of `$QUORUM_DATA/ticks`, repeated with later times and higher numbers. Run it from the
repository's root: `python -m benchmarks.lake_format [--segments 8]`.
"""

from __future__ import annotations

import argparse
import io
import time
from collections.abc import Callable, Iterator
from itertools import count, islice
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TypeVar

import msgspec
import pyarrow as pa
import pyarrow.parquet as pq
from rich.console import Console
from rich.table import Table

from benchmarks.realdata import REAL_DATA
from quorum.connectors.lake.kept import KafkaRecord, packed
from quorum.connectors.lake.manifests import Chain
from quorum.connectors.lake.verify import verify
from quorum.connectors.store.protocol import FolderStore
from quorum.schemas.base import NS_PER_MIN, NS_PER_MS, market_id
from quorum.schemas.codec import encode
from quorum.schemas.events.market import QuoteTicked, TradeTicked
from quorum.schemas.wire import headers_of, key_of
from tests.connectors.lake.reference import records_of

TICKS = REAL_DATA / "ticks"
KEY = "BTC/USDT@binance-perp"
SKEW_NS = 1_300 * NS_PER_MS
"""Approximate lag of the recorder's clock."""
ROUND_NS = 20 * NS_PER_MIN
ROUND_NUMBERS = 100_000_000
SEGMENT_ROWS = 131_072
T = TypeVar("T")


def recorded() -> list[TradeTicked | QuoteTicked]:
    """Return the recorded trades and quotes of the perpetual, ordered by time of receipt."""
    found: list[TradeTicked | QuoteTicked] = []
    for row in pq.read_table(TICKS / "binance_usdm_btcusdt_20240808_trades.parquet").to_pylist():
        at = row["trade_ns"]
        found.append(
            TradeTicked(
                id=market_id(KEY, "trade", row["trade_id"]),
                key=KEY,
                occurred_at=at,
                observed_at=max(at, row["recv_ns"] + SKEW_NS),
                price=row["price"],
                size=row["size"],
                side=row["side"],
            )
        )
    for row in pq.read_table(TICKS / "binance_usdm_btcusdt_20240808_bookticker.parquet").to_pylist():
        at = row["event_ns"]
        found.append(
            QuoteTicked(
                id=market_id(KEY, "quote", row["update_id"]),
                key=KEY,
                occurred_at=at,
                observed_at=max(at, row["recv_ns"] + SKEW_NS),
                bid=row["bid_px"],
                ask=row["ask_px"],
                bid_size=row["bid_sz"],
                ask_size=row["ask_sz"],
            )
        )
    return sorted(found, key=lambda event: event.observed_at)


def records(*, headers: bool) -> Iterator[KafkaRecord]:
    """Yield records endlessly by repeating the recording."""
    ticks = recorded()
    offsets = count()
    for turn in count():
        for tick in ticks:
            kind, number = tick.id.rsplit("/", 2)[1:]
            event = msgspec.structs.replace(
                tick,
                id=market_id(KEY, kind, int(number) + turn * ROUND_NUMBERS),
                occurred_at=tick.occurred_at + turn * ROUND_NS,
                observed_at=tick.observed_at + turn * ROUND_NS,
            )
            headers_packed = packed(headers_of(event)) if headers else b""
            yield KafkaRecord(
                next(offsets), event.observed_at // NS_PER_MS, 1, key_of(event), headers_packed, encode(event)
            )


def plain_bytes(path: Path) -> int:
    """Return the size of a file's columns when written with pyarrow's defaults."""
    out = io.BytesIO()
    table: pa.Table = pq.read_table(path)
    pq.write_table(table, out)
    return len(out.getvalue())


def timed(seconds: dict[str, float], name: str, run: Callable[[], T]) -> T:
    """Call `run`, add its processor time to `seconds`, and return its result."""
    start = time.process_time()
    result = run()
    seconds[name] = seconds.get(name, 0.0) + time.process_time() - start
    return result


def measure(segments: int, *, headers: bool) -> list[str]:
    """Write, read and verify segments, and return a row of the table."""
    seconds: dict[str, float] = {}
    with TemporaryDirectory() as folder:
        store = FolderStore(Path(folder))
        chain = Chain(store, "ticks", 0)
        source = records(headers=headers)
        lines = files = 0
        for place in range(segments):
            some = list(islice(source, SEGMENT_ROWS))
            lines += sum(len(record.value or b"") + 1 for record in some)
            first = place * SEGMENT_ROWS
            manifest = timed(seconds, "write", lambda: chain.commit(first, first + SEGMENT_ROWS, some))  # noqa: B023
            again = timed(seconds, "read", lambda: list(records_of(store, manifest, {})))  # noqa: B023
            if again != some:
                raise SystemExit("the records read differ from the records written")
        timed(seconds, "verify", lambda: verify(store))
        files = sum(path.stat().st_size for path in Path(folder).rglob("*.parquet"))
        plain = sum(map(plain_bytes, Path(folder).rglob("*.parquet")))
    rows = segments * SEGMENT_ROWS
    return [
        "ours" if headers else "none",
        f"{rows:,}",
        f"{lines / rows:.1f}",
        f"{files / rows:.1f} ({lines / files:.1f}x)",
        f"{plain / rows:.1f} ({lines / plain:.1f}x)",
        *(f"{rows / seconds[name]:,.0f}" for name in ("write", "read", "verify")),
    ]


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--segments", type=int, default=8)
    segments = parser.parse_args().segments
    columns = ("headers", "ticks", "JSON lines, B", "lake, B", "plain pyarrow, B", "written/s", "read/s", "verified/s")
    table = Table(*columns, title="bytes per tick, and ticks per second of processor time", title_justify="left")
    for headers in (False, True):
        table.add_row(*measure(segments, headers=headers))
    Console(width=130).print(table)


if __name__ == "__main__":
    main()
