"""Time the list of 1,000 runs beside 20 live books, and the server's CPU: `python -m benchmarks.listing`.

The list is timed from the start of the navigation until it is painted. Its runs are copies of one, without their logs.
One process runs all the books. Each has ten minutes of history, and gets a price every second.
"""

import argparse
import os
import shutil
import subprocess
import time
from collections.abc import Iterable
from contextlib import ExitStack
from multiprocessing import Event, Process, synchronize
from pathlib import Path
from secrets import token_hex
from statistics import median
from tempfile import TemporaryDirectory

from msgspec.structs import replace
from playwright.sync_api import Browser, expect

from benchmarks.chart import PROBE, QUORUM
from benchmarks.live.usage import cpu_seconds
from quorum.schemas.base import NS_PER_S
from tests.support.api.prices import daily_csv
from tests.support.browser.browsing import card, chromium, new_page
from tests.support.streams.transports.embedded.rig import BOOK, running

RUNS = 1_000
ROUNDS = 9
HISTORY_S = 600
WATCH_S = 60


def _write_runs(quorum: list[str]) -> None:
    Path("TOY.csv").write_bytes(daily_csv())
    for command in ("import TOY.csv", "new toy.yaml --rule rsi_reversion", "replay toy.yaml --out first"):
        subprocess.run([*quorum, *command.split()], check=True, capture_output=True)  # noqa: S603
    for n in range(RUNS):
        shutil.copytree("first", f"runs/run-{n}", ignore=shutil.ignore_patterns("*.html", "*.jsonl", "*.csv"))


def _trade(count: int, caught_up: synchronize.Event) -> None:
    with ExitStack() as stack:
        start = time.time_ns() - HISTORY_S * NS_PER_S
        rigs = [stack.enter_context(running(replace(BOOK, name=f"book-{n}"), start)) for n in range(count)]
        while True:
            due = [rig for rig in rigs if rig.now + NS_PER_S <= time.time_ns()]
            for rig in due:
                rig.trade(1)
            if not due:
                caught_up.set()
                time.sleep(0.1)


class Server:
    """A process of `quorum serve`, and a tab that visits it."""

    def __init__(self, quorum: list[str], browser: Browser, stack: ExitStack) -> None:
        command = [*quorum, "ops", "token", f"benchmark-{token_hex(4)}", "--scope=work"]
        token = subprocess.check_output(command, text=True).strip()  # noqa: S603
        self._page = stack.enter_context(new_page(browser))
        self._page.add_init_script(PROBE)
        self._page.set_extra_http_headers({"authorization": f"Bearer {token}"})

        process = subprocess.Popen([*quorum, "serve", "--port=0"], stdout=subprocess.PIPE, text=True)  # noqa: S603
        stack.enter_context(process)
        stack.callback(process.kill)
        self.pid = process.pid
        self._url = next(line.split()[1] for line in process.stdout or () if line.startswith("Serving "))
        self.first_ms = self.open_list()

    def open_list(self) -> float:
        """Return how many milliseconds it took."""
        self._page.goto(self._url)
        return float(self._page.evaluate("loaded"))

    def wait_for(self, books: int) -> None:
        """Wait until the open list is complete."""
        expect(card(self._page, "Runs")).to_contain_text(f"of {RUNS:,}")
        expect(self._page.locator(".card.book")).to_have_count(books)

    def leave(self) -> None:
        """Close the list."""
        self._page.goto("about:blank")

    def visit(self) -> float:
        """Open the list and close it again. Return how many milliseconds it took to open."""
        took_ms = self.open_list()
        self.leave()
        return took_ms


def _cpu_pct(servers: list[Server]) -> list[float]:
    before = [cpu_seconds(each.pid) for each in servers]
    time.sleep(WATCH_S)
    return [100 * (cpu_seconds(each.pid) - was) / WATCH_S for each, was in zip(servers, before, strict=True)]


def _measure(servers: list[Server]) -> None:
    """Print a column for each server. They take turns, so that a busy machine slows them alike."""

    def show(title: str, figures: Iterable[float]) -> None:
        print(f"{title:42}{''.join(f'{each:10,.1f}' for each in figures)}", flush=True)

    show("the first visit after the start, ms", (each.first_ms for each in servers))
    rounds = [[each.visit() for each in servers] for _ in range(ROUNDS)]
    show("a later visit, median ms", map(median, zip(*rounds, strict=True)))
    show("CPU without visitors, % of a core", _cpu_pct(servers))
    show("a visit after that pause, ms", (each.visit() for each in servers))
    for each in servers:
        each.open_list()
    show("CPU while the list is open, % of a core", _cpu_pct(servers))


def _main() -> None:
    parser = argparse.ArgumentParser(description="Time a long list of runs and live books, and the server's CPU.")
    parser.add_argument("--books", type=int, default=20, help="number of live books")
    parser.add_argument("--against", metavar="PROGRAM", help="`quorum` of an earlier release, for a second column")
    arguments = parser.parse_args()
    with TemporaryDirectory() as folder, ExitStack() as stack:
        os.chdir(folder)
        os.environ.update({f"QUORUM_{each}": f"{folder}/{each}" for each in ("PAPER_DIR", "TOKEN_DIR", "TRIAL_LOG")})
        os.environ["XDG_STATE_HOME"] = f"{folder}/state"
        _write_runs([arguments.against] if arguments.against else list(QUORUM))

        caught_up = Event()
        trading = Process(target=_trade, args=(arguments.books, caught_up))
        trading.start()
        stack.callback(trading.kill)
        caught_up.wait()

        browser = stack.enter_context(chromium())
        servers = [Server(list(QUORUM), browser, stack)]
        servers[0].wait_for(arguments.books)
        servers[0].leave()
        if arguments.against:
            servers.append(Server([arguments.against], browser, stack))
            servers[1].leave()
        _measure(servers)


if __name__ == "__main__":
    _main()
