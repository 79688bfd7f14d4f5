"""Backfills through the real ccxt from a server that speaks Binance's and Kraken's REST formats."""

import json
import shutil
import time
from collections.abc import Callable
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from quorum.connectors.store.opening import open_store
from quorum.connectors.store.protocol import FolderStore
from quorum.importers.checks.data_faults import check_archive
from quorum.importers.downloads import exchange_history as venue_module
from quorum.importers.downloads.exchange_history import CALLS
from quorum.importers.files.settings import ImportSettings
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_MS
from quorum.schemas.errors import ArchiveError, VenueError
from tests.support.importers.downloads.exchanges import CUT, MINUTE_MS, Fault, Market
from tests.support.importers.downloads.fetching import DAY_MS, START_MS, candles, fetch, listing, request_for
from tests.support.importers.files.files import imported, rows, text_file
from tests.support.tiers import sized

HOUR_MS = 60 * MINUTE_MS
HOLES = (7, 8, 9, 1_000, 2_500, 2_501)
"""Minutes without a candle. Those in the first hour are before the requested span."""
FROM_MS = START_MS + 8 * DAY_MS
MONTH = request_for("binance", "bars", FROM_MS, FROM_MS + 11 * DAY_MS)
"""From 23 January to 3 February 2024: one monthly file and two daily files."""
HOURS = request_for("binance", "trades", START_MS, START_MS + 6 * HOUR_MS)


@pytest.fixture(autouse=True)
def _no_waiting(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(venue_module, "FIRST_WAIT_S", 0.001)
    monkeypatch.setattr(venue_module, "LONGEST_WAIT_S", 0.005)


def bars_of_month() -> Market:
    return Market(candles=candles(11 * 1440 + 90, *HOLES, start=FROM_MS - HOUR_MS))


def trades_of_hours() -> Market:
    """Return over six hours of trades, on 16 pages."""
    return Market(trades=[(i, START_MS + i * 15_000, 100.0 + i % 9, 1.0, False) for i in range(1_600)], page=100)


@pytest.fixture(scope="module")
def month(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """An archive with the bars of MONTH, fetched in one run without faults."""
    root = tmp_path_factory.mktemp("month")
    fetch(root, bars_of_month(), MONTH)
    return root


@pytest.fixture(scope="module")
def hours(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The same with the trades of HOURS."""
    root = tmp_path_factory.mktemp("hours")
    fetch(root, trades_of_hours(), HOURS)
    return root


def dense(count: int, start: int = START_MS) -> list[tuple[int, int, float, float, bool]]:
    """Return trades in groups of 1,500, 400 and 100 in turn; a group's trades have the same time in ms."""
    times = [start + i * 700 for i in range(count) for _ in range((1_500, 400, 100)[i % 3])]
    return [(i, at, 100.0 + i % 13 / 10, 0.5 + i % 5, i % 2 == 0) for i, at in enumerate(times)]


def test_backfilled_bars_equal_imported_bars(tmp_path: Path) -> None:
    market = Market(candles=candles(3_000, *HOLES))
    outcome = fetch(tmp_path / "fetched", market, request_for("binance", "bars", START_MS, START_MS + DAY_MS))
    lines = [
        f"{at},{price},{price + 1},{price - 1},{price},2.5"
        for at, price in market.candles
        if at < START_MS + DAY_MS - MINUTE_MS
    ]
    file = text_file(tmp_path / "b.csv", "\n".join(["ts,open,high,low,close,volume", *lines]))
    imported(file, ImportSettings(kind="bars", instrument="BTC/USDT@binance"), tmp_path / "imported")
    held = rows(tmp_path / "fetched", "bars")
    assert held == rows(tmp_path / "imported", "bars")
    assert outcome.rows == len(held) == 1_435


@pytest.mark.slow
def test_missing_candles_are_counted_and_not_filled(tmp_path: Path) -> None:
    outcome = fetch(tmp_path, bars_of_month(), MONTH)
    assert outcome.gaps is not None
    assert (outcome.gaps.holes, outcome.gaps.missing, outcome.gaps.longest) == (2, 3, 2)
    assert outcome.rows == 11 * 1440 - 3
    assert [name.rpartition("/")[0] for name in listing(tmp_path)] == [
        "_backfill",
        "bars/year=2024/month=01",
        "bars/year=2024/month=02/day=01",
        "bars/year=2024/month=02/day=02",
    ]


def test_missing_candles_at_both_ends_are_counted(tmp_path: Path) -> None:
    market = Market(candles=candles(1440, *range(10), *range(1430, 1440), start=START_MS - MINUTE_MS))
    market.candles.insert(0, (START_MS - DAY_MS, 100.0))
    outcome = fetch(tmp_path, market, request_for("binance", "bars", START_MS, START_MS + DAY_MS))
    assert outcome.gaps is not None
    assert (outcome.gaps.holes, outcome.gaps.missing, outcome.rows) == (2, 20, 1420)


@pytest.mark.slow
def test_short_pages_give_the_same_files_as_full_ones(month: Path, tmp_path: Path) -> None:
    market = bars_of_month()
    market.page = 170
    fetch(tmp_path, market, MONTH)
    assert listing(tmp_path) == listing(month)


@pytest.mark.slow
def test_bars_in_the_archive_are_not_fetched_again(month: Path, tmp_path: Path) -> None:
    shutil.copytree(month, tmp_path, dirs_exist_ok=True)
    before = listing(tmp_path)
    market = bars_of_month()
    outcome = fetch(tmp_path, market, MONTH)
    assert (outcome.fetched, outcome.rows, market.asked["/klines"]) == ([], 0, 0)
    assert listing(tmp_path) == before
    assert outcome.gaps is not None
    assert outcome.gaps.missing == 3


@pytest.mark.slow
@pytest.mark.parametrize("days", [[1], [3, 4, 9], [7, 8, 10]])
def test_fetching_in_steps_gives_the_same_files_as_at_once(days: list[int], month: Path, tmp_path: Path) -> None:
    for day in days:
        bit = request_for("binance", "bars", FROM_MS, FROM_MS + day * DAY_MS + 90_000)
        fetch(tmp_path / "bits", bars_of_month(), bit)
    market = bars_of_month()
    fetch(tmp_path / "bits", market, MONTH)
    assert listing(tmp_path / "bits") == listing(month)
    assert market.asked["/klines"] <= 5 + (11 - max(days)) * 1440 // 1000  # a gap is requested twice


@pytest.mark.slow
def test_later_runs_complete_the_trades_of_a_partial_hour(tmp_path: Path) -> None:
    for name, runs in (("whole", (250,)), ("rising", (95, 97, 250)), ("again", (250, 95, 97))):
        for minutes in runs:
            request = request_for("binance", "trades", START_MS, START_MS + minutes * MINUTE_MS)
            fetch(tmp_path / name, trades_of_hours(), request)
    assert len(rows(tmp_path / "whole", "trades")) == 1_000
    assert listing(tmp_path / "again") == listing(tmp_path / "whole") == listing(tmp_path / "rising")


@pytest.mark.slow
def test_requests_run_concurrently_up_to_the_limit(tmp_path: Path) -> None:
    market = bars_of_month()
    market.slow_s = 0.05
    fetch(tmp_path, market, MONTH)
    assert 3 <= market.most_at_once <= CALLS


def test_the_rate_limit_of_an_exchange_is_enabled_by_default() -> None:
    exchange = venue_module.connect("binance")
    assert exchange.enableRateLimit
    assert exchange.rateLimit > 0


def refusing_from(number: int) -> Fault:
    return lambda asked: (503, b"", {}) if asked >= number else None


@pytest.mark.slow
@pytest.mark.parametrize("number", [3, 5, 12, 17, 20, pytest.param(60, marks=pytest.mark.nightly)])
@pytest.mark.parametrize("kind", ["bars", "trades"])
def test_an_interrupted_backfill_resumes_to_identical_files(
    number: int, kind: str, month: Path, hours: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    request, cut, whole = (MONTH, bars_of_month(), month) if kind == "bars" else (HOURS, trades_of_hours(), hours)
    monkeypatch.setattr(venue_module, "TRIES", 2)
    cut.fault = refusing_from(number)
    try:
        fetch(tmp_path / "cut", cut, request)
    except VenueError as error:
        assert "after 2 tries" in str(error)  # noqa: PT017 - a fetch may finish before its fault is due
    cut.fault = lambda _: None
    fetch(tmp_path / "cut", cut, request)
    assert listing(tmp_path / "cut") == listing(whole)


def sometimes(answer: tuple[int, bytes, dict[str, str]]) -> Fault:
    return lambda asked: answer if asked % 3 == 0 else None


@pytest.mark.slow
@pytest.mark.parametrize(
    "answer",
    [
        (429, b'{"code":-1003,"msg":"Too much request weight used"}', {"Retry-After": "0"}),
        (418, b'{"code":-1003,"msg":"Way too much request weight used; IP banned"}', {}),
        (503, b"unavailable", {}),
        (500, b"", {}),
        (200, b'[[1705276800000,"1' + CUT, {}),
        (502, b"<html>bad gateway</html>", {}),
    ],
)
def test_failed_responses_lose_no_candles(
    answer: tuple[int, bytes, dict[str, str]], month: Path, tmp_path: Path
) -> None:
    market = bars_of_month()
    market.fault = sometimes(answer)
    fetch(tmp_path / "faulty", market, MONTH)
    assert listing(tmp_path / "faulty") == listing(month)


def test_waits_as_long_as_the_retry_after_header_says(tmp_path: Path) -> None:
    market = Market(candles=candles(1440))
    market.fault = lambda asked: (429, b"{}", {"Retry-After": "1"}) if asked == 3 else None
    waited: list[float] = []

    async def counted(self: venue_module.ExchangeMarket) -> None:
        waited.append(self._not_before)
        self._not_before = 0.0

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(venue_module.ExchangeMarket, "_wait", counted)
        patch.setattr(venue_module, "time", Mock(wraps=time, monotonic=lambda: 0.0))
        fetch(tmp_path, market, request_for("binance", "bars", START_MS, START_MS + DAY_MS))
    assert 0.9 < max(waited) < 1.5


def test_a_permanent_error_of_the_exchange_stops_the_backfill(tmp_path: Path) -> None:
    market = Market(candles=candles(1440))
    market.fault = lambda asked: (400, b'{"code":-1121,"msg":"Invalid symbol."}', {}) if asked > 2 else None
    with pytest.raises(VenueError, match=r"binance: BadSymbol: .*Invalid symbol"):
        fetch(tmp_path, market, request_for("binance", "bars", START_MS, START_MS + DAY_MS))
    assert listing(tmp_path) == {}


@pytest.mark.slow
@pytest.mark.parametrize("exchange", ["binance", "kraken"])
def test_many_trades_with_equal_times_are_fetched_exactly_once(exchange: str, tmp_path: Path) -> None:
    trades = dense(sized(6, nightly=60))
    unit = 1
    if exchange == "kraken":  # times in ns, each with 400 trades: more than a page at one time cannot be fetched
        unit = NS_PER_MS
        trades = [(i, START_MS * unit + i // 400 * 1_000_000_000, 100.0, 1.0, i % 2 == 0) for i in range(len(trades))]
    outcome = fetch(tmp_path, Market(trades=trades), request_for(exchange, "trades", START_MS, START_MS + HOUR_MS))
    held = rows(tmp_path, "trades")
    assert [row["number"] for row in held] == list(range(len(trades)))
    assert [row["occurred_at"] for row in held] == [at * NS_PER_MS // unit for _, at, *_ in trades]
    assert [(row["price"], row["size"], row["side"]) for row in held] == [
        (price, size, -1 if seller else 1) for *_, price, size, seller in trades
    ]
    assert outcome.gaps is not None
    assert (outcome.rows, outcome.gaps.missing) == (len(trades), 0)


@pytest.mark.slow
def test_a_response_that_is_not_json_does_not_end_the_backfill(tmp_path: Path) -> None:
    trades = [(i, (START_MS + i * 1_000) * NS_PER_MS, 100.0, 1.0, True) for i in range(900)]
    market = Market(trades=trades, page=90)
    market.fault = lambda asked: (200, b"<html>back soon</html>", {}) if asked in {6, 7} else None
    fetch(tmp_path, market, request_for("kraken", "trades", START_MS, START_MS + HOUR_MS))
    assert [row["number"] for row in rows(tmp_path, "trades")] == list(range(900))


def test_fails_if_more_trades_have_equal_times_than_fit_on_a_page(tmp_path: Path) -> None:
    trades = [(i, START_MS * NS_PER_MS, 100.0, 1.0, True) for i in range(1_500)]
    with pytest.raises(VenueError, match="more trades have the same time"):
        fetch(tmp_path, Market(trades=trades), request_for("kraken", "trades", START_MS, START_MS + HOUR_MS))


@pytest.mark.slow
def test_missing_trade_ids_are_counted(tmp_path: Path) -> None:
    trades = [trade for trade in dense(9) if not 100 <= trade[0] < 1_200]
    outcome = fetch(tmp_path, Market(trades=trades), request_for("binance", "trades", START_MS, START_MS + HOUR_MS))
    assert outcome.gaps is not None
    assert (outcome.gaps.holes, outcome.gaps.missing, outcome.gaps.unit) == (1, 1_100, "trade ids")


def test_recorded_kraken_trades_are_fetched_unchanged(shared_data: Callable[[str], Path], tmp_path: Path) -> None:
    answer = json.loads(shared_data("api/nautilus/kraken/http_trades.json").read_bytes())["result"]["XBTUSDT"]
    trades = [(row[6], round(row[2] * 1e9), float(row[0]), float(row[1]), row[3] == "s") for row in answer]
    lo = trades[0][1] // NS_PER_MS
    hi = trades[-1][1] // NS_PER_MS + 1
    market = Market(trades=trades, page=90)
    fetch(tmp_path, market, request_for("kraken", "trades", lo // 1000 * 1000, (hi // 1000 + 1) * 1000))
    assert [(row["number"], row["price"], row["size"]) for row in rows(tmp_path, "trades")] == [
        (number, price, size) for number, _, price, size, _ in trades
    ]


def test_empty_years_before_the_first_data_take_few_requests(tmp_path: Path) -> None:
    market = Market(candles=candles(1440), trades=dense(3))
    bars = fetch(tmp_path, market, request_for("binance", "bars", START_MS - 900 * DAY_MS, START_MS + DAY_MS))
    assert (bars.begins_ns, bars.rows) == (START_MS * NS_PER_MS + NS_PER_MIN, 1439)
    trades = fetch(tmp_path, market, request_for("binance", "trades", START_MS - 900 * DAY_MS, START_MS + HOUR_MS))
    assert (trades.begins_ns, trades.rows) == (START_MS * NS_PER_MS, 2_000)
    assert market.asked.total() < 20
    assert "2021" not in "".join(path.read_text() for path in tmp_path.glob("_backfill/*.json"))


def test_reports_where_the_720_candles_of_kraken_begin(tmp_path: Path) -> None:
    request = request_for("kraken", "bars", START_MS, START_MS + 2 * DAY_MS)
    outcome = fetch(tmp_path, Market(candles=candles(2 * 1440)), request)
    assert outcome.begins_ns == START_MS * NS_PER_MS + 2 * NS_PER_DAY - 719 * NS_PER_MIN
    assert outcome.rows == 719


@pytest.mark.slow
def test_progress_adds_up_to_the_requested_span(tmp_path: Path) -> None:
    for request in (MONTH, MONTH, request_for("binance", "trades", START_MS - DAY_MS, START_MS + HOUR_MS)):
        steps: list[int] = []
        fetch(tmp_path, Market(candles=bars_of_month().candles, trades=dense(9)), request, steps.append)
        assert sum(steps) == request.until_ns - request.since_ns or not steps
        assert min(steps, default=0) >= 0


@pytest.mark.slow
def test_a_backfill_resumed_in_a_bucket_equals_one_in_a_folder(s3_lake: str, month: Path) -> None:
    bucket = open_store(s3_lake)
    fetch(bucket, bars_of_month(), request_for("binance", "bars", FROM_MS, FROM_MS + 3 * DAY_MS))
    fetch(bucket, bars_of_month(), MONTH)
    assert {each.key: bucket.get(each.key) for each in bucket.list("")} == listing(month)
    assert check_archive(bucket) == check_archive(FolderStore(month))
    assert sum(each.rows for each in check_archive(bucket).series) == 11 * 1440 - 3


@pytest.mark.slow
def test_rejects_an_invalid_state_file(month: Path, tmp_path: Path) -> None:
    shutil.copytree(month, tmp_path, dirs_exist_ok=True)
    (state,) = tmp_path.glob("_backfill/*.json")
    state.write_text('{"whole": [["soon", "later"]]}')
    with pytest.raises(ArchiveError, match=r"is not a backfill state .*delete it"):
        fetch(tmp_path, bars_of_month(), MONTH)


def test_rejects_an_unknown_symbol_and_suggests_a_known_one(tmp_path: Path) -> None:
    with pytest.raises(VenueError, match="binance has no such market; did you mean BTC/USDT"):
        fetch(tmp_path, Market(), replace(MONTH, symbol="BTC/USD"))


def test_rejects_an_unknown_exchange_and_suggests_a_known_one() -> None:
    with pytest.raises(VenueError, match="not supported by ccxt; did you mean binance"):
        venue_module.connect("binanse")
