"""An invented NVDA for the tutorial on tickers: random prices, and headlines that have nothing to do with them."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import date, timedelta
from pathlib import Path
from random import Random

from tests.support.connectors.sources.services import Article, Services

TODAY = date(2026, 10, 1)
HEADLINES = (
    "Nvidia beats estimates as data center sales surge",
    "Nvidia wins a large order from a carmaker",
    "Analyst upgrades Nvidia and raises price target on strong demand",
    "Nvidia shares gain as a supplier reports record profit",
    "Nvidia raises its outlook on strong growth in Europe",
    "Nvidia shares fall on fears of new export limits",
    "Analyst downgrades Nvidia, warns of weak margins",
    "Nvidia loses a customer as a rival cuts prices",
    "Nvidia to present at a conference in Lisbon",
    "What to watch at Nvidia's developer day",
)
HOLIDAYS = """2025-05-26 2025-06-19 2025-07-04 2025-09-01 2025-11-27 2025-12-25 2026-01-01 2026-01-19 2026-02-16
2026-04-03 2026-05-25 2026-06-19 2026-07-03 2026-09-07""".split()
SEED = 1


def sessions() -> list[date]:
    days = (TODAY - timedelta(n) for n in range(500, 0, -1))
    return [day for day in days if day.weekday() < 5 and str(day) not in HOLIDAYS]


def prices(random: Random, close: float, daily_move: float) -> Iterator[str]:
    """Yield the lines of a CSV file with a random walk."""
    yield "Date,Open,High,Low,Close,Volume"
    for day in sessions():
        first = close * (1 + random.gauss(0, daily_move / 3))
        close = first * (1 + random.gauss(0.001, daily_move))
        high = max(first, close) * (1 + random.random() * daily_move / 2)
        low = min(first, close) * (1 - random.random() * daily_move / 2)
        yield f"{day},{first:.2f},{high:.2f},{low:.2f},{close:.2f},{random.randrange(10**8, 2 * 10**8)}"


@contextmanager
def imitated_sources(folder: Path) -> Iterator[dict[str, str]]:
    """Imitate Yahoo, with files in `folder`, and GDELT, and yield the environment variables that send Quorum there."""
    random = Random(SEED)
    shutil.copy(Path(__file__).with_name("yfinance_stand_in.py"), folder / "yfinance.py")
    for symbol, first, daily_move in (("NVDA", 130, 0.02), ("SPY", 580, 0.008)):
        (folder / f"{symbol}.csv").write_text("\n".join(prices(random, first, daily_move)), "utf-8")
    with Services() as services:
        for day in (TODAY - timedelta(n) for n in range(90, 0, -1)):
            for hour, title in zip((11, 17), random.sample(HEADLINES, 2), strict=True):
                services.articles.append(Article(f"{day}T{hour}:00:00Z", title))
        yield {"QUORUM_SOURCES_URL": services.environment["QUORUM_SOURCES_URL"], "PYTHONPATH": str(folder)}
