"""A vote gets the open of the bar in which it ends only if it knows nothing newer than that open."""

from pathlib import Path

import pytest

from tests.support.cli.commands import quorum
from tests.support.cli.markets import dates, import_bars, summary_of, write_book

COIN = "BTC/USD@x"


@pytest.mark.parametrize(
    ("posted", "on_news", "gain"), [("03T23:50:00", False, 10), ("04T00:00:01", True, 0), ("03T23:59:59", True, 0)]
)
def test_news_does_not_buy_before_the_jump_that_it_causes(
    tmp_path: Path, posted: str, on_news: bool, gain: int
) -> None:
    import_bars(tmp_path, COIN, dates("2024-01-01", 5), [100, 100, 100, 110, 110])
    (tmp_path / "text.csv").write_text(f"time,author,text\n2024-01-{posted}Z,wire,BTC: great excellent results\n")
    assert quorum("import", "tweets", tmp_path / "text.csv", "--key", "BTC", "--into", tmp_path / "archive").code == 0
    book = write_book(
        tmp_path,
        [COIN],
        models={"vader": {"kind": "vader", "latency_ms": 2000}},
        analysts={"models": ["vader"], "every_min": 1440, "on_news": on_news},
        consensus={"agree": 1},
        strategy={"rule": "none", "mode": "consensus"},
        risk={"order_quantity": 1},
    )
    summary = summary_of(book)
    assert summary["metrics"]["fills"]
    assert summary["end_equity"] - summary["start_equity"] == gain
