"""Markets, strategies and observers that give a setting the occasion to act."""

from collections.abc import Sequence
from decimal import Decimal
from typing import Any

import numpy as np
from msgspec.structs import replace

from quorum.market.frame import QUOTE, Frame
from quorum.replay.backtest import Data, backtest
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from quorum.schemas.events.control import Command
from tests.support.replay.market import IDS, START
from tests.support.replay.memorylog import MemoryLog
from tests.support.settings.harness import FRAMES, TEXTS, Observer, logged

BTC, ETH = IDS
(MINUTES,) = FRAMES


def _with_bars_of(minutes: int, ids: tuple[str, ...] = IDS) -> Frame:
    """Return the same prices in longer bars, from Monday, 1 January 2024."""
    opened_at = START + (MINUTES.number - START) * minutes
    closed_at = opened_at + minutes * NS_PER_MIN
    values = MINUTES.values.copy()
    values[:, 5] *= minutes
    return Frame(ids, MINUTES.kind, MINUTES.instrument, opened_at, closed_at, closed_at, values)


def _quoted(bars: Frame) -> Frame:
    """Return each close as a quote with a spread of 10 basis points, just before the end of its bar."""
    close = MINUTES.values[:, 3]
    values = np.zeros_like(MINUTES.values)
    values[:, :4] = np.column_stack([close * 0.9995, close * 1.0005, np.full((len(close), 2), 1e3)])
    at = bars.observed_at - 1_000_000
    return Frame(IDS, np.full_like(MINUTES.kind, QUOTE), MINUTES.instrument, MINUTES.number, at, at, values)


def traded(book: Book, frames: Sequence[Frame] = FRAMES, inputs: Sequence[Event] = TEXTS) -> list[bytes]:
    """Return a backtest's orders, and its fills and payments. A limit that is only logged changes none of these."""
    log = logged(book, frames, inputs)
    return [*log.get("orders", ()), *(line for line in log["journal"] if b"ClockTicked" not in line)]


def on(frame: Frame) -> Observer:
    """Return an observer of the trades in this market."""
    return lambda book: traded(book, [frame], ())


def renamed(*ids: str, minutes: int = 1) -> Observer:
    """Return an observer of the trades in the usual market, whose instruments have these ids."""
    return on(_with_bars_of(minutes, ids))


def rejected(book: Book) -> list[bytes]:
    """Return the orders of a backtest at a venue whose minimum is larger than any of them."""
    strict = replace(book, instruments=tuple(replace(each, min_notional=Decimal(10**9)) for each in book.instruments))
    log = MemoryLog()
    backtest(book, Data(FRAMES), venue=SimulatedExchange(strict), sink=log)
    return log.lines["orders"]


def commanded(kind: type[Command], **fields: Any) -> Observer:
    """Return an observer of the trades if an operator gives a command after half an hour."""
    at = START + 30 * NS_PER_MIN + 1
    command = kind(id="command", key="test", occurred_at=at, observed_at=at, operator="ann", **fields)
    return lambda book: traded(book, FRAMES, [command])


over_days = on(_with_bars_of(60))
"""It needs `HOURLY`, and covers twelve days."""
on_quotes = on(_quoted(MINUTES))
on_quotes_over_days = on(_quoted(_with_bars_of(60)))
delayed = on(Frame(IDS, *MINUTES.columns[:4], MINUTES.observed_at + 5 * NS_PER_S, MINUTES.values))
HOURLY = {"features.bar_s": 3600}


def _strategy(source: str) -> dict[str, object]:
    head = "from quorum import LONG, SHORT, Want, portfolio, rule\nfrom quorum.indicators import across, ema\n"
    return {"strategy.rule": Code.of("mine.py", head + source), "features": {}}


def rule_returning(answer: str) -> dict[str, object]:
    """Return the settings for a rule with this answer, in which `side` follows the trend."""
    body = f"    side = LONG if bar.close > mean else SHORT\n    return {answer}\n"
    return _strategy(f"@rule(reenter=True)\ndef follow(bar, last, mean=ema(20)):\n{body}")


OWN_RULE = rule_returning("side")
PORTFOLIO = _strategy(
    "@portfolio(every='5 bars')\n"
    "def follow(day, gap=across(ema(5) - ema(12))):\n"
    "    return {symbol: 0.5 if value > 0 else -0.5 for symbol, value in gap.items()}\n"
)
