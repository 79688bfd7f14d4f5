"""`quorum ask` with the real yfinance, whose requests a server on this machine answers."""

import json
import time
from collections.abc import Iterator
from datetime import date, datetime, timedelta
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit
from zoneinfo import ZoneInfo

import pytest
import requests

from tests.support.cli.commands import quorum
from tests.support.connectors.sources.services import KEYS, Reply, Services

yfinance = pytest.importorskip("yfinance", reason="run `make crosscheck`")
pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning:yfinance")  # its own use of pandas
NEW_YORK = "America/New_York", "USD", (9, 30), (16, 0)
MARKETS = {
    "WREN": (*NEW_YORK, 100.0),
    "SPY": (*NEW_YORK, 500.0),
    "BRK-B": (*NEW_YORK, 400.0),
    "7203.T": ("Asia/Tokyo", "JPY", (9, 0), (15, 30), 3_000.0),
    "600519.SS": ("Asia/Shanghai", "CNY", (9, 30), (15, 0), 70.0),
    "USDJPY=X": ("Europe/London", "JPY", (0, 0), (23, 59), 150.0),
    "USDCNY=X": ("Europe/London", "CNY", (0, 0), (23, 59), 7.0),
}
DAYS = [day for n in range(-28, 3) if (day := date(2026, 2, 3) + timedelta(n)).weekday() < 5]
TUESDAY = date(2026, 2, 3)


class Yahoo:
    """Each price is constant, except on the days in `moved`."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.moved: dict[date, float] = {}
        self.empty_day: date | None = None
        self.has_minutes = True
        self._monkeypatch = monkeypatch

    def answer(self, target: str) -> Reply | None:
        if "/chart/" not in target:
            return None
        symbol = unquote(urlsplit(target).path.rpartition("/")[2])
        if symbol not in MARKETS:
            return Reply(json.dumps({"chart": {"result": None, "error": {"code": "Not Found", "description": "None"}}}))
        return Reply(json.dumps({"chart": {"result": [self._chart(symbol, "interval=5m" in target)], "error": None}}))

    def _chart(self, symbol: str, is_intraday: bool) -> dict[str, Any]:
        zone, currency, opens, closes, usual = MARKETS[symbol]

        def at(day: date, clock: tuple[int, int]) -> int:
            return int(datetime(day.year, day.month, day.day, *clock, tzinfo=ZoneInfo(zone)).timestamp())

        days = [day for day in DAYS if at(day, opens) <= time.time()]
        rows = {at(day, opens): None if day == self.empty_day else self.moved.get(day, usual) for day in days}
        if is_intraday:
            last = at(TUESDAY, closes if self.has_minutes else (12, 0))
            rows = dict.fromkeys(range(at(TUESDAY, opens), last, 300), self.moved[TUESDAY])
        quote = {name: [x and x * by for x in rows.values()] for name, by in (("high", 1.01), ("low", 0.99))}
        quote |= {"open": [*rows.values()], "close": [*rows.values()], "volume": [10**6] * len(rows)}
        periods = [[{"timezone": "", "start": at(x, opens), "end": at(x, closes), "gmtoffset": 0}] for x in days]
        meta = {"currency": currency, "longName": "Wren Tools", "instrumentType": "EQUITY", "validRanges": ["1d"]}
        meta |= {"exchangeTimezoneName": zone, "tradingPeriods": periods}
        return {"meta": meta, "timestamp": [*rows], "indicators": {"quote": [quote]}}

    def ask(self, at: str, *words: str) -> tuple[int, dict[str, Any]]:
        """Return the exit code and the JSON of `quorum ask` at a time in UTC, with a voter that always buys."""
        offset_ns = int(datetime.fromisoformat(f"{at}Z").timestamp()) * 10**9 - time.monotonic_ns()
        self._monkeypatch.setattr(time, "time_ns", lambda: time.monotonic_ns() + offset_ns)
        self._monkeypatch.setattr(time, "time", lambda: time.time_ns() / 1e9)
        done = quorum("ask", *words, "--model", "bull.py", "--json")
        assert done.out, done
        return done.code, json.loads(done.out)


@pytest.fixture
def yahoo(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Yahoo]:
    monkeypatch.chdir(tmp_path)
    Path("bull.py").write_text(
        "def vote(question):\n    return {'action': 'BUY', 'confidence': 1, 'reasoning': 'So.'}\n"
    )
    yfinance.set_tz_cache_location(str(tmp_path))
    for name in KEYS:
        monkeypatch.delenv(name, raising=False)

    server = Yahoo(monkeypatch)
    with Services() as services:
        local = services.environment["QUORUM_SOURCES_URL"]
        services.intercept = server.answer
        monkeypatch.setenv("QUORUM_SOURCES_URL", local)

        def get(_: object, url: str, params: Any = None, **__: object) -> requests.Response:
            return requests.get(url.replace("https://", f"{local}/"), params=params, timeout=600)

        for name in ("get", "cache_get"):
            monkeypatch.setattr(yfinance.data.YfData, name, get)
        yield server


def test_a_last_day_without_prices_is_built_from_its_minutes_if_they_reach_the_close(yahoo: Yahoo) -> None:
    yahoo.moved[TUESDAY] = 80
    yahoo.empty_day = TUESDAY
    yahoo.has_minutes = False
    code, found = yahoo.ask("2026-02-04T13:00", "WREN")
    assert (code, found["symbols"], "no prices of it for 2026-02-03" in found["problems"][0]) == (1, [], True)

    yahoo.has_minutes = True
    code, found = yahoo.ask("2026-02-04T13:10", "WREN")
    assert (code, found["symbols"][0]["price"], "intraday prices stand in" in str(found["problems"])) == (0, 80, True)


def test_in_mid_session_the_price_is_todays(yahoo: Yahoo) -> None:
    yahoo.moved[TUESDAY] = 82.37
    (wren,) = yahoo.ask("2026-02-03T18:00", "WREN")[1]["symbols"]
    assert (wren["price"], wren["is_close"]) == (82.37, False)


def test_a_watchlist_mixes_spellings_and_currencies(yahoo: Yahoo) -> None:
    assert yahoo.ask("2026-02-04T13:00", "BRK.B", "7203.T")[0] == 0
    code, found = yahoo.ask("2026-02-05T13:00", "BRK-B", "600519.SH", "7203.T")
    assert code == 0, found["problems"]
    rows = [(x["symbol"], x["currency"], x["position"]["quantity"]) for x in found["symbols"]]
    # Each gets a third of 50,000 USD, in whole shares.
    assert rows == [("BRK-B", "USD", "41"), ("600519.SS", "CNY", "1666"), ("7203.T", "JPY", "833")]
    assert quorum("audit", "ask").code == 0
