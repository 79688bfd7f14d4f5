"""The quiet path leaves the same log and the same state as taking each bar by itself."""

from typing import Any

import msgspec
import numpy as np
import pytest

from quorum.agents.step import on_market_data
from quorum.archive.calendars import stored
from quorum.market.bars import Candle
from quorum.market.calendar import calendar_of
from quorum.schemas.book.hours import TradingHours
from quorum.schemas.codec import encode
from quorum.series.dates import BarMaker, bars_of
from tests.support.replay.calls import MOST_CALLS, calls
from tests.support.replay.market import IDS, Market, engine_of
from tests.support.replay.memorylog import MemoryLog
from tests.support.simulation.harness import backtest_scenario, logged
from tests.support.simulation.outside import Candidates
from tests.support.strategies.rules import rule_book, rule_file

ON_CROSS = "side = LONG if fast > slow else SHORT\nreturn last if side == last else {}"
CASES: dict[str, tuple[str, dict[str, Any]]] = {
    "market": ("side", {}),
    "bracket": ("Want(side, stop_pct=0.4, take_profit_pct=0.6)", {}),
    "lapsing limit": ("Want(side, limit=bar.close * (1 - side * 0.002), bars=7)", {}),
    "time limit": ("Want(side, minutes=11)", {}),
    "trailing": ("Want(side, trail_pct=0.5)", {}),
    "stop in ATRs": ("side", {"strategy": {"stop_atr": 3.0}, "venue": {"latency_ms": 150}}),
}


@pytest.mark.parametrize("case", CASES)
def test_skipping_bars_changes_nothing(case: str, monkeypatch: pytest.MonkeyPatch) -> None:
    answer, settings = CASES[case]
    book = rule_book(rule_file(ON_CROSS.format(answer), "fast=ema(9), slow=sma(30)"), IDS[:1], **settings)
    market = Market(7, minutes=900, instruments=1)
    seen = list[object]()

    def counted(desk: Any, row: Any) -> object:
        seen.append(row)
        return on_market_data(desk, row)

    def replayed() -> tuple[object, list[bytes]]:
        log = MemoryLog()
        engine = engine_of(book, log)
        states = [engine.checkpoint() for _ in engine.run(market.frames(97), market.inputs)]
        assert engine.desk.accounts.fills.booked
        return log.lines, states

    monkeypatch.setattr("quorum.replay.engine.on_market_data", counted)
    skipping = replayed()
    assert len(seen) < 0.7 * len(market.number)
    monkeypatch.setattr("quorum.replay.engine.are_regular_bars", lambda *_: False)
    assert replayed() == skipping


@pytest.mark.slow
@pytest.mark.sample(30)
@pytest.mark.parametrize("seed", range(300))
def test_a_hostile_market_gives_the_same_log_without_the_quiet_path(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    scenario = backtest_scenario(seed)
    quiet = logged(scenario, Candidates(scenario))
    monkeypatch.setattr("quorum.replay.engine.are_regular_bars", lambda *_: False)
    monkeypatch.setattr("quorum.agents.skipping.FEWEST_SKIPPED", len(scenario.frame) + 1)
    assert [*map(encode, logged(scenario, Candidates(scenario)))] == [*map(encode, quiet)]


@pytest.mark.parametrize("name", ["", "XNYS", "XTKS"])
def test_bars_from_columns_equal_those_made_one_by_one(name: str) -> None:
    calendar = calendar_of(msgspec.convert(stored(name), TradingHours)) if name else None
    # A month's end, and summer time.
    starts = 1_708_900_200 + 900 * np.arange(1_600)
    maker = BarMaker(calendar, 900)
    bars = bars_of([calendar], 900, starts, np.zeros_like(starts), np.tile([2.0, 4.0, 1.0, 3.0, 9.0], (len(starts), 1)))
    for bar, start in zip(bars, starts.tolist(), strict=True):
        assert repr(bar) == repr(maker.make(Candle(start, start + 900, 2.0, 4.0, 1.0, 3.0, 9.0), 0))


def test_a_quiet_bar_and_a_trade_stay_within_their_budgets_of_calls() -> None:
    counted = calls()
    assert all(counted[name] <= most for name, most in MOST_CALLS.items()), counted
