"""Runs that share their indicators write the logs that they would write alone, and compute less."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import nullcontext
from itertools import product
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from quorum.agents.indicators import averages
from quorum.agents.series.evaluate import Interpreter
from quorum.replay.backtest import Backtest, Data
from quorum.research.experiments.sweep import SharedData, book_with
from quorum.runtime import jit
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.book.book import AnalystSettings, Book
from quorum.schemas.book.breakers import BreakerSettings
from quorum.schemas.book.code import Code
from quorum.schemas.events.actions import ActionTaken
from quorum.strategies import compile as compiler
from quorum.strategies import shared_indicators
from quorum.strategies.shared_indicators import SharedIndicators
from tests.replay.market import IDS, START, Market, book_of
from tests.replay.memorylog import MemoryLog
from tests.replay.test_shortcut import BOOK, market
from tests.strategies.rules import STATE, rule_file
from tests.strategies.test_equal import compiling

pytestmark = pytest.mark.slow

MIXED = rule_file(
    """
    if not held.side and fast > slow:
        return Want(LONG, stop=both.a * 0.998, target=both.b * 1.002)
    return FLAT if fast < slow else last
    """,
    'held=position, fast=sma(3), slow=ema(2).every("5m"), both=ends(), gain=sma(2, position.profit_pct),'
    " mood=sma(2, sentiment)",
    STATE + "@indicator\ndef ends(bar, last=State(math.nan), xs=window(4)):\n    return State(min(xs), max(xs))\n",
)
"""Its signals quote every input that is a number."""
PLAIN = book_with(BOOK, {"risk.order_quantity": 1})
CROSS = rule_file("return LONG if fast > slow else FLAT", "fast=sma(2), slow=sma(9)")


def grid(book: Book, code: Code, fasts: tuple[int, ...], slows: tuple[int, ...]) -> Iterator[Book]:
    for fast, slow in product(fasts, slows):
        settings = {"fast.period": float(fast), "slow.period": float(slow)}
        yield replace(book, strategy=replace(book.strategy, rule=code, settings=settings))


def logged(book: Book, data: Data, indicators: SharedIndicators | None = None) -> dict[str, list[bytes]]:
    run = Backtest(book, data, sink=(log := MemoryLog()))
    with indicators.used_by(run.desk) if indicators else nullcontext():
        run.complete()
    return log.lines


@pytest.fixture(autouse=True)
def _compile_only_on_request(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(compiler, "_loops", {})
    monkeypatch.setattr(jit, "pays", lambda *_: False)


@pytest.mark.parametrize(("is_compiled", "room"), [(False, 12_000), (True, 10**6)])
def test_the_logs_are_equal(is_compiled: bool, room: int, monkeypatch: pytest.MonkeyPatch) -> None:
    prices, at = Market(3, minutes=100), START + 30 * NS_PER_MIN
    split = ActionTaken(id="split", key=IDS[0], occurred_at=at, observed_at=at, action="split", per_share=2.0)
    data = Data(list(prices.frames(70)), sorted([*prices.inputs, split], key=lambda each: each.observed_at))
    base = book_of("advisory", analysts=AnalystSettings(), breakers=BreakerSettings())
    books = list(grid(base, MIXED, (2, 3, 5), (2, 3, 4)))
    books += [replace(books[0], text=replace(base.text, window_min=5)), replace(books[0], cash=base.cash / 10**6)]
    books += [replace(books[0], features=replace(base.features, bar_s=300))]
    monkeypatch.setattr(shared_indicators, "MAX_KEPT_BYTES", room)
    alone, indicators = [logged(book, data) for book in books], SharedIndicators(data.inputs)
    assert b"has closed the position" in b"".join(alone[0]["signals"])
    if is_compiled:
        assert compiling(MIXED) == ""
        monkeypatch.delattr(Interpreter, "__call__")
        books = books[3:9]  # the others have graphs of another form
        alone = alone[3:9]
    assert [logged(book, data, indicators) for book in books] == alone
    assert 0 < sum(table.nbytes for table in indicators._kept.values()) <= room


@pytest.mark.parametrize("way", ["outcome", "by_shortcut"])
def test_a_sweep_stops_computing_what_two_runs_have(way: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(averages, "mean_of", means := Mock(wraps=averages.mean_of))
    sources = market(tmp_path, 1)
    *earlier, last = grid(PLAIN, CROSS, (2, 3, 4), (7, 8, 9))
    run = getattr(SharedData(sources, PLAIN), way)
    assert all(run(book, {}).fills for book in earlier)
    expected, computed = SharedData(sources, PLAIN).outcome(last, {}), means.call_count
    assert (run(last, {}), means.call_count) == (expected, computed)
    assert computed


def test_an_average_that_warmed_up_on_more_data_is_another(tmp_path: Path) -> None:
    sources = market(tmp_path, 1)
    late = int(SharedData(sources, PLAIN).frames[0].observed_at[90])
    data, indicators = SharedData(replace(sources, start_ns=late), PLAIN).data, SharedIndicators(())
    count = "@indicator\ndef count(bar, last=0.0, period=1):\n    return last + 1.0\n"
    code = rule_file("return LONG", "fast=count(), slow=sma(2)", count)
    for book in grid(PLAIN, code, (1,), (2, 2, 40)):
        assert logged(book, data, indicators) == logged(book, data)


def test_a_run_that_fails_leaves_nothing_half_written(tmp_path: Path) -> None:
    sources = market(tmp_path, 1)
    code = rule_file("return LONG if fast / (slow - bar.volume) > 0 else FLAT", "fast=sma(2), slow=sma(2, volume)")
    data = SharedData(sources, PLAIN)
    first, failed, again = (data.outcome(book, {}) for book in grid(PLAIN, code, (2,), (3, 1, 3)))
    assert failed.failure
    assert first.fills
    assert again == first
