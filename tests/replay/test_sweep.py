"""A sweep gives the same results as single replays, for any number of processes."""

from decimal import Decimal
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import pytest
import yaml

from quorum.books.combinations import settings_of
from quorum.books.files import build_book
from quorum.replay.run import RunningReplay
from quorum.replay.settings import BacktestOptions as RunSettings
from quorum.replay.settings import Sources
from quorum.reports.measures.halts import Stop
from quorum.reports.measures.sweep_outcomes import SettingsWatch, SweepOutcome, without_effect
from quorum.reports.pages.results import Summary
from quorum.research.experiments.plan import Configuration
from quorum.research.experiments.scoring import ranked, score
from quorum.schemas.book.exits import ExitSettings
from quorum.schemas.errors import ArchiveError, BookError
from quorum.schemas.events.decisions import TradeApproved
from tests.support.replay.fake_run import book_of
from tests.support.research.sweeps import book_with, plan_of, sweep

EXAMPLES = Path(__file__).parents[2] / "examples"
SOURCES = Sources(archive=EXAMPLES / "archive", end_ns=1_704_240_000_000_000_000)
VARIED = {"risk.order_pct": [5, 20], "strategy.stop_atr": [2, 3]}


@pytest.fixture(scope="module")
def data() -> dict[str, Any]:
    read = yaml.safe_load((EXAMPLES / "btc.yaml").read_text(encoding="utf-8"))
    assert isinstance(read, dict)
    return read


@pytest.fixture(scope="module")
def outcomes(data: dict[str, Any]) -> list[SweepOutcome]:
    return sweep(data, settings_of(VARIED), SOURCES, workers=1)


@pytest.mark.slow
def test_each_outcome_equals_a_single_replay_of_its_book(
    data: dict[str, Any], outcomes: list[SweepOutcome], tmp_path: Path
) -> None:
    assert len({outcome.end_equity for outcome in outcomes}) == len(outcomes), "every setting matters here"
    for outcome in outcomes:
        settings = RunSettings(archive=SOURCES.archive, out=tmp_path, end_ns=SOURCES.end_ns, report=False)
        alone = RunningReplay(book_with(data, outcome.setting), settings).run(lambda _: None)
        assert isinstance(alone, Summary)
        assert outcome.end_equity == alone.end_equity
        assert outcome.orders == alone.metrics["orders"]
        assert outcome.metrics == {name: alone.metrics[name] for name in outcome.metrics}


def test_ranks_runs_that_stopped_early_below_runs_that_kept_trading(data: dict[str, Any]) -> None:
    stop = Stop(at="2024-01-02T00:00:00.000Z", why="a breaker tripped", idle_days=4.0)
    traded = SweepOutcome(setting={"a": 1}, fills=2, metrics={"total_return_pct": -10})
    lost = SweepOutcome(setting={"a": 2}, fills=2, metrics={"total_return_pct": -91})
    stopped = SweepOutcome(setting={"a": 3}, fills=2, metrics={"total_return_pct": 20}, stopped=stop)
    never = SweepOutcome(setting={"a": 4}, metrics={"total_return_pct": 0})
    broken = SweepOutcome(setting={"a": 5}, failure="no")
    plan = plan_of(data, [{}], SOURCES)
    runs = never, stopped, lost, broken, traded
    scores = [score(Configuration("", "", tuple(run.setting.items())), [[run]], plan) for run in runs]
    assert [one.candidate.setting["a"] for one in ranked(scores, plan.goal)] == [1, 2, 3, 4, 5]


@pytest.mark.slow
def test_reports_whether_each_run_traded_to_the_end(data: dict[str, Any]) -> None:
    settings = {"breakers.max_drawdown_pct": 0.1}, {"instruments.0.min_notional": 10**7}, {"risk.order_pct": 5}
    stopped, never, traded = (sweep(data, [setting], SOURCES, workers=1)[0] for setting in settings)
    assert stopped.stopped is not None
    assert "the drawdown breaker tripped at 0.1" in stopped.stopped.why
    assert (stopped.traded_to_the_end, never.traded_to_the_end, traded.traded_to_the_end) == (False, False, True)


@pytest.mark.slow
def test_reports_settings_without_effect_and_the_reason(data: dict[str, Any]) -> None:
    varied = {"risk.order_pct": [5, 20], "venue.maker_bps": [0, 9], "features.rsi": [14], "text.max_chars": [400, 401]}
    outcomes = sweep(data, settings_of(varied), SOURCES, workers=1)
    assert list(map(str, without_effect(outcomes))) == [
        "venue.maker_bps changed nothing: no order rested at the venue, so every fill paid the taker fee.",
        "text.max_chars changed nothing: all its values gave the same figures.",
    ]


def test_the_books_stop_is_unused_if_every_entry_has_another() -> None:
    watch = SettingsWatch()
    book = book_of("A")
    entry: dict[str, Any] = {"id": "p", "key": "A", "occurred_at": 1, "observed_at": 1, "instrument": "A"}
    entry |= {"proposal": "p", "side": "buy", "quantity": Decimal(1), "price": Decimal(10), "reduce_only": False}
    watch.apply(TradeApproved(**entry, stop_price=Decimal(9), take_profit_distance=Decimal(2)))
    watch.apply(TradeApproved(**entry | {"reduce_only": True}))
    assert "strategy.stop_atr" in watch.unused(book)
    assert "strategy.take_profit_atr" not in watch.unused(book)
    watch.apply(TradeApproved(**entry, stop_distance=Decimal(1)))  # the book's stop was nearer than the vote's
    assert "strategy.stop_atr" not in watch.unused(book)

    in_percent = msgspec.structs.replace(book, exits=ExitSettings(stop_pct=5))
    watch.apply(TradeApproved(**entry, stop_distance=Decimal(1), stop_pct=Decimal(2)))  # the rule's
    assert "exits.stop_pct" in watch.unused(in_percent)
    watch.apply(TradeApproved(**entry, stop_distance=Decimal(1), stop_pct=Decimal(5)))
    assert "exits.stop_pct" not in watch.unused(in_percent)


@pytest.mark.slow
def test_the_number_of_processes_does_not_change_outcomes(data: dict[str, Any], outcomes: list[SweepOutcome]) -> None:
    shared = sweep(data, settings_of(VARIED), SOURCES, workers=2)
    assert shared == outcomes


@pytest.mark.slow
def test_runs_with_different_model_settings_do_not_share_answers(data: dict[str, Any]) -> None:
    slow = {"models.trend.latency_ms": [20, 3_600_000]}
    fast, late = sweep(data, settings_of(slow), SOURCES, workers=1)
    alone = sweep(data, settings_of({"models.trend.latency_ms": [3_600_000]}), SOURCES, workers=1)[0]
    assert (late.orders, late.end_equity) == (alone.orders, alone.end_equity)
    assert late.end_equity != fast.end_equity


COUNTING = """\
from quorum import rule
calls = []

@rule
def count(bar, last, size=1.0):
    calls.append(1 / size)
    return size if len(calls) < 10 else 0.0
"""


def test_each_setting_loads_the_strategy_anew_and_fails_alone(tmp_path: Path) -> None:
    (tmp_path / "mine.py").write_text(COUNTING)
    book = {
        "name": "own",
        "instruments": [{"id": "BTC/USD@synthetic"}],
        "strategy": {"mode": "advisory", "rule": "mine.py"},
    }
    settings = settings_of({"strategy.with.size": [1, 0, 0.5]})
    build = partial(build_book, path=tmp_path / "book.yaml")
    first, failed, last = sweep(book, settings, SOURCES, 1, build)
    assert first.trades == last.trades == 1
    assert "mine.py failed" in failed.failure
    assert "line 6: ZeroDivisionError" in failed.failure


def test_lists_all_combinations_with_the_last_setting_changing_fastest() -> None:
    assert settings_of({"a": [1, 2], "b": ["x", "y"]}) == [
        {"a": 1, "b": "x"},
        {"a": 1, "b": "y"},
        {"a": 2, "b": "x"},
        {"a": 2, "b": "y"},
    ]


def test_rejects_an_invalid_setting_before_any_run(data: dict[str, Any]) -> None:
    with pytest.raises(BookError, match=r"order_pct.*\(with risk.order_pct -1\)"):
        sweep(data, [{"risk.order_pct": 5}, {"risk.order_pct": -1}], SOURCES, workers=1)
    with pytest.raises(BookError, match="unknown field `order_pc`"):
        sweep(data, [{"risk.order_pc": 5}], SOURCES, workers=1)


def test_rejects_a_setting_path_that_does_not_exist(data: dict[str, Any]) -> None:
    for place in ("name.first", "instruments.7.lot_size", "instruments.first.lot_size"):
        with pytest.raises(BookError, match=place):
            sweep(data, [{place: 5}], SOURCES, workers=1)


def test_rejects_too_many_combinations() -> None:
    with pytest.raises(BookError, match="1,000,000 combinations"):
        settings_of({"a": range(1000), "b": range(1000)})


def test_rejects_a_missing_archive(data: dict[str, Any], tmp_path: Path) -> None:
    with pytest.raises(ArchiveError):
        sweep(data, settings_of(VARIED), Sources(archive=tmp_path / "none"), workers=2)


@pytest.mark.parametrize("path", ["mark_every_min", "periods_per_year"])
def test_rejects_varying_how_runs_are_measured(path: str) -> None:
    with pytest.raises(BookError, match=f"{path} cannot be varied"):
        settings_of({path: [252, 365]})


def test_a_bar_length_that_the_data_cannot_make_fails_as_in_a_replay(data: dict[str, Any]) -> None:
    (outcome,) = sweep(data, [{"features.bar_s": 90}], SOURCES, workers=1)
    assert "features.bar_s is 90" in outcome.failure
