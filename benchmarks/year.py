"""Measure the memory, disk and restart of `quorum paper` after a simulated month and after six, on Linux.

python -m benchmarks.year [--months 6]    # 16 coins, with a bar and a quote every 15 minutes
python -m benchmarks.year --week-days 1   # only bytes per entry, on the first days of `benchmarks.paper week`

The clock jumps from bar to bar, so the journal lacks most of the 86,400 clock entries of a real day. Snapshots, which
replace each other, are taken every six hours instead of every minute. To measure another commit, copy this file into
its checkout. Exits with status 1 if memory or the restart grows by more than a tenth.
"""

import argparse
import multiprocessing
import os
import signal
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from multiprocessing.queues import Queue
from pathlib import Path
from shutil import copytree, rmtree
from tempfile import TemporaryDirectory
from threading import Thread
from typing import Any
from unittest.mock import patch

import numpy as np

from benchmarks import paper
from benchmarks.paper import NAME, WEEK_CLOCK, Client, memory_mb, wait_for, written_book
from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.events.market import BarClosed, QuoteTicked
from quorum.schemas.topics import JOURNAL, ORDERS
from quorum.streams.transports.embedded.log import EmbeddedLog
from quorum.streams.transports.embedded.worker import EmbeddedWorker
from quorum.streams.workers.sequencer.clock import SteadyClock

COINS = [f"C{number}/USDT@bench" for number in range(16)]
BAR_S = 900
MONTH_NS = 30 * NS_PER_DAY
START = 20_089 * NS_PER_DAY
SETTLE_S = 15
RESTARTS = 3
MAX_GROWTH = 1.1
SPAWNING = multiprocessing.get_context("spawn")
Feed = Callable[[EmbeddedLog], object]


def play(months: int, ended: Queue[int], log: EmbeddedLog) -> None:
    """Send random walks. After each month, let the other threads catch up, and stop the process to be measured."""
    publisher = log.publisher(time.time_ns)
    rng = np.random.default_rng(0)
    prices = np.full(len(COINS), 1_000.0)
    for at in range(START + BAR_S * NS_PER_S, START + months * MONTH_NS + 1, BAR_S * NS_PER_S):
        paths = (prices * np.exp(rng.normal(0, 0.002, (4, len(COINS))).cumsum(0))).round(2)
        prices = paths[-1]
        WEEK_CLOCK[0] = at
        for key, path in zip(COINS, paths.T.tolist(), strict=True):
            bar = {"open": path[0], "high": max(path), "low": min(path), "close": path[-1]}
            volume = round(rng.uniform(1e3, 1e4), 3)
            publisher.send(BarClosed(**stamp(key), **bar, volume=volume, interval_ns=BAR_S * NS_PER_S))
        publisher.confirm()
        WEEK_CLOCK[0] += 2 * NS_PER_S
        for key, bid in zip(COINS, prices.tolist(), strict=True):
            publisher.send(QuoteTicked(**stamp(key), bid=bid, ask=round(bid + 0.01, 2), bid_size=99.0, ask_size=99.0))
        publisher.confirm()
        while log.inbox and (answers := log.inbox.oldest(1)):  # the strategy's, which the next jump would make stale
            log.inbox.wait_for_commit(answers[0].offset, SETTLE_S)
        if (at - START) % MONTH_NS == 0:
            ended.put(WEEK_CLOCK[0])
            time.sleep(SETTLE_S)
            signal.raise_signal(signal.SIGSTOP)


def stamp(key: str) -> dict[str, Any]:
    """Return the fields of an event that happens now."""
    now = WEEK_CLOCK[0]
    return {"id": f"{key}/{now}", "key": key, "occurred_at": now, "observed_at": now}


def be_paper(books: Path, now: int, feed: Feed | None, *arguments: str) -> None:
    """Be `quorum paper`, on a clock that only the feed moves."""

    def run_with_feed(worker: EmbeddedWorker, *given: Any) -> None:  # noqa: ANN401 - passed on
        Thread(target=feed, args=[worker._log]).start()  # noqa: SLF001 - it has the inbox
        run_parts(worker, *given)

    run_parts = EmbeddedWorker.run
    WEEK_CLOCK[0] = now
    os.environ.update(QUORUM_PAPER_DIR=str(books), XDG_STATE_HOME=str(books.with_name("state")))
    patch.object(EmbeddedWorker, "run", run_with_feed).start()
    for owner, name in ((time, "time_ns"), (SteadyClock, "__call__"), (SteadyClock, "latest")):
        patch.object(owner, name, lambda *_: WEEK_CLOCK[0]).start()
    for interval in ("transports.embedded.host.SNAPSHOT_EVERY_NS", "workers.strategy.worker.SAVE_EVERY_NS"):
        patch(f"quorum.streams.{interval}", NS_PER_DAY // 4).start()
    with suppress(AttributeError):  # earlier commits have none
        patch("quorum.streams.transports.embedded.archiver.LOOK_S", 0.5).start()  # its ten seconds would be a week here
    paper.paper(books.parent / "output", *arguments)


@contextmanager
def running(books: Path, now: int, feed: Feed | None, book: str, port: str = "0") -> Iterator[int]:
    """Run a book until the block ends with SIGKILL, and yield its process id."""
    process = SPAWNING.Process(target=be_paper, args=(books, now, feed, book, "--port", port))
    process.start()
    try:
        yield process.pid or 0
    finally:
        process.kill()
        process.join()


def stat_of(pid: int) -> list[str]:
    """Return the fields of a process's statistics from its state on."""
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()


def size_mb(folder: Path) -> float:
    """Return the room that a folder's files take on the disk."""
    return sum(each.stat().st_blocks for each in folder.rglob("*")) * 512 / 1e6


def restart(folder: Path, now: int, book: str, client: Client) -> tuple[float, float]:
    """Start a copy of a stopped book, as after a kill. Return processor seconds and peak MB until it serves."""
    rmtree(folder / "copy", ignore_errors=True)
    copy = copytree(folder / "books", folder / "copy")
    with (
        running(copy, now + NS_PER_S, None, book, client.port) as pid,
        closing(EmbeddedLog(copy / NAME).store) as store,
    ):
        wait_for("the book's page", client.account)
        wait_for("a new entry", lambda: (row := store.last(JOURNAL)) and row.written_at > now)
        return sum(map(int, stat_of(pid)[11:13])) / os.sysconf("SC_CLK_TCK"), memory_mb(pid, "VmHWM")


def months(folder: Path, count: int) -> bool:
    """Print each month's figures, and return whether memory and restart have stayed flat."""
    book = written_book(
        folder / "book.yaml",
        name=NAME,
        currency="USDT",
        instruments=[{"id": each, "lot_size": "0.0001", "tick_size": "0.01"} for each in COINS],
        features={"bar_s": BAR_S, "ema_fast": 50, "ema_slow": 200},
        strategy={"rule": "ema_cross", "stop_atr": 10},
        risk={"order_quantity": "0.1"},
    )
    ended: Queue[int] = SPAWNING.Queue()
    client = Client()
    own = folder / "books" / NAME
    figures = []
    with running(own.parent, START, partial(play, count, ended), book) as pid:
        for month in range(1, count + 1):
            now = ended.get(timeout=3_600)
            wait_for("the month's end", lambda: stat_of(pid)[0] == "T")
            with closing(EmbeddedLog(own).store) as store:
                entries = store.event(next(store.newest(JOURNAL))[-1]).seq
                orders = sum(map(len, store.pages({ORDERS: 0})))
            memory = memory_mb(pid, "VmRSS")
            print(
                f"month {month}: {entries:,} entries, {orders:,} orders and cancels, memory {memory:.0f} MB, disk"
                f" {size_mb(own):.1f} MB (Parquet {size_mb(own / 'lake'):.1f}, caches {size_mb(own / 'cache'):.1f})",
                flush=True,
            )
            if month in (1, count):
                seconds, peak = np.median([restart(folder, now, book, client) for _ in range(RESTARTS)], axis=0)
                print(f"  restart, median of {RESTARTS}: {seconds:.2f} processor s, {peak:.0f} MB", flush=True)
                figures.append((memory, seconds))
            os.kill(pid, signal.SIGCONT)
    return all(last <= MAX_GROWTH * first for first, last in zip(figures[0], figures[-1], strict=True))


def week(folder: Path, days: float) -> None:
    """Play a part of the week, archive it at once, and print what an entry takes with all that follows from it."""
    from quorum.streams.transports.embedded import archiver  # noqa: PLC0415 - earlier commits have none

    log = EmbeddedLog(folder / "books" / NAME)
    store = log.store
    end = START + int(days * NS_PER_DAY)
    with running(store.folder.parent, START, paper.play_week, paper.week_book(folder)):
        while not (store.exists and (row := store.last(JOURNAL)) and row.written_at >= end):
            time.sleep(1)
    entries = store.event(row).seq
    size = (store.folder / "log.sqlite").stat().st_size
    print(f"SQLite: {entries:,} entries, {size / entries:.0f} bytes each")
    with store.owned(), patch.object(archiver, "REMEMBERED_IDS", 0):
        list(archiver.EmbeddedArchiver(log, lambda: end + MONTH_NS).steps())
    if not (manifest := store.archived.newest_manifest()):
        sys.exit("that is less than one segment; play at least 0.6 days")
    archived = store.event(store.page({JOURNAL: manifest.last})[0]).seq - 1
    print(f"Parquet: {archived:,} entries, {size_mb(store.folder / 'lake') * 1e6 / archived:.0f} bytes each")


def main() -> None:
    """Run one measurement."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--months", type=int, default=6)
    parser.add_argument("--week-days", type=float, default=0)
    options = parser.parse_args()
    for name in [name for name in os.environ if name.startswith(("QUORUM_", "PYTHONDONT"))]:
        del os.environ[name]
    with TemporaryDirectory(prefix="quorum-year-") as folder:
        os.environ["XDG_CONFIG_HOME"] = f"{folder}/config"
        if options.week_days:
            week(Path(folder), options.week_days)
        elif not months(Path(folder), options.months):
            sys.exit("FAILED: memory or the restart has grown by more than a tenth")


if __name__ == "__main__":
    main()
