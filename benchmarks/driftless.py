"""Trade random rules on driftless walks at no cost. Any profit is then a fault of the simulated exchange.

`python -m benchmarks.driftless` prints the mean profit per entry for each kind of order, data, volume and latency, and
exits with status 1 if one is more than three standard errors above zero. Losses are expected: where the data leaves a
doubt, the exchange decides against the book.
"""

import argparse
import sys
from typing import Any, NamedTuple

import numpy as np

from quorum.market.frame import BAR, TRADE, WIDTH, Frame
from quorum.replay.backtest import Data, backtest
from quorum.schemas.base import NS_PER_MIN, Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from quorum.schemas.events.accounting import EquityMarked
from quorum.schemas.events.decisions import TradeApproved
from tests.support.simulation.hostile import START
from tests.support.simulation.outside import RandomModels
from tests.support.strategies.rules import rule_book, rule_file

NAME = "WALK/USD@x"
PRICE = 100.0
TICK = 0.01
QUANTITY = 100
BARS = 2_000
STEPS = 256
"""Steps of one tick in each bar. They skip no price, so a stop that fills at its trigger is no gift."""
TRADES_PER_BAR = 4
MOST_ERRORS = 3.0
MARKETS = {
    "bars": (BAR, False, 0),
    "bars, 100 ms": (BAR, False, 100),
    "thin bars": (BAR, True, 0),
    "thin bars, 100 ms": (BAR, True, 100),
    "thin bars, 70 s": (BAR, True, 70_000),
    "thin trades, 100 ms": (TRADE, True, 100),
}
"""The kind of row, whether the volume is thin, and the latency."""


def rule(**terms: str) -> Code:
    """Return a rule that draws a side and these terms every four bars. `near` and `far` are random distances."""
    return rule_file(f"""
        minute = int(bar.time / 60) % 1000003
        if minute % 4:
            return FLAT if minute % 4 == 2 and minute % 3 else last
        draw = minute * minute % 1000003 * 7919 % 1000003
        side = LONG if draw % 2 else SHORT
        near, far, price = side * (draw % 11 - 2) / 100, side * (10 + draw % 23) / 100, bar.close
        return Want(side, {", ".join(f"{name}={value}" for name, value in terms.items())})
        """)


STOP = {"stop": "price - far"}
TARGET = {"take_profit": "price + 0.2 * side"}
LIMIT = {"limit": "price - near"}
COLLAR = {"risk": {"collar_last_bps": 100}}
MANAGED = {
    "strategy": {"stop_atr": 3.0},
    "exits": {
        "trail_atr": 1.0,
        "break_even_atr": 0.5,
        "max_hold_min": 3,
    },
}
KINDS: dict[str, tuple[Code, dict[str, Any]]] = {
    "market, stop": (rule(**STOP), {}),
    "market, stop and take-profit": (rule(**STOP, **TARGET), {}),
    "collar, stop": (rule(**STOP), COLLAR),
    "collar, stop and take-profit": (rule(**STOP, **TARGET), COLLAR),
    "limit, stop": (rule(**LIMIT, **STOP), {}),
    "limit, target": (rule(**LIMIT, **TARGET), {}),
    "limit, stop and take-profit": (rule(**LIMIT, **STOP, **TARGET), {}),
    "stop entry, stop and take-profit": (rule(trigger="price + near", stop_pct="0.15", take_profit_pct="0.2"), {}),
    "stop entry with a limit, stop": (rule(trigger="price + near", limit="price + near + side / 50", **STOP), {}),
    **{
        f"style {style}, stop": (rule(**STOP), {"execution": {"style": style, "lifetime_s": 120}})
        for style in ("limit", "post_only")
    },
    "managed exits": (rule(**STOP), MANAGED),
}
"""The rule and the book's sections for each kind of order."""


class Profit(NamedTuple):
    """Mean profit per approved entry and its standard error, in basis points of a full entry at the first price."""

    entries: int
    mean: float
    error: float

    @property
    def errors(self) -> float:
        """The mean in standard errors."""
        return self.mean / self.error


def walk(seed: int, kind: int, *, is_thin: bool) -> Frame:
    """Return a walk as bars or as trades. Every fifth bar opens with a gap. Most rows of a thin market are tiny."""
    random = np.random.default_rng(seed)
    steps = 2 * random.integers(0, 2, (BARS, STEPS)) - 1
    steps[:, 0] = np.rint(random.normal(0, STEPS**0.5, BARS)) * (random.integers(5, size=BARS) == 0)
    prices = np.round(PRICE + TICK * steps.cumsum().reshape(BARS, STEPS), 2)
    count = BARS if kind == BAR else BARS * TRADES_PER_BAR
    is_tiny = (np.arange(count) % 2 == 1) | (random.integers(5, size=count) == 0)  # an entry's first bar always is
    sizes = QUANTITY * np.where(is_thin & is_tiny, 0.5, 1000.0)
    values = np.zeros((count, WIDTH))
    every_ns = BARS * NS_PER_MIN // count
    if kind == BAR:
        values.T[:5] = prices[:, 0], prices.max(axis=1), prices.min(axis=1), prices[:, -1], sizes
        values.T[5] = every_ns
    else:
        values.T[:2] = prices.ravel()[:: STEPS // TRADES_PER_BAR], sizes
    starts = START + (seed * count + np.arange(count)) * every_ns  # the rule draws from the time
    kinds = np.full(count, kind)
    instruments = np.zeros(count, np.int64)
    ends = starts + every_ns
    return Frame((NAME,), kinds, instruments, starts, ends, ends, values)


def book_of(name: str, latency_ms: int) -> Book:
    """Return a book that pays nothing, and whose stops fill at their triggers."""
    code, sections = KINDS[name]
    free = dict.fromkeys(("maker_bps", "taker_bps", "slippage_bps", "stop_overrun_pct", "borrow_pct", "debit_pct"), 0)
    sections = sections | {"risk": {"order_quantity": QUANTITY, **sections.get("risk", {})}}
    instrument = {"id": NAME, "lot_size": 1, "tick_size": str(TICK)}
    return rule_book(code, [instrument], cash=1_000_000, venue={**free, "latency_ms": latency_ms}, **sections)


class Tally:
    """A log that keeps the equity marks and counts the entries."""

    def __init__(self, book: Book) -> None:
        self.equities = [float(book.cash)]
        self.entries = 0

    def journal(self, event: Event) -> None:
        """Ignore an input."""

    def derived(self, event: Event) -> None:
        """Note a mark or an entry."""
        if type(event) is EquityMarked:
            self.equities.append(float(event.equity))
        elif type(event) is TradeApproved:
            self.entries += not event.reduce_only


def profit(orders: str, market: str, seeds: range) -> Profit:
    """Replay a walk per seed. Changes of equity between marks are uncorrelated, which gives the standard error."""
    kind, is_thin, latency_ms = MARKETS[market]
    book = book_of(orders, latency_ms)
    changes = list[float]()
    entries = 0
    for seed in seeds:
        tally = Tally(book)
        backtest(book, Data([walk(seed, kind, is_thin=is_thin)]), RandomModels(0), sink=tally)
        changes += np.diff(tally.equities).tolist()
        entries += tally.entries
    bps = 1e4 / (PRICE * QUANTITY * entries)
    return Profit(entries, sum(changes) * bps, float(np.std(changes)) * len(changes) ** 0.5 * bps)


def main() -> None:
    """Print a Markdown table, with a row for each kind of order and a column for each market."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--walks", type=int, default=5, help=f"walks of {BARS:,} minutes for each figure")
    parser.add_argument("--seed", type=int, default=0, help="seed of the first walk")
    parser.add_argument("--only", choices=KINDS, help="run one kind of order")
    arguments = parser.parse_args()
    seeds = range(arguments.seed, arguments.seed + arguments.walks)
    found = list[Profit]()
    print(f"| orders | {' | '.join(MARKETS)} |\n|---|{'--:|' * len(MARKETS)}")
    for name in [arguments.only] if arguments.only else KINDS:
        row = [profit(name, market, seeds) for market in MARKETS]
        print(f"| {name} | {' | '.join(f'{each.mean:+.2f} ± {each.error:.2f}' for each in row)} |", flush=True)
        found += row
    most = max(each.errors for each in found)
    entries = sum(each.entries for each in found)
    print(f"\n{len(found)} figures from {entries:,} entries; the highest is {most:+.1f} standard errors from zero")
    sys.exit(most > MOST_ERRORS)


if __name__ == "__main__":
    main()
