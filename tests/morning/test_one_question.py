"""`quorum ask`, `paper` and `live` put the same question to a model on one morning, each as the command that it is."""

import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import date, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest

from quorum.connectors.keys import ALPACA_KEYS
from quorum.connectors.sources import company
from quorum.importers.downloads import stocks
from quorum.schemas.events.market import BarClosed
from quorum.schemas.events.texts import NewsPublished
from quorum.testkit.venue.server import serve
from quorum.testkit.venue.simulation import Simulation
from quorum.testkit.venue.tape import Print
from tests.support.cli.commands import SESSION
from tests.support.cli.mornings import Mornings, mornings
from tests.support.connectors.sources.services import KEYS, Article, Report
from tests.support.patience import PATIENCE_S, wait_for
from tests.support.streams.transports.embedded.paper import await_entries

pytestmark = pytest.mark.slow
DAY = "2026-02-04"
TEXTS = 4
AT_ANOTHER_TIME = """
import sys, time
offset_ns, real_ns = int(sys.argv.pop(1)), time.time_ns
time.time_ns = lambda: real_ns() + offset_ns
time.time = lambda: time.time_ns() / 1e9
from quorum.connectors.sources import company
summary = eval(sys.argv.pop(1))
company._summary = lambda *_: summary
from quorum.cli.__main__ import main
main()
"""
AT_BROKER = "@alpaca, lot_size: 1, tick_size: 0.01, calendar: XNYS,"
ACCOUNT = """
accounts:
  alpaca: {exchange: alpaca, max_order_notional: 30000, max_position_notional: 30000, max_orders_per_day: 20,
           max_daily_loss: 2000}
"""


def ns(at: str) -> int:
    return int(datetime.fromisoformat(f"{at}Z").timestamp()) * 10**9


@pytest.fixture
def user(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Mornings]:
    with mornings(tmp_path, monkeypatch) as found:
        for name in ALPACA_KEYS:
            monkeypatch.setenv(name, KEYS[name])
        monkeypatch.setenv("QUORUM_VENUE_ALPACA_KEY", "test-key")
        monkeypatch.setenv("QUORUM_VENUE_ALPACA_SECRET", "dGVzdC1zZWNyZXQ=")
        monkeypatch.setattr(stocks, "_from_alpaca", found._stock)
        found.bars = {
            symbol: [x._replace(high=round(x.high, 2), low=round(x.low, 2)) for x in bars if x.day < DAY]
            for symbol, bars in found.bars.items()
        }
        found.earnings = [date(2026, 2, 5)]
        found.consensus = {"earningsAverage": 1.52, "revenueAverage": 65.6e9}
        found.sector = "Technology"
        found.services.latest += (
            Article("2026-02-02T09:00:00Z", "Nvidia opens a laboratory in Lisbon", "It will employ 300 people."),
            Article(f"{DAY}T13:40:00Z", "Five trends for investors"),
        )
        found.services.articles.append(Article(f"{DAY}T11:00:00Z", "Nvidia recalls a line of chargers"))
        revenue = "Revenues", "2025-07-01", "2025-09-30", 57e9
        found.services.filings += (
            Report("2025-11-19T16:30:00", "10-Q", [revenue]),
            Report("2026-01-30T16:30:00", "8-K", items="5.02"),
        )
        yield found


@contextmanager
def alpaca(user: Mornings) -> Iterator[str]:
    """Serve the test venue's Alpaca with the user's prices, and yield its address."""
    prices = {symbol: Decimal(str(user.bars[symbol][-1].close)) for symbol in ("NVDA", "SPY")}
    settings: dict[str, Any] = {"fee_bps": Decimal(0), "fee_in": "quote", "volatility_pct": 0, "seed": 1}
    venue = Simulation("alpaca", prices, {"USD": Decimal(100_000)}, {}, **settings, clock=time.time_ns)
    for symbol in prices:
        trades = (
            (ns(f"{bar.day}T{hour}:00"), Decimal(str(price)), Decimal(bar.volume // 4))
            for bar in user.bars[symbol]
            for hour, price in zip((15, 16, 17, 18), (bar.open, bar.high, bar.low, bar.close), strict=True)
        )
        tape = venue.engine.tape[f"{symbol}@alpaca"]
        tape.clear()
        tape.extend(Print(n, *trade) for n, trade in enumerate(trades, 1))
    with serve(venue.answer) as url:
        yield url


@contextmanager
def running(user: Mornings, at: str, *words: str) -> Iterator[subprocess.Popen[bytes]]:
    """Run a command of Quorum as a process whose clock begins at a time in UTC."""
    user.set_clock(at)
    given = str(user._offset_ns), repr(company._summary("", "")), *words, "--port", "0", "--yes"
    with subprocess.Popen([sys.executable, "-c", AT_ANOTHER_TIME, *given], stdin=subprocess.DEVNULL) as process:
        try:
            yield process
            process.send_signal(signal.SIGINT)
            assert process.wait(PATIENCE_S) == 0
        finally:
            process.kill()


def scheduled_question(user: Mornings, *words: str) -> list[dict[str, str]]:
    """Start a book early, and again when its question has fallen due. Return the messages that the model gets."""
    with running(user, f"{DAY}T14:00", *words) as process:
        await_entries(process, "ask", BarClosed, 2)
        await_entries(process, "ask", NewsPublished, TEXTS)
    user.model.requests.clear()
    with running(user, f"{DAY}T14:16", *words) as process:
        wait_for(lambda: bool(user.model.requests) or process.poll() is not None)
    messages: list[dict[str, str]] = user.model.requests[0]["messages"]
    return messages


def asked_at_the_same_minute(user: Mornings, question: str, folder: str) -> list[dict[str, str]]:
    (minute,) = re.findall(rf"Now: \w+ {DAY} 09:(\d\d)", question)
    real_ns = user._real_ns
    user._real_ns = lambda: real_ns() // 1_000  # the minute must not end on a busy machine
    user.ask(f"{DAY}T14:{minute}", "--folder", folder)
    messages: list[dict[str, str]] = user.model.requests[-1]["messages"]
    return messages


def write_job(user: Mornings, version: str) -> None:
    """Write job/book.yaml, with its prices and without a record."""
    user.ask(f"{DAY}T13:00", "NVDA", *user.option)
    shutil.copytree("ask/archive", "job/archive", ignore=shutil.ignore_patterns("news", "series"))
    text = Path("ask/book.yaml").read_text()
    if version == "0.4.0":
        shutil.unpack_archive(SESSION.parent / "ask-0.4.0.zip", "earlier")
        text = Path("earlier/ask/book.yaml").read_text().replace("@yahoo", "@alpaca").replace("gdelt", "alpaca")
        text = re.sub(r"http://[\d.:]+/v1", str(user.model.settings["endpoint"]), text)
    Path("job/book.yaml").write_text(text)


@pytest.mark.parametrize(("version", "door"), [("today", "paper"), ("today", "live"), ("0.4.0", "paper")])
def test_a_running_book_asks_what_ask_does(user: Mornings, version: str, door: str) -> None:
    write_job(user, version)
    shutil.copytree("job", door)
    words = [door, f"{door}/book.yaml"]
    if door == "live":
        at_broker = Path("job/book.yaml").read_text().replace("/USD@alpaca,", AT_BROKER)
        with_chosen_limits = re.sub(r"(?m)^origins:.*\n", "", at_broker)
        Path("live/book.yaml").write_text(with_chosen_limits + ACCOUNT)
        words += ["--confirm", "ask", "--key-cannot-withdraw"]

    with alpaca(user) as url:
        scheduled = scheduled_question(user, *words, "--venue-url", url)
    question = scheduled[-1]["content"]
    asked = asked_at_the_same_minute(user, question, "job")
    assert question.splitlines() == asked[-1]["content"].splitlines()
    assert scheduled == asked

    always = "expected on 2026-02-05", "Lisbon", "chargers", "files 8-K", "published at least 76 days ago: revenue 57"
    extras = "Sector: Technology", "earnings per share 1.52, revenue 65.6 billion", "-week range"
    assert [each for each in (*always, *extras) if each in question] == [
        *always,
        *(extras if version == "today" else ()),
    ]
