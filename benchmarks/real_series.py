"""Takes real price files through `import`, `new` and `replay`, and compares the final equity with a plain loop's.

    python -m benchmarks.real_series [--caveats] [NAME ...]

The rule is long with all equity while the close is above its mean of 50 bars, and trades at the next open at no cost.
The mean is that of closes with dividends, and a purchase is cut to the cash there is, except in futures. The loop
shares no code with Quorum, and takes only cash and lot size from the book. The last column shows what whole lots
changed. Exits with 1 if a result is off by more than 0.1 %, or if a file is missing.

38 of the 40 series are within that. The other two are:

- CBA.AX (+6.6 %), which has one new price a month and no volume before 1999. All trades after that are on the same
  days. Where a row only repeats the price on an ex-dividend day, the loop's mean counts the dividend as a rise. Quorum
  is right to wait for a new price. The loop is right about 1994-09-28, when Quorum sells at such a repeated price.
- 600036.SH (+88.8 %), where Quorum is right. It gets the dividends and bonus shares that the file's `pre_close` shows,
  and the loop ignores them. Both count two rights issues as losses, which Quorum says in a caveat.

With `--caveats`, the rule runs with the default costs instead, and the caveats of each series are printed and counted
by kind. Each should be true of its file, and change what a reader believes or does.

It reads the real data, and the clones that `python -m tests.clones` lists.
"""

from __future__ import annotations

import csv
import re
import subprocess
import sys
from collections import Counter
from collections.abc import Callable, Iterable
from functools import partial
from itertools import pairwise
from pathlib import Path
from statistics import fmean
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple
from zipfile import ZipFile

import orjson
import pytest

from benchmarks.exported_files import EXPORTS, Bar, Export
from benchmarks.realdata import REAL_DATA
from tests.clones import recorded

BARS, TOLERANCE_PCT = 50, 0.1
MARGIN = 1.000000001
"""A close that equals the mean is not above it, whatever the order in which floats were added."""
RULE = f"""from quorum import FLAT, LONG, rule
from quorum.indicators import sma


@rule
def wanted(bar, last, mean=sma({BARS})):
    return LONG if bar.close > mean * {MARGIN} else FLAT
"""
NO_COSTS = ("venue.taker_bps=0", "venue.maker_bps=0", "venue.slippage_bps=0")
PRICES = ("open", "high", "low", "close")


class Series(NamedTuple):
    """A file of bars, and how to import it."""

    instrument: str
    read: Callable[[], str]
    since: str = ""
    """First date, if the earlier rows are unusable."""
    path: str = "bars.csv"
    multiplier: float = 1

    @property
    def options(self) -> str:
        """What the import is told."""
        return f"--instrument {self.instrument}" + (self.since and f" --from {self.since}")

    def bars(self) -> list[Bar]:
        """Return the bars for the plain loop."""
        return [Bar(float(x["open"]), float(x["close"])) for x in rows_of(self.read()) if x["date"] >= self.since]


def rows_of(text: str) -> list[dict[str, str]]:
    """Return a CSV file's rows, with the names of the columns in lower case."""
    return [{name.strip("<>").lower(): cell for name, cell in row.items()} for row in csv.DictReader(text.splitlines())]


def csv_of(rows: Iterable[Iterable[object]]) -> str:
    """Return a file of daily bars."""
    return "date,open,high,low,close,volume\n" + "".join(",".join(map(str, row)) + "\n" for row in rows)


def lean_rows(path: str) -> list[list[str]]:
    """Return the rows of one of Lean's daily files, each starting with its date as YYYYMMDD."""
    with ZipFile(REAL_DATA / "lean" / path) as file:
        return [[row[0][:8], *row[1:]] for row in csv.reader(file.read(file.namelist()[0]).decode().splitlines())]


def lean_adjusted(symbol: str) -> str:
    """Return a stock's bars, adjusted for splits and dividends by Lean's factors."""
    factors = list(csv.reader((REAL_DATA / f"lean/equity/usa/factor_files/{symbol}.csv").read_text().splitlines()))
    rows = []
    for date, *prices, volume in lean_rows(f"equity/usa/daily/{symbol}.zip"):
        dividends, splits = next(map(float, row[1:3]) for row in factors if row[0] >= date)
        rows.append([date, *(int(each) / 10_000 * dividends * splits for each in prices), round(int(volume) / splits)])
    return csv_of(rows)


def lean_bids(pair: str) -> str:
    """Return the bars of a currency pair's bids."""
    return csv_of(row[:6] for row in lean_rows(f"forex/oanda/daily/{pair}.zip"))


def yahoo_adjusted(read: Callable[[], str]) -> str:
    """Return Yahoo's bars scaled to their adjusted close, as yfinance does by default."""
    return csv_of(
        [row["date"], *(float(row[x]) * (float(row["adj close"]) / float(row["close"])) for x in PRICES), row["volume"]]
        for row in rows_of(read())
    )


SERIES: dict[str, Series | Export] = {
    **{x: Series(f"{x}@us", partial(lean_adjusted, x.lower())) for x in "AAPL BAC EEM IBM IWM QQQ SPY USO".split()},
    **{
        x[:4].upper(): Series(
            f"{x[:4].upper()}@us", partial(yahoo_adjusted, partial(recorded, "mementum/backtrader", f"datas/{x}.txt"))
        )
        for x in ("nvda-1999-2014", "orcl-1995-2014", "yhoo-1996-2015")
    },
    **{
        x: Series(f"{x}@us", partial(yahoo_adjusted, (REAL_DATA / f"text/stocknet/prices_daily/{x}.csv").read_text))
        for x in ("AMZN", "GE", "INTC")
    },
    "AAPL-1984": Series("AAPL@us", (REAL_DATA / "formats/stooq/aapl.us.txt").read_text),
    **{x: Series(f"{x[:3]}/{x[3:]}@oanda", partial(lean_bids, x.lower())) for x in ("EURUSD", "GBPUSD", "EURGBP")},
    "SHIB": Series("SHIB/USD@file", partial(recorded, "gurpreet-28/shiba-inu", "SHIB-USD.csv"), "2021-04-17"),
    "DOGE": Series("DOGE/USD@file", partial(recorded, "isobelleanna/CFG-Final-Project-Doge", "coin_Dogecoin.csv")),
    **EXPORTS,
}


def with_dividends(bars: list[Bar]) -> list[float]:
    """Return closes whose returns include the dividends, as those of an adjusted close do."""
    factor = 1.0
    closes = [bars[0].close]
    for before, bar in pairwise(bars):
        if bar.dividend:
            factor *= before.close / (before.close - bar.dividend)
        closes.append(bar.close * factor)
    return closes


def plain_loop(bars: list[Bar], cash: float, lot: float, *, is_future: bool) -> float:
    """Return the rule's final equity. `lot` is what one lot gains when the price rises by 1."""
    closes = [bar.close for bar in bars]
    adjusted = with_dividends(bars)
    held = 0.0
    wanted = 0.0
    for now, bar in enumerate(bars[BARS:], BARS):
        is_above = adjusted[now - 1] > fmean(adjusted[now - BARS : now]) * MARGIN
        wanted = (held or wanted or cash / closes[now - 1] // lot * lot) if is_above else 0.0
        cash += held * bar.dividend
        if not bar.is_suspended:
            if wanted and not held and not is_future:  # no loan
                wanted = min(wanted, cash / bar.open // lot * lot)
            cash, held = cash - (wanted - held) * bar.open, wanted
    return cash + held * closes[-1]


def replayed(series: Series | Export, folder: Path, settings: Iterable[str]) -> tuple[dict[str, Any], float]:
    """Return the summary of Quorum's run, and its lot size."""
    name = Path(series.path).name
    (folder / name).write_text(series.read())
    (folder / "rule.py").write_text(RULE)
    for command in (
        ["import", name, *series.options.split()],
        ["new", "book.yaml", "--rule", "rule.py"],
        ["replay", "book.yaml", "--out", "run", "--no-report", *(f"--set={each}" for each in settings)],
    ):
        program = [sys.executable, "-m", "quorum.cli", *command]
        done = subprocess.run(program, cwd=folder, input="", capture_output=True, text=True, check=False)  # noqa: S603
        if done.returncode:
            raise ChildProcessError(done.stderr.strip())
    summary, book = (orjson.loads((folder / "run" / name).read_text()) for name in ("summary.json", "book.json"))
    return summary, float(book["instruments"][0]["lot_size"])


def is_right(name: str) -> bool:
    """Print the row of a series, and return whether it is within the tolerance."""
    series = SERIES[name]
    try:
        with TemporaryDirectory() as folder:
            summary, lot = replayed(series, Path(folder), NO_COSTS)
    except (OSError, pytest.skip.Exception) as error:
        print(f"{name:10} NOT RUN: {error}")
        return False
    cash = summary["start_equity"]
    ours = float(summary["end_equity"])
    bars = series.bars()
    lowest = min(bar.close for bar in bars)
    loop = partial(plain_loop, bars, cash, is_future=series.multiplier > 1)
    right = loop(lot * series.multiplier)
    off_pct = (ours / right - 1) * 100
    lots_pct = (right / loop(1e-9) - 1) * 100
    print(f"{name:10} {len(bars):6,} {lowest:9.3g} {ours:16,.2f} {right:16,.2f} {off_pct:9.4f} {lots_pct:7.3f}")
    return abs(off_pct) <= TOLERANCE_PCT


def kind_of(caveat: str) -> str:
    """Return the first words of a caveat, without its instrument and figures."""
    words = re.sub(r"\(.*?\)|\S+@\S+|\S*\d\S*|\b[A-Z]{3,4}\b|[:,]", "", caveat).split()
    return " ".join(words[:5])


def count_caveats(names: Iterable[str]) -> None:
    """Print the caveats of each series with the default settings, and how many there are of each kind."""
    kinds = Counter[str]()
    for name in names:
        with TemporaryDirectory() as folder:
            summary, _ = replayed(SERIES[name], Path(folder), ())
        for caveat in summary["caveats"]:
            print(f"{name:10} {caveat}")
            kinds[kind_of(caveat)] += 1
    for kind, count in kinds.most_common():
        print(f"{count:4} {kind} ...")
    print(f"{kinds.total():4} caveats")


if __name__ == "__main__":
    if sys.argv[1:2] == ["--caveats"]:
        count_caveats(sys.argv[2:] or SERIES)
        sys.exit()
    print(f"{'':10} {'bars':>6} {'lowest':>9} {'Quorum':>16} {'plain loop':>16} {'off %':>9} {'lots %':>7}")
    verdicts = [is_right(name) for name in sys.argv[1:] or SERIES]
    print(f"{sum(verdicts)} of {len(verdicts)} within {TOLERANCE_PCT} %")
    sys.exit(not all(verdicts))
