"""Time the page of a run, from the start of `quorum serve`: `python -m benchmarks.chart [RUN...]`.

Without runs, it replays an RSI rule on the real minutes of 2018, and five years of 500 invented stocks. The target is
100 ms for a click. Beside the wall time is the processor time of the server and of the page's thread, which a busy
machine changes less. It needs Chromium and Linux.
"""

import argparse
import os
import re
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import numpy as np
from playwright.sync_api import Page

from benchmarks import universe
from quorum.api.security.credentials import READ_ONLY, CredentialFolder
from tests.support.browser.browsing import chromium, new_page, wait_until_drawn
from tests.support.pinned import GUARDED, ON_MINUTES
from tests.support.realdata import BARS

QUORUM = sys.executable, "-m", "quorum.cli"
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
    "sort the trades": "th button:text-is('Result')",
    "turn their page": "[aria-label='Next page']",
    "show a trade": "[aria-label^='Trade ']",
    "next trade": "[aria-label='Next trade']",
    "zoom out": "[aria-label='Zoom out']",
    "move the slider": "input[type=range]",
    "a month": "button:text-is('Month')",
    "all": "button:text-is('All')",
}


def _runs(folder: Path) -> list[Path]:
    universe.write_market(folder, 500, 5)
    for command in (
        ("import", BARS / "bitfinex_btcusd_1m_2018.parquet", "--instrument=BTC/USD@bitfinex", "--into=minutes"),
        ("new", "rsi.yaml", "--archive=minutes", "--rule=rsi_reversion", *(f"--set={x}" for x in GUARDED + ON_MINUTES)),
        ("replay", "rsi.yaml", "--set=breakers.max_drawdown_pct=null", "--out=year"),
        ("replay", "tenth.yaml", "--out=universe"),
    ):
        subprocess.run([*QUORUM, *map(str, command)], cwd=folder, check=True, stdout=subprocess.DEVNULL)  # noqa: S603
    return [folder / "year", folder / "universe"]


def _steps(page: Page, run: Path, rounds: int) -> Iterator[tuple[str, tuple[float, ...]]]:
    """Yield each step with its wall time, the server's processor time and the page's, in ms."""
    session = page.context.new_cdp_session(page)
    began = time.monotonic()
    session.send("Performance.enable", {"timeDomain": "threadTicks"})
    with subprocess.Popen([*QUORUM, "serve", run, "--port=0"], stdout=subprocess.PIPE, text=True) as server:  # noqa: S603

        def used() -> np.ndarray:
            ticks = sum(map(int, Path(f"/proc/{server.pid}/stat").read_text().split()[13:15]))
            metrics = {each["name"]: each["value"] for each in session.send("Performance.getMetrics")["metrics"]}
            return 1e3 * np.array([time.monotonic() - began, ticks / os.sysconf("SC_CLK_TCK"), metrics["TaskDuration"]])

        try:
            url = next(found[0] for line in server.stdout or () if (found := re.search(r"http://[\d.]+:\d+", line)))
            yield "the server listens", tuple(used())
            page.goto(f"{url}/#/result")
            page.wait_for_selector("canvas", state="attached")
            yield "the result", tuple(used())
            page.goto(f"{url}/#/book")
            page.wait_for_selector("time-chart.tall canvas", state="attached")
            yield "first chart", tuple(used())
            wait_until_drawn(page)
            yield "indicators", tuple(used())
            for n in range(rounds):
                for name, selector in CLICKS.items():
                    control = page.locator(selector).first.element_handle()
                    before = used()
                    yield name, (control.evaluate(USE, (n + 0.5) / rounds), *(used() - before)[1:])
        finally:
            server.terminate()


def _main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("runs", type=Path, nargs="*", metavar="RUN", help="a run of over a month and 20 trades")
    parser.add_argument("--rounds", type=int, default=9, help="clicks of each kind (default: %(default)s)")
    arguments = parser.parse_args()
    with TemporaryDirectory() as folder, chromium() as browser:
        os.environ["QUORUM_TOKEN_DIR"] = f"{folder}/tokens"
        token = CredentialFolder().issue("token", "benchmark", READ_ONLY, 86_400, "")
        for run in arguments.runs or _runs(Path(folder)):
            times = defaultdict(list)
            with new_page(browser) as page:
                page.add_init_script(PROBE)
                page.set_extra_http_headers({"authorization": f"Bearer {token}"})
                for name, each in _steps(page, run, arguments.rounds):
                    times[name].append(each)
            print(f"{run.name + ', median ms':26}    wall  server    page")
            for name, rows in times.items():
                print(f"{name:26}{''.join(f'{ms:8,.0f}' for ms in np.median(rows, axis=0))}")


if __name__ == "__main__":
    _main()
