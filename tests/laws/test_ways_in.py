"""A book with a change gives the same orders and figures, whichever way they come in.

The ways are a replay, Python, a what-if, the page's job, and a row of a sweep from the command line, from a matrix or
from Python. Intended differences: a what-if and a page cannot change every setting, and refuse the others.
"""

import json
import warnings
from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import pytest
import yaml
from msgspec.structs import replace

import quorum as python
from quorum.api.work.drafts import BookDraft, Planner
from quorum.api.work.workspace import Workspace
from quorum.books.overrides import assignments, variations
from quorum.cli.backtest import sweep as sweep_command
from quorum.replay.process_pool import GradualPool
from quorum.research import books
from quorum.research.experiments import matrix_file, trade_log
from quorum.runs.study import Study
from quorum.strategies.library import library
from tests.support.cli.commands import quorum
from tests.support.connectors.models.stubmodel import stub_model
from tests.support.laws.drawn import Market, Outcome, book_of, market_of, outcome_of, write_archive
from tests.support.tiers import sized

pytestmark = pytest.mark.unaudited
BOOK = "book.yaml"


class Change(NamedTuple):
    path: str
    value: Any
    is_for_runs: bool = True
    """Whether a what-if and a page may make it."""

    def __str__(self) -> str:
        return f"{self.path}={self.value}"


@pytest.fixture(autouse=True)
def _in_a_new_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sweep_command, "pool_of", lambda *_: GradualPool(1))  # a matrix would start processes
    warnings.simplefilter("ignore", python.CaveatWarning)


def succeed(*arguments: str) -> None:
    done = quorum(*arguments)
    assert done.code == 0, done


def change_of(market: Market) -> Change:
    return Random(f"{market.seed}/change").choice(
        (
            Change("venue.taker_bps", 17),
            Change("venue.slippage_bps", 12),
            Change("exits.stop_pct", 2.5),
            Change("cash", 250_000),
            Change("strategy.rule", "ema_trend"),
            Change("strategy.rule", "mine.py"),
            Change("features.bar_s", 60 * market.bar_min * (7 if market.is_daily else 2)),
            Change("replay.from", market.day_at(0.45), is_for_runs=False),
        )
    )


def by_replay(change: Change) -> Outcome:
    succeed("replay", BOOK, f"--set={change}", "--no-report", "--out=replayed")
    return outcome_of("replayed")


def by_python(change: Change) -> Outcome:
    changed = {"rule" if change.path == "strategy.rule" else change.path: change.value}
    return outcome_of(python.backtest(BOOK, report=False, **changed))


def by_what_if(change: Change) -> Outcome:
    succeed("replay", BOOK, "--no-report", "--out=original")
    option = f"--rule={change.value}" if change.path == "strategy.rule" else f"--set={change}"
    succeed("replay", "original", option, "--out=what-if")
    return outcome_of("what-if")


def by_page(change: Change) -> Outcome:
    changed = {"rule": change.value} if change.path == "strategy.rule" else {"settings": {change.path: change.value}}
    planner = Planner(BookDraft(base=BOOK, name="page", **changed), Workspace(Path.cwd()), None)
    for command in planner.plan("replay").commands:
        succeed(*command)
    return outcome_of("runs/page")


def opened_row(folder: str | Path) -> Outcome:
    """Return the replay of a sweep's only row, with the figures that the sweep itself has given."""
    succeed("replay", str(folder), "--row=1", "--out=row", "--force")
    (row,) = Study.read(Path(folder)).rows
    replayed = outcome_of("row")
    return replayed._replace(figures={name: row.metrics[name] for name in replayed.figures})


def by_sweep(change: Change) -> Outcome:
    succeed("sweep", BOOK, f"--vary={change}", "--out=swept")
    return opened_row("swept")


def by_matrix(change: Change) -> Outcome:
    Path("matrix.yaml").write_text(json.dumps({"books": [BOOK], "parameters": {change.path: [change.value]}}))
    succeed("sweep", "matrix.yaml", "--out=matrix")
    return opened_row("matrix")


def by_python_sweep(change: Change) -> Outcome:
    return opened_row(python.sweep(BOOK, {change.path: [change.value]}, workers=1).folder)


WAYS = by_python, by_sweep, by_matrix, by_python_sweep
WAYS_OF_RUNS = by_what_if, by_page


def write_book(market: Market, **features: Any) -> None:
    write_archive(market, Path("archive"))
    Path(BOOK).write_text(yaml.safe_dump(book_of(market, **features) | {"archive": "archive"}))
    Path("mine.py").write_text(library()["ema_trend"].source + "\n# My copy.\n")
    succeed("strategy", "trust", "mine.py")


def check(change: Change, ways: tuple[Callable[[Change], Outcome], ...]) -> None:
    expected = by_replay(change)
    for way in ways:
        assert way(change) == expected, way.__name__


@pytest.mark.parametrize("seed", range(sized(2, nightly=60)))
def test_every_way_in_gives_the_same_orders_and_figures(seed: int) -> None:
    market = market_of(seed)
    write_book(market)
    change = change_of(market)
    check(change, WAYS + WAYS_OF_RUNS * change.is_for_runs)


def test_another_file_gets_none_of_the_old_rules_parameters() -> None:
    write_book(market_of(1, instruments=1, has_texts=False), without=("rule", "voters"))
    book = yaml.safe_load(Path(BOOK).read_text())
    strategy = book.get("strategy", {}) | {"rule": "ema_margin", "with": {"fast.period": 3, "slow.period": 7}}
    Path(BOOK).write_text(yaml.safe_dump(book | {"strategy": strategy}))
    check(Change("strategy.rule", "mine.py"), (by_python, by_what_if))
    assert python.Run("replayed").book.strategy.settings == {}


def test_the_edited_file_of_a_rule_keeps_its_parameters() -> None:
    write_book(market_of(1, instruments=1, has_texts=False), without=("rule", "voters"))
    book = yaml.safe_load(Path(BOOK).read_text())
    strategy = book.get("strategy", {}) | {"rule": "mine.py", "with": {"fast.period": 3, "slow.period": 7}}
    Path(BOOK).write_text(yaml.safe_dump(book | {"strategy": strategy}))
    succeed("replay", BOOK, "--no-report", "--out=original")
    Path("mine.py").write_text(Path("mine.py").read_text() + "# Edited.\n")
    succeed("replay", "original", "--rule=mine.py", "--out=what-if")
    assert outcome_of("what-if") == outcome_of("original") == by_python(Change("strategy.rule", "mine.py"))


def test_the_answers_in_the_books_cassette_vote_in_every_way() -> None:
    market = market_of(1, is_daily=True, instruments=1, has_texts=False)
    write_book(market, having=("voters",), without=("period", "execution", "breakers"))
    with stub_model() as stub:
        book = yaml.safe_load(Path(BOOK).read_text())
        book["analysts"] |= {"models": ["one"], "every_min": 20 * market.bar_min}
        book |= {
            "models": {"one": {"kind": "openai", "model_id": "gpt-4o-mini", "endpoint": stub.url}},
            "replay": {"cassette": "answers"},
        }
        Path(BOOK).write_text(yaml.safe_dump(book))
        succeed("models", "record", BOOK, "--yes")
        paid_for = stub.calls
        check(Change("cash", 250_000), (by_python, by_sweep, by_matrix))
        assert stub.calls == paid_for > 0


@pytest.mark.parametrize("symbol", ["ES=F", "EURUSD=X", "BRK.B"])
def test_a_path_may_name_any_instrument(symbol: str) -> None:
    path = f"instruments.{symbol}.lot_size"
    assert (assignments([f"{path}=2"]), variations([f"{path}=1,2"])) == ({path: 2}, {path: [1, 2]})


def _ignoring_the_period(patch: pytest.MonkeyPatch) -> Callable[[Change], Outcome]:
    sources = matrix_file._sources
    patch.setattr(matrix_file, "_sources", lambda *given: replace(sources(*given), start_ns=None, end_ns=None))
    return by_matrix


def _forgetting_the_orders(patch: pytest.MonkeyPatch) -> Callable[[Change], Outcome]:
    patch.setattr(trade_log, "OrderReason", lambda *_: trade_log._NO_ORDER)
    return by_sweep


def _with_a_default_of_its_own(patch: pytest.MonkeyPatch) -> Callable[[Change], Outcome]:
    read = books.read_settings
    patch.setattr(books, "read_settings", lambda path: read(path, ["cash=77000"]))
    return by_python


@pytest.mark.parametrize("plant", [_ignoring_the_period, _forgetting_the_orders, _with_a_default_of_its_own])
def test_the_law_catches_a_planted_bug(plant: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    write_book(market_of(1, instruments=1, has_texts=False), having=("period",), without=("voters", "execution"))
    way = plant(monkeypatch)
    with pytest.raises(AssertionError, match=way.__name__):
        check(Change("venue.slippage_bps", 12), (way,))
