"""Every indicator and rule that comes with Quorum is documented, works, and compiles to the same bits."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from benchmarks.pictures import drawn
from quorum import indicators as ta
from quorum.agents.common.frame import Floats
from quorum.agents.desk import Desk
from quorum.agents.series import bars as b
from quorum.agents.series.define import Definition
from quorum.agents.series.evaluate import BAR, SHOWN, WANTED, Interpreter, Runtime
from quorum.agents.series.graph import rule_graph, settings_of, table_graph, with_settings
from quorum.agents.series.loading import rule_in
from quorum.replay.cassette.gateway import ReplayGateway
from quorum.replay.cassette.recorded import RecordedVerdicts
from quorum.replay.engine import Engine
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.schemas.book.code import Code
from quorum.schemas.book.parse import parse_book
from quorum.strategies.compile import Compiled
from quorum.strategies.library import library
from quorum.strategies.load import load
from tests.agents.indicators.charts import chart
from tests.replay.market import IDS, Market
from tests.replay.memorylog import MemoryLog

DOCS = (Path(__file__).parents[2] / "docs/indicators.md").read_text("utf-8")
DEFINED = {name: each for name in ta.__all__ if isinstance(each := getattr(ta, name), Definition)}
REQUIRED = {"period": 5, "of": ta.change(), "to": ta.volume}


def example(name: str) -> Any:
    """Return an indicator as a series of single numbers: itself, or the first field that its summary names."""
    definition = DEFINED[name]
    series = definition(**{each: REQUIRED[each] for each in definition.parameters if each not in definition.defaults})
    field = re.match(r".*: `(\w+)`", str(definition.function.__doc__))
    return getattr(series, field[1]) if field else series


EXAMPLES = {name: example(name) for name in DEFINED if name not in ("across", "series", "window")}


def in_step(*charts: Floats) -> Floats:
    bars = np.zeros((len(charts[0]), len(charts), b.WIDTH))
    for k, each in enumerate(charts):
        bars[:, k, : b.TIME + 1], bars[:, k, b.INSTRUMENT], bars[:, k, b.STEP] = each, k, np.arange(len(each))
    return bars.reshape(-1, b.WIDTH)


def wanted(name: str, settings: dict[str, float], *charts: Floats, bar_s: int = 60) -> list[float]:
    """Return the position that a rule wants in the first instrument after each bar."""
    code = library()[name]
    graph = rule_graph(rule_in(code, load(code)), settings, IDS[: len(charts)], bar_s)
    results = Interpreter(graph)(in_step(*charts), graph.initial())
    assert not results.failure
    positions = np.zeros(len(charts[0]))
    for row in results.table[results.table[:, BAR] % len(charts) == 0]:
        positions[int(row[BAR]) // len(charts) :] = row[WANTED]
    return list(positions)


def test_the_docs_name_every_indicator_and_rule() -> None:
    assert [name for name in (*ta.__all__, *library()) if not re.search(f"`{name}[`(]", DOCS)] == []


def test_the_examples_in_the_docs_load() -> None:
    sources = re.findall(r"```python\n(.*?)```", DOCS, re.DOTALL)
    assert sources
    for code in (Code.of("mine.py", source) for source in sources):
        assert rule_graph(rule_in(code, load(code)), {}, IDS, 60).shown


@pytest.mark.slow
def test_the_pictures_show_what_the_indicators_compute() -> None:
    stale = [path.name for path, svg in drawn().items() if path.read_text("utf-8") != svg]
    assert stale == [], "run python -m benchmarks.pictures"


@pytest.mark.parametrize("name", EXAMPLES)
def test_negative_settings_are_refused(name: str) -> None:
    for setting in settings_of(EXAMPLES[name], "x").keys() - {"x.over"}:
        series = with_settings(ta.window(1, EXAMPLES[name]), {f"of{setting[1:]}": -1})
        with pytest.raises(ValueError, match="must be"):
            table_graph({name: series}, IDS, 60)


@pytest.mark.nightly
def test_every_indicator_compiles_to_the_same_bits() -> None:
    graph = table_graph(EXAMPLES | {"score": ta.confluence(a=ta.cmf(), b=(ta.zscore(), 2))}, IDS, 60)
    market = Market(1, minutes=1_600)
    bars = in_step(
        *(np.column_stack([market.values[:, :5], market.number / 1e9])[market.instrument == k][:1_400] for k in (0, 1))
    )
    compiled, fast, plain = Compiled(graph), graph.initial(), graph.initial()
    assert compiled.compile() == ""
    del compiled._interpreter  # no falling back
    expected = Interpreter(graph)(bars, plain)
    assert np.isfinite(expected.table[-1, SHOWN:]).all()
    np.testing.assert_array_equal(compiled(bars, fast).table, expected.table)
    np.testing.assert_array_equal(fast, plain)


def test_instruments_are_ranked_averaged_and_paired() -> None:
    graph = table_graph({"rank": ta.rank(ta.close), "mean": ta.market_mean(ta.close), "other": ta.other()}, "abcd", 60)
    table = Interpreter(graph)(in_step(chart(2), chart(5), chart(2)), graph.initial()).table
    np.testing.assert_array_equal(table[:, SHOWN:], [[2, 3, 5], [1, 3, 2], [2, 3, np.nan]])


@pytest.mark.parametrize(
    ("name", "settings", "closes", "positions"),
    [
        ("buy_and_hold", {}, [5, 1], [1, 1]),
        ("ema_trend", {"fast.period": 1, "slow.period": 2}, [5, 5, 6, 4], [0, 0, 1, -1]),
        ("macd_cross", {}, [5] * 40 + [6, 1], [0, 1, -1]),
        ("rsi_reversion", {"strength.period": 2}, [5, 5, 5, 3, 4, 6], [0, 1, 1, 0]),
        ("donchian_breakout", {"enter.period": 4, "leave.period": 1}, [5] * 5 + [8, 8, 7, 2, 3], [0, 1, 1, 0, -1, 0]),
        ("bollinger_breakout", {}, [5] * 20 + [8, 6, 5, 1], [0, 1, 1, 0, -1]),
        ("vwap_reversion", {"enter": 40}, [5] * 70 + [4, 4.5, 5.1, 30], [0, 1, 1, 0, -1]),
        ("amd_reversal", {}, [5, 6] * 15 + [4, 6, 5, 3], [0, 1, 1, 0]),
    ],
)
def test_a_rule_does_what_it_says(name: str, settings: Any, closes: list[float], positions: list[int]) -> None:
    assert wanted(name, settings, chart(*closes))[-len(positions) :] == positions


def test_the_log_explains_a_score_with_the_weights_of_the_book() -> None:
    strategy = {"rule": library()["smart_money"], "with": {"score.structure.weight": 4}}
    book, log = parse_book({"name": "test", "instruments": [{"id": IDS[0]}], "strategy": strategy}), MemoryLog()
    engine = Engine(
        Desk(book, Runtime(load)), SimulatedExchange(book), ReplayGateway(book, RecordedVerdicts(), {}), log
    )
    list(engine.run(Market(1, instruments=1).frames(), []))
    reason = b"wants long: score 0.625 (bullish: structure +0.50, order block +0.12; neutral: sweep, gap, amd)"
    assert any(reason in line for line in log.lines["signals"])
