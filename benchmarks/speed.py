"""Time whole commands beside other engines, and print each ratio: `make bench`.

The exit status is 1 if a ratio is above its limit in `MOST` or a third worse than in `recorded.json`, if a peer trades
differently, if a case cannot run, or if a backtest makes more calls than `MOST_CALLS` allows.

benchmarks/README.md describes the cases. `--memory YEARS` instead prints the peak memory of replays over one
year and over so many.
"""

from __future__ import annotations

import argparse
import csv
import os
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from functools import cached_property
from math import ceil, inf
from pathlib import Path
from shutil import rmtree
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple
from uuid import uuid4

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.parquet as pq
import yaml
from pyarrow.csv import read_csv

from benchmarks import live, paper, universe
from benchmarks.universe import HERE, PEERS, QUORUM, Used, measured
from quorum.replay.synthetic import Scenario, write_archive
from quorum.schemas.book.parse import with_values
from quorum.schemas.errors import QuorumError
from tests.support.pinned import pinned
from tests.support.realdata import BARS, REAL_DATA
from tests.support.replay.calls import MOST_CALLS, calls

RECORDED = HERE / "recorded.json"
WITH_PANDAS = HERE.parent / ".venv-crosscheck/bin/python"
"""It has both Quorum and backtesting.py."""
WORSE = 4 / 3
MOST = {"sweep_levels": 1.0, "notebook": 3.5, "month": 0.75}
"""The most time that a case may take, over that of its peer. benchmarks/README.md lists the limits not yet reached."""
SHORT_RUNS = 5
"""Of a command that takes about a second, the fastest of so many runs counts."""
EQUITY_TOLERANCE = 0.01
LEAST_CORRELATION = 0.99
YEAR = BARS / "bitfinex_btcusd_1m_2018.parquet"
TWEETS = REAL_DATA / "text/tweets_account_bitcoin.jsonl.gz"
SPY = (REAL_DATA / "lean/equity/usa/daily/spy.zip").absolute()
INSTRUMENT = "BTC/USD@synthetic"
"""The name in the example book. All bars here are real, except beside the ticks."""
BOOK: dict[str, Any] = pinned(
    {
        "name": "ema",
        "cash": 100_000_000,
        "instruments": [{"id": INSTRUMENT, "lot_size": 1, "tick_size": "0.00000001"}],
        "features": {"ema_fast": 12, "ema_slow": 26},
        "strategy": {"mode": "advisory"},
        "risk": {"order_quantity": 1, "max_price_age_s": 604_800},
        "venue": {
            "taker_bps": 10,
            "slippage_bps": 0,
            "borrow_pct": 0,
            "debit_pct": 0,
            "latency_ms": 0,
            "max_volume_pct": None,
        },
    }
)
DAILY = {"features.bar_s": 86_400, "mark_every_min": 1_440}
HOURS = 17_520
TICK_DAYS = 31
STOPS_BPS, PROFITS_BPS = (",".join(str(step * n) for n in range(1, 11)) for step in (50, 100))
RULE = """\
# Edit {edit}
from quorum import LONG, SHORT, Want, rule
from quorum.indicators import ema


@rule(reenter=False)
def cross(bar, last, fast=ema({fast}), slow=ema({slow}){parameters}):
    if fast > slow and last <= 0:
        return {long}
    if fast < slow and last >= 0:
        return {short}
    return {otherwise}
"""
PLAIN = {"parameters": "", "long": "LONG", "short": "SHORT", "otherwise": "last"}
BRACKET = PLAIN | {
    "parameters": ", stop_bps=50, profit_bps=100",
    "long": "Want(LONG, stop=bar.close * (1 - stop_bps / 1e4), take_profit=bar.close * (1 + profit_bps / 1e4))",
    "short": "Want(SHORT, stop=bar.close * (1 + stop_bps / 1e4), take_profit=bar.close * (1 - profit_bps / 1e4))",
}
MOVING_STOP = PLAIN | dict.fromkeys(
    ("long", "short", "otherwise"), "Want(LONG, stop=slow * 0.95) if fast > slow else Want(SHORT, stop=slow * 1.05)"
)


class Timed(NamedTuple):
    """The times of a case."""

    ours: Used
    theirs_s: float
    beside: str = ""


class Swept(NamedTuple):
    """What `peers/sweeps.py` has measured, in processor seconds, and the final equity of each setting."""

    whole_command: Used
    ranking_s: float
    whole_s: float
    equities: list[float]


class Cases:
    """The cases, and the inputs that they share. Each exits with a sentence if it fails."""

    def __init__(self, stack: ExitStack, *, has_all_peers: bool = True) -> None:
        """Work in a temporary folder."""
        self._has_all_peers = has_all_peers
        self._stack = stack
        self._folder = Path(stack.enter_context(TemporaryDirectory(prefix="quorum-speed-")))
        self._out = self._folder / "out"
        os.environ["QUORUM_TRIAL_LOG"] = str(self._folder / "trials.sqlite")

    def daily(self) -> Timed:
        """Replay Apple's days from 2012 to 2017."""
        ours, theirs_s = self._fastest("backtesting", self._days, DAILY)
        return Timed(ours, theirs_s, self._beside(self._days))

    def notebook(self) -> Timed:
        """Follow new signals over twenty years of SPY in a process that has done so before. The median counts."""
        calls = np.loadtxt(measured(WITH_PANDAS, HERE / "peers/notebook.py", SPY, self._folder).printed)
        for _, fills, equity, _, entries, their_equity in calls:
            check_same("backtesting", f"{entries} {their_equity}", fills, equity)
        ours_s, _, _, theirs_s, _, _ = np.median(calls, axis=0).tolist()
        return Timed(Used(ours_s), theirs_s)

    def minutes(self) -> Timed:
        """Replay bitcoin's minutes of 2018."""
        return Timed(self._replay(self._edited(YEAR, {})), self._peer("backtesting", YEAR), self._beside(YEAR))

    def brackets(self) -> Timed:
        """Replay that year with a stop and a take-profit. The peer's stops never slip, so its equity differs."""
        ours = self._replay(self._edited(YEAR, {}, BRACKET))
        theirs = _in_peer("backtesting", YEAR, 12, 26, 50, 100)
        check_same("backtesting", theirs.printed[0], _summary(self._out)["metrics"]["fills"], None)
        return Timed(ours, theirs.seconds)

    def quiet(self) -> Timed:
        """Replay that year with averages that are a hundred times as long."""
        periods = 1_200, 2_600
        return Timed(self._replay(self._edited(YEAR, {}, PLAIN, periods)), self._peer("backtesting", YEAR, periods))

    def ten(self) -> Timed:
        """Replay ten stretches of that year as the hours of ten instruments. The peer takes one after the other."""
        year = pq.read_table(YEAR)
        archive = self._folder / "hours"
        times = np.datetime64("2018", "ns") + np.arange(HOURS) * np.timedelta64(1, "h")
        files = {f"C{n}/USD@synthetic": self._folder / f"C{n}.parquet" for n in range(10)}
        for n, (name, file) in enumerate(files.items()):
            pq.write_table(year.slice(n * HOURS, HOURS).set_column(0, "ts", [times]), file)
            measured(*QUORUM, "import", "bars", file, "--instrument", name, "--into", archive)
        instruments = [BOOK["instruments"][0] | {"id": name} for name in files]
        ours = self._replay(self._edited(archive, {"instruments": instruments, "features.bar_s": 3_600}))
        theirs = _in_peer("backtesting", ",".join(map(str, files.values())), 12, 26)
        entries, equity = np.loadtxt(theirs.printed).sum(axis=0) - (0, (len(files) - 1) * BOOK["cash"])
        summary = _summary(self._out)  # each instrument ends with an entry that has no exit
        check_same(
            "backtesting", f"{entries} {equity}", summary["metrics"]["fills"] + len(files), summary["end_equity"]
        )
        return Timed(ours, theirs.seconds)

    def sweep_levels(self) -> Timed:
        """Sweep ten stops and ten take-profits over Apple's days."""
        varied = f"--vary=strategy.with.stop_bps={STOPS_BPS}", f"--vary=strategy.with.profit_bps={PROFITS_BPS}"
        ours = self._sweep(self._edited(self._days, DAILY, BRACKET), *varied)
        theirs = _in_peer("backtesting", self._days, 12, 26, STOPS_BPS, PROFITS_BPS)
        return Timed(ours, theirs.seconds, self._entries(theirs))

    def sweep_minutes(self) -> Timed:
        """Sweep two stops and two take-profits over the year of minutes. So few settings are not screened."""
        varied = "--vary=strategy.with.stop_bps=50,100", "--vary=strategy.with.profit_bps=100,200"
        ours = self._sweep(self._edited(YEAR, {}, BRACKET), *varied)
        theirs = _in_peer("backtesting", YEAR, 12, 26, "50,100", "100,200")
        return Timed(ours, theirs.seconds, self._entries(theirs))

    def moving_stop(self) -> Timed:
        """Replay the first month of that year, with and without a stop that moves at every bar."""
        ours, plain = (self._replay(self._edited(YEAR, {}, rule), "--to=2018-02-01") for rule in (MOVING_STOP, PLAIN))
        return Timed(ours, plain.seconds)

    def ticks(self) -> Timed:
        """Replay an invented market from its bars, and from its trades and quotes."""
        for name in ("bars", "ticks"):
            write_archive(self._folder / name, Scenario(days=TICK_DAYS, seed=0, ticks=name == "ticks"))
        bars, ticks = (self._replay(self._edited(self._folder / name, {})) for name in ("bars", "ticks"))
        return Timed(ticks, bars.seconds, f"{_summary(self._out)['run']['market_events']:,} ticks")

    def voters(self) -> Timed:
        """Replay the example book over that year, with and without its voters."""
        book = self._example("voted")
        alone = self._replay(book, "--set=strategy.mode=advisory", "--set=analysts.models=[]")
        return Timed(self._replay(book), alone.seconds)

    def sweep_signals(self) -> Timed:
        """Sweep 1,000 signals over twenty years of SPY, with the proofs and the significance test."""
        ours = self._swept_signals
        theirs = self._sweep_in("backtesting", "signals")
        _check_equities("backtesting", ours, theirs)
        return Timed(ours.whole_command, theirs.whole_command.seconds)

    def rank_signals(self) -> Timed:
        """Time that sweep until its ranking is known, in a process that has swept before."""
        theirs = self._sweep_in("vectorbt", "signals")
        _check_equities("vectorbt", self._swept_signals, theirs)
        return Timed(Used(self._swept_signals.ranking_s), theirs.ranking_s)

    def rank_portfolios(self) -> Timed:
        """Time 50 portfolios of 100 stocks until their ranking is known. vectorbt sizes its orders at the fill."""
        ours = self._sweep_in("quorum", "portfolios")
        theirs = self._sweep_in("vectorbt", "portfolios")
        correlation = np.corrcoef(ours.equities, theirs.equities)[0, 1]
        if correlation < LEAST_CORRELATION:
            sys.exit(f"the final equities of Quorum and vectorbt correlate by only {correlation:.3f}")
        return Timed(Used(ours.ranking_s), theirs.ranking_s, f"with proofs {ours.whole_s:.3g} s")

    @cached_property
    def _swept_signals(self) -> Swept:
        return self._sweep_in("quorum", "signals")

    def _sweep_in(self, engine: str, case: str) -> Swept:
        python = WITH_PANDAS if engine == "quorum" else PEERS
        used = measured(python, HERE / "peers/sweeps.py", engine, case, SPY, self._folder)
        times, equities = (list(map(float, line.split())) for line in used.printed)
        return Swept(used, times[0], times[1], equities)

    def month(self) -> Timed:
        """Replay January's minutes. The time for its first hour is taken off on both sides, as the start."""
        year = pq.read_table(YEAR)
        seconds = []
        for name, minutes in ("month", 31 * 1_440), ("hour", 60):
            bars = self._folder / f"{name}.parquet"
            pq.write_table(year.slice(0, minutes), bars)
            ours, theirs_s = self._fastest("nautilus", bars, {})
            seconds.append((ours.seconds, theirs_s))
        ours_s, theirs_s = np.subtract(seconds[0], seconds[1])
        return Timed(Used(ours_s), theirs_s)

    def stocks(self) -> Timed:
        """Hold the tenth of the stocks that has risen most.

        Zipline is stopped at a third more than bt's time, so its fills are also compared on a smaller market.
        """
        small = self._folder / "few"
        universe.write_market(small, 50, 2)
        folder = self._folder / "stocks"
        universe.write_market(folder, 500, 20)
        universe.replayed(small, "tenth")
        measured(PEERS, "-c", "import bt")
        ours = universe.replayed(folder, "tenth")
        bt = universe.in_bt(folder, "tenth")
        for market, limit_s in ((small, 0), (folder, ceil(WORSE * bt.seconds))):
            measured(*(zipline := (PEERS, HERE / "peers/zipline_universe.py", market)), "ingest")
            if (other := measured(*zipline, "run", limit_s=limit_s)).printed:
                universe.check_fills(market, "tenth", "zipline")
        beside = f"bt {bt.seconds:.3g} s, zipline {'' if other.printed else 'stopped at '}{other.seconds:.3g} s"
        return Timed(ours, (min(bt, other) if other.printed else bt).seconds, beside)

    def latency(self) -> Timed:
        """Measure wall time from a tick to its order on Kafka."""
        return self._beside_bare_steps(live.tick_to_order(self._broker))

    def embedded(self) -> Timed:
        """Measure the same on the embedded log."""
        return self._beside_bare_steps([ms / 1e3 for ms in paper.tick_to_order(self._folder)])

    def _beside_bare_steps(self, delays_s: Sequence[float]) -> Timed:
        median, p99 = np.percentile(delays_s, [50, 99])
        bare_median, bare_p99 = np.percentile(live.tick_to_order(self._broker, root=None), [50, 99])
        return Timed(Used(float(p99)), float(bare_p99), f"medians {median:.3g} s and {bare_median:.3g} s")

    def peaks(self, years: int) -> Iterator[str]:
        """Yield a table of the peak memory of `minutes` and `voters`, over the first year and over all."""
        pq.write_table(_repeated(years), bars := self._folder / "years.parquet")
        yield f"| case | 1 year | {years} years |\n|---|--:|--:|"
        for name, book in (("minutes", self._book(bars, {})), ("voters", self._example("long", bars))):
            short = self._replay(book, "--to=2019-01-01")
            long = self._replay(book)
            yield f"| {name} | {short.mb:,.0f} MB | {long.mb:,.0f} MB |"

    @cached_property
    def _broker(self) -> str:
        return self._stack.enter_context(live.warm_broker())

    @cached_property
    def _days(self) -> Path:
        table = read_csv(REAL_DATA / "text/stocknet/prices_daily/AAPL.csv").drop_columns("Adj Close")
        pq.write_table(table.rename_columns(pq.read_schema(YEAR).names), path := self._folder / "days.parquet")
        return path

    def _example(self, name: str, bars: Path = YEAR) -> Path:
        """Write the example book and its archive. Without tweets, two of its voters would never take a side."""
        book = yaml.safe_load((HERE.parent / "examples/btc.yaml").read_text())
        archive = self._folder / name
        measured(*QUORUM, "import", "bars", bars, "--instrument", INSTRUMENT, "--into", archive)
        measured(*QUORUM, "import", "tweets", TWEETS, "--source=bitcoin", "--from=2018-01-01", "--into", archive)
        return _written(book, {"breakers.max_drawdown_pct": None}, archive)

    def _book(self, bars: Path, changes: dict[str, Any]) -> Path:
        if not (archive := self._folder / bars.stem).exists():
            measured(*QUORUM, "import", "bars", bars, "--instrument", INSTRUMENT, "--into", archive)
        return _written(BOOK, changes, archive)

    def _edited(
        self, bars: Path, changes: dict[str, Any], rule: dict[str, str] = PLAIN, periods: tuple[int, int] = (12, 26)
    ) -> Path:
        """Write a book with a rule file that no run has seen."""
        (self._folder / "cross.py").write_text(RULE.format(edit=uuid4(), fast=periods[0], slow=periods[1], **rule))
        return self._book(bars, changes | {"strategy.rule": "cross.py"})

    def _replay(self, book: Path, *options: str) -> Used:
        rmtree(self._out, ignore_errors=True)
        return measured(*QUORUM, "replay", book, "--out", self._out, *options)

    def _sweep(self, book: Path, *options: str) -> Used:
        rmtree(self._out, ignore_errors=True)
        return measured(*QUORUM, "sweep", book, "--out", self._out, *options)

    def _swept(self) -> list[dict[str, str]]:
        rows = [*csv.DictReader((self._out / "sweep.csv").read_text().splitlines())]
        if not all(int(row["fills"] or 0) for row in rows):
            sys.exit("a setting of the sweep has not traded")
        return rows

    def _entries(self, theirs: Used) -> str:
        """Return the entries of both sweeps. Quorum drops one if the market opens beyond its stop or take-profit."""
        ours = sum(ceil(int(row["fills"]) / 2) for row in self._swept())
        return f"{ours:,} entries against {sum(int(line.split()[0]) for line in theirs.printed):,}"

    def _peer(self, engine: str, bars: Path, periods: tuple[int, int] = (12, 26)) -> float:
        """Return a peer's time for the book that was replayed last."""
        used = _in_peer(engine, bars, *periods)
        ours = _summary(self._out)
        check_same(engine, used.printed[0], ours["metrics"]["fills"], ours["end_equity"])
        return used.seconds

    def _fastest(self, engine: str, bars: Path, changes: dict[str, Any]) -> tuple[Used, float]:
        """Return Quorum's fastest run and a peer's. They take turns, so that a slow spell of the machine hits both."""
        ours = []
        theirs_s = []
        for _ in range(SHORT_RUNS):
            ours.append(self._replay(self._edited(bars, changes)))
            theirs_s.append(self._peer(engine, bars))
        return min(ours), min(theirs_s)

    def _beside(self, bars: Path) -> str:
        if not self._has_all_peers:
            return ""
        _in_peer("vectorbt", self._days, 12, 26)  # compiles
        names = {"NautilusTrader": "nautilus", "vectorbt": "vectorbt"}
        return ", ".join(f"{name} {self._peer(engine, bars):.3g} s" for name, engine in names.items())


ROWS: dict[Callable[[Cases], Timed], tuple[str, str]] = {
    Cases.daily: ("five years of daily bars", "backtesting.py"),
    Cases.notebook: ("20 years of days, in a running notebook", "backtesting.py"),
    Cases.minutes: ("a year of minutes, 17,836 trades", "backtesting.py"),
    Cases.month: ("a month of them, without the start", "NautilusTrader"),
    Cases.brackets: ("that year with stop and take-profit", "backtesting.py"),
    Cases.quiet: ("the same year, 153 trades", "backtesting.py"),
    Cases.ten: ("ten instruments, two years of hours", "backtesting.py"),
    Cases.sweep_levels: ("100 stops and take-profits, days", "backtesting.py"),
    Cases.sweep_signals: ("1,000 signals, 20 years of days", "backtesting.py"),
    Cases.rank_signals: ("the same, until the ranking", "vectorbt, warm"),
    Cases.rank_portfolios: ("50 portfolios, until the ranking", "vectorbt, warm"),
    Cases.sweep_minutes: ("4 stops and take-profits, a year of minutes", "backtesting.py"),
    Cases.moving_stop: ("a stop that moves every minute, a month", "no stop"),
    Cases.ticks: ("a month of ticks", "its bars"),
    Cases.voters: ("three voters, a year of minutes", "its rule alone"),
    Cases.stocks: ("500 stocks, 20 years, monthly", "bt or zipline"),
    Cases.latency: ("Kafka, tick to order, p99", "two bare steps"),
    Cases.embedded: ("embedded log, tick to order, p99", "two bare steps"),
}
"""Each case with its title and what it is compared with."""


def _in_peer(engine: str, bars: Path | str, *settings: object) -> Used:
    return measured(PEERS, HERE / "peers/ema_cross.py", engine, bars, *settings)


def _check_equities(engine: str, ours: Swept, theirs: Swept) -> None:
    if not np.allclose(ours.equities, theirs.equities, rtol=0, atol=EQUITY_TOLERANCE):
        sys.exit(f"the final equities of a sweep differ from those of {engine}")


def _repeated(years: int) -> pa.Table:
    """Return the year's bars so many times. Every other year runs backwards, so that the price never jumps."""
    bars = pq.read_table(YEAR)
    ways = (bars, bars[::-1].rename_columns({"open": "close", "close": "open"}))
    times = bars["ts"].to_numpy()
    parts = (ways[n % 2].set_column(0, "ts", [times + np.timedelta64(365 * n, "D")]) for n in range(years))
    return pa.concat_tables(part.select(bars.column_names) for part in parts)


def _written(book: dict[str, Any], changes: dict[str, Any], archive: Path) -> Path:
    (path := archive.with_suffix(".yaml")).write_bytes(
        orjson.dumps(with_values(book, changes | {"archive": archive.name}))
    )
    return path


def _summary(run: Path) -> dict[str, Any]:
    return dict(orjson.loads((run / "summary.json").read_text()))


def check_same(engine: str, printed: str, fills: int, equity: float | None) -> None:
    """Exit unless a peer has printed Quorum's number of entries and, to the cent, any final equity."""
    their_entries, their_equity = map(float, printed.split())
    if their_entries != ceil(fills / 2) or not (equity is None or abs(their_equity - equity) < EQUITY_TOLERANCE):
        sys.exit(f"entries and equity are {printed} in {engine}, but {ceil(fills / 2)} {equity} in Quorum")


def run(names: Sequence[str], *, has_all_peers: bool = True) -> Iterator[str]:
    """Print the table, and yield a sentence for each failure."""
    recorded = orjson.loads(RECORDED.read_text())
    print("| case | Quorum | against | ratio | beside |\n|---|--:|---|--:|---|")
    with ExitStack() as stack:
        cases = Cases(stack, has_all_peers=has_all_peers)
        for case, (title, against) in ROWS.items():
            if (name := case.__name__) not in names:
                continue
            try:
                ours, theirs_s, beside = case(cases)
            except (OSError, QuorumError, SystemExit, subprocess.SubprocessError) as error:
                yield f"{name} was not measured: {error}"
                continue
            ratio = ours.seconds / theirs_s
            own = f"{ours.seconds:.3g} s" + f", {ours.mb:,.0f} MB" * bool(ours.mb)
            print(f"| {title} | {own} | {against}, {theirs_s:.3g} s | {ratio:.2f} | {beside} |", flush=True)
            if ratio > MOST.get(name, inf):
                yield f"{name} has a ratio of {ratio:.2f}, above its limit of {MOST[name]}"
            elif ratio > WORSE * recorded.get(name, inf):
                yield f"{name} has a ratio of {ratio:.2f}, a third worse than the recorded {recorded[name]}"


def check_calls() -> Iterator[str]:
    """Print the calls of Python functions, which noise cannot move, and yield a sentence for each that is too many."""
    for name, count in calls().items():
        print(f"calls per {name}: {count:,.1f}, at most {MOST_CALLS[name]:,}")
        if count > MOST_CALLS[name]:
            yield f"a {name} takes {count:,.1f} calls, above its limit of {MOST_CALLS[name]:,}"


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    every = [case.__name__ for case in ROWS]
    parser.add_argument("--only", nargs="+", choices=every, default=every, help="cases to measure")
    parser.add_argument("--brief", action="store_true", help="leave out NautilusTrader and vectorbt")
    parser.add_argument("--memory", type=int, metavar="YEARS", help="compare peak memory with that of a longer run")
    if not (options := parser.parse_args()).memory:
        sys.exit("\n".join([*run(options.only, has_all_peers=not options.brief), *check_calls()]) or 0)
    with ExitStack() as opened:
        print(*Cases(opened).peaks(options.memory), sep="\n")
