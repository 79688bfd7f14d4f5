"""The audit benchmark times a full audit, which compares every line of the log."""

from __future__ import annotations

from pathlib import Path

import pytest

from benchmarks.audit import BOOKS, fastest
from benchmarks.market import write_market
from benchmarks.quorum_ema import archived, replayed
from quorum.replay.cassette.recorded import RecordedVerdicts
from quorum.schemas.errors import DivergedError
from quorum.storage.archive.sources import open_archive

BARS = 3_000


def test_the_timed_audit_compares_every_log_line(tmp_path: Path) -> None:
    market = tmp_path / "market.parquet"
    write_market(market, BARS, seed=1)
    archive, book = archived(market), BOOKS["busy"]
    lines = replayed(book, open_archive(archive, book).frames(), tmp_path / "run", RecordedVerdicts()).log_events
    audited, lap = fastest(tmp_path / "run", archive, repeat=2)
    assert lap.cpu_s > 0
    assert (audited.market_events, audited.journal_entries + audited.derived_events) == (BARS, lines)
    orders = tmp_path / "run" / "log" / "orders.jsonl"
    orders.write_bytes(orders.read_bytes().replace(b'"buy"', b'"sell"', 1))
    with pytest.raises(DivergedError, match=r"orders\.jsonl differs"):
        fastest(tmp_path / "run", archive, repeat=1)
