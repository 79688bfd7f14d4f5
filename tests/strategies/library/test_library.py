"""Every indicator and rule that comes with Quorum is documented and works."""

import re
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from quorum import indicators as ta
from quorum.agents.desk import Desk
from quorum.market.frame import Floats, Frame
from quorum.schemas.book.code import Code
from quorum.schemas.book.parse import parse_book
from quorum.series.define import Bar, Definition
from quorum.series.graph import Graph
from quorum.series.parameters import settings_of, with_settings
from quorum.series.streaming import Indicators
from quorum.strategies.host.host import CodeHost
from quorum.strategies.host.inputs import Parameters
from quorum.strategies.host.loading import load_file, rule_in
from quorum.strategies.host.playback import Playback
from quorum.strategies.library import library
from tests.support.agents.builders import BTC, bar
from tests.support.indicators.charts import chart
from tests.support.replay.market import IDS, Market, engine_of
from tests.support.replay.memorylog import MemoryLog
from tests.support.strategies.rules import rule_book

DOCS = (Path(__file__).parents[3] / "docs/indicators.md").read_text("utf-8")
DEFINED = {name: each for name in ta.__all__ if isinstance(each := getattr(ta, name), Definition)}
REQUIRED = {"period": 5, "of": ta.change(), "to": ta.volume}


def example(name: str) -> Any:
    """Return an indicator as a series of single numbers: itself, or the first field that its summary names."""
    definition = DEFINED[name]
    series = definition(**{each: REQUIRED[each] for each in definition.parameters if each not in definition.defaults})
    field = re.match(r".*: `(\w+)`", str(definition.function.__doc__))
    return getattr(series, field[1]) if field else series


EXAMPLES = {name: example(name) for name in DEFINED if name not in ("across", "series", "window")}


def last_values(series: dict[str, Any], instruments: Any, *charts: Floats, restarts: bool = False) -> list[list[float]]:
    """Return the values of some series after these charts, for each of their instruments."""
    graph = Graph(instruments, 60)
    read = [graph.add_number_series(name, each, 0) for name, each in series.items()]
    own = range(len(charts))
    indicators = Indicators(graph)
    for n, rows in enumerate(np.stack(charts, 1).tolist()):
        indicators.update([(0, k, Bar(*[*row, row[-1] % 86_400 / 3_600, 0, k])) for k, row in enumerate(rows)])
        if restarts and n % 100 == 7:
            before = indicators
            indicators = Indicators(graph)
            for k in own:
                indicators.restore(k, before.saved(k))
    return [[indicators.values[indicators.slot(each, k)] for each in read] for k in own]


def wanted(name: str, settings: dict[str, float], closes: list[float]) -> list[float]:
    """Return the position that a rule wants after each bar."""
    code = library()[name]
    book = rule_book(code, strategy={"with": settings})
    rule = rule_in(code, load_file(code))
    positions = [0.0]
    playback = Playback(book, Parameters.of(rule, book))
    inputs = playback.inputs
    indicators = playback.inputs.indicators
    read = indicators.reader([indicators.place(each, 0) for each in inputs.arguments.values()], is_users=True)
    for each in playback.play([Frame.of_events([bar(n, close) for n, close in enumerate(closes, 1)], (BTC,))]):
        answer = (
            rule.function(each, positions[-1], *read(indicators.values)) if indicators.are_ready(inputs.read, 0) else 0
        )
        positions.append(getattr(answer, "position", answer))
    return positions


def test_the_docs_name_every_indicator_and_rule() -> None:
    assert [name for name in (*ta.__all__, *library()) if not re.search(f"`{name}[`(]", DOCS)] == []


def test_the_examples_in_the_docs_load() -> None:
    sources = re.findall(r"```python\n(.*?)```", DOCS, re.DOTALL)
    assert sources
    for code in (Code.of("mine.py", source) for source in sources):
        assert CodeHost(Desk(rule_book(code, IDS))).strategy


@pytest.mark.parametrize("name", EXAMPLES)
def test_negative_settings_are_refused(name: str) -> None:
    whole = ta.window(1, EXAMPLES[name])
    for setting in settings_of(whole).keys() - {"period", "of.over"}:
        series = with_settings(whole, {setting: -1})
        with pytest.raises(ValueError, match="must be"):
            Graph(IDS, 60).argument(name, series, 0)


@pytest.mark.slow
def test_every_indicator_gets_a_value_and_keeps_its_bits_across_restarts() -> None:
    series = EXAMPLES | {"score": ta.confluence(a=ta.cmf(), b=(ta.zscore(), 2))}
    market = Market(1, minutes=1_600)
    charts = [
        np.column_stack([market.values[:, :5], market.number / 1e9])[market.instrument == k][:1_400] for k in (0, 1)
    ]
    expected = last_values(series, IDS, *charts)
    assert np.isfinite(expected).all()
    assert last_values(series, IDS, *charts, restarts=True) == expected


def test_instruments_are_ranked_averaged_and_paired() -> None:
    series = {"rank": ta.rank(ta.close), "mean": ta.market_mean(ta.close), "other": ta.other()}
    table = last_values(series, "abcd", chart(2), chart(5), chart(2))
    np.testing.assert_array_equal(table, [[2, 3, 5], [1, 3, 2], [2, 3, np.nan]])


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
    assert wanted(name, settings, closes)[-len(positions) :] == positions


def test_the_log_explains_a_score_with_the_weights_of_the_book() -> None:
    strategy = {"rule": library()["smart_money"], "with": {"score.structure.weight": 4}}
    book = parse_book({"name": "test", "instruments": [{"id": IDS[0]}], "strategy": strategy})
    log = MemoryLog()
    engine = engine_of(book, log)
    list(engine.run(Market(1, instruments=1).frames(), []))
    reason = b"wants long: score 0.625 (bullish: structure +0.50, order block +0.12; neutral: sweep, gap, amd)"
    assert any(reason in line for line in log.lines["signals"])
