"""What the indicators of a rule and their numbers are called: on a chart, on a form, in a sweep and in a book."""

import re

import pytest
from msgspec.structs import replace

from quorum import indicators as ta
from quorum.api.chart.indicators import drawn_for
from quorum.api.chart.labels import label_of
from quorum.display.formats import MINUS, TIMES, short_labels
from quorum.indicators.expressions import series_of
from quorum.replay.difference.changes import PARAMETER, changeable
from quorum.series.define import Series
from quorum.series.parameters import settings_of, with_settings
from quorum.strategies.library import library
from tests.support.agents.builders import make_book

BOOK = make_book(models=0)


def parameter(text: str) -> Series:
    """Return something that, like a rule, has a parameter `of` with this indicator."""
    found: Series = ta.across(series_of(text))
    return found


def test_no_rule_of_the_library_shows_how_its_formula_is_built() -> None:
    rules = {each.name: each.parameters for each in changeable(BOOK).rules}
    assert rules.keys() >= library().keys()
    for name, code in library().items():
        paths = [each.setting for each in rules[name]]
        for option, column in zip(rules[name], short_labels(paths), strict=True):
            steps = option.setting.removeprefix(PARAMETER).split(".")
            assert len(steps) <= (4 if "confluence" in code.source else 3), option.setting
            assert not {"left", "right", "of", "over"}.intersection(steps), option.setting
            assert column == " ".join(steps).replace("_", " ")
            assert "`_" not in option.description
        for label in drawn_for(replace(BOOK, strategy=replace(BOOK.strategy, rule=code)))[0]:
            assert len(label) <= 40, (name, label)
            assert not re.search(r"_|\w\(|[a-z]\.[a-z]|\d{6}", label), (name, label)


@pytest.mark.parametrize(
    ("text", "label", "settings"),
    [
        ("ema(20)", "EMA 20", "period"),
        ("rsi(11).every('1w')", "RSI 11 (1W)", "period"),
        ("across(roc(126))", "ROC 126", "period"),
        ("sma(30, volume)", "SMA 30 of volume", "period"),
        ("macd().line", "MACD 12 26 9 line", "fast slow signal"),
        ("stochastic().k", "Stochastic 14 3 3 %K", "period k d"),
        ("-zscore(20)", "-Z-score 20", "period"),
        ("ema(9, rsi(14))", "EMA 9 of RSI 14", "period rsi_14.period"),
        ("ema(20) + 2.5 * atr(14)", "EMA 20 + 2.5 * ATR 14", "ema_20.period atr_14.period factor"),
        ("(close - ema(20)) / atr(20)", "(close - EMA 20) / ATR 20", "ema_20.period atr_20.period"),
        ("close - (high - low)", "close - (high - low)", ""),
        ("sma(5, (high + low) / 2)", "SMA 5 of HL2", "period divisor"),
        ("2 * high - 3 * low", "2 * high - 3 * low", "factor factor_no2"),
        ("sma(5) - sma(5).every('4h')", "SMA 5 - SMA 5 (4h)", "sma_5.period sma_5_4h.period"),
        ("roc(5) - roc(5).of('ETH')", "ROC 5 - ROC 5 (ETH)", "roc_5.period roc_5_eth.period"),
        ("sma(5) / sma(5, open)", "SMA 5 / SMA 5 of open", "sma_5.period sma_5_no2.period"),
    ],
)
def test_a_composed_indicator_is_named_by_its_parts(text: str, label: str, settings: str) -> None:
    assert label_of(series_of(text)).replace(MINUS, "-").replace(TIMES, "*") == label
    assert list(settings_of(parameter(text))) == [f"of.{each}" for each in settings.split()]


def test_a_setting_changes_its_indicator_wherever_that_occurs_and_no_other() -> None:
    text = "sign(close - sma({0})) + sign(sma({0}) - sma(20)) + sign(sma(10, open) - sma(10).every('1h'))"
    changed = with_settings(parameter(text.format(10)), {"of.sma_10.period": 7.0})
    assert repr(changed) == repr(parameter(text.format(7)))
