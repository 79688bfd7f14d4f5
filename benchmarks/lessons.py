"""Judge learned lessons on the trades that followed them, against random rules that refuse as many trades.

`python -m benchmarks.lessons` backtests four strategies on three years of real one-minute bars. No lesson is approved,
so the trades that it would have refused take place and can be counted. The same trades with shuffled returns then show
how often the search finds a lesson in noise, and how often it finds one that was planted.
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from itertools import product
from pathlib import Path
from statistics import fmean
from typing import Any

import numpy as np
import pyarrow.parquet as pq
from msgspec.structs import replace

from benchmarks.realdata import BARS
from quorum.agents.desk import Desk
from quorum.agents.frame import BAR, Floats, Frame
from quorum.agents.memory.conditions import case_of
from quorum.agents.memory.lessons import on_clock_ticked, on_trade_closed
from quorum.agents.memory.search import Case, groups_of, matches, search
from quorum.console import Bar
from quorum.replay.engine import Engine
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.lessons import LessonProposed
from quorum.schemas.events.trades import TradeClosed
from quorum.storage.book.files import build_book
from quorum.strategies.runtime import REPLAY
from tests.simulation.hostile import Observer, RandomModels

NAME = "COIN/USD@bitfinex"
MARKETS = ("btcusd_1m_2017", "btcusd_1m_2018", "ethusd_1m_2018")
STRATEGIES: tuple[dict[str, Any], ...] = (
    {"features": {"ema_fast": 60, "ema_slow": 240}},
    {"features": {"ema_fast": 30, "ema_slow": 120}, "strategy": {"stop_atr": 6, "target_atr": 6}},
    {"strategy": {"rule": "rsi_reversion"}},
    {"strategy": {"rule": "rsi_reversion", "with": {"buy": 25, "leave": 70}, "stop_atr": 8}},
)
DRAWS, PEERS = 10_000, 30
SHUFFLES, SHUFFLED_TRADES = 4, 1_000
PLANTED = "hours=08-12"


def frame_of(market: str) -> Frame:
    """Return a market's bars."""
    table = pq.read_table(BARS / f"bitfinex_{market}.parquet")
    opened = table["ts"].to_numpy().astype("datetime64[ns]").astype(np.int64)
    columns = [table[name].to_numpy() for name in ("open", "high", "low", "close", "volume")]
    values, closed = np.column_stack([*columns, np.full(len(opened), NS_PER_MIN)]), opened + NS_PER_MIN
    return Frame((NAME,), np.full_like(opened, BAR), np.zeros_like(opened), opened, closed, closed, values)


def book_of(**sections: object) -> Book:
    """Return a book with small orders and the usual costs."""
    settings = {
        "name": "lessons",
        "instruments": [{"id": NAME, "lot_size": "0.0001", "shortable": True}],
        "mark_every_min": 1440,
        "risk": {"order_pct": 1},
        "venue": {"maker_bps": 2, "taker_bps": 5, "slippage_bps": 1, "max_volume_pct": None, "latency_ms": 0},
    }
    return build_book(settings | sections, Path("lessons.yaml"))


def backtest(market: str, strategy: dict[str, Any]) -> list[TradeClosed]:
    """Return the trades of a strategy."""
    book, log = book_of(**strategy, lessons={"learn": True, "every_hours": None}), Observer(0)
    list(Engine(Desk(book, REPLAY), SimulatedExchange(book), RandomModels(0), log).run([frame_of(market)], iter(())))
    return [event for event in log.events if isinstance(event, TradeClosed)]


def learned(trades: Sequence[TradeClosed], **settings: float) -> Iterator[LessonProposed]:
    """Yield what the agent proposes in its nightly reviews while these trades close."""
    desk = Desk(book_of(lessons={"learn": True, **settings}))
    for trade in trades:
        while (due := desk.memory.state.lessons.due) <= trade.observed_at:
            tick = ClockTicked(id=str(due), key="lessons", occurred_at=due, observed_at=due)
            yield from (each for each in on_clock_ticked(desk.memory, tick) if isinstance(each, LessonProposed))
        desk.memory.state.history.add(trade)
        on_trade_closed(desk.memory, trade)


def judged(lesson: LessonProposed, cases: Sequence[Case]) -> tuple[Floats, Floats]:
    """Return the returns that a lesson refuses until it expires, and the gains of other rules in the same days.

    Those are the rules that come closest in the number of trades, each scaled to the same number.
    """
    after = [case for case in cases if lesson.observed_at < case.opened_at < lesson.expires_at]
    refused = np.array([case.return_pct for case in after if matches(lesson.conditions, case.conditions)])
    others = [group for conditions, group in groups_of(after).items() if conditions != lesson.conditions]
    peers = sorted(others, key=lambda group: abs(len(group) - len(refused)))[:PEERS]
    return refused, np.array([-len(refused) * fmean([case.return_pct for case in group]) for group in peers] or [0.0])


def real_row(histories: Sequence[list[TradeClosed]], max_p_value: float) -> str:
    """Return what all lessons saved and cost, in percent of one position."""
    random, chance, count, returns = np.random.default_rng(0), np.zeros(DRAWS), 0, [np.zeros(0)]
    for trades in histories:
        cases = [case_of(trade) for trade in trades]
        for lesson in learned(trades, max_p_value=max_p_value):
            refused, gains = judged(lesson, cases)
            chance += random.choice(gains, DRAWS)
            returns.append(refused)
            count += 1
    refused, (low, high) = np.concatenate(returns), np.percentile(chance, (2.5, 97.5))
    saved, cost = -refused[refused < 0].sum(), refused[refused > 0].sum()
    return (
        f"| {max_p_value:g} | {count} | {len(refused):,} | {saved:,.0f} | {cost:,.0f} | {saved - cost:+,.0f} |"
        f" {chance.mean():+,.0f} ({low:+,.0f} to {high:+,.0f}) | {(chance >= saved - cost).mean() * 100:.0f} % |"
    )


def planted_row(histories: Sequence[list[TradeClosed]], deviations: float) -> str:
    """Return how many shuffled histories yield a lesson, if trades under PLANTED lose so much more."""
    random, found, false = np.random.default_rng(0), 0, 0
    for history, _ in product(histories, range(SHUFFLES)):
        trades = history[:SHUFFLED_TRADES]
        returns = random.permutation([trade.return_pct for trade in trades])
        returns -= deviations * returns.std() * np.array([PLANTED in case_of(trade).conditions for trade in trades])
        shuffled = [replace(trade, return_pct=value) for trade, value in zip(trades, returns.tolist(), strict=True)]
        are_true = [deviations > 0 and PLANTED in lesson.conditions for lesson in learned(shuffled)]
        found, false = found + any(are_true), false + (not all(are_true))
    return f"| {deviations:g} | {len(histories) * SHUFFLES} | {found} | {false} |"


def main() -> None:
    """Print two Markdown tables, and the time of one search."""
    if not BARS.is_dir():
        raise SystemExit(f"{BARS}: the real bars are missing, so nothing was measured")
    with Bar() as bar:
        histories = [backtest(*pair) for pair in bar.track([*product(MARKETS, STRATEGIES)], description="backtests")]
        print(f"{len(histories)} backtests, {sum(map(len, histories)):,} trades\n")
        print("| max_p_value | lessons | refused | saved | cost | net | random rules, net (95 %) | random as good |")
        print(f"|{'--:|' * 8}")
        for max_p_value in bar.track((0.01, 0.5), description="real returns"):
            print(real_row(histories, max_p_value))
        print(f"\n| planted loss, standard deviations | histories | found it | found another |\n|{'--:|' * 4}")
        for deviations in bar.track((0.0, 0.5, 1.0), description="shuffled returns"):
            print(planted_row(histories, deviations))
    settings = book_of().lessons
    cases = [case_of(trade) for trade in max(histories, key=len)[-settings.window_trades :]]
    start = time.process_time()
    search(cases, settings, ())
    print(f"\nOne search of {len(cases):,} trades: {(time.process_time() - start) * 1000:.0f} ms of CPU")


if __name__ == "__main__":
    main()
