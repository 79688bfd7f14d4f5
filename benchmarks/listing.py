"""Time the list of 1,000 runs beside 20 live books, and the server's CPU: `python -m benchmarks.listing`.

The list is timed from the start of the navigation until it is painted. Its runs are copies of one, without their logs.
One process runs all the books. Each has ten minutes of history, and gets a price every second.
"""

from __future__ import annotations

import argparse
import os
import shutil
import subprocess
import time
from contextlib import ExitStack
from multiprocessing import Event, Process, synchronize
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from msgspec.structs import replace
from playwright.sync_api import expect

from benchmarks.chart import PROBE, QUORUM
from benchmarks.live import cpu_seconds
from quorum.schemas.base import NS_PER_S
from tests.support.api.prices import daily_csv
from tests.support.browser.browsing import card, chromium, new_page
from tests.support.embedded.rig import BOOK, running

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


def _cpu_pct(pid: int) -> float:
    before = cpu_seconds(pid)
    time.sleep(WATCH_S)
    return 100 * (cpu_seconds(pid) - before) / WATCH_S


def _measure(url: str, token: str, pid: int, books: int) -> None:
    with chromium() as browser, new_page(browser) as page:
        page.add_init_script(PROBE)
        page.set_extra_http_headers({"authorization": f"Bearer {token}"})

        def open_list() -> float:
            page.goto("about:blank")
            page.goto(url)
            return float(page.evaluate("loaded"))

        print(f"Just after the server's start, the list opens in {open_list():.0f} ms.")
        began = time.monotonic()
        expect(card(page, "Runs")).to_contain_text(f"of {RUNS:,}")
        expect(page.locator(".card.book")).to_have_count(books)
        print(f"All {books} books are on it {time.monotonic() - began:.1f} s later.")
        print(f"Then it opens in {median(open_list() for _ in range(ROUNDS)):.0f} ms (median).")
        print(f"While it is open, the server takes {_cpu_pct(pid):.1f} % of a core.")
        page.goto("about:blank")
        print(f"Without visitors, it takes {_cpu_pct(pid):.1f} %.")
        print(f"The next visitor waits {open_list():.0f} ms.")


def _main() -> None:
    parser = argparse.ArgumentParser(description="Time a long list of runs and live books, and the server's CPU.")
    parser.add_argument("--books", type=int, default=20, help="number of live books")
    parser.add_argument("--quorum", nargs=1, default=QUORUM, metavar="PROGRAM", help="another release to measure")
    arguments = parser.parse_args()
    quorum = list(arguments.quorum)
    with TemporaryDirectory() as folder, ExitStack() as stack:
        os.chdir(folder)
        os.environ.update({f"QUORUM_{each}": f"{folder}/{each}" for each in ("PAPER_DIR", "TOKEN_DIR", "TRIAL_LOG")})
        _write_runs(quorum)

        caught_up = Event()
        trading = Process(target=_trade, args=(arguments.books, caught_up))
        trading.start()
        stack.callback(trading.kill)
        caught_up.wait()

        token = subprocess.check_output([*quorum, "ops", "token", "benchmark", "--scope=work"], text=True)  # noqa: S603
        server = subprocess.Popen([*quorum, "serve", "--port=0"], stdout=subprocess.PIPE, text=True)  # noqa: S603
        stack.enter_context(server)
        stack.callback(server.kill)
        url = next(line.split()[1] for line in server.stdout or () if line.startswith("Serving "))
        _measure(url, token.strip(), server.pid, arguments.books)


if __name__ == "__main__":
    _main()
