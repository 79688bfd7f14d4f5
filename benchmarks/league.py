"""Counts how often the league finds skill that is not there, and how soon it finds skill that is.

    python -m benchmarks.league [--runs 500] [--invented]

Scripted voters call ten stocks each morning, five days ahead, and the league is read after every close. A run takes a
random stretch of five years of real prices, or of invented ones if those are missing. The exit code is 1 if a target is
missed.
"""

import argparse
import sys

import numpy as np
from rich.console import Console
from rich.progress import track
from rich.table import Table

from quorum.reports.league.skill import LEVEL
from tests.support.realdata import REAL_DATA
from tests.support.reports.league_worlds import (
    DAYS,
    WITH_SKILL,
    WITHOUT_SKILL,
    first_findings,
    foretold,
    invented_market,
    real_market,
)

PRICES = REAL_DATA / "text" / "stocknet" / "prices_daily"
LATEST_MEDIAN_DAY = {"right in 65 %": 60, "right in 60 %": 110}
READ_ON = 10, 30
"""Days on which the league's estimate of the wait is noted."""


def main() -> None:
    """Print the share of runs with a false finding, and the median day of a true one."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--runs", type=int, default=500, help="for each row with a target; the others get a fifth")
    parser.add_argument("--invented", action="store_true", help="use invented prices, even if there are real ones")
    options = parser.parse_args()
    is_real = PRICES.is_dir() and not options.invented
    market = real_market(PRICES) if is_real else invented_market(np.random.default_rng(0))
    prices = "real" if is_real else "invented"
    progress = Console(stderr=True)
    missed = []

    table = Table("without skill", f"a finding within {DAYS} days", title=f"{options.runs:,} runs on {prices} prices")
    for name, world in track(WITHOUT_SKILL.items(), "without skill", console=progress, transient=True):
        share = np.isfinite(first_findings(world, market, options.runs)).mean()
        table.add_row(name, f"{share:.1%}")
        if share > LEVEL:
            missed.append(name)
    Console(width=120).print(table)

    table = Table("with skill", "runs", "median day of the finding", *(f"foretold on day {day}" for day in READ_ON))
    for name, world in track(WITH_SKILL.items(), "with skill", console=progress, transient=True):
        runs = options.runs if name in LATEST_MEDIAN_DAY else max(options.runs // 5, 1)
        median = np.median(first_findings(world, market, runs))
        estimates = (np.median(foretold(world, market, runs, day)) for day in READ_ON)
        table.add_row(name, f"{runs:,}", *(f"{day:,.0f}" for day in (median, *estimates)))
        if median > LATEST_MEDIAN_DAY.get(name, np.inf):
            missed.append(name)
    Console(width=120).print(table)

    if missed:
        sys.exit(f"Missed the target: {'; '.join(missed)}")


if __name__ == "__main__":
    main()
