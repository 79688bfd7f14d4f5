"""Time the web UI in Chromium on a year of minute bars: `python -m benchmarks.ui [--run FOLDER]`.

A click is timed inside the browser, from the event until the frame with its result is painted. Every round loads the
page anew, so the page's own cache is empty. The first round also has the browser fetch the scripts,
and the server compute what it keeps. Chromium draws without a GPU, on the same cores as the server.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from random import Random
from statistics import median
from tempfile import TemporaryDirectory

from playwright.sync_api import Page
from rich.console import Console
from rich.table import Column, Table

from quorum.api.security.credentials import SCOPES
from tests.api.serving import Server, serving
from tests.browser.browsing import chromium, new_page

PROBE = """
window.painted = () => new Promise((done) => {
  const observer = new MutationObserver(() => {
    if (document.querySelector("main").ariaBusy === "true") return;
    observer.disconnect();
    requestAnimationFrame(() => setTimeout(() => done(performance.now())));
  });
  observer.observe(document, { subtree: true, attributeFilter: ["aria-busy"] });
});
window.loaded = painted();
window.firstPaint = new Promise((done) => new PerformanceObserver((paints) => {
  for (const paint of paints.getEntriesByName("first-contentful-paint")) done(paint.startTime);
}).observe({ type: "paint", buffered: true }));
"""
USE = """async (control, share) => {
  await new Promise((done) => setTimeout(done, 300)); // as a reader pauses between clicks
  const [began, ended] = [performance.now(), painted()];
  if (control.matches("input")) {
    control.value = share * control.max;
    control.dispatchEvent(new Event("input"));
  } else if (control.matches("select")) {
    control.selectedIndex = 1;
    control.dispatchEvent(new Event("change"));
  } else {
    control.click();
  }
  return (await ended) - began;
}"""
CLICKS = {
    "open the year": "tbody a:has(bdi):not(:has-text('what-if'))",
    "move the slider": "input[type=range]",
    "next decision": "[aria-label='Next decision']",
    "why, from a fill": "a.event:has-text('Order filled')",
    "close why": "#why button",
    "filter the log": "[aria-label=Show]",
    "chart of a month": "button:text-is('Month')",
    "chart of a day": "button:text-is('Day')",
    "move the slider, and the chart with it": "input[type=range]",
    "open Models": "nav a:text-is('Models')",
    "another model": "tbody a",
    "filter by timeframe": "[aria-label=Timeframe]",
    "open What if": "nav a:text-is('What if')",
    "open Compare": "nav a:text-is('Compare')",
    "later differences": "button:text-is('Later')",
    "open Inbox": "nav a:text-is('Inbox')",
}


def demo_run(out: Path, *options: str) -> Path:
    """Run `quorum demo` on one-minute bars, and return the folder of its run."""
    command = [sys.executable, "-m", "quorum.cli", "demo", "--bar-min", "1", "--out", str(out), *options]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)  # noqa: S603 - our own command
    return out / "run"


def _round(page: Page, url: str, random: Random) -> Iterator[tuple[str, float]]:
    page.goto("about:blank")
    page.goto(url)
    yield "first paint", page.evaluate("firstPaint")
    yield "Books complete", page.evaluate("loaded")
    for name, selector in CLICKS.items():
        yield name, page.locator(selector).first.evaluate(USE, random.uniform(0.05, 0.95))
        if alarms := page.locator(".alarm").all_inner_texts():
            sys.exit(f"{name} failed: {alarms[0]}")


def _prepare(server: Server) -> None:
    """Have the server read the run and make a second one, and print how long a person would wait for each."""
    client, book = server.client("replay"), f"/api/v1/books/{server.sources.all()[0].id}"
    began = time.monotonic()
    entries = client.get(f"{book}/state").raise_for_status().json()["last_seq"]
    print(f"The server read {entries:,} journal entries in {time.monotonic() - began:.1f} s, once.")
    began = time.monotonic()
    client.post(f"{book}/what-if", json={"settings": {"risk.order_pct": 10}}, timeout=None).raise_for_status()
    print(f"A what-if with its comparison took {time.monotonic() - began:.1f} s.")


def _main() -> None:
    parser = argparse.ArgumentParser(description="Time first paint and each kind of click in the web UI.")
    parser.add_argument(
        "--run", type=Path, metavar="FOLDER", help="a run of `quorum demo`; default: a new one of a year"
    )
    parser.add_argument("--rounds", type=int, default=20, help="rounds after the first (default: %(default)s)")
    arguments = parser.parse_args()
    with TemporaryDirectory() as folder:
        run = arguments.run or demo_run(Path(folder), "--days", "365")
        events = sum(file.read_bytes().count(b"\n") for file in run.glob("log/*.jsonl"))
        print(f"The log has {events:,} events besides the bars.")
        with serving(run) as server, chromium() as browser:
            _prepare(server)
            page, random = new_page(browser), Random(1)  # noqa: S311 - only positions of the slider
            page.add_init_script(PROBE)
            page.set_extra_http_headers({"authorization": f"Bearer {server.token(*SCOPES)}"})
            first, *later = (dict(_round(page, server.url, random)) for _ in range(1 + max(1, arguments.rounds)))
    table = Table("ms", *(Column(title, justify="right") for title in ("first round", "median", "slowest")))
    for name, ms in first.items():
        times = [each[name] for each in later]
        table.add_row(name, *(f"{each:,.0f}" for each in (ms, median(times), max(times))))
    Console().print(table)


if __name__ == "__main__":
    _main()
