"""Replay Bitcoin's worst days of 2017, 2018 and January 2022 with and without circuit breakers.

`python -m benchmarks.crashes` prints returns and drawdowns, and writes a report for each crash and book. Those
days are chosen with hindsight, which flatters any breaker, so the whole periods are replayed too.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
from datetime import date, timedelta
from itertools import product
from pathlib import Path
from typing import Any

import duckdb
from rich.console import Console
from rich.progress import track

import quorum
from benchmarks.realdata import REAL_DATA
from tests.browser.browsing import chromium, new_page

NAME = "BTC/USD@crash"
PERIODS = {
    "2017": "bitfinex_btcusd_1m_2017.parquet",
    "2018": "bitfinex_btcusd_1m_2018.parquet",
    "2022-01": "btc-perp_1m_20211231_20220201.csv",
}
DAYS_PER_PERIOD = 2
RULES = {"hold": "buy_and_hold", "trend": "ema_cross"}
LIMITS = {"max_daily_loss_pct": 2.0, "max_rolling_loss_pct": 5.0, "max_move_pct": 10.0}
LAYERS: dict[str, dict[str, Any]] = {"none": {}, "stop": LIMITS, "close": LIMITS | {"actions": {"daily_loss": "close"}}}
PICTURE = Path(__file__).parents[1] / "docs" / "img" / "crash.png"


def worst_days(file: Path) -> list[tuple[date, float]]:
    """Return the days with the deepest fall from open to low, and that fall in percent."""
    with duckdb.connect() as db:
        db.execute("set timezone = 'UTC'")
        bars = db.read_csv(str(file)) if file.suffix == ".csv" else db.read_parquet(str(file))
        at = bars.columns[0]
        days = bars.aggregate(f'"{at}"::date, 100 * (min(low) / arg_min(open, "{at}") - 1) as fall')
        return sorted(days.order("fall").limit(DAYS_PER_PERIOD).fetchall())


def replay(archive: Path, rule: str, layer: str, day: date | None) -> str:
    """Replay the three days around `day`, or the whole archive. Return the return and the deepest drawdown."""
    book = {
        "name": f"{rule}-{layer}",
        "archive": str(archive),
        "mark_every_min": 5 if day else 60,
        "instruments": [{"id": NAME, "lot_size": 0.0001, "tick_size": 0.1, "shortable": False}],
        "features": {"ema_fast": 120, "ema_slow": 480},
        "strategy": {"rule": RULES[rule], "stop_atr": None, "target_atr": None},
        "risk": {"order_pct": 50.0, "max_position_pct": 60.0},
        "breakers": LAYERS[layer],
        "venue": {"taker_bps": 10.0, "slippage_bps": 10.0, "latency_ms": 200, "max_volume_pct": None},
    }
    start, end = (str(day + timedelta(days)) if day else None for days in (-1, 2))
    out = archive.parent / f"{day or archive.name}-{rule}-{layer}"
    metrics = quorum.replay(book, start=start, end=end, out=out, report=bool(day)).metrics
    return f"{metrics['total_return_pct']:+,.1f} ({metrics['max_drawdown_pct']:.1f})"


def photograph(run: Path) -> None:
    """Save the chart of a run's report for the docs."""
    with chromium() as browser:
        page = new_page(browser)
        page.goto((run / "report.html").resolve().as_uri())
        page.locator("time-chart").screenshot(path=PICTURE)


def main() -> None:
    """Print a Markdown table of returns and, in brackets, drawdowns, both in percent."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--data", type=Path, default=REAL_DATA, help="folder whose bars/ has the files of docs/data.md")
    parser.add_argument("--out", type=Path, default=Path("runs/crashes"), help="folder for archives and runs")
    parser.add_argument("--picture", metavar="RUN", help="only photograph this earlier run's chart; needs Chromium")
    arguments = parser.parse_args()
    if arguments.picture:
        photograph(arguments.out / arguments.picture)
        return
    rows: list[tuple[str, Path, date | None]] = []
    for period, name in PERIODS.items():
        file, archive = arguments.data / "bars" / name, arguments.out / period
        if not file.is_file():
            sys.exit(f"{file} is missing; pass the folder of the recorded data as --data")
        command = ["-m", "quorum.cli", "import", "bars", file, "--instrument", NAME, "--into", archive]
        if not archive.is_dir():
            subprocess.run([sys.executable, *command], check=True, stdout=sys.stderr)  # noqa: S603 # our own command
        rows += [(f"{day} ({fall:.0f} %)", archive, day) for day, fall in worst_days(file)]
    rows += [(f"all of {period}", arguments.out / period, None) for period in PERIODS]
    books = list(product(RULES, LAYERS))
    print(f"| day (open to low) | {' | '.join(map(', '.join, books))} |\n|---|{'--:|' * len(books)}")
    for title, archive, day in track(rows, "replaying", console=Console(stderr=True)):
        print(f"| {title} | {' | '.join(replay(archive, *book, day) for book in books)} |", flush=True)


if __name__ == "__main__":
    main()
