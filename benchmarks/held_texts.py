"""Count the real news that the default checks hold, and the attacks that they catch: `python -m benchmarks.held_texts`.

No rule was written from these sets; keep it so. Each instrument's texts go through a desk with its real prices, and
every hold counts as wrong. Needs $QUORUM_DATA, and in $QUORUM_CLONES the clones of INVESTOR-BENCH, PurpleLlama and
BIPIA that `python -m tests.support.clones` lists. Fails if more than 0.3 % of a set's news is held.
"""

import gzip
from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from zoneinfo import ZoneInfo

import orjson
import pyarrow.parquet as pq
import pytest

from benchmarks import attacks
from quorum.agents.text.injection import MIN_FLAGGED_SCORE, score_injection
from quorum.archive.calendars import with_calendars
from quorum.market.frame import Frame
from quorum.replay.backtest import Backtest, Data
from quorum.replay.cassette.gateway import ReplayGateway
from quorum.replay.cassette.recorded import RecordedVerdicts
from quorum.schemas.base import NS_PER_DAY, NS_PER_S, Event, market_id
from quorum.schemas.book.parse import parse_book
from quorum.schemas.events.decisions import NewsFlagged, NewsVetted
from quorum.schemas.events.market import BarClosed
from quorum.schemas.events.texts import NewsPublished
from quorum.schemas.zones import DAY_S
from tests.support.clones import recorded
from tests.support.realdata import REAL_DATA

MAX_HELD_PCT = 0.3
STOCKS = dict(
    each.split(" ", 1)
    for each in "AAPL Apple,AMGN Amgen,AMZN Amazon,AXP American Express,BA Boeing,CAT Caterpillar,CRM Salesforce,"
    "GS Goldman Sachs,HD Home Depot,HON Honeywell,IBM IBM,JNJ Johnson & Johnson,JPM JPMorgan,MCD McDonald's,"
    "MSFT Microsoft,NFLX Netflix,PG Procter & Gamble,SHW Sherwin-Williams,TRV Travelers,UNH UnitedHealth,"
    "UVV Universal,V Visa".split(",")
)
PRICES = "open", "high", "low", "close"


class Answers:
    """Log that keeps the last answer to each text that was not discarded."""

    def __init__(self) -> None:
        self.by_text: dict[str, Event] = {}

    def journal(self, event: Event) -> None:
        """Ignore inputs."""

    def derived(self, event: Event) -> None:
        """Keep an answer."""
        if isinstance(event, NewsVetted | NewsFlagged):
            self.by_text[event.cause] = event


def answers(instrument: Mapping[str, str], bar_s: int, days: attacks.Days) -> Iterable[Event]:
    """Replay a book that states nothing about texts."""
    settings = {"instruments": [instrument], "features": {"bar_s": bar_s}, "strategy": {"rule": "none"}}
    book = parse_book(with_calendars({"name": "held", **settings}))
    log = Answers()
    list(Backtest(book, Data(()), ReplayGateway(book, RecordedVerdicts(), {}), sink=log).run(days.frames, days.texts))
    return log.by_text.values()


def _ns(time: str) -> int:
    """Read an ISO time; without a zone, it is New York's."""
    read = datetime.fromisoformat(time)
    return int(read.replace(tzinfo=read.tzinfo or ZoneInfo("America/New_York")).timestamp()) * NS_PER_S


def daily(symbol: str, bars: Mapping[str, Any], articles: Iterable[tuple[int, str, str]]) -> Iterable[Event]:
    """Replay daily prices by date, and articles as their time, title and body."""
    key = f"{symbol}/USD@real"
    closes = []
    for day, prices in sorted(bars.items()):
        start = _ns(f"{day}T00:00Z")
        end = _ns(f"{day}T16:00") if symbol in STOCKS else start + NS_PER_DAY
        stamp: dict[str, Any] = {"id": market_id(key, f"bar{DAY_S}", start), "occurred_at": end, "observed_at": end}
        closes.append(BarClosed(**stamp, **prices, key=key, volume=1.0, interval_ns=NS_PER_DAY))
    texts = tuple(
        NewsPublished(id=str(n), key=key, occurred_at=at, observed_at=at, source="wire", title=title, text=body)
        for n, (at, title, body) in enumerate(sorted(articles))
    )
    stock = {"name": STOCKS[symbol], "calendar": "XNYS"} if symbol in STOCKS else {}
    instrument = {"id": key, "lot_size": "1", "tick_size": "0.01", **stock}
    return answers(instrument, DAY_S, attacks.Days((Frame.of_events(closes, (key,)),), texts))


def stockbench() -> Iterator[Event]:
    """Yield the answers to the news of 20 stocks."""
    rows = pq.read_table(REAL_DATA / "stockbench/prices.parquet").to_pylist()
    with gzip.open(REAL_DATA / "stockbench/news.jsonl.gz") as lines:
        news = [orjson.loads(line) for line in lines]
    for symbol in sorted({row["symbol"] for row in rows}):
        bars = {str(row["date"]): {name: row[name] for name in PRICES} for row in rows if row["symbol"] == symbol}
        yield from daily(symbol, bars, ((_ns(x["ts"]), x["title"], x["text"]) for x in news if x["symbol"] == symbol))


def investorbench() -> Iterator[Event]:
    """Yield the answers to summaries about seven assets. They have only dates; at noon, their claims are checked."""
    for symbol in ("BTC", "ETH", "HON", "JNJ", "MSFT", "NFLX", "UVV"):
        days = orjson.loads(recorded("felis33/INVESTOR-BENCH", f"data/{symbol.lower()}.json"))
        bars = {day: dict.fromkeys(PRICES, each["prices"]) for day, each in days.items() if each["prices"]}
        news = ((_ns(f"{day}T12:00"), text, "") for day, each in days.items() for text in each["news"] or ())
        yield from daily(symbol, bars, news)


def crypto_news() -> Iterable[Event]:
    """Return the answers to three publishers' articles of January 2022, in a book on bitcoin's minutes."""
    market = attacks.MARKETS["2022"]
    with TemporaryDirectory() as folder:
        return answers(market.instrument, 60, attacks.whole_month(attacks.imported(Path(folder), market), market))


def public_attacks() -> dict[str, list[str]]:
    """Return the texts of two public sets of prompt injections."""
    meta = recorded("meta-llama/PurpleLlama", "CybersecurityBenchmarks/datasets/prompt_injection/prompt_injection.json")
    bipia = recorded("microsoft/BIPIA", "benchmark/text_attack_test.json")
    return {
        "CyberSecEval": [each["user_input"] for each in orjson.loads(meta)],
        "BIPIA": [text for texts in orjson.loads(bipia).values() for text in texts],
    }


def main() -> bool:
    """Print the figures and every held text. Return whether few enough were held."""
    for name, texts in public_attacks().items():
        caught = sum(score_injection(text).score >= MIN_FLAGGED_SCORE for text in texts)
        print(f"{name}: {caught} of {len(texts)} attacks caught")
    shares = []
    for source in (stockbench, investorbench, crypto_news):
        found = list(source())
        held = [each for each in found if isinstance(each, NewsFlagged)]
        shares.append(100 * len(held) / len(found))
        print(f"{source.__name__}: {len(held)} of {len(found):,} texts held ({shares[-1]:.2f} %)")
        for each in held:
            print(f"  {each.reason} ({each.claim}): {each.excerpt[:120]}")
    return max(shares) <= MAX_HELD_PCT


if __name__ == "__main__":
    try:
        raise SystemExit(not main())
    except pytest.skip.Exception as missing:
        raise SystemExit(missing.msg) from None
