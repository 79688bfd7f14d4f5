"""The default rule is an ordinary rule: its periods mean the same under `features`, in `with`, and for a copy of it."""

import pytest

import quorum
from quorum.agents.settings import strategy_settings
from quorum.api.chart.indicators import drawn_for
from quorum.schemas.book.parse import parse_book, with_values
from quorum.schemas.book.strategy import DEFAULT_RULE
from quorum.strategies.library import library
from tests.support.architecture.tree import packages, sources
from tests.support.research.daily_bars import walk

pytestmark = pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")
PERIODS = {"fast.period": 4, "slow.period": 15}
FEATURES = {"ema_fast": 4, "ema_slow": 15}


def book_with(parameters, features, **sections):
    settings = {"name": "book", "instruments": [{"id": "A@x"}], "strategy": {"with": parameters}, "features": features}
    return parse_book(settings | sections)


@pytest.mark.parametrize("seed", [1, 2])
def test_every_way_to_state_its_periods_makes_the_same_trades(seed, tmp_path):
    def trades(rule, **settings):
        return quorum.backtest(bars=walk(seed, 300), rule=rule, exits={"stop_pct": 2}, **settings).trades.to_pylist()

    def without_ids(rows):
        return [{name: value for name, value in row.items() if not isinstance(value, str)} for row in rows]

    copy = tmp_path / "mine.py"
    copy.write_text(library()[DEFAULT_RULE].source)
    by_features = without_ids(trades(DEFAULT_RULE, features=FEATURES))
    assert len(by_features) > 5
    assert without_ids(trades(DEFAULT_RULE, strategy={"with": PERIODS})) == by_features
    assert without_ids(trades(str(copy), strategy={"with": PERIODS})) == by_features


def test_the_desk_and_the_chart_see_one_strategy_in_both():
    books = (
        book_with({}, FEATURES),
        book_with(PERIODS, {}),
        book_with(
            {"fast.period": 4},
            FEATURES,
            analysts={"models": ["trend"]},
            models={"trend": {"kind": "trend"}},
            consensus={"agree": 1},
        ),
    )
    assert [strategy_settings(book) for book in books] == [strategy_settings(books[0])] * 3
    assert [list(drawn_for(book).indicators) for book in books] == [["EMA 4", "EMA 15"]] * 3
    assert strategy_settings(book_with({}, {})) != strategy_settings(books[0])


def test_a_period_that_nothing_reads_is_named_as_unused():
    assert book_with({"fast.period": 4}, {"ema_slow": 30}).features.ema_slow == 30
    assert list(book_with({"fast.period": 4}, {"ema_fast": 5}).origins.unused) == ["features.ema_fast"]


def test_the_parameters_of_another_rule_do_not_outlast_a_change_to_it():
    settings = {"name": "book", "instruments": [{"id": "A@x"}], "strategy": {"with": {"buy": 25}}}
    assert parse_book(with_values(settings, {"strategy.rule": DEFAULT_RULE})).strategy.settings == {}


def test_only_the_settings_of_a_strategy_name_it():
    naming = [source.path for package in packages() for source in sources(package) if DEFAULT_RULE in source.text]
    assert sorted(naming) == ["quorum/strategies/library/ema_cross.py", "schemas/book/strategy.py"]
