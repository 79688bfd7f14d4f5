"""What a seed runs: its books, its workers and its mix of faults.

Each seed leaves out many kinds of fault and some roles (swarm testing). With all faults at once, the frequent ones
would keep the system from ever reaching the states in which the rare ones do harm.
"""

from dataclasses import dataclass
from decimal import Decimal
from itertools import count
from random import Random
from typing import Any

import msgspec
from msgspec.structs import replace

from quorum.schemas.book.book import Book, Instrument
from quorum.schemas.book.hours import WEEKDAYS, TradingHours
from quorum.schemas.book.idle import without_idle
from quorum.schemas.venue import Market
from quorum.streams.hosting.worker_process import ROLES
from quorum.streams.transports.kafka.settings import partition_of
from tests.support.pinned import pinned
from tests.support.simulation.accounts import PAIRS
from tests.support.simulation.ladders import with_rule
from tests.support.strategies.portfolios import portfolio_file

BTC = "BTC/USDT@test"
ETH = "ETH/USDT@test"
MARKET = Market(
    instrument=BTC,
    kind="spot",
    base="BTC",
    quote="USDT",
    lot_size=Decimal("0.0001"),
    tick_size=Decimal("0.01"),
    min_notional=Decimal(5),
    maker_bps=Decimal(10),
    taker_bps=Decimal(10),
    has_oco=True,
)
STOCK = "ACME@x"
"""It has corporate actions."""
VENUE = "test"
OF_PROCESSES = ("kill", "restart", "pause", "stall", "partition", "clock jump", "extra worker")
OF_SERVICES = ("broker outage", "leader election", "store outage")
OF_REQUESTS = ("store errors", "model errors", "venue errors", "bad inputs")
"""Faults that strike single requests, at a rate."""
OF_HANDOVERS = {"takeover": 0.35, "slow start": 0.35, "power cut": 0.12}
"""Faults aimed at the moments in which a role changes hands, with their shares of the seeds."""
LOST_MARKERS = 0.2
"""Share of the seeds in which transactions hang."""


@dataclass(frozen=True)
class Plan:
    books: tuple[Book, ...]
    workers: tuple[tuple[str, ...], ...]
    """Roles of each process."""
    has_names: bool
    """Whether workers have fixed names, and so are static members of their groups."""
    archived: tuple[str, ...]
    segment_s: float
    snapshot_s: int
    """Time between the snapshots of desks, strategies and paper executors."""
    faults: tuple[str, ...]
    fault_every_s: float
    error_rate: float
    duration_s: float
    """How long faults strike."""
    latency_s: float
    doze_s: float

    def __str__(self) -> str:
        books = ", ".join(
            f"{book.name} (partition {partition_of(book.name)}{', asks models' * bool(book.asked)}"
            f"{', a portfolio' * book.has_portfolio})"
            for book in self.books
        )
        return (
            f"books: {books}\n"
            f"workers{' with fixed names' * self.has_names}: {', '.join('+'.join(each) for each in self.workers)}\n"
            f"archived: {', '.join(self.archived) or 'nothing'}\n"
            f"snapshots: every {self.snapshot_s} s\n"
            f"faults, about every {self.fault_every_s:g} s for {self.duration_s:g} s: {', '.join(self.faults)}"
        )


def plan_of(seed: int, *, ladders: bool = False) -> Plan:
    rng = Random(f"plan {seed}")
    kinds = rng.choice([["paper"], ["paper"], ["real"], ["real"], ["paper", "real"], ["paper", "other"]])
    partitions = [rng.randrange(2) for _ in kinds]
    books = tuple(_book(rng, kind, partition) for kind, partition in zip(kinds, partitions, strict=True))
    books = tuple(map(_with_portfolio, books)) if seed % 8 == 7 and not ladders else books
    books = tuple(_with_real_markets(Random(f"markets {seed} {book.name}"), book) for book in books)
    if ladders:
        books = tuple(with_rule(book, Random(f"rule {seed}"), 0.1) for book in books)
    topics = ["ticks", "journal", "orders", "fills", "paper-fills", "progress", "snapshots", "targets", "dead-letters"]
    archived = tuple(rng.sample(topics, 2)) if rng.random() < 0.4 else ()
    roles = [role for role in ROLES if role != "gateway" or any(book.asked for book in books)]
    everything = (*roles, *["archiver"] * bool(archived))
    layouts: list[list[tuple[str, ...]]] = [[everything], [everything] * 2, [(role,) for role in everything]]
    workers = (*rng.choice(layouts), *[("venue",)] * ("real" in kinds))
    faults = [
        fault for fault in OF_PROCESSES + OF_SERVICES if rng.random() < 0.4 and (archived or "store" not in fault)
    ]
    handovers = Random(f"handovers {seed}")
    aimed = [fault for fault, share in OF_HANDOVERS.items() if handovers.random() < share]
    aimed += ["strategy errors"] * (any(book.code for book in books) and handovers.random() < 0.5)
    aimed += ["lost marker"] * (Random(f"markers {seed}").random() < LOST_MARKERS)
    return Plan(
        books=tuple(map(without_idle, books)),
        workers=workers,
        has_names=rng.random() < 0.5,
        archived=archived,
        segment_s=rng.choice([10, 20]),
        snapshot_s=handovers.choice([3, 30]),
        faults=(*(faults or ["kill"]), *(fault for fault in OF_REQUESTS if rng.random() < 0.5), *aimed),
        fault_every_s=rng.choice([4, 8, 16]),
        error_rate=rng.choice([0.02, 0.1, 0.3]),
        duration_s=rng.choice([45, 70, 110]),
        latency_s=rng.choice([0.0005, 0.002, 0.02]),
        doze_s=0 if rng.random() < 0.03 else rng.choice([2, 8, 8]),
    )


def _with_portfolio(book: Book) -> Book:
    """Return a book that opens, resizes and closes positions by weight."""
    body = "return {each: 0.14 if gain[each] > 0 else 0.05 * (day.held.get(each, 0) > 0.1) for each in gain}"
    rule = portfolio_file(body, "gain=across(roc(1))", 'every="2 bars", tolerance_pct=1')
    return replace(book, strategy=replace(book.strategy, rule=rule, stop_atr=None, take_profit_atr=None))


def _book(rng: Random, kind: str, partition: int) -> Book:
    """Return a book that trades every few seconds."""
    name = next(name for n in count(1) if partition_of(name := f"{kind}{n}") == partition)
    instruments = [BTC] if kind == "real" else rng.choice([[BTC], [BTC], [ETH], [BTC, ETH]])
    sizes = {"lot_size": str(MARKET.lot_size), "tick_size": str(MARKET.tick_size), "shortable": kind != "real"}
    settings: dict[str, Any] = {
        "name": name,
        "currency": "USDT",
        "instruments": [{"id": each, **sizes} for each in instruments],
        "features": {"bar_s": 2, "ema_fast": 2, "ema_slow": 3, "atr": 2},
        "text": {"keys": ["BTC"]},
        "strategy": {"mode": "advisory", "stop_atr": rng.choice([1, 3]), "take_profit_atr": rng.choice([2, 6])},
        "risk": {"order_pct": 20, "max_exposure_pct": rng.choice([30, 100]), "manual_trades": True},
        "venue": {"latency_ms": rng.choice([5, 100, 1_500])},
        "mark_every_min": 1,
    }
    if rng.random() < 0.35:
        prices = {"usd_per_million_prompt_tokens": "1", "usd_per_million_reply_tokens": "100", "max_reply_tokens": 100}
        hosted = {"kind": "openai", "model_id": name, "endpoint": "http://127.0.0.1:1", **prices}
        settings |= {
            "models": {"hosted": hosted, "trend": {"kind": "trend"}},
            "analysts": {"models": ["hosted", "trend"], "every_min": 1, "news_cooldown_s": 5, "deadline_s": 15},
            "budget": {"per_day_usd": rng.choice(["0.04", "0.08", "10"]), "agreed_limits": ["budget.per_day_usd"]},
        }
    if kind == "real":
        limits = dict.fromkeys(("max_order_notional", "max_position_notional", "max_daily_loss"), 10**6)
        settings["accounts"] = {VENUE: {"exchange": "binance", "max_orders_per_day": rng.choice([3, 999]), **limits}}
    return msgspec.convert(pinned(settings), Book)


def _with_real_markets(rng: Random, book: Book) -> Book:
    """Add a calendar to some books, and to some on paper a stock, which may be quoted in another currency."""
    if not (book.accounts or book.has_portfolio) and rng.random() < 0.4:
        stock = Instrument(id=STOCK, lot_size=Decimal("0.01"), currency=rng.choice(["", "EUR", "CHF", "GBP"]))
        pairs = [Instrument(id=name, tick_size=Decimal("0.00001"), traded=False) for name in PAIRS if stock.currency]
        book = replace(book, currency="USD", instruments=(stock, *book.instruments[1:], *pairs))
    if rng.random() < 0.25:  # a run begins at 15:06:40
        sessions = rng.choice([("15:07-24:00",), ("00:00-15:07", "15:08-24:00"), ("15:08-15:07",)])
        listed = tuple(replace(each, calendar="own") for each in book.instruments)
        book = replace(book, instruments=listed, calendars={"own": TradingHours(sessions=sessions, days=WEEKDAYS)})
    return book
