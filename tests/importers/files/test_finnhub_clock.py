"""Finnhub labels New York's clock as UTC, and the data sets that pass on its rows do not say so."""

import json
from pathlib import Path

import pytest

from tests.support.cli.commands import quorum
from tests.support.importers.files.files import rows

NOON_S = 1_741_176_000
"""2025-03-05 12:00 UTC."""


@pytest.mark.parametrize(
    ("source", "url", "options", "later_h"),
    [
        ("MarketWatch", "https://example.com/1", (), 5),
        ("MarketWatch", "https://example.com/1", ("--tz", "UTC"), 0),
        ("SeekingAlpha", "https://finnhub.io/api/news?id=1", (), 5),
        ("Yahoo", "https://finnhub.io/api/news?id=1", (), 0),
        ("SeekingAlpha", "https://example.com/1", (), 0),
    ],
)
def test_only_doubtful_rows_move(tmp_path: Path, source: str, url: str, options: tuple[str, ...], later_h: int) -> None:
    row = {"datetime": NOON_S, "related": "AAPL", "source": source, "headline": "Stocks fall at midday", "url": url}
    (tmp_path / "news.jsonl").write_text(json.dumps(row))
    done = quorum("import", "news", tmp_path / "news.jsonl", "--key", "AAPL", "--into", tmp_path / "archive", *options)
    (stored,) = rows(tmp_path / "archive", "news")
    assert (stored["observed_at"] // 10**9 - NOON_S, "Finnhub" in done.out) == (3_600 * later_h, bool(later_h))
