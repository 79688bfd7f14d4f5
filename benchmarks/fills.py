"""Replay the same rules on a market's trades and on bars made of them. A difference is a bias of the fills on bars.

`python -m benchmarks.fills` prints bars less trades, in basis points per entry, at the venue's default latency,
slippage and stop overrun. It exits with status 1 if a difference exceeds 1. `--stops` measures the overrun itself.
"""

import argparse
import sys
from collections.abc import Callable
from functools import cache, partial
from itertools import count
from typing import Any, NamedTuple
from zipfile import ZipFile

import numpy as np
import pyarrow.parquet as pq

from benchmarks.driftless import NAME, Profit, Tally
from quorum.market.frame import BAR, TRADE, WIDTH, Floats, Frame, Ints
from quorum.replay.backtest import Data, backtest
from quorum.replay.exchange.costs import usual_overrun_pct
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_MS, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import EquityMarked, PositionChanged
from tests.support.realdata import REAL_DATA
from tests.support.simulation.hostile import START
from tests.support.strategies.rules import rule_book, rule_file

MOST_BPS = 1.0
MINUTES = 2_000
PRICE = 1_000.0
VOLATILITY = 0.001
"""Length, first price and deviation per minute of a walk. That is 72 % a year, as in a lively crypto market."""
SESSION_MS = 34_200_000, 57_600_000
DEPTHS = np.linspace(0.05, 2.0, 40)
"""Distances of the stops of `overrun_pct` from the open, in mean ranges of a bar."""


class Trades(NamedTuple):
    """Times in ns, ascending, and prices."""

    at: Ints
    prices: Floats

    def starts(self, bar_ns: int) -> Ints:
        """Return the index of each bar's first trade."""
        return np.flatnonzero(np.diff(self.at // bar_ns, prepend=-1))

    def frame(self, kind: int) -> Frame:
        """Return the trades themselves, or their bars of a minute."""
        at = self.at
        prices = self.prices
        numbers = np.arange(len(self.at))
        values = np.zeros((len(at), WIDTH))
        values[:, 0] = prices
        values[:, 1] = 1.0
        if kind == BAR:
            first = self.starts(NS_PER_MIN)
            numbers = at[first] // NS_PER_MIN * NS_PER_MIN
            at = numbers + NS_PER_MIN
            values = values[first]
            values[:, 1] = np.maximum.reduceat(prices, first)
            values[:, 2] = np.minimum.reduceat(prices, first)
            values[:, 3] = prices[np.roll(first, -1) - 1]
            values[:, 4:] = (1.0, NS_PER_MIN)
        return Frame((NAME,), np.full(len(at), kind), np.zeros(len(at), np.int64), numbers, at, at, values)


@cache
def spy(seed: int) -> Trades:
    """Return two regular sessions of SPY without the trades flagged as suspicious. Each seed cuts other bars."""
    if seed:
        return Trades(spy(0).at + seed * 67 * NS_PER_S, spy(0).prices)
    times = []
    prices = []
    for day, path in enumerate(sorted((REAL_DATA / "lean/equity/usa/tick/spy").glob("*_trade.zip"))):
        with ZipFile(path) as zipped, zipped.open(zipped.namelist()[0]) as file:
            ms, price, is_suspicious = np.loadtxt(file, np.int64, delimiter=",", usecols=(0, 1, 5)).T
        kept = (SESSION_MS[0] <= ms) & (ms < SESSION_MS[1]) & (is_suspicious == 0)
        times.append(START + day * NS_PER_DAY + ms[kept] * NS_PER_MS)
        prices.append(price[kept] / 10_000)
    return Trades(np.concatenate(times), np.concatenate(prices))


def walk(per_minute: int, seed: int) -> Trades:
    """Return a driftless walk that trades at random times. Unlike those of `driftless`, it jumps over prices."""
    random = np.random.default_rng(seed)
    size = MINUTES * per_minute
    at = START + seed * MINUTES * NS_PER_MIN + np.sort(random.integers(MINUTES * NS_PER_MIN, size=size))
    return Trades(at, np.round(PRICE * (1 + random.normal(0, VOLATILITY / per_minute**0.5, size).cumsum()), 2))


MARKETS: dict[str, Callable[[int], Trades]] = {
    "SPY": spy,
    "walk, 20 trades a minute": partial(walk, 20),
    "walk, 200 trades a minute": partial(walk, 200),
}


def _timed(terms: str) -> str:
    """Return a rule that follows every sixth bar for five bars. `step` is one ATR in its favor."""
    return f"""
        if minute % 6:
            return FLAT if minute % 6 == 5 else last
        side = LONG if bar.close > bar.open else SHORT
        price, step = bar.close, side * width
        return Want(side, {terms})
        """.replace("\n        ", "\n")


def _trailing_on_ticks(atrs: float) -> tuple[str, dict[str, Any]]:
    return _timed(""), {"strategy": {"stop_atr": atrs}, "exits": {"trail_atr": atrs, "follow": "ticks"}}


KINDS: dict[str, tuple[str, dict[str, Any]]] = {
    "trend": ("return LONG if bar.close > mean else SHORT", {}),
    "mean reversion": ("return LONG if bar.close < mean - width / 2 else FLAT if bar.close > mean else last", {}),
    "stop at 0.5 ATR": (_timed("stop=price - step / 2"), {}),
    "stop at 1.5 ATR": (_timed("stop=price - 1.5 * step"), {}),
    "take_profit": (_timed("take_profit=price + step"), {}),
    "stop and take-profit at 1 ATR": (_timed("stop=price - step, take_profit=price + step"), {}),
    "stop and take-profit at 0.5 ATR": (_timed("stop=price - step / 2, take_profit=price + step / 2"), {}),
    "limit entry": (_timed("limit=price - step / 4"), {}),
    "limit, stop and take-profit": (_timed("limit=price - step / 4, stop=price - step, take_profit=price + step"), {}),
    "trailing stop": (_timed(""), {"strategy": {"stop_atr": 1.5}, "exits": {"trail_atr": 1.0}}),
}
"""The rule's body and the book's sections for each kind of rule."""
TRAILING = {f"trailing on ticks at {atrs:g} ATR": _trailing_on_ticks(atrs) for atrs in (0.5, 1.0, 2.0)}
"""Stops that move inside bars. Bars can only estimate these."""


def book_of(name: str, overrun_pct: float | None) -> Book:
    """Return a book that trades one unit without fees."""
    body, sections = (KINDS | TRAILING)[name]
    head = "from quorum.indicators import atr"
    code = rule_file(f"minute = int(bar.time / 60)\n{body}", "mean=sma(5), width=atr(14)", head)
    venue = {"maker_bps": 0, "taker_bps": 0, "max_volume_pct": None, "stop_overrun_pct": overrun_pct, "borrow_pct": 0}
    instrument = {"id": NAME, "lot_size": 1, "tick_size": "0.01"}
    return rule_book(code, [instrument], features={"atr": 14}, risk={"order_quantity": 1}, venue=venue, **sections)


def bias(name: str, market: str, least: int, overrun_pct: float | None = None) -> tuple[Profit, float]:
    """Return bars less trades over at least `least` entries, and the same mean with pessimistic fills."""
    book = book_of(name, overrun_pct)
    differences = list[float]()
    entries = 0
    doubt = 0.0
    for seed in count():
        trades = MARKETS[market](seed)
        coarse = _Filled(book)
        fine = _Filled(book)
        bps = 1e4 / float(trades.prices.mean())
        doubt += bps * backtest(book, Data([trades.frame(BAR)]), sink=coarse).exchange.doubt
        backtest(book, Data([trades.frame(TRADE)]), sink=fine)
        differences += np.diff([bps * (a - b) for a, b in zip(coarse.equities, fine.equities, strict=False)]).tolist()
        if (entries := entries + min(coarse.entries, fine.entries)) >= least:
            break
    mean = sum(differences) / entries
    error = float(np.std(differences)) * len(differences) ** 0.5 / entries
    return Profit(entries, mean, error), mean - doubt / entries


class _Filled(Tally):
    """Counts only the entries that filled."""

    def derived(self, event: Event) -> None:
        if type(event) is PositionChanged:
            self.entries += event.quantity != 0
        elif type(event) is EquityMarked:
            super().derived(event)


def overrun_pct(trades: Trades, bar_ns: int) -> float:
    """Return by how much the trades that trigger stops pass them, in percent of the way to their bars' worst prices."""
    bars = np.split(trades.prices, trades.starts(bar_ns)[1:])
    lost = 0.0
    most = 0.0
    depths = DEPTHS * np.mean([np.ptp(bar) for bar in bars])
    for worst in (np.maximum.accumulate(side * (bar - bar[0])) for bar in bars for side in (1, -1)):
        reached = depths[depths <= worst[-1]]
        lost += (worst[worst.searchsorted(reached)] - reached).sum()
        most += (worst[-1] - reached).sum()
    return 100 * lost / most


def print_overruns() -> None:
    """Print the overrun by market and length of bar, where there are at least five bars."""
    lengths = [seconds * NS_PER_S for seconds in (10, 60, 300, 3600)]
    markets = {name: market(0) for name, market in MARKETS.items()}
    for path in sorted((REAL_DATA / "ticks").glob("*_trades.parquet")):
        markets[path.stem] = Trades(*(each.to_numpy() for each in pq.read_table(path, columns=["trade_ns", "price"])))
    print("| market | 10 s | 1 min | 5 min | 1 h |\n|---|--:|--:|--:|--:|")
    for name, trades in markets.items():
        row = [f"{overrun_pct(trades, ns):.1f}" if np.ptp(trades.at) >= 5 * ns else "" for ns in lengths]
        print(f"| {name} | {' | '.join(row)} |")
    print(f"| the default | {' | '.join(f'{usual_overrun_pct(ns):.1f}' for ns in lengths)} |")


def main() -> None:
    """Print a Markdown table: the difference and its standard error, and in brackets that with pessimistic fills."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--entries", type=int, default=1000, help="least number of entries for each figure")
    parser.add_argument("--overrun", type=float, help="venue.stop_overrun_pct, instead of its default")
    parser.add_argument("--stops", action="store_true", help="measure how far trades overrun stops, in percent")
    parser.add_argument("--trailing", action="store_true", help="measure the stops that trail inside bars instead")
    arguments = parser.parse_args()
    if not REAL_DATA.is_dir():
        sys.exit(f"{REAL_DATA}: not found; set QUORUM_DATA to the folder that benchmarks/README.md describes")
    if arguments.stops:
        print_overruns()
        return
    means: list[float] = []
    print(f"| rule | {' | '.join(MARKETS)} |\n|---|{'--:|' * len(MARKETS)}")
    for name in TRAILING if arguments.trailing else KINDS:
        row = [bias(name, market, arguments.entries, arguments.overrun) for market in MARKETS]
        cells = (f"{each.mean:+.2f} ± {each.error:.2f} ({pessimistic:+.2f})" for each, pessimistic in row)
        print(f"| {name} | {' | '.join(cells)} |", flush=True)
        means += [each.mean for each, _ in row]
    print(
        f"\n{len(means)} figures from {min(means):+.2f} to {max(means):+.2f} bps; their mean is {np.mean(means):+.2f}"
    )
    sys.exit(max(map(abs, means)) > MOST_BPS)


if __name__ == "__main__":
    main()
