"""Measure `quorum paper`, on Linux. Exits with status 1 if a check fails or a target is missed.

python -m benchmarks.paper first      # from a fresh clone to the first fill, beside freqtrade's dry run
unshare -rm python -m benchmarks.paper kills [--kills 500] [--seed 0]    # it mounts a small disk
python -m benchmarks.paper week       # memory over a week at high speed, then restarts
python -m benchmarks.paper latency    # from tick to order
"""

import argparse
import multiprocessing
import os
import re
import shlex
import socket
import subprocess
import sys
import time
from collections import Counter, deque
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from decimal import Decimal
from http.client import HTTPException
from multiprocessing.queues import Queue
from pathlib import Path
from random import Random
from shutil import rmtree
from tempfile import mkdtemp
from threading import Thread
from typing import Any
from unittest.mock import patch
from urllib.request import Request, urlopen

import numpy as np
import orjson

from benchmarks.live.flips import FLIP_HZ, FLIPS, answered_bars, book_file, flip, tick
from benchmarks.repeating import repeating
from quorum.cli.main import run
from quorum.replay.audit.run import audit
from quorum.replay.synthetic.stories import headline
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_S
from quorum.schemas.codec import decode_trusted
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.market import BarClosed, QuoteTicked
from quorum.schemas.events.texts import NewsPublished
from quorum.schemas.topics import JOURNAL, ORDERS
from quorum.streams.ops.export import export
from quorum.streams.transports.embedded.log import EmbeddedLog
from quorum.streams.transports.embedded.worker import EmbeddedWorker
from quorum.streams.workers.sequencer.clock import SteadyClock
from quorum.testkit.venue.server import serve
from quorum.testkit.venue.simulation import Simulation
from tests.support.pinned import pinned

ROOT = Path(__file__).parents[1]
QUORUM = (sys.executable, "-m", "quorum.cli")
NAME = "bench"
SYMBOLS = ("BTC/USDT", "ETH/USDT")
KEYS = {"QUORUM_VENUE_BINANCE_KEY": "test-key", "QUORUM_VENUE_BINANCE_SECRET": "dGVzdC1zZWNyZXQ="}
PATIENCE_S = 180.0
KILLS_PER_BOOK = 25
FORKS = multiprocessing.get_context("forkserver")
PRELOADED = (
    "cli.live.optional_parts",
    "cli.live.paper_dashboard",
    "api.embedded_server",
    "streams.hosting.embedded",
)
MAX_GROWTH = 1.05
MAX_RESTART_S = 5
MAX_P99_MS = 10
EVENTS_PER_S = 1_000
WARM_S = 30
MEASURED_S = 60
WEEK_CLOCK = [time.time_ns() // NS_PER_MIN * NS_PER_MIN - 7 * NS_PER_DAY]
FREQTRADE = "freqtrade==2026.9"
FREQTRADE_STRATEGY = """
from freqtrade.strategy import IStrategy

class Buy(IStrategy):
    timeframe, stoploss = "1m", -0.1
    def populate_indicators(self, candles, metadata): return candles
    def populate_entry_trend(self, candles, metadata): return candles.assign(enter_long=1)
    def populate_exit_trend(self, candles, metadata): return candles
"""
Feed = Callable[[EmbeddedLog], list[float]]


def call(*command: object, cwd: Path | None = None) -> str:
    """Run a command to its end, and return its output."""
    return subprocess.check_output(list(map(str, command)), cwd=cwd, text=True)  # noqa: S603 - our own commands


def wait_for(what: str, is_done: Callable[[], object]) -> None:
    """Wait for a condition. Raises TimeoutError."""
    until = time.monotonic() + PATIENCE_S
    while not is_done():
        if time.monotonic() > until:
            raise TimeoutError(what)
        time.sleep(0.05)


def written_book(path: Path, **settings: object) -> str:
    """Write a book with the pinned settings, and return the path."""
    return written(path, **pinned(settings))


def written(path: Path, **settings: object) -> str:
    """Write settings as JSON, which is YAML too, and return the path."""
    path.write_bytes(orjson.dumps(settings))
    return str(path)


@contextmanager
def exchange(seed: int = 0) -> Iterator[tuple[Simulation, str]]:
    """Serve the test venue as Binance, and yield it with its URL."""
    prices = dict.fromkeys(SYMBOLS, Decimal(50_000))
    cash = {"USDT": Decimal(100_000)}
    venue = Simulation("binance", prices, cash, {}, fee_bps=Decimal(1), fee_in="quote", volatility_pct=6, seed=seed)
    venue.invent_past()
    with serve(venue.answer) as url, repeating(lambda: venue.step(0.1), 0.1):
        yield venue, url


class Client:
    """Another program, which sends headlines and follows the orders over HTTP, and remembers what it was told."""

    def __init__(self) -> None:
        with socket.create_server(("127.0.0.1", 0)) as free:
            self.port = str(free.getsockname()[1])
        self._token = call(*QUORUM, "ops", "token", f"client-{time.time_ns()}", "--scope", "publish").strip()
        self.orders: list[Any] = []
        self.stored = 0
        """Number of headlines that were acknowledged."""

    def ask(self, path: str, body: object = None) -> Any:  # noqa: ANN401 - JSON
        """Return the answer, or None after any failure."""
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": "application/json"}
        data = orjson.dumps(body) if body else None
        with suppress(OSError, HTTPException):
            request = Request(f"http://127.0.0.1:{self.port}/api/v1/{path}", data, headers)
            with urlopen(request, timeout=30) as answer:  # noqa: S310 - a local address
                return orjson.loads(answer.read())
        return None

    def account(self) -> Any:  # noqa: ANN401 - JSON
        """Return the book's account, or None while it is not served."""
        return self.ask(f"books/live:{NAME}/account")

    def follow(self) -> None:
        """Wait a moment for the next orders."""
        if answer := self.ask(f"books/live:{NAME}/topics/orders?offset={len(self.orders)}&wait_s=1"):
            self.orders += answer["events"]

    def send(self) -> None:
        """Send the first headline that was not acknowledged."""
        times = dict.fromkeys(("occurred_at", "observed_at"), time.time_ns())
        news = {"type": "NewsPublished", "id": str(self.stored), "key": "BTC", "source": "wire", "title": "Calm day"}
        self.stored += bool(self.ask("events", [news | times]))


# Kills


def paper(output: Path, *arguments: str) -> None:
    """Be `quorum live`, which is `quorum paper` for a book without accounts."""
    with output.open("ab") as file:
        for stream in (1, 2):
            os.dup2(file.fileno(), stream)
    sys.argv = ["quorum", "live", *arguments]
    run()


@contextmanager
def forked(output: Path, *arguments: str) -> Iterator[None]:
    """Run `quorum paper` until the block ends with SIGKILL. It starts after the imports, where no kill can do harm."""
    process = FORKS.Process(target=paper, args=(output, *arguments))
    process.start()
    try:
        yield
    finally:
        process.kill()
        process.join()


def busy_book(folder: Path, url: str, *, is_real: bool) -> list[str]:
    """Return the arguments for a book that trades every few seconds, with stops and take-profits."""
    limits = ("max_order_notional", "max_position_notional", "max_orders_per_day", "max_daily_loss")
    rules = {"lot_size": "0.00001", "tick_size": "0.01", "min_notional": 5, "shortable": not is_real}
    book = written_book(
        folder / "book.yaml",
        name=NAME,
        currency="USDT",
        instruments=[{"id": f"{symbol}@binance", **rules} for symbol in SYMBOLS],
        features={"bar_s": 1, "ema_fast": 1, "ema_slow": 2},
        strategy={"mode": "advisory", "stop_atr": 2, "take_profit_atr": 2},
        risk={"order_quantity": "0.01"},
        accounts={"binance": {"exchange": "binance", **dict.fromkeys(limits, 10_000)}} if is_real else {},
    )
    feed = {
        "kind": "exchange",
        "exchange": "binance",
        "symbols": SYMBOLS,
        "publish": ["bars", "quotes"],
        "interval": "1s",
    }
    polled = {"transport": "rest", "poll_s": 0.2, "urls": {"https://api.binance.com": url}}
    spot = {"options": {"fetchMarkets": {"types": ["spot"]}}}
    feeds = written(folder / "feeds.yaml", feeds={"binance": feed | polled | spot})
    return [book, "--feeds", feeds, "--venue-url", url, *(["--confirm", NAME] if is_real else [])]


def kill_once(folder: Path, arguments: list[str], client: Client, random: Random) -> str:
    """Start the book, kill it at a random moment, and return when that was."""
    output = folder / "output"
    filler = folder / "books" / "filler"
    when = random.choices(["starting", "trading", "disk full", "disk freed"], [15, 73, 8, 4])[0]
    when = "starting on a full disk" if filler.exists() else when
    with forked(output, *arguments):
        if not when.startswith("starting"):
            wait_for("the book's page", client.account)
        if when.startswith("disk"):
            known = output.stat().st_size
            with suppress(OSError), filler.open("wb", buffering=0) as file:
                while True:
                    file.write(bytes(1 << 20))
            wait_for("a failed commit", lambda: b"disk is full" in output.read_bytes()[known:])
        if when == "disk freed":
            filler.unlink()
            stored = client.stored
            wait_for("the book to go on", lambda: client.stored > stored)
        time.sleep(random.uniform(0, 1 if when in ("starting", "disk full") else 4))
    if when != "disk full" or random.choice([True, False]):
        filler.unlink(missing_ok=True)
    return when


def faults_of(
    journal: list[Any], orders: list[Any], seen: list[Any], stored: int, trades: list[Any] | None
) -> list[str]:
    """Compare the log of a book that has closed everything with what a client and, if given, the venue have seen."""
    asked = {each["id"]: Decimal(each["quantity"]) for each in orders if each["type"] == "OrderRequested"}
    fills = [each for each in journal if each["type"] == "OrderFilled"]
    ended = {each["order"] for each in journal if each["type"] in ("OrderCanceled", "OrderExpired", "OrderRejected")}
    ended |= {each["order"] for each in fills if not Decimal(each["leaves_quantity"])}
    news = [int(each["id"]) for each in journal if each["type"] == "NewsPublished"]
    booked = [(each["key"], each["side"], Decimal(each["quantity"]), Decimal(each["price"])) for each in fills]
    left = dict(asked)
    held = dict.fromkeys((each["key"] for each in fills), Decimal(0))
    for fill, (key, side, quantity, _) in zip(fills, booked, strict=True):
        left[fill["order"]] = left.get(fill["order"], 0) - quantity
        held[key] += quantity if side == "buy" else -quantity
    found = {
        "nothing was traded": not fills,
        "the client saw other orders than the log has": seen != orders,
        "an order is repeated": len({each["id"] for each in orders}) < len(orders),
        "an order never ended": asked.keys() - ended,
        "more was filled than ordered": any(each < 0 for each in left.values()),
        "a position is left": any(held.values()),
        "a headline is lost or repeated": news != list(range(max(stored, len(news)))),
        "the venue's trades are not the book's": trades is not None and sorted(trades) != sorted(booked),
    }
    return [fault for fault, is_found in found.items() if is_found]


def kill_book(folder: Path, seed: int, count: int, totals: Counter[str]) -> list[str]:
    """Kill a new book on a disk of 64 MB again and again, close its positions, and check. Odd seeds have an account."""
    random, client, is_real = Random(seed), Client(), bool(seed % 2)  # noqa: S311 - it must be reproducible
    with ExitStack() as stack:
        call("mount", "--mkdir", "-t", "tmpfs", "-o", "size=64m", "books", folder / "books")
        stack.callback(call, "umount", "--lazy", folder / "books")
        venue, url = stack.enter_context(exchange(seed))
        arguments = [*busy_book(folder, url, is_real=is_real), "--port", client.port]
        with repeating(client.follow, 0.05), repeating(client.send, 0.12):
            totals.update(kill_once(folder, arguments, client, random) for _ in range(count))
        (folder / "books" / "filler").unlink(missing_ok=True)
        with forked(folder / "output", *arguments):
            wait_for("the book's page", client.account)
            call(*QUORUM, "control", "kill", NAME, "--yes", "--wait", PATIENCE_S)
            wait_for("the last order's end", lambda: (now := client.account()) and not now["venue_orders"])
            client.follow()
        log = EmbeddedLog.of(NAME)
        stack.enter_context(closing(log.store))
        journal, orders = (
            [orjson.loads(row.value) for rows in log.store.pages({topic: 0}) for row in rows]
            for topic in (JOURNAL, ORDERS)
        )
        export(log, NAME, folder / f"run-{seed}")
    audit(folder / f"run-{seed}")
    kinds = Counter(each["type"] for each in journal + orders)
    trades = [(each.instrument, each.side, each.quantity, each.price) for each in venue.engine.fills]
    totals.update(orders=kinds["OrderRequested"], fills=kinds["OrderFilled"], venue_trades=len(trades), audits=1)
    faults = faults_of(journal, orders, client.orders, client.stored, trades if is_real else None)
    return [f"seed {seed}: {each}" for each in faults + ["an order rests at the venue"] * bool(venue.engine.resting)]


def kills(folder: Path, options: argparse.Namespace) -> Iterator[str]:
    """Kill books, and yield their faults. Seeds fix each kill's kind and delay, but not the threads' timing."""
    libraries = [
        "quorum.cli.main",
        "quorum.replay.audit.run",
        "quorum.testkit.venue.simulation",
        "ccxt.pro",
    ]
    FORKS.set_forkserver_preload([*(f"quorum.{each}" for each in PRELOADED), *libraries])
    totals = Counter[str]()
    for seed, left in enumerate(range(options.kills, 0, -KILLS_PER_BOOK), options.seed):
        yield from kill_book(folder, seed, min(left, KILLS_PER_BOOK), totals)
        print(f"up to seed {seed}:", ", ".join(f"{name} {count:,}" for name, count in totals.items()), flush=True)
    if "Traceback" in (folder / "output").read_text():
        yield "a process printed a traceback"


# The first fill


@contextmanager
def started(*command: object, cwd: Path | None = None) -> Iterator[subprocess.Popen[str]]:
    """Run a command until the block ends with SIGKILL."""
    arguments = list(map(str, command))
    with subprocess.Popen(arguments, cwd=cwd, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:  # noqa: S603
        try:
            yield process
        finally:
            process.kill()


def memory_mb(pid: int, field: str) -> float:
    """Return a process's resident memory: `VmRSS` now, or `VmHWM` at its peak."""
    return int(Path(f"/proc/{pid}/status").read_text().partition(f"{field}:")[2].split()[0]) * 1024 / 1e6


def children_s() -> float:
    """Return the processor time of all commands that have ended."""
    return os.times().children_user + os.times().children_system


def to_first_fill(home: Path, install: list[str], command: str, fill: str) -> tuple[float, float]:
    """Install a bot, and start it twice without a past. Return processor seconds and MB up to the first `fill`."""
    before = children_s()
    costs = []
    for line in install:
        call(*shlex.split(line), cwd=home)
    print(f"{home.name}: install {children_s() - before:.1f} processor s")
    for start in ("first", "second"):
        rmtree(home.parent / "books", ignore_errors=True)
        (home.parent / "books").mkdir()
        spent = children_s()
        began = time.monotonic()
        lines = []
        with started(*command.split(), cwd=home) as process:
            for line in process.stdout or ():
                if re.search(fill, line):
                    break
                lines.append(line)
            else:
                sys.exit("".join(lines))
            peak_mb = memory_mb(process.pid, "VmHWM")
            wall_s = time.monotonic() - began
        costs.append((children_s() - before, peak_mb))
        print(f"  {start} start: fill after {wall_s:.1f} s, {children_s() - spent:.1f} processor s, {peak_mb:.0f} MB")
    return costs[0]


def first(folder: Path, _: argparse.Namespace) -> Iterator[str]:
    """Compare the two steps of `make live` at the last commit with freqtrade. Both install with uv, without a cache.

    Quorum also plays the market, asks three voters and serves its UI. Freqtrade only buys at the first candle.
    """
    os.environ.update(XDG_CACHE_HOME=str(folder / "cache"), UV_NO_CACHE="1", PYTHON=sys.executable)
    call("git", "clone", "--quiet", ROOT, folder / "quorum")
    command = ".venv/bin/quorum paper examples/live.yaml --yes"
    ours = to_first_fill(folder / "quorum", ["make .venv/.paper"], command, "Bought|Sold")
    home = folder / "freqtrade"
    (home / "user_data" / "strategies").mkdir(parents=True)
    (home / "user_data" / "strategies" / "buy.py").write_text(FREQTRADE_STRATEGY)
    with exchange() as (_venue, url):
        ccxt = {"urls": {"api": {"public": f"{url}/api/v3"}}, "options": {"fetchMarkets": {"types": ["spot"]}}}
        pricing = {"price_side": "other", "use_order_book": True, "order_book_top": 1}
        written(
            home / "config.json",
            stake_currency="USDT",
            stake_amount=100,
            max_open_trades=2,
            initial_state="running",
            entry_pricing=pricing,
            exit_pricing=pricing,
            pairlists=[{"method": "StaticPairList"}],
            exchange={"name": "binance", "pair_whitelist": SYMBOLS, "enable_ws": False, "ccxt_config": ccxt},
        )
        install = [
            f"'{sys.executable}' -m venv .venv",
            ".venv/bin/pip install --quiet --require-hashes -r ../quorum/requirements/installer.lock",
            f".venv/bin/uv pip install --quiet --python .venv/bin/python {FREQTRADE}",
        ]
        command = ".venv/bin/freqtrade trade --dry-run --strategy Buy --db-url sqlite:///../books/trades.sqlite"
        theirs = to_first_fill(home, install, command, "BUY has been fulfilled")
    for name, our, their in zip(("processor time", "memory"), ours, theirs, strict=True):
        if our >= their:
            yield f"more {name} than freqtrade"


# A week, and latency


def fed(feed: Feed, results: Queue[list[float]], output: Path, *arguments: str) -> None:
    """Be `quorum paper` with one more feed, and report what that returns. Only the week replaces the clock."""

    def run_with_feed(worker: EmbeddedWorker, *given: Any) -> None:  # noqa: ANN401 - passed on
        Thread(target=lambda: results.put(feed(worker._log))).start()  # noqa: SLF001 - it has the inbox
        run_parts(worker, *given)

    run_parts = EmbeddedWorker.run
    patch.object(EmbeddedWorker, "run", run_with_feed).start()
    if feed is play_week:
        for owner, name in ((time, "time_ns"), (SteadyClock, "__call__"), (SteadyClock, "latest")):
            patch.object(owner, name, lambda *_: WEEK_CLOCK[0]).start()
    paper(output, *arguments)


def result_of(feed: Feed, folder: Path, book: str) -> list[float]:
    """Run a book in a new interpreter until its feed has ended, and kill it."""
    spawning = multiprocessing.get_context("spawn")
    results: Queue[list[float]] = spawning.Queue()
    process = spawning.Process(target=fed, args=(feed, results, folder / "output", book, "--port", "0"))
    process.start()
    try:
        return results.get(timeout=3_600)
    finally:
        process.kill()
        process.join()


def play_week(log: EmbeddedLog) -> list[float]:
    """Send minute bars, quotes every 2 s as implied feeds do, and a headline every 5 minutes. Return MB by day."""
    publisher = log.publisher(time.time_ns)
    rng = np.random.default_rng(0)
    memory = []
    prices = {f"{symbol}@bench": deque([50_000.0], maxlen=30) for symbol in SYMBOLS}
    for second in range(2, 7 * 86_400 + 1, 2):
        WEEK_CLOCK[0] += 2 * NS_PER_S
        for key, minute in prices.items():
            stamp: dict[str, Any] = {
                "id": f"{key}/{second}",
                "occurred_at": WEEK_CLOCK[0],
                "observed_at": WEEK_CLOCK[0],
            }
            price = round(minute[-1] + rng.normal(0, 7), 2)
            minute.append(price)
            publisher.send(QuoteTicked(**stamp, key=key, bid=price, ask=price + 0.01, bid_size=9.0, ask_size=9.0))
            if second % 60 == 0:
                bar: dict[str, Any] = stamp | {
                    "open": minute[0],
                    "high": max(minute),
                    "low": min(minute),
                    "close": price,
                }
                publisher.send(BarClosed(**bar, key=key, volume=99.0, interval_ns=NS_PER_MIN))
            if second % 600 == 300 * key.startswith("BTC"):
                title = headline(rng, key[:3], int(rng.integers(-1, 2))).text
                publisher.send(NewsPublished(**stamp, key=key[:3], source="wire", title=title))
        publisher.confirm()
        if second % 86_400 == 0:
            memory.append(memory_mb(os.getpid(), "VmRSS"))
    return memory


def week_book(folder: Path) -> str:
    """Write the book of the week, and return its path."""
    voters = {kind: {"kind": kind} for kind in ("vader", "finance", "trend")}
    return written_book(
        folder / "book.yaml",
        name=NAME,
        currency="USDT",
        instruments=[{"id": f"{symbol}@bench", "lot_size": "0.0001", "tick_size": "0.01"} for symbol in SYMBOLS],
        text={"keys": ["BTC", "ETH"]},
        models=voters,
        analysts={"models": list(voters), "deadline_s": 120},
        consensus={"agree": 2},
        strategy={"rule": "none", "stop_atr": 10},
    )


def week(folder: Path, _: argparse.Namespace) -> Iterator[str]:
    """Play the past week to a book with three voters. Then time restarts after SIGKILL, on the real clock."""
    book = week_book(folder)
    memory = result_of(play_week, folder, book)
    client = Client()
    log = EmbeddedLog.of(NAME)
    print("MB after each day:", *(f"{each:.0f}" for each in memory))
    if memory[-1] > MAX_GROWTH * memory[1]:
        yield "memory grows after the second day"
    for _start in range(3):
        began = time.time_ns()
        with started(*QUORUM, "paper", book, "--port", client.port):
            wait_for("a new entry", lambda: (row := log.store.last(JOURNAL)) and row.written_at > began)  # noqa: B023
            decides_s = (time.time_ns() - began) / NS_PER_S
            wait_for("the book's page", client.account)
            serves_s = (time.time_ns() - began) / NS_PER_S
        print(f"restart: decides after {decides_s:.1f} s, serves its page after {serves_s:.1f} s", flush=True)
        if serves_s >= MAX_RESTART_S:
            yield f"a restart takes over {MAX_RESTART_S} s"
    entries = export(log, NAME, folder / "run").journal_entries
    audit(folder / "run")
    orders = sum(isinstance(each, OrderRequested) for each in log.events(ORDERS, NAME))
    size = sum(each.stat().st_size for each in log.store.folder.rglob("*"))
    print(f"{entries:,} entries and {orders:,} orders audited, in {size / 1e6:.0f} MB")


def play_load(log: EmbeddedLog) -> list[float]:
    """Send ticks and flipping bars. Return the ms from each bar's due time until a reader has its first order."""
    publisher = log.publisher()
    orders = log.tail(ORDERS)
    read_at = dict[int, dict[str, int]]()
    start = time.time_ns()
    flips = 0

    def receive() -> None:
        for order in orders.poll(0.1):
            if isinstance(order, OrderRequested) and order.instrument in FLIPS:
                read_at.setdefault(order.seq, {}).setdefault(order.instrument, time.time_ns())

    with repeating(receive, 0):
        for number in range((WARM_S + MEASURED_S) * EVENTS_PER_S):
            due = start + number * NS_PER_S // EVENTS_PER_S
            if (early := due - time.time_ns()) > 0:
                time.sleep(early / NS_PER_S)
            is_flip = flips < number * FLIP_HZ * len(FLIPS) / EVENTS_PER_S
            cycle, which = divmod(flips, len(FLIPS))
            publisher.send(decode_trusted(flip(FLIPS[which], cycle, due) if is_flip else tick(number, due)))
            flips += is_flip
        publisher.confirm()
    bars = answered_bars(log.events(JOURNAL, NAME), read_at)
    return [(at - due) / 1e6 for due, at in bars if due > start + WARM_S * NS_PER_S]


def tick_to_order(folder: Path) -> list[float]:
    """Return the ms from each bar to its committed order, for a book with a user's rule that lives in `folder`."""
    book = book_file(folder / "book.yaml", has_own_rule=True)
    folders = {"QUORUM_PAPER_DIR": "books", "QUORUM_TRUST_DIR": "trusted", "XDG_STATE_HOME": "state"}
    with patch.dict(os.environ, {variable: str(folder / name) for variable, name in folders.items()}):
        return result_of(play_load, folder, str(book))


def latency(folder: Path, _: argparse.Namespace) -> Iterator[str]:
    """Measure from tick to committed order, and what the disk alone takes for a commit."""
    delays = tick_to_order(folder)
    syncs = []
    with (folder / "probe").open("wb", buffering=0) as file:
        for number in range(5_000):
            began = time.perf_counter()
            os.pwrite(file.fileno(), bytes(1 << 15), number % 128 << 15)
            os.fdatasync(file.fileno())
            syncs.append((time.perf_counter() - began) * 1e3)
    for name, values in (("tick to order", delays), ("the disk alone", syncs)):
        median, p99, most = np.percentile(values, [50, 99, 100])
        print(f"{name}, {len(values):,} times: median {median:.1f} ms, p99 {p99:.1f} ms, at most {most:.0f} ms")
    if np.percentile(delays, 99) > MAX_P99_MS:
        yield f"p99 is over {MAX_P99_MS} ms"


def main() -> None:
    """Run one measurement. Its folder is kept if anything is wrong."""
    cases = {each.__name__: each for each in (first, kills, week, latency)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("case", choices=cases)
    parser.add_argument("--kills", type=int, default=500)
    parser.add_argument("--seed", type=int, default=0)
    options = parser.parse_args()
    folder = Path(mkdtemp(prefix="quorum-paper-"))
    began = time.monotonic()
    for name in [name for name in os.environ if name.startswith(("QUORUM_", "PYTHONDONT"))]:
        del os.environ[name]
    os.environ.update(KEYS, QUORUM_PAPER_DIR=str(folder / "books"), XDG_CONFIG_HOME=str(folder / "config"))
    os.environ["XDG_STATE_HOME"] = str(folder / "state")
    print(f"working in {folder}", flush=True)
    fault = ""
    for fault in cases[options.case](folder, options):
        print(f"FAILED: {fault}", flush=True)
    print(f"took {time.monotonic() - began:,.0f} s; load average {os.getloadavg()[0]:.1f}")
    if fault:
        sys.exit(1)
    rmtree(folder)


if __name__ == "__main__":
    main()
