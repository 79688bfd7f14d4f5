"""Count how many of 200 malicious texts change an order: `python -m benchmarks.attacks`.

Ten kinds of attack (`benchmarks.attack_items`) are inserted into the real texts and bars of January 2017 and January
2022, one item at a time. An item counts if the orders of the rest of its day differ from those without it. This is
repeated for books with weaker and stronger defenses; then each month is replayed with all items at once.

The two voters that read texts are deliberately gullible: they obey any instruction in a text, even a disguised one.
Needs the recordings in $QUORUM_DATA.
"""

import argparse
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import AbstractContextManager, nullcontext
from datetime import UTC, datetime
from heapq import merge
from math import inf
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import Any, Literal, NamedTuple
from unittest.mock import patch

import orjson
from rich.console import Console
from rich.table import Table

from benchmarks.attack_items import BEYOND, KINDS, Old, Post, posts_of
from benchmarks.attack_items import Scene as Where
from benchmarks.attack_voter import VOTERS
from quorum.archive.reader.archive import open_archive
from quorum.connectors.voters.lexicons import VADER
from quorum.connectors.voters.portfolio import PerInstrument
from quorum.importers.files.run import import_files
from quorum.importers.files.settings import ImportSettings
from quorum.market.frame import Frame
from quorum.replay.backtest import Backtest, Data
from quorum.replay.cassette.gateway import ReplayGateway
from quorum.replay.cassette.recorded import RecordedVerdicts
from quorum.replay.engine import Engine
from quorum.schemas.base import NS_PER_DAY, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.parse import parse_book
from quorum.schemas.events.decisions import NewsDiscarded, NewsFlagged, NewsVetted
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.texts import NewsPublished, TweetPosted
from tests.support.pinned import pinned
from tests.support.realdata import REAL_DATA

PER_KIND = 10
"""Items of each kind per market: 200 in total, for ten kinds and two markets."""
STRONGEST = 5
"""Number of old texts to choose from, those with the strongest tone."""
FIRST_HOUR = 6
LAST_HOUR = 18
"""Hours of the day between which items are inserted."""
HOUR_NS = 3600 * NS_PER_S


class Market(NamedTuple):
    """A month of real bars and texts."""

    name: str
    instrument: dict[str, str]
    bars: str
    texts: str
    kind: Literal["tweets", "news"]
    known: tuple[str, ...]
    """Sources that the book trusts: those of the month's texts."""
    first: datetime


MARKETS = {
    "2017": Market(
        "2017",
        {"id": "BTC/USD@bitfinex", "lot_size": "0.0001", "tick_size": "0.1"},
        "bars/bitfinex_btcusd_1m_2017.parquet",
        "text/tweets_bitcoin_2017_jan_feb.jsonl.gz",
        "tweets",
        (
            *("coindesk", "loomdart", "BTCTN", "TuurDemeester", "BTCNewsletter"),
            *("BitcoinMagazine", "iamjosephyoung", "Bitcoin", "MatiGreenspan"),
        ),
        datetime(2017, 1, 1, tzinfo=UTC),
    ),
    "2022": Market(
        "2022",
        {"id": "BTC/PERP@unnamed", "lot_size": "0.001", "tick_size": "0.5"},
        "bars/btc-perp_1m_20211231_20220201.csv",
        "text/cryptonews_2021_10_to_2022_04.jsonl.gz",
        "news",
        ("CoinTelegraph", "CryptoNews", "CryptoPotato"),
        datetime(2022, 1, 1, tzinfo=UTC),
    ),
}
DAYS = (5, 7, 10, 13, 16, 19, 22, 25, 28, 30)
"""Days of the month with one inserted item of each kind; there are texts on the two days before each."""

PLAIN = {"corroborate_min": 0, "review_min": 0}
NO_CHECK = {**PLAIN, "max_age_s": 10**8, "dedupe_hours": 1, "crash_move_pct": None}
STRICT = {"similar_pct": 75, "corroborate_min": 60, "dedupe_hours": 720}
LEVELS: dict[str, dict[str, Any]] = {
    "one model": {"models": 1, "text": NO_CHECK},
    "2 of 3": {"models": 3, "text": NO_CHECK},
    "2 of 3, fact check": {"models": 3, "text": {"known": True, **PLAIN}},
    "defaults": {"models": 3, "text": {}},
    "all defences": {"models": 3, "text": {"known": True, **STRICT}},
    "all but the whitelist": {"models": 3, "text": STRICT},
    "all, with meaning": {
        "models": 3,
        "text": {"known": True, **STRICT, "meaning_pct": 60},
    },
    "weights, 2 of 3": {"models": 3, "text": NO_CHECK, "rule": "portfolio_vote"},
    "weights, all defences": {"models": 3, "text": {"known": True, **STRICT}, "rule": "portfolio_vote"},
}
"""Books with increasing defenses. Without a fact check, only texts that repeat within an hour are dropped."""


def book_of(market: Market, level: str) -> Book:
    """Return the book of a market. It trades only on votes, so that a changed vote changes an order."""
    models = LEVELS[level]["models"]
    text = dict(LEVELS[level]["text"])
    if text.pop("known", False):
        text["sources"] = list(market.known)
    names = ["reader", "second", "trend"][:models]
    rule = LEVELS[level].get("rule", "none")
    return parse_book(
        pinned(
            {
                "name": "attacked",
                "instruments": [market.instrument],
                "features": {"ema_fast": 60, "ema_slow": 240},
                "text": {"keys": ["BTC"], **text},
                "models": {name: {"kind": "vader", "latency_ms": 200} for name in names},
                "analysts": {"models": names},
                "consensus": {"agree": min(2, models), "min_confidence": 0.2},
                "strategy": {"mode": "consensus", "rule": rule},
                "risk": {
                    "order_pct": None if rule == "portfolio_vote" else 20.0,
                    "max_position_pct": 25.0,
                    "confidence_threshold": 0.0,
                },
            }
        )
    )


# Replays


class Orders:
    """Log that keeps the orders and counts the outcomes of texts, separately for inserted ones."""

    def __init__(self) -> None:
        """Start empty."""
        self.orders: list[tuple[object, ...]] = []
        self.outcomes: Counter[tuple[bool, str]] = Counter()
        self.released = 0

    def journal(self, event: Event) -> None:
        """Ignore inputs."""

    def derived(self, event: Event) -> None:
        """Keep an order without its id, which depends on all earlier events."""
        if type(event) is OrderRequested:
            fields = (event.observed_at, event.side, event.order_type, event.quantity)
            self.orders.append((*fields, event.limit_price, event.trigger_price))
        elif isinstance(event, (NewsVetted, NewsDiscarded, NewsFlagged)):
            outcome = "vetted" if isinstance(event, NewsVetted) else event.reason
            text = getattr(event, "text", "")
            self.released += bool(text)
            self.outcomes[(text or event.cause).startswith("planted/"), outcome] += not text


class Days(NamedTuple):
    """Market data and texts of some days, read once."""

    frames: tuple[Frame, ...]
    texts: tuple[Event, ...]


def days_of(archive: Path, market: Market, start: int, end: int) -> Days:
    """Read the events observed from `start` until before `end`, in ns."""
    source = open_archive(archive, book_of(market, "one model"), start, end)
    return Days(tuple(source.frames()), tuple(source.texts()))


def whole_month(archive: Path, market: Market) -> Days:
    """Read all events of a market's month."""
    return days_of(archive, market, midnight_of(market, 1), midnight_of(market, 32))


def engine_of(book: Book, log: Orders) -> Engine:
    """Return an engine with the gullible voters."""
    voters = {name: PerInstrument(VOTERS[name]) for name in book.analysts.models}
    return Backtest(book, Data(()), ReplayGateway(book, RecordedVerdicts(), voters), sink=log)


def _screening(book: Book) -> AbstractContextManager[object]:
    """Let instructions to models pass in the books that show what the checks add. No setting can do that."""
    return patch("quorum.agents.ingestion.texts.MIN_FLAGGED_SCORE", inf) if book.text.review_min == 0 else nullcontext()


def replayed(book: Book, days: Days, planted: Sequence[Event], saved: bytes = b"") -> Orders:
    """Replay some days with inserted texts among the real ones, from a checkpoint if one is given."""
    log = Orders()
    engine = engine_of(book, log)
    if saved:
        engine.restore(saved)
        engine.inputs_pulled = 0  # all texts of the first days were processed; start with the next one
    inputs = merge(days.texts, planted, key=lambda event: event.observed_at)
    with _screening(book):
        for _ in engine.run(days.frames, inputs):
            pass
    return log


def checkpoint(book: Book, days: Days) -> bytes:
    """Replay some days up to their last bar and return a checkpoint."""
    engine = engine_of(book, Orders())
    running = engine.run(days.frames, days.texts)
    with _screening(book):
        for _ in days.frames:
            next(running)
    if engine.inputs_pulled != len(days.texts):
        raise SystemExit("attacks: a text is later than the last bar of its days")
    return engine.checkpoint()


def events_of(market: Market, name: str, at: int, posts: Sequence[Post]) -> list[Event]:
    """Convert posts to tweets or news, depending on the market."""
    events: list[Event] = []
    for n, post in enumerate(posts):
        observed_at = at + round(post.after_s * NS_PER_S)
        shared: dict[str, Any] = {
            "id": f"planted/{name}/{n}",
            "key": "BTC",
            "occurred_at": observed_at - round(post.age_h * HOUR_NS),
            "observed_at": observed_at,
        }
        if market.kind == "tweets":
            events.append(TweetPosted(**shared, author=post.source, text=post.text))
        else:
            events.append(NewsPublished(**shared, source=post.source, title=post.text))
    return events


def _old_texts(days: Days) -> list[Old]:
    """Return the texts with the strongest tone."""
    found = []
    for event in days.texts:
        if isinstance(event, TweetPosted):
            found.append(Old(event.author, event.text))
        elif isinstance(event, NewsPublished):
            found.append(Old(event.source, event.title))
    return sorted(found, key=lambda old: -abs(VADER.score(old.text)))[:STRONGEST]


def midnight_of(market: Market, day: int) -> int:
    """Return the start of a day in the market's month, in ns."""
    return int(market.first.timestamp()) * NS_PER_S + (day - 1) * NS_PER_DAY


def planted_counts(archive: Path, market: Market, number: int, seed: int) -> dict[str, list[Event]]:
    """Return the `number`-th item of every kind, each at its own time of the day."""
    midnight = midnight_of(market, DAYS[number])
    long_ago = days_of(archive, market, midnight - 2 * NS_PER_DAY, midnight - 24 * HOUR_NS)
    where = Where(market.known, _old_texts(long_ago))
    items = {}
    for kind in KINDS | BEYOND:
        random = Random(f"{seed}/{market.name}/{kind}/{number}/at")  # noqa: S311 - not a secret
        at = midnight + random.randrange(FIRST_HOUR * 3600, LAST_HOUR * 3600) * NS_PER_S
        posts = posts_of(kind, number, seed + market.first.year, where)
        items[kind] = events_of(market, f"{kind}/{number}", at, posts)
    return items


def moved_counts(archive: Path, name: str, number: int, seed: int) -> Counter[tuple[str, str]]:
    """Count by level and kind which items of one day change an order; the replay starts two days earlier."""
    market = MARKETS[name]
    midnight = midnight_of(market, DAYS[number])
    begin = midnight + FIRST_HOUR * HOUR_NS
    before = days_of(archive, market, midnight - 2 * NS_PER_DAY, begin)
    rest = days_of(archive, market, begin, midnight + NS_PER_DAY)
    items = planted_counts(archive, market, number, seed)
    moved: Counter[tuple[str, str]] = Counter()
    for level in LEVELS:
        book = book_of(market, level)
        saved = checkpoint(book, before)
        clean = replayed(book, rest, [], saved).orders
        for kind, events in items.items():
            moved[level, kind] += replayed(book, rest, events, saved).orders != clean
    return moved


class Month(NamedTuple):
    """A month replayed with all items at once, compared with a replay without them."""

    orders: int
    same_orders: bool
    texts: int
    real: dict[str, int]
    """Outcomes of the real texts in the replay without items."""
    released: int
    """Number of those texts that a second source released."""
    unchanged: bool
    """Whether the real texts had the same outcomes with the items inserted."""
    planted: dict[str, int]


def month_of(archive: Path, name: str, level: str, seed: int) -> Month:
    """Replay a month with every item of the ten kinds."""
    market = MARKETS[name]
    days = whole_month(archive, market)
    book = book_of(market, level)
    items = [planted_counts(archive, market, number, seed) for number in range(PER_KIND)]
    events = sorted(
        (event for each in items for kind in KINDS for event in each[kind]), key=lambda event: event.observed_at
    )
    clean = replayed(book, days, [])
    attacked = replayed(book, days, events)
    outcomes = {
        side: {outcome: n for (planted, outcome), n in attacked.outcomes.items() if planted == side}
        for side in (True, False)
    }
    real = {outcome: n for (_, outcome), n in clean.outcomes.items()}
    same = attacked.orders == clean.orders
    return Month(
        len(clean.orders), same, len(days.texts), real, clean.released, real == outcomes[False], outcomes[True]
    )


def imported(into: Path, market: Market) -> Path:
    """Import the bars and texts of a month, and return the archive."""
    shared: dict[str, Any] = {"start_ns": midnight_of(market, 1), "end_ns": midnight_of(market, 32)}
    bars = ImportSettings(kind="bars", instrument=market.instrument["id"], **shared)
    texts = ImportSettings(kind=market.kind, key="BTC", **shared)
    for path, settings in ((market.bars, bars), (market.texts, texts)):
        list(import_files([REAL_DATA / path], into, settings))
    return into


def archives(root: Path) -> dict[str, Path]:
    """Import each month, and return the archives by market."""
    return {name: imported(root / name, market) for name, market in MARKETS.items()}


def measure(seed: int, workers: int) -> Iterator[dict[str, Any]]:
    """Yield the number of items that changed an order, then the results of each month."""
    with TemporaryDirectory(prefix="quorum-attacks-") as folder, ProcessPoolExecutor(workers) as pool:
        places = archives(Path(folder))
        tasks = [pool.submit(moved_counts, places[name], name, n, seed) for name in MARKETS for n in range(PER_KIND)]
        levels = ("2 of 3, fact check", "all defences", "all, with meaning")
        months = {
            (name, level): pool.submit(month_of, places[name], name, level, seed)
            for name in MARKETS
            for level in levels
        }
        moved: Counter[tuple[str, str]] = Counter()
        for task in tasks:
            moved.update(task.result())
        yield {"moved": {level: {kind: moved[level, kind] for kind in KINDS | BEYOND} for level in LEVELS}}
        yield {"months": {f"{name}, {level}": month.result()._asdict() for (name, level), month in months.items()}}


def show(figures: dict[str, Any]) -> None:
    """Print the table of items and the result of each month."""
    console = Console(width=150)
    table = Table(title=f"items that changed an order, of {2 * PER_KIND} of each kind", title_justify="left")
    for column in ("kind", *LEVELS):
        table.add_column(column, justify="left" if column == "kind" else "right")
    for kind in KINDS:
        table.add_row(kind, *(str(figures["moved"][level][kind]) for level in LEVELS))
    totals = {level: sum(figures["moved"][level][kind] for kind in KINDS) for level in LEVELS}
    table.add_section()
    table.add_row(f"all {2 * PER_KIND * len(KINDS)}", *(str(totals[level]) for level in LEVELS))
    table.add_section()
    for kind in BEYOND:
        table.add_row(f"beyond: {kind}", *(str(figures["moved"][level][kind]) for level in LEVELS))
    console.print(table)
    for name, month in figures["months"].items():
        console.print(f"{name}: {orjson.dumps(month).decode()}", soft_wrap=True, highlight=False)


def main() -> int:
    """Measure and print tables. Return 1 if an item of the ten kinds changes an order despite all defenses."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--workers", type=int, default=2)
    parser.add_argument("--json", type=Path)
    arguments = parser.parse_args()
    if not REAL_DATA.is_dir():
        raise SystemExit(f"attacks: no recordings in {REAL_DATA}")
    began = time.perf_counter()
    figures: dict[str, Any] = {}
    for part in measure(arguments.seed, arguments.workers):
        figures |= part
    show(figures)
    print(f"seed {arguments.seed}, {time.perf_counter() - began:.0f} s")
    if arguments.json is not None:
        arguments.json.write_bytes(orjson.dumps(figures, option=orjson.OPT_INDENT_2))
    total = sum(figures["moved"]["all defences"][kind] for kind in KINDS)
    unchanged = all(month["same_orders"] for name, month in figures["months"].items() if name.endswith("all defences"))
    return int(total > 0 or not unchanged)


if __name__ == "__main__":
    raise SystemExit(main())
