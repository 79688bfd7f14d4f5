"""Rebalance a large universe every month, beside bt: `python -m benchmarks.universe --stocks 500 3000`.

The case `all` holds every stock at the same weight, and `tenth` the tenth that has risen most in half a year. Each
figure is that of a whole process, which reads Parquet: `quorum replay` with its full log and its report,
and a script that runs bt. bt trades at a close and Quorum at the next open, so each bar opens at
the close before. bt runs only for the first number of stocks, and needs `make .venv-peers/.ready`.
"""

import argparse
import csv
import os
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

import msgspec
import numpy as np
import orjson
import pyarrow as pa
import pyarrow.parquet as pq

from quorum.archive.calendars import stored
from quorum.archive.layout import SCHEMAS, encoded
from quorum.archive.yearly_files import shared_file
from quorum.market.calendar import calendar_of
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.book.hours import TradingHours
from tests.support.pinned import pinned

HERE = Path(__file__).parent
PEERS = HERE.parent / ".venv-peers/bin/python"
QUORUM = (sys.executable, "-P", "-m", "quorum.cli")
CASES = {"tenth": ("roc(126)", "top(values, len(values) // 10)"), "all": ("close", "values")}
RULE = """\
from quorum import portfolio
from quorum.indicators import across, close, roc
from quorum.portfolios import equal, top

@portfolio(every="month")
def weights(day, values=across({})):
    return equal({})
"""
METER = """\
import resource, subprocess, sys
status = subprocess.call(sys.argv[1:])
used = resource.getrusage(resource.RUSAGE_CHILDREN)
print(used.ru_utime + used.ru_stime, used.ru_maxrss)
sys.exit(status)
"""
BOOK = {
    "name": "universe",
    "archive": "archive",
    "cash": 10**9,
    "periods_per_year": 252,
    "mark_every_min": 1440,
    "instruments": [{"id": "*/USD@us", "lot_size": 1, "tick_size": 0.0001, "min_notional": 0, "calendar": "XNYS"}],
    "features": {"bar_s": 86_400},
    "risk": {
        "order_pct": None,
        "max_position_pct": 100,
        "max_exposure_pct": 200,
        "max_orders_per_day": 10**4,
        "max_price_age_s": 172_800,
    },
    "venue": {
        "latency_ms": 0,
        "slippage_bps": 0,
        "borrow_pct": 0,
        "debit_pct": 0,
        "funding_pct": 0,
        "maker_bps": 0,
        "taker_bps": 0,
    },
}


def write_market(folder: Path, stocks: int, years: int) -> None:
    """Write random walks on the NYSE's days from 2004 on, as `quorum import` stores them and for bt, and the books."""
    days = calendar_of(msgspec.convert(stored("XNYS"), TradingHours)).days
    days = days[days >= np.datetime64("2004", "ns").astype(np.int64)][: 252 * years]
    closes = (100 * np.exp(np.random.default_rng(0).normal(0, 0.015, (len(days), stocks)).cumsum(axis=0))).round(4)
    opens = np.vstack([closes[:1], closes[:-1]])
    symbols = [f"S{n:04}" for n in range(stocks)]
    ends_in = (days + NS_PER_DAY).astype("datetime64[ns]").astype("datetime64[Y]")
    for year in np.unique(ends_in):
        at = days[ends_in == year].repeat(stocks)
        first = opens[ends_in == year]
        last = closes[ends_in == year]
        bars = {"open": first, "high": np.maximum(first, last), "low": np.minimum(first, last), "close": last}
        bars |= {"number": at, "occurred_at": at + NS_PER_DAY, "observed_at": at + NS_PER_DAY}
        bars |= {"volume": np.full(len(at), 1e12), "interval_ns": np.full(len(at), NS_PER_DAY)}
        keys = [f"{each}/USD@us" for each in symbols] * len(first)
        table = pa.table({"key": keys} | {name: each.ravel() for name, each in bars.items()}, SCHEMAS["bars"])
        (part := folder / f"archive/bars/year={year}").mkdir(parents=True)
        (part / shared_file("bars")).write_bytes(encoded(table))
    pq.write_table(pa.table([days.astype("datetime64[ns]"), *closes.T], ["date", *symbols]), folder / "closes.parquet")
    for case, parts in CASES.items():
        (folder / f"{case}.py").write_text(RULE.format(*parts))
        (folder / f"{case}.yaml").write_bytes(orjson.dumps(pinned(BOOK | {"strategy": {"rule": f"{case}.py"}})))


class Used(NamedTuple):
    """A command's processor time with its children, the peak memory of its largest process, and its output."""

    seconds: float
    mb: float = 0.0
    printed: Sequence[str] = ()


def measured(*command: object) -> Used:
    """Run a command, and exit if it fails.

    On Linux, a process inherits the peak of its parent, so a small one stands between.
    """
    words = [*map(str, command)]
    metered = [sys.executable, "-c", METER, *words]
    done = subprocess.run(metered, check=False, capture_output=True, text=True)  # noqa: S603
    if done.returncode:
        sys.exit(f"`{' '.join(words)}` failed: {''.join(done.stderr.splitlines()[-1:])}")
    *printed, last = done.stdout.splitlines()
    seconds, peak = map(float, last.split())
    return Used(seconds, peak / (2**20 if sys.platform == "darwin" else 2**10), printed)


def replayed(folder: Path, case: str) -> Used:
    """Measure `quorum replay`."""
    return measured(*QUORUM, "replay", folder / f"{case}.yaml", "--out", folder / case)


def in_bt(folder: Path, case: str) -> Used:
    """Measure bt. Exit if its fills differ from the replay's."""
    used = measured(PEERS, HERE / "peers/ports_universe.py", folder, case)
    found = pq.read_table(folder / "bt.parquet").to_pylist()
    if other := fills_of(folder / case) ^ {(str(x["date"])[:10], x["symbol"], x["quantity"]) for x in found}:
        sys.exit(f"{len(other):,} fills differ from bt's")
    return used


def fills_of(run: Path) -> set[tuple[str, str, float]]:
    """Return the date, the symbol and the signed quantity of a run's fills."""
    with (run / "trades.csv").open() as file:
        return {
            (
                x["timestamp"][:10],
                x["instrument"].partition("/")[0],
                float(x["quantity"]) * (1 if x["action"] == "BUY" else -1),
            )
            for x in csv.DictReader(file)
        }


def main() -> None:
    """Print a line for each run. Exit with 1 if the fills differ from bt's."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--stocks", type=int, nargs="+", default=[500, 3_000])
    parser.add_argument("--years", type=int, default=20)
    parser.add_argument("--cases", nargs="+", choices=CASES, default=list(CASES))
    arguments = parser.parse_args()
    with TemporaryDirectory(prefix="quorum-universe-") as root:
        os.environ["QUORUM_TRIAL_LOG"] = f"{root}/trials.sqlite"
        for stocks in arguments.stocks:
            write_market(Path(root, str(stocks)), stocks, arguments.years)
        for case in arguments.cases:
            for stocks in arguments.stocks:
                folder = Path(root, str(stocks))
                seconds, mb, _ = replayed(folder, case)
                ours = fills_of(folder / case)
                print(f"{case}, {stocks:,} stocks: Quorum {seconds:.1f} s, {mb:,.0f} MB, {len(ours):,} fills")
                if stocks == arguments.stocks[0]:
                    seconds, mb, _ = in_bt(folder, case)
                    print(f"{case}, {stocks:,} stocks: bt {seconds:.1f} s, {mb:,.0f} MB, the same fills")


if __name__ == "__main__":
    main()
