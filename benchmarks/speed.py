"""Time Quorum beside other engines, and print each ratio with its spread: `make bench`.

The exit status is 1 if a peer trades differently, if a case cannot run, or if a backtest makes more calls than
`MOST_CALLS` allows. Times never decide it, because they vary with the machine's load.

benchmarks/README.md describes the cases. `--memory YEARS` instead prints the peak memory of replays over one
year and over so many.
"""

import argparse
import csv
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from functools import cached_property
from math import ceil, isclose
from pathlib import Path
from shutil import rmtree
from statistics import median
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple
from uuid import uuid4

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import yaml
from rich.console import Console
from rich.progress import track

from benchmarks import universe
from benchmarks.markets import IS_REAL, Markets
from benchmarks.universe import HERE, PEERS, QUORUM, Used, measured
from quorum.schemas.book.idle import without_mark
from quorum.schemas.book.parse import with_values
from quorum.schemas.errors import QuorumError
from tests.support.pinned import pinned
from tests.support.replay.calls import FIVE_BREAKERS, MOST_CALLS, calls
from tests.support.s3 import moto_server, new_lake, s3_client

WITH_PANDAS = HERE.parent / ".venv-crosscheck/bin/python"
"""It has both Quorum and pandas."""
EQUITY_TOLERANCE = 0.01
FILLS_SHARE = 0.1
"""By how much the numbers of fills may differ where two engines match stops or limits by different rules."""
EQUITY_SHARE = 0.002
"""By how much a portfolio's final equity may differ, since each engine rounds its orders in its own way."""
LEAST_CORRELATION = 0.99
INSTRUMENT = "BTC/USD@synthetic"
"""The name in the example book. It stands for whichever market a case trades."""
BOOK: dict[str, Any] = pinned(
    {
        "name": "ema",
        "cash": 100_000_000,
        "instruments": [{"id": INSTRUMENT, "lot_size": 1, "tick_size": "0.00000001"}],
        "features": {"ema_fast": 12, "ema_slow": 26},
        "strategy": {"mode": "advisory"},
        "replay": {"allow": ["volume"]},  # the peers fill any size too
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
STOP_PCT = 0.2
ON_TRADES = {"exits.stop_pct": STOP_PCT, "instruments.0.tick_size": "0.01"}
STOPS_BPS, PROFITS_BPS = (",".join(str(step * n) for n in range(1, 11)) for step in (50, 100))
FAST_PERIODS = "--vary=strategy.with.fast.period=5:50:5"
WALK_FORWARD = {
    "books": ["ibm.yaml"],
    "parameters": {"strategy.with.fast.period": "5:50:5", "exits.stop_pct": "4:12:2"},
    "periods": [{"from": "1999-01-01", "to": "2021-03-01"}],
    "validation": {"method": "walk_forward", "train_days": 730, "test_days": 365},
}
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


class Timed(NamedTuple):
    """One round of a case: what Quorum has used, and the seconds of each reference, in the order of its `Row`."""

    ours: Used
    theirs_s: Sequence[float]


class Swept(NamedTuple):
    """What `peers/sweeps.py` has measured, in processor seconds, and the final equity of each setting."""

    whole_command: Used
    ranking_s: float
    equities: list[float]


class Cases:
    """The cases, and the inputs that they share. Each exits with a sentence if it fails."""

    def __init__(self, stack: ExitStack) -> None:
        """Work in a temporary folder."""
        self._stack = stack
        self._folder = Path(stack.enter_context(TemporaryDirectory(prefix="quorum-speed-")))
        self._markets = Markets(self._folder)
        self._out = self._folder / "out"
        self._patch = stack.enter_context(pytest.MonkeyPatch.context())
        self._patch.setenv("QUORUM_TRIAL_LOG", str(self._folder / "trials.sqlite"))

    # Ticks

    def trades(self) -> Timed:
        """Replay two days of SPY's trades."""
        return self._on_trades({})

    def breakers(self) -> Timed:
        """Replay them with five circuit breakers, none of which trips."""
        return self._on_trades({"breakers": BOOK["breakers"] | FIVE_BREAKERS})

    def s3(self) -> Timed:
        """Replay them from a new bucket with an empty cache, and from a folder."""
        book = self._edited(self._markets.trades, ON_TRADES)
        local = self._replay(book)
        log = self._summary["log_sha256"]

        lake = new_lake(self._s3_server, self._patch, self._folder / uuid4().hex)
        client = s3_client(self._s3_server)
        archive = book.with_suffix("")
        for file in filter(Path.is_file, archive.rglob("*")):
            client.upload_file(file, lake.split("/")[2], f"lake/{file.relative_to(archive)}")
        ours = self._replay(book, f"--archive={lake}")
        if self._summary["log_sha256"] != log:
            sys.exit("the replay from S3 has another log than the local one")
        return Timed(ours, [local.seconds])

    def _on_trades(self, changes: dict[str, Any]) -> Timed:
        ours = self._replay(self._edited(self._markets.trades, ON_TRADES | changes))
        theirs = measured(PEERS, HERE / "peers/nautilus_trades.py", self._markets.trades, STOP_PCT)
        check_close("fills", "NautilusTrader", self._summary["metrics"]["fills"], int(theirs.printed[0]), FILLS_SHARE)
        return Timed(ours, [theirs.seconds])

    @cached_property
    def _s3_server(self) -> str:
        """The URL of an S3 double in this process, whose time is not counted."""
        return self._stack.enter_context(moto_server())

    # Bars

    def daily(self) -> Timed:
        """Replay Apple's days from 2012 to 2017."""
        return self._beside("backtesting", self._markets.apple, DAILY)

    def minutes(self) -> Timed:
        """Replay bitcoin's minutes of 2018."""
        return self._beside("backtesting", self._markets.year, {})

    def quiet(self) -> Timed:
        """Replay that year with averages that are a hundred times as long."""
        return self._beside("backtesting", self._markets.year, {}, (1_200, 2_600))

    def month(self) -> Timed:
        """Replay January's minutes. The time for its first hour is taken off on both sides, as the start."""
        timed = []
        for name, minutes in ("month", 31 * 1_440), ("hour", 60):
            bars = self._folder / f"{name}.parquet"
            pq.write_table(pq.read_table(self._markets.year).slice(0, minutes), bars)
            timed.append(self._beside("nautilus", bars, {}))
        month, hour = timed
        return Timed(Used(month.ours.seconds - hour.ours.seconds), [month.theirs_s[0] - hour.theirs_s[0]])

    def voters(self) -> Timed:
        """Replay the example book over that year, with and without its voters."""
        book = self._example("voted", self._markets.year)
        alone = self._replay(book, "--set=strategy.mode=advisory", "--set=analysts.models=[]")
        return Timed(self._replay(book), [alone.seconds])

    def stocks(self) -> Timed:
        """Hold the tenth of the stocks that has risen most."""
        if not (folder := self._folder / "stocks").exists():
            universe.write_market(folder, 500, 20)
        rmtree(folder / "tenth", ignore_errors=True)
        return Timed(universe.replayed(folder, "tenth"), [universe.in_bt(folder, "tenth").seconds])

    def _beside(self, engine: str, bars: Path, changes: dict[str, Any], periods: tuple[int, int] = (12, 26)) -> Timed:
        ours = self._replay(self._edited(bars, changes, PLAIN, periods))
        theirs = measured(PEERS, HERE / "peers/ema_cross.py", engine, bars, *periods)
        check_same(engine, theirs.printed[0], self._summary["metrics"]["fills"], self._summary["end_equity"])
        return Timed(ours, [theirs.seconds])

    # Calls in a notebook

    def notebook(self) -> Timed:
        """Follow a signal over twenty years of SPY."""
        return self._called("notebook", self._markets.spy, ["backtesting"], fills_share=0.0, equity_share=1e-9)

    def function(self) -> Timed:
        """Call a function with two rolling means on 100,000 minutes."""
        return self._called("function", self._markets.summer, ["backtesting"])

    def requote(self) -> Timed:
        """Move a limit order on each of 10,000 minutes."""
        return self._called("requote", self._markets.summer, ["backtesting", "nautilus", "backtrader"])

    def monthly(self) -> Timed:
        """Follow monthly weights on 200 invented stocks for five years."""
        return self._called("monthly", None, ["bt"], equity_share=EQUITY_SHARE)

    def rebalance(self) -> Timed:
        """Follow daily weights on 100 invented stocks for a year."""
        return self._called("rebalance", None, ["bt", "nautilus", "backtrader"], equity_share=EQUITY_SHARE)

    def _called(
        self, case: str, bars: Path | None, peers: list[str], fills_share: float = FILLS_SHARE, equity_share: float = 0
    ) -> Timed:
        def called(python: Path, engine: str) -> list[float]:
            used = measured(python, HERE / "peers/notebook.py", engine, case, bars, self._folder)
            return [*map(float, used.printed[-1].split())]

        ours_s, fills, equity = called(WITH_PANDAS, "quorum")
        theirs_s = []
        for engine in peers:
            seconds, their_fills, their_equity = called(PEERS, engine)
            check_close("fills", engine, fills, their_fills, fills_share)
            if equity_share:
                check_close("final equities", engine, equity, their_equity, equity_share)
            theirs_s.append(seconds)
        return Timed(Used(ours_s), theirs_s)

    # Sweeps

    def sweep_levels(self) -> Timed:
        """Sweep ten stops and ten take-profits over Apple's days."""
        days = self._markets.apple
        varied = f"--vary=strategy.with.stop_bps={STOPS_BPS}", f"--vary=strategy.with.profit_bps={PROFITS_BPS}"
        ours = self._sweep(self._edited(days, DAILY, BRACKET), *varied)
        theirs = measured(PEERS, HERE / "peers/ema_cross.py", "backtesting", days, 12, 26, STOPS_BPS, PROFITS_BPS)
        their_fills = sum(2 * int(line.split()[0]) for line in theirs.printed)
        check_close("fills", "backtesting.py", self._swept_fills(), their_fills, FILLS_SHARE)
        return Timed(ours, [theirs.seconds])

    def sweep_atr(self) -> Timed:
        """Sweep ten fast averages and five stops in ATRs over IBM's days."""
        ours = self._sweep(self._ibm_book, FAST_PERIODS, "--vary=strategy.stop_atr=2:6:1")
        theirs = measured(PEERS, HERE / "peers/atr_sweep.py", self._markets.ibm)
        check_close("fills", "backtesting.py", self._swept_fills(), int(theirs.printed[0]), FILLS_SHARE)
        return Timed(ours, [theirs.seconds])

    def walk_forward(self) -> Timed:
        """Sweep ten fast averages and five stops over those days, in 14 splits and in one piece."""
        period = "--from=1999-01-01", "--to=2021-03-01"
        plain = self._sweep(self._ibm_book, FAST_PERIODS, "--vary=exits.stop_pct=4:12:2", *period)
        (matrix := self._folder / "matrix.yaml").write_bytes(orjson.dumps(WALK_FORWARD))
        return Timed(self._sweep(matrix), [plain.seconds])

    def sweep_signals(self) -> Timed:
        """Sweep 1,000 signals over twenty years of SPY, with the proofs and the significance test."""
        ours, theirs = self._swept_signals("backtesting")
        return Timed(ours.whole_command, [theirs.whole_command.seconds])

    def rank_signals(self) -> Timed:
        """Time that sweep until its ranking is known, in a process that has swept before."""
        ours, theirs = self._swept_signals("vectorbt")
        return Timed(Used(ours.ranking_s), [theirs.ranking_s])

    def rank_portfolios(self) -> Timed:
        """Time 50 portfolios of 100 stocks until their ranking is known. vectorbt sizes its orders at the fill."""
        ours = self._sweep_in("quorum", "portfolios")
        theirs = self._sweep_in("vectorbt", "portfolios")
        correlation = np.corrcoef(ours.equities, theirs.equities)[0, 1]
        if correlation < LEAST_CORRELATION:
            sys.exit(f"the final equities of Quorum and vectorbt correlate by only {correlation:.3f}")
        return Timed(Used(ours.ranking_s), [theirs.ranking_s])

    def _swept_signals(self, engine: str) -> tuple[Swept, Swept]:
        ours = self._sweep_in("quorum", "signals")
        theirs = self._sweep_in(engine, "signals")
        if not np.allclose(ours.equities, theirs.equities, rtol=0, atol=EQUITY_TOLERANCE):
            sys.exit(f"the final equities of a sweep differ from those of {engine}")
        return ours, theirs

    def _sweep_in(self, engine: str, case: str) -> Swept:
        python = WITH_PANDAS if engine == "quorum" else PEERS
        used = measured(python, HERE / "peers/sweeps.py", engine, case, self._markets.spy, self._folder)
        times, equities = (list(map(float, line.split())) for line in used.printed)
        return Swept(used, times[0], equities)

    def _swept_fills(self) -> int:
        fills = [int(row["fills"] or 0) for row in csv.DictReader((self._out / "sweep.csv").read_text().splitlines())]
        if not all(fills):
            sys.exit("a setting of the sweep has not traded")
        return sum(fills)

    # Memory

    def peaks(self, years: int) -> Iterator[str]:
        """Yield a table of the peak memory of `minutes` and `voters`, over the first year and over all."""
        pq.write_table(_repeated(self._markets.year, years), bars := self._folder / "years.parquet")
        yield f"| case | 1 year | {years} years |\n|---|--:|--:|"
        for name, book in (("minutes", self._edited(bars, {})), ("voters", self._example("long", bars))):
            short = self._replay(book, "--to=2019-01-01")
            long = self._replay(book)
            yield f"| {name} | {short.mb:,.0f} MB | {long.mb:,.0f} MB |"

    # Books and runs

    @cached_property
    def _ibm_book(self) -> Path:
        """A book as `quorum new` writes it. Like the peer, it takes the prices without their split."""
        book = self._folder / "ibm.yaml"
        archive = self._folder / "ibm"
        (rule := self._folder / "trend.py").write_text(RULE.format(edit=0, fast=12, slow=100, **PLAIN))
        measured(*QUORUM, "import", "bars", self._markets.ibm, "--instrument=IBM/USD@us", "--into", archive)
        settings = "--set=risk.order_pct=40", "--set=replay.allow=[split]"
        measured(*QUORUM, "new", book, "--rule", rule, "--archive", archive, *settings)
        return book

    def _example(self, name: str, bars: Path) -> Path:
        """Write the example book and its archive. Without tweets, two of its voters would never take a side."""
        book = yaml.safe_load((HERE.parent / "examples/btc.yaml").read_text())
        if not (archive := self._folder / name).exists():
            tweets = self._markets.tweets
            measured(*QUORUM, "import", "bars", bars, "--instrument", INSTRUMENT, "--into", archive)
            measured(*QUORUM, "import", "tweets", tweets, "--source=bitcoin", "--from=2018-01-01", "--into", archive)
        return _written(book, {"breakers.max_drawdown_pct": None, "replay.allow": ["volume"]}, archive)

    def _edited(
        self, data: Path, changes: dict[str, Any], rule: dict[str, str] = PLAIN, periods: tuple[int, int] = (12, 26)
    ) -> Path:
        """Write a book with a rule file that no run has seen, and import its bars or trades if that is not done."""
        (self._folder / "cross.py").write_text(RULE.format(edit=uuid4(), fast=periods[0], slow=periods[1], **rule))
        if not (archive := self._folder / data.stem).exists():
            measured(*QUORUM, "import", data, "--instrument", INSTRUMENT, "--into", archive)
        return _written(BOOK, {"features": {}} | changes | {"strategy.rule": "cross.py"}, archive)

    def _replay(self, book: Path, *options: str) -> Used:
        rmtree(self._out, ignore_errors=True)
        return measured(*QUORUM, "replay", book, "--out", self._out, *options)

    def _sweep(self, book: Path, *options: str) -> Used:
        rmtree(self._out, ignore_errors=True)
        return measured(*QUORUM, "sweep", book, "--out", self._out, "--workers=1", *options)

    @property
    def _summary(self) -> dict[str, Any]:
        return dict(orjson.loads((self._out / "summary.json").read_text()))


class Row(NamedTuple):
    """How a case appears in the table."""

    title: str
    against: Sequence[str] = ("backtesting.py",)


ROWS: dict[Callable[[Cases], Timed], Row] = {
    Cases.trades: Row("700,000 trades, with a stop", ["NautilusTrader"]),
    Cases.breakers: Row("the same with five breakers", ["NautilusTrader"]),
    Cases.s3: Row("the same from S3, cold", ["the local replay"]),
    Cases.daily: Row("five years of days"),
    Cases.quiet: Row("a year of minutes, few trades"),
    Cases.minutes: Row("a year of minutes, many trades"),
    Cases.month: Row("a month of them, without the start", ["NautilusTrader"]),
    Cases.voters: Row("three voters, a year of minutes", ["its rule alone"]),
    Cases.stocks: Row("500 stocks, 20 years, monthly", ["bt"]),
    Cases.notebook: Row("a signal over 20 years of days"),
    Cases.function: Row("a function over 100,000 minutes"),
    Cases.monthly: Row("200 stocks, monthly, from frames", ["bt"]),
    Cases.requote: Row("a limit order moved on every bar", ["backtesting.py", "NautilusTrader", "backtrader"]),
    Cases.rebalance: Row("100 stocks, rebalanced daily", ["bt", "NautilusTrader", "backtrader"]),
    Cases.sweep_levels: Row("100 stops and take-profits"),
    Cases.sweep_atr: Row("50 settings with an ATR stop"),
    Cases.walk_forward: Row("walk-forward, 14 splits", ["the plain sweep"]),
    Cases.sweep_signals: Row("1,000 signals, 20 years of days"),
    Cases.rank_signals: Row("the same, until the ranking", ["vectorbt"]),
    Cases.rank_portfolios: Row("50 portfolios, until the ranking", ["vectorbt"]),
}


def _repeated(year: Path, years: int) -> pa.Table:
    """Return the year's bars so many times. Every other year runs backwards, so that the price never jumps."""
    bars = pq.read_table(year)
    ways = (bars, bars[::-1].rename_columns({"open": "close", "close": "open"}))
    times = bars["ts"].to_numpy()
    parts = (ways[n % 2].set_column(0, "ts", [times + np.timedelta64(365 * n, "D")]) for n in range(years))
    return pa.concat_tables(part.select(bars.column_names) for part in parts)


def _written(book: dict[str, Any], changes: dict[str, Any], archive: Path) -> Path:
    settings = with_values(book, changes | {"archive": archive.name})
    (path := archive.with_suffix(".yaml")).write_bytes(orjson.dumps(without_mark(settings)))
    return path


def check_same(engine: str, printed: str, fills: int, equity: float) -> None:
    """Exit unless a peer has printed Quorum's number of entries and, to the cent, its final equity."""
    their_entries, their_equity = map(float, printed.split())
    if their_entries != ceil(fills / 2) or not abs(their_equity - equity) < EQUITY_TOLERANCE:
        sys.exit(f"entries and equity are {printed} in {engine}, but {ceil(fills / 2)} {equity} in Quorum")


def check_close(what: str, engine: str, ours: float, theirs: float, share: float) -> None:
    """Exit if a figure is 0, or differs from a peer's by more than a share of it."""
    if not (ours and isclose(ours, theirs, rel_tol=share)):
        sys.exit(f"the {what} are {theirs:,g} in {engine}, but {ours:,g} in Quorum")


def lines_of(name: str, row: Row, rounds: Sequence[Timed]) -> Iterator[str]:
    """Yield a case's line for each reference, with the medians of its rounds and the range of their ratios."""
    ours = f"{median(each.ours.seconds for each in rounds):.3g} s"
    if mb := max(each.ours.mb for each in rounds):
        ours += f", {mb:,.0f} MB"
    for n, against in enumerate(row.against):
        ratios = [each.ours.seconds / each.theirs_s[n] for each in rounds]
        theirs = f"{against}, {median(each.theirs_s[n] for each in rounds):.3g} s"
        spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
        yield f"| `{name}` | {row.title} | {ours} | {theirs} | {median(ratios):.2f} | {spread} |"


def run(names: Sequence[str], rounds: int) -> Iterator[str]:
    """Print the table, and yield a sentence for each failure."""
    print(f"Python {sys.version.split()[0]}, {'real' if IS_REAL else 'invented'} markets, rounds: {rounds}\n")
    print("| name | case | Quorum | against | ratio | range |\n|---|---|--:|---|--:|--:|")
    progress = Console(stderr=True)
    with ExitStack() as stack:
        cases = Cases(stack)
        for case, row in ROWS.items():
            if (name := case.__name__) not in names:
                continue
            try:
                shown = track(range(rounds), name, console=progress, transient=True, disable=not progress.is_terminal)
                print(*lines_of(name, row, [case(cases) for _ in shown]), sep="\n", flush=True)
            except (OSError, QuorumError, SystemExit, subprocess.SubprocessError) as error:
                yield f"{name} was not measured: {error}"


def check_calls() -> Iterator[str]:
    """Print the calls of Python functions, which noise cannot move, and yield a sentence for each that is too many."""
    print()
    for name, count in calls().items():
        print(f"calls per {name}: {count:,.2f}, at most {MOST_CALLS[name]:,}")
        if count > MOST_CALLS[name]:
            yield f"a {name} takes {count:,.2f} calls, above its limit of {MOST_CALLS[name]:,}"


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    every = [case.__name__ for case in ROWS]
    parser.add_argument("--only", nargs="+", choices=every, default=every, metavar="NAME", help=", ".join(every))
    parser.add_argument("--rounds", type=int, choices=range(1, 100), default=3, metavar="N", help="default: 3")
    parser.add_argument("--memory", type=int, metavar="YEARS", help="compare peak memory with that of a longer run")
    if not (options := parser.parse_args()).memory:
        sys.exit("\n".join([*run(options.only, options.rounds), *check_calls()]) or 0)
    with ExitStack() as opened:
        print(*Cases(opened).peaks(options.memory), sep="\n")
