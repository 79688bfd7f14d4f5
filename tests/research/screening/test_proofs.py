"""A sweep screens what it may, proves the best and some others, and falls back on the full engine."""

import csv
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pyarrow.parquet as pq
import pytest
import yaml

from quorum.books.combinations import settings_of
from quorum.books.files import build_book
from quorum.replay import process_pool
from quorum.replay.settings import Sources
from quorum.replay.synthetic.random_bars import bars_table, walk
from quorum.reports.measures.sweep_outcomes import SweepOutcome
from quorum.reports.pages.choice import read_choice
from quorum.research.experiments import runner
from quorum.research.experiments.shared_data import SharedData
from quorum.research.screening.account import TradingTerms
from quorum.research.screening.allow_list import NeedsEngineError, check_allowed
from quorum.runs.study import Study
from quorum.schemas.book.book import Book
from quorum.schemas.book.parse import parse_book, with_values
from quorum.schemas.codec import encode
from tests.support.cli.commands import quorum
from tests.support.research.sweeps import plan_of

NAME = "X/USD@test"
BOOK: dict[str, Any] = {
    "name": "plain",
    "archive": "bars.parquet",
    "instruments": [{"id": NAME, "tick_size": "0.01"}],
    "strategy": {"rule": "cross.py"},
}
RULE = """\
from quorum import LONG, SHORT, Want, rule
from quorum.indicators import ema

@rule(reenter=False)
def cross(bar, last, fast=ema(5), slow=ema(20), stop=0.1):
    side = LONG if fast > slow else SHORT
    return last if side == last else Want(side, stop_pct=stop)
"""
STOPS = "--vary=strategy.with.stop=0.02:0.2:0.02"
OUT = Path("runs/book-sweep")


@pytest.fixture(autouse=True)
def market(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    pq.write_table(bars_table(next(walk(600, seed=1)), NAME), "bars.parquet")
    Path("cross.py").write_text(RULE)
    Path("book.yaml").write_text(yaml.safe_dump(BOOK))


def table(folder: Path = OUT) -> list[dict[str, str]]:
    return list(csv.DictReader((folder / "sweep.csv").read_text().splitlines()))


def proved() -> list[bool]:
    return [row.is_proved for row in Study.read(OUT).rows]


def spy(monkeypatch: pytest.MonkeyPatch, before: Callable[[int], None] = lambda _: None) -> list[Book]:
    """Collect the books that the full engine runs."""
    books: list[Book] = []
    outcome = SharedData.outcome

    def counted(shared: SharedData, book: Book, *more: Any) -> SweepOutcome:
        before(len(books))
        books.append(book)
        return outcome(shared, book, *more)

    monkeypatch.setattr(SharedData, "outcome", counted)
    return books


def test_the_three_best_and_two_others_are_proved_and_all_count_as_trials(monkeypatch: pytest.MonkeyPatch) -> None:
    replayed = spy(monkeypatch)
    result = quorum("sweep", "book.yaml", STOPS)
    assert result.code == 0
    assert (len(replayed), proved()[:3], sum(proved())) == (5, [True] * 3, 5)
    assert sorted(row["proved"] for row in table()) == ["False"] * 5 + ["True"] * 5
    assert result.out.index("10 settings are screened") < result.out.index("luck")
    assert read_choice(OUT).significance().trials == 10


def test_a_screened_row_opens_as_a_real_run_and_is_no_new_trial() -> None:
    quorum("sweep", "book.yaml", STOPS)
    rank = proved().index(False) + 1
    assert quorum("strategy", "trust", "cross.py").code == 0
    assert quorum("replay", OUT, "--row", str(rank), "--out", "row").code == 0
    assert quorum("audit", "row").code == 0
    assert read_choice(OUT).significance().trials == 10


def test_the_table_is_that_of_the_full_engine(monkeypatch: pytest.MonkeyPatch) -> None:
    quorum("sweep", "book.yaml", STOPS)
    monkeypatch.setattr(runner, "PROVED_AT_RANDOM", 10)
    quorum("sweep", "book.yaml", STOPS, "--out", "engine")
    for screened, real in zip(table(), table(Path("engine")), strict=True):
        assert real["proved"] == "True"
        for name in real.keys() - {"proved", "pessimistic_return_pct"}:
            assert screened[name] == real[name] or float(screened[name]) == pytest.approx(float(real[name]), 1e-4), name


def test_a_planted_difference_is_caught_and_the_full_engine_takes_over(monkeypatch: pytest.MonkeyPatch) -> None:
    terms = TradingTerms.of
    monkeypatch.setattr(TradingTerms, "of", lambda *given: terms(*given)._replace(buy_fee=terms(*given).buy_fee * 1.01))
    result = quorum("sweep", "book.yaml", STOPS)
    assert (result.code, proved()) == (0, [True] * 10)
    assert "Screening disagreed with the full engine" in result.out


def test_a_matrix_screens_and_proves_too() -> None:
    matrix = {"books": ["book.yaml"], "parameters": {"strategy.with.stop": "0.02:0.2:0.02"}}
    Path("matrix.yaml").write_text(yaml.safe_dump(matrix | {"rank_by": "total_return_pct"}))
    assert quorum("sweep", "matrix.yaml", "--workers=1").code == 0
    quorum("sweep", "book.yaml", STOPS)
    of_matrix = Study.read(Path("runs/matrix-experiment")).rows
    assert [row.is_proved for row in of_matrix][:3] == [True] * 3
    assert sum(row.is_proved for row in of_matrix) == 5
    assert [row.metrics["total_return_pct"] for row in of_matrix] == pytest.approx(
        [row.metrics["total_return_pct"] for row in Study.read(OUT).rows]
    )


def test_a_setting_outside_the_allow_list_is_named() -> None:
    result = quorum("sweep", "book.yaml", STOPS, "--set=exits.max_hold_min=30")
    assert proved() == [True] * 10
    assert "10 of 10 rows ran in the full engine" in result.out
    assert "exits.max_hold_min is set" in result.out


@pytest.mark.parametrize(
    "setting",
    [
        {"breakers.max_losing_streak": 2},
        {"execution.style": "limit"},
        {"venue.min_fee": 1},
        {"risk.max_orders_per_day": 2},
    ],
    ids=str,
)
def test_other_settings_need_the_engine(setting: dict[str, Any]) -> None:
    plain = BOOK | {"strategy": {}}
    check_allowed(parse_book(plain))
    with pytest.raises(NeedsEngineError, match=next(iter(setting))):
        check_allowed(parse_book(with_values(plain, setting)))


def test_a_rule_that_fails_with_one_value_has_the_engines_error_in_that_row() -> None:
    Path("cross.py").write_text(RULE.replace("stop_pct=stop", "stop_pct=0.01 / stop"))
    assert quorum("sweep", "book.yaml", "--vary=strategy.with.stop=0:0.2:0.02").code == 0
    failures = [row["failure"] for row in table()]
    assert "line 7: ZeroDivisionError" in failures[0]
    assert not any(failures[1:])


def test_books_that_differ_only_in_parameters_are_built_once_and_equal_those_built_alone() -> None:
    built = []

    def build(data: dict[str, Any]) -> Book:
        built.append(data)
        return build_book(data, Path("book.yaml"))

    settings = settings_of({"risk.order_pct": [5, 10], "strategy.with.stop": [1, 2.5, 3]})
    plan = plan_of(BOOK, settings, Sources(archive="bars.parquet"), build)
    built.clear()
    books = list(map(plan.book, plan.candidates()))
    assert len(built) == 2
    assert [encode(each) for each in books] == [encode(build(with_values(BOOK, each))) for each in settings]


def test_an_interrupted_sweep_says_what_is_unproved_and_resumes(monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupt(done: int) -> None:
        if done == 2:
            raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        spy(patch, interrupt)
        assert quorum("sweep", "book.yaml", STOPS).code == 130
    assert (len(proved()), sum(proved()), Study.read(OUT).ending) == (10, 2, "unfinished")

    replayed = spy(monkeypatch)
    assert quorum("sweep", "book.yaml", STOPS).code == 0
    assert (len(replayed), sum(proved())) == (3, 5)


@pytest.mark.slow
def test_other_processes_give_the_same_table(monkeypatch: pytest.MonkeyPatch) -> None:
    quorum("sweep", "book.yaml", STOPS, "--workers=1")
    quorum("sweep", "book.yaml", STOPS, "--workers=2", "--out=two")
    monkeypatch.setattr(process_pool, "TIMED_S", 0.005)
    monkeypatch.setattr(process_pool, "WORTH_A_START_S", 0)
    replayed = spy(monkeypatch)
    quorum("sweep", "book.yaml", STOPS, "--out=moved")
    assert len(replayed) < 5, "the sweep has moved to other processes"
    assert table() == table(Path("two")) == table(Path("moved"))


@pytest.mark.nightly
def test_ray_gives_the_same_table() -> None:
    command = [sys.executable, "-P", "-m", "quorum.cli", "sweep", "book.yaml", STOPS]
    subprocess.run([*command, "--ray=local", "--out=ray"], check=True, capture_output=True)
    quorum("sweep", "book.yaml", STOPS)
    assert (OUT / "sweep.csv").read_bytes() == Path("ray/sweep.csv").read_bytes()
