"""A sweep's objective and constraints decide its winner in every way in, and an interrupted sweep has none."""

import json
import shutil
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
import yaml

import quorum as python
from quorum.api.work.deleting import delete_result
from quorum.api.work.drafts import BookDraft, Planner
from quorum.api.work.workspace import Workspace
from quorum.archive.reader.archive import Archive
from quorum.cli.backtest import sweep as sweep_command
from quorum.display.formats import iso
from quorum.replay.process_pool import GradualPool
from quorum.reports.measures.metrics import METRICS
from quorum.reports.measures.sweep_goal import Goal
from quorum.reports.pages.choice import read_choice
from quorum.research.experiments.shared_data import SharedData
from quorum.runs.study import NO_VERDICT, Study
from quorum.schemas.errors import QuorumError
from tests.support.cli.commands import quorum
from tests.support.laws.drawn import book_of, market_of, write_archive

pytestmark = pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")
MARKET = market_of(3, is_daily=True, instruments=1, has_texts=False, has_series=False)
FAST = "strategy.with.fast.period"
SLOW = "strategy.with.slow.period"
VARY = {FAST: [3, 6, 12], SLOW: [5, 10, 20]}
OPTIONS = f"--vary={FAST}=3,6,12", f"--vary={SLOW}=5,10,20"
ORDERED = "fast.period < slow.period"
WALK_FORWARD = {"method": "walk_forward", "train_days": 60, "test_days": 40}


@pytest.fixture(scope="module")
def archive(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return write_archive(MARKET, tmp_path_factory.mktemp("goal") / "archive")


@pytest.fixture(autouse=True)
def _with_a_book(archive: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("QUORUM_TRIAL_LOG", str(tmp_path / "trials.sqlite"))
    monkeypatch.setattr(sweep_command, "pool_of", lambda *_: GradualPool(1))
    shutil.copytree(archive, "archive")
    write_book()


def write_book(**settings: Any) -> None:
    plain = {name: book_of(MARKET)[name] for name in ("name", "periods_per_year")}
    plain |= {"instruments": [{"id": MARKET.ids[0], "calendar": "XNYS"}], "features": {"bar_s": 86_400}}
    Path("b.yaml").write_text(
        yaml.safe_dump(plain | {"archive": "archive", "strategy": {"rule": "ema_trend"}} | settings)
    )


def succeed(*arguments: str) -> None:
    done = quorum(*arguments)
    assert done.code == 0, done


def rows_in(folder: str | Path) -> list[tuple[Any, ...]]:
    rows = Study.read(Path(folder)).rows
    return [(row.setting[FAST], row.setting[SLOW], row.note, row.metrics["trades"]) for row in rows]


def test_screened_rows_have_every_measure_of_their_backtests() -> None:
    rows = python.sweep("b.yaml", VARY).results.to_pylist()
    screened = next(row for row in rows if not row["proved"])
    run = python.backtest("b.yaml", report=False, **{path: screened[path] for path in VARY})
    assert {name: screened[name] for name in METRICS} == pytest.approx(run.summary.metrics, rel=1e-4, abs=1e-4)


def test_every_way_in_ranks_by_the_objective_within_the_constraints() -> None:
    free = python.sweep("b.yaml", VARY, rank_by="turnover", constraint=ORDERED)
    fewest = free.results["trades"][0].as_py()
    constraints = [ORDERED, f"trades > {fewest}"]
    assert free.results["turnover"].to_pylist() == sorted(free.results["turnover"].to_pylist())
    assert free.significance.trials <= len(free.results) == 6

    swept = python.sweep("b.yaml", VARY, rank_by="turnover", constraint=constraints)
    expected = rows_in(swept.folder)
    assert swept.best != free.best
    assert [bool(note) for *_, note, _ in expected] == [trades <= fewest for *_, trades in expected]

    succeed("sweep", "b.yaml", *OPTIONS, "--rank-by=turnover", *(f"--constraint={x}" for x in constraints), "--out=cli")
    matrix = {"books": ["b.yaml"], "parameters": VARY, "rank_by": "turnover", "constraint": constraints}
    Path("m.yaml").write_text(json.dumps(matrix))
    succeed("sweep", "m.yaml", "--out=matrix")
    vary = {FAST: "3, 6, 12", SLOW: "5, 10, 20"}
    draft = BookDraft(base="b.yaml", name="page", vary=vary, rank_by="turnover", constraints=constraints)
    succeed(*Planner(draft, Workspace(Path.cwd()), None).plan("sweep").commands[0])
    assert rows_in("cli") == rows_in("matrix") == rows_in("runs/page") == expected
    assert read_choice(Path("cli")).significance() == read_choice(Path("matrix")).significance()

    by_functions = python.sweep(
        "b.yaml",
        VARY,
        rank_by=lambda row: -row.turnover,
        constraint=lambda row: row["fast.period"] < row[SLOW] and row.trades > fewest,
    )
    assert (by_functions.best, len(by_functions.results)) == (swept.best, 6)


@pytest.mark.parametrize("validation", [WALK_FORWARD, {"method": "cross_validation", "groups": 3}])
def test_the_goal_also_chooses_the_winner_of_each_split(validation: dict[str, Any]) -> None:
    swept = python.sweep("b.yaml", VARY, validation=validation, rank_by="fills", constraint=[ORDERED, "trades >= 1"])
    splits = json.loads((swept.folder / "experiment_summary.json").read_text())["splits"]
    winners = [split["chosen"] for split in splits]
    assert all(one["setting"][FAST] < one["setting"][SLOW] and one["metrics"]["trades"] >= 1 for one in winners)


def test_no_row_is_best_if_all_break_a_constraint() -> None:
    swept = python.sweep("b.yaml", {FAST: [3, 6]}, constraint="max_drawdown_pct < 0")
    with pytest.raises(QuorumError) as refused:
        dict(swept.best)
    assert (refused.value.code, swept.significance.finding) == ("no_winner", "unknown")


@pytest.mark.parametrize(
    ("goal", "code"),
    [
        ({"rank_by": "sharp"}, "unknown_measure"),
        ({"rank_by": lambda row: row.sharp}, "unknown_measure"),
        ({"constraint": "period < 5"}, "unknown_measure"),
        ({"constraint": "trades > 1 and sharpe > 0"}, "bad_constraint"),
        ({"constraint": "print(1) < 2"}, "bad_constraint"),
        ({"constraint": 5}, "bad_constraint"),
        ({"constraint": "fast.period > 99"}, "all_ruled_out"),
    ],
)
def test_a_wrong_goal_is_refused_before_any_backtest(goal: dict[str, Any], code: str) -> None:
    with pytest.raises(QuorumError) as refused:
        python.sweep("b.yaml", VARY, out="swept", **goal)
    assert (refused.value.code, Path("swept").exists()) == (code, False)


def test_a_measure_is_not_mistaken_for_a_setting_that_ends_with_its_name() -> None:
    goal = Goal.of(None, ["max_drawdown_pct < 10", "strategy.mode != advisory"])
    setting = {"breakers.max_drawdown_pct": 20, "strategy.mode": "consensus"}
    assert (goal.rules_out(setting), goal.broken(setting, {"max_drawdown_pct": 5})) == (False, None)
    assert goal.broken(setting, {"max_drawdown_pct": None})
    assert goal.rules_out(setting | {"strategy.mode": "advisory"})


def test_a_matrix_and_its_splits_keep_to_the_books_period() -> None:
    start, end = MARKET.day_at(0.1), MARKET.day_at(0.9)
    write_book(replay={"from": start, "to": end})
    Path("m.yaml").write_text(json.dumps({"books": ["b.yaml"], "validation": WALK_FORWARD}))
    succeed("sweep", "m.yaml", "--out=matrix")
    splits = json.loads(Path("matrix/experiment_summary.json").read_text())["splits"]
    assert start <= splits[0]["train"][0][:10] < splits[-1]["test"][0][-10:] < end
    assert Study.read(Path("matrix")).rows[0].metrics["sharpe"] == python.backtest("b.yaml").metrics["sharpe"]


def test_rows_of_other_books_and_periods_are_replayed_on_their_own() -> None:
    shutil.copy("b.yaml", "whole.yaml")
    write_book(replay={"to": MARKET.day_at(0.6)}, exits={"stop_pct": 3})
    Path("m.yaml").write_text(json.dumps({"books": ["b.yaml", "whole.yaml"]}))
    succeed("sweep", "m.yaml", "--out=matrix")
    for rank in "12":
        succeed("replay", "matrix", "--row", rank)  # which checks the row's result


def test_a_folder_reuses_no_backtest_of_other_signals() -> None:
    bars = MARKET.bars["ACME"]
    returns = []
    for share in (0.5, -0.5):
        swept = python.sweep(bars=bars, signal=[share] * len(bars), vary={"cash": [1e5, 2e5]}, out="same", force=True)
        returns.append(swept.results["total_return_pct"][0].as_py())
    assert returns[0] * returns[1] < 0


def stop_at_third_backtest(patch: pytest.MonkeyPatch, stop: Any) -> list[object]:
    books: list[object] = []
    outcome = SharedData.outcome

    def counted(shared: SharedData, book: Any, *more: Any) -> Any:
        if len(books) == 2 and stop:
            stop()
        books.append(book)
        return outcome(shared, book, *more)

    patch.setattr(SharedData, "outcome", counted)
    return books


def press_ctrl_c() -> None:
    raise KeyboardInterrupt


def killed_sweep(command: list[str]) -> None:
    """Leave a sweep's folder as it is while the third backtest runs, which is what `kill -9` leaves."""
    folder = Path(command[-1])

    def copy_and_stop() -> None:
        shutil.copytree(folder, "as-killed")
        raise GeneratorExit  # which nothing catches

    with pytest.MonkeyPatch.context() as patch, suppress(GeneratorExit):
        stop_at_third_backtest(patch, copy_and_stop)
        quorum(*command)
    shutil.rmtree(folder)
    Path("as-killed").rename(folder)


@pytest.mark.parametrize("is_killed", [False, True], ids=["interrupted", "killed"])
@pytest.mark.parametrize("by", ["its own form", "the button"])
def test_an_unfinished_sweep_has_no_verdict_and_resumes_from_a_page(
    is_killed: bool, by: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    workspace = Workspace(Path.cwd())
    draft = BookDraft(base="b.yaml", name="cut", settings={"venue.taker_bps": 3}, vary={FAST: "3 to 6 by 1"})
    new, sweep = Planner(draft, workspace, None).plan("sweep").commands
    succeed(*new)
    if is_killed:
        killed_sweep(sweep)
    else:
        with monkeypatch.context() as patch:
            stop_at_third_backtest(patch, press_ctrl_c)
            assert quorum(*sweep).code == 130

    study = Study.read(Path("runs/cut"))
    assert (study.significance, study.planned, len(study.rows)) == (NO_VERDICT, 4, 0 if is_killed else 2)
    with pytest.raises(QuorumError) as refused:
        python.luck("runs/cut")
    assert refused.value.code == "partial"

    if by == "the button":
        draft = BookDraft(**json.loads(Path("runs/cut/study.json").read_text())["resumption"])
    plan = Planner(draft, workspace, None).plan("sweep")
    replayed = stop_at_third_backtest(monkeypatch, None)
    assert (plan.commands, plan.creates) == ([sweep], [])
    succeed(*sweep)
    study = Study.read(Path("runs/cut"))
    assert (len(replayed), len(study.rows), study.is_interrupted) == (2, 4, False)
    assert Planner(draft, workspace, None).plan("sweep").creates, "a finished sweep's name is taken"


def test_a_killed_sweep_can_be_deleted_but_not_a_running_one(monkeypatch: pytest.MonkeyPatch) -> None:
    def delete() -> None:
        with pytest.raises(QuorumError) as refused:
            delete_result(Path("running"))
        assert refused.value.code == "running"
        raise KeyboardInterrupt

    command = ["sweep", "b.yaml", f"--vary={FAST}=3:6:1", "--out"]
    killed_sweep([*command, "killed"])
    assert (delete_result(Path("killed")), Path("killed").exists()) == ([], False)
    stop_at_third_backtest(monkeypatch, delete)
    assert quorum(*command, "running").code == 130


def test_an_interrupted_sweep_of_an_earlier_release_loses_its_verdict() -> None:
    rows = [{"setting": {FAST: 3}, "metrics": {"sharpe": 1}}]
    stored = {"kind": "sweep", "significance": "Skill.", "caveats": [], "rows": rows, "ending": "unfinished"}
    Path("study.json").write_text(json.dumps(stored))
    assert Study.read(Path()).significance == NO_VERDICT


def test_why_and_the_check_of_a_rule_keep_to_the_books_period(monkeypatch: pytest.MonkeyPatch) -> None:
    write_book(replay={"from": MARKET.day_at(0.3), "to": MARKET.day_at(0.8)})
    ends: list[int] = []
    for name in ("frames", "split_adjusted_frames"):
        read = getattr(Archive, name)
        monkeypatch.setattr(
            Archive, name, lambda data, read=read, **how: ends.append(data.span[1]) or read(data, **how)
        )
    for command in (("why", "b.yaml"), ("strategy", "check", "b.yaml")):
        ends.clear()
        quorum(*command)
        assert iso(max(ends))[:10] <= MARKET.day_at(0.8), command
