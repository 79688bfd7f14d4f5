"""An experiment ranks honestly, reuses only what is unchanged, keeps test days unseen and stays within its cap."""

import json
import shutil
from contextlib import closing
from decimal import Decimal

import numpy as np
import pyarrow.parquet as pq
import pytest

from quorum.display.formats import day, percent
from quorum.research.experiments import runner, worker
from quorum.research.experiments.outputs import PAGE, RETURNS
from quorum.research.experiments.plan import SEEDED
from quorum.research.experiments.result_store import ResultStore
from quorum.research.experiments.summary import SUMMARY
from quorum.runs.cassette import read_entries
from quorum.schemas.base import NS_PER_DAY, Event
from quorum.user_code.trust import own_folder
from tests.support.cli.commands import EXAMPLES, quorum, refusal
from tests.support.connectors.models.stubmodel import stub_model
from tests.support.replay.archives import BTC, DAY
from tests.support.replay.cassettes import model
from tests.support.research.lab import BOOK, Lab, lab

__all__ = ["lab"]

SIZES = {"risk.order_pct": [1, 5]}
DAILY = {"method": "walk_forward", "train_days": 1, "test_days": 1}
SEARCH = {"trials": 12, "parameters": {"risk.order_pct": {"low": 1.0, "high": 9}, "features.ema_fast": [2, 4, 6]}}


@pytest.mark.nightly
def test_the_example_runs_and_its_page_starts_with_the_verdict(lab: Lab) -> None:
    assert quorum("sweep", EXAMPLES / "matrix.yaml", "--out", lab.out).code == 0
    assert "Too little data to tell luck from skill" in (lab.out / PAGE).read_text()


def test_the_example_is_valid() -> None:
    assert quorum("sweep", EXAMPLES / "matrix.yaml", "--estimate").code == 0


@pytest.mark.slow
def test_seeds_are_averaged_and_each_equals_a_replay_with_its_costs(lab: Lab) -> None:
    lab.write_book(venue=BOOK["venue"] | {"slippage_bps": 10})  # less would be rounded to the same tick
    (only,) = lab.summary(seeds=3)["ranking"]
    returns = [row["total_return_pct"] for row in lab.rows()]
    assert len(set(returns)) == 3
    assert only["metrics"]["total_return_pct"] == pytest.approx(np.mean(returns), abs=1e-6)
    row = lab.rows()[2]
    lab.write_book(venue=BOOK["venue"] | {name: row[name] for name in SEEDED})
    quorum("replay", lab.root / "book.yaml", "--out", lab.root / "run", "--no-report")
    assert json.loads((lab.root / "run" / "summary.json").read_text())["end_equity"] == pytest.approx(row["end_equity"])


@pytest.mark.slow
def test_a_row_is_reused_until_its_book_data_or_code_changes(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    assert [lab.replays(parameters=each) for each in (SIZES, SIZES, {"risk.order_pct": "1:5:2"})] == [2, 0, 1]
    lab.write_book(cash=5000)
    assert lab.replays(parameters=SIZES) == 2
    lab.write_market(mirrored=[4])
    assert lab.replays(parameters=SIZES) == 2
    monkeypatch.setattr(runner, "code_digest", lambda: "newer")
    assert "install the same versions" in str(lab.summary(1, parameters=SIZES)["failures"])
    monkeypatch.setattr(worker, "code_digest", lambda: "newer")
    assert lab.replays(parameters=SIZES) == 2


@pytest.mark.slow
def test_an_edited_voter_is_asked_again(lab: Lab) -> None:
    voter = {"mine": {"kind": "python", "code": "voter.py"}}
    lab.write_book(models=voter, analysts={"models": ["mine"], "every_min": 1440}, consensus={"agree": 1})
    for comment, recordings in (("", 1), ("", 1), ("# edited\n", 2)):
        (lab.root / "voter.py").write_text((EXAMPLES / "voter.py").read_text() + comment)
        assert lab.replays() == 1
        assert len(worker.cassette_history(lab.out / "cassette")[1:]) == recordings


def test_a_worker_refuses_other_data(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(runner, "data_digest", lambda *_: "older")
    summary = lab.summary(1, validation={"method": "walk_forward", "train_days": 3, "test_days": 3})
    assert "changed during the experiment" in str(summary["failures"])
    assert "unknown" in summary["out_of_sample"]


def test_an_invalid_candidate_fails_alone(lab: Lab) -> None:
    summary = lab.summary(1, parameters={"risk.order_pct": ["<i>much", 5]})
    assert [one["excluded"] for one in summary["ranking"]] == ["", "failed"]
    assert "<i>much" not in (lab.out / PAGE).read_text()


def test_an_experiment_with_failures_keeps_the_complete_one(lab: Lab) -> None:
    complete = lab.summary(parameters=SIZES)
    assert lab.summary(1, parameters={"risk.order_pct": ["much", 5]})["failures"]
    assert json.loads((lab.out / SUMMARY).read_text()) == complete


@pytest.mark.slow
@pytest.mark.parametrize("metric", ["total_return_pct", "max_drawdown_pct"])
def test_a_book_that_loses_less_because_it_stopped_does_not_win(lab: Lab, metric: str) -> None:
    varied = {"breakers.max_drawdown_pct": [0.02, 50], "risk.order_pct": [10, 5]}
    best, _, stopped, _ = lab.summary(parameters=varied, rank_by=metric)["ranking"]
    assert list(best["setting"].values()) == ["book.yaml", 50, 5]
    assert stopped["excluded"].startswith("stopped on")
    assert abs(stopped["metrics"][metric]) < abs(best["metrics"][metric])


@pytest.mark.slow
def test_a_search_depends_on_its_seed_but_not_on_the_order_in_which_rows_end(lab: Lab) -> None:
    first = lab.summary(search=SEARCH)
    assert lab.replays(search=SEARCH) == 0
    lab.order = -1
    lab.out = lab.root / "backwards"
    assert lab.summary(search=SEARCH) == first
    assert lab.summary(search=SEARCH | {"seed": 1})["ranking"] != first["ranking"]


@pytest.mark.slow
def test_other_prices_on_test_and_embargo_days_change_nothing_in_training(lab: Lab) -> None:
    how = {"method": "cross_validation", "groups": 3, "purge_days": 0, "embargo_days": 1}
    seen = []
    for mirrored in ((), (2, 3, 4)):
        lab.write_market(mirrored)
        split = lab.summary(search=SEARCH, validation=how)["splits"][1]
        tried = [(row["risk.order_pct"], row["end_equity"]) for row in lab.rows() if 1 in row["trains_splits"]]
        seen.append((tried, split["chosen"], split["out_of_sample"]))
    assert len(seen[0][0]) == 2 * 12
    assert [before == after for before, after in zip(*seen, strict=True)] == [True, True, False]


@pytest.mark.slow
def test_a_walk_forward_compounds_its_test_windows(lab: Lab) -> None:
    summary = lab.summary(parameters=SIZES, validation={"method": "walk_forward", "train_days": 2, "test_days": 2})
    first, second = (row["end_equity"] / 100_000 for row in lab.rows() if row["tests_splits"])
    assert summary["paths"][0]["total_return_pct"] == pytest.approx(100 * (first * second - 1), abs=1e-6)


def test_the_outputs_set_the_result_beside_the_market_and_tell_settings_apart(lab: Lab) -> None:
    lab.write_book(models={"quick": {"kind": "trend"}}, analysts={"models": ["quick"]}, consensus={"agree": 1})
    varied = {"models.quick.latency_ms": [100], "venue.latency_ms": [100]}
    printed = quorum(*lab.command(parameters=varied, validation=DAILY)).out
    page = (lab.out / PAGE).read_text()
    assert {"quick", "venue"} <= set(printed.partition("─")[0].split())
    assert all("buy and hold on the same days returned" in text for text in (printed, page))
    assert "with indicators warmed" in page
    assert "No winner" in page


@pytest.mark.slow
def test_a_path_says_where_a_book_without_restarts_would_have_stopped(lab: Lab) -> None:
    lab.write_book(venue=BOOK["venue"] | {"taker_bps": 100})
    lab.summary(validation=DAILY)
    tests = [row for row in lab.rows() if row["tests_splits"]]
    limit = 1.5 * max(row["max_drawdown_pct"] for row in lab.rows() if row["start"])
    returns = 100 * (np.cumprod([row["end_equity"] / 100_000 for row in tests]) - 1)
    first = int(np.argmax(returns < -limit))
    expected = f"would have stopped by {day(DAY + (first + 1) * NS_PER_DAY)}, at a return of {percent(returns[first])}."
    for action, warnings in (("stop", 1), ("alert", 0)):
        breakers = {"max_drawdown_pct": limit, "responses": {"drawdown": action}}
        lab.write_book(venue=BOOK["venue"] | {"taker_bps": 100}, breakers=breakers)
        caveats = lab.summary(validation=DAILY)["caveats"]
        assert not any(row["stopped_at"] for row in lab.rows() if row["start"])
        assert [each.endswith(expected) for each in caveats if "without a break" in each] == [True] * warnings


@pytest.mark.slow
def test_a_rule_that_is_slower_than_a_window_trades_in_it_unless_history_is_lacking(lab: Lab) -> None:
    lab.write_book(features={"ema_fast": 3, "ema_slow": 70}, instruments=[{"id": BTC, "shortable": True}])
    summary = lab.summary(validation=DAILY)
    rows = [row for row in lab.rows() if row["start"]]
    assert [(row["warmed"], row["fills"] > 0) for row in rows] == [(False, False), (False, True), *[(True, True)] * 4]
    assert f"could not be warmed for some training windows ({day(DAY)} to" in str(summary["caveats"])
    assert pq.read_metadata(lab.out / RETURNS).num_rows == 6 + len(rows)


@pytest.mark.slow
def test_a_window_is_replayed_again_if_the_days_that_warm_it_change(lab: Lab) -> None:
    later = [{"from": day(DAY + 4 * NS_PER_DAY)}]
    assert [lab.replays(validation=DAILY, periods=later) for _ in range(2)] == [3, 0]
    lab.write_market(mirrored=[3])
    assert lab.replays(validation=DAILY, periods=later) == 3


@pytest.mark.slow
def test_training_after_test_days_warms_up_on_the_purged_days_alone(lab: Lab) -> None:
    how = {"method": "cross_validation", "groups": 6, "embargo_days": 0}
    summary = lab.summary(validation=how, parameters={"features.ema_slow": [59, 60]})
    assert [row["warmed"] for row in lab.rows() if 0 in row["trains_splits"]] == [True, False]
    assert "raise `purge_days`" in str(summary["caveats"])


@pytest.mark.slow
def test_a_model_is_asked_the_questions_of_warm_windows_and_none_about_their_past(lab: Lab) -> None:
    with stub_model() as stub:
        asked = {"models": ["one"], "every_min": 30}
        lab.write_book(
            models={"one": model(stub)}, analysts=asked, consensus={"agree": 1}, strategy={"mode": "advisory"}
        )
        start = DAY + 4 * NS_PER_DAY
        lab.summary(budget_usd=5, validation=DAILY, periods=[{"from": day(start)}])
    assert [row["warmed"] for row in lab.rows()].count(True) == 3
    assert min(what.observed_at for *_, what in read_entries(lab.out / "cassette") if isinstance(what, Event)) >= start


@pytest.mark.slow
def test_two_of_six_groups_give_five_paths_that_stay_in_cash_without_a_winner(lab: Lab) -> None:
    how = {"method": "cross_validation", "groups": 6, "test_groups": 2, "purge_days": 0, "embargo_days": 0}
    summary = lab.summary(validation=how, rank_by="sharpe")
    assert [path["total_return_pct"] for path in summary["paths"]] == [0] * 5
    assert summary["median_path"]["buy_and_hold"]["total_return_pct"]
    assert "15 of 15 splits had no winner" in str(summary["caveats"])


@pytest.mark.slow
def test_buy_and_hold_does_not_depend_on_how_the_days_are_cut_into_windows(lab: Lab) -> None:
    cuts = [{"method": "cross_validation", "groups": n, "purge_days": 0, "embargo_days": 0} for n in (2, 6)]
    few, many = (lab.summary(validation=how)["median_path"]["buy_and_hold"]["total_return_pct"] for how in cuts)
    assert few == many != 0


@pytest.mark.slow
def test_one_cap_holds_over_all_samples_and_resumes(lab: Lab) -> None:
    own_folder(lab.root)
    with stub_model() as stub:
        asked = {"models": ["one"], "every_min": 60}
        lab.write_book(models={"one": model(stub)}, analysts=asked, consensus={"agree": 1})
        once = Decimal(lab.summary(budget_usd=5, parameters=SIZES, seeds=2)["spent_usd"])
        calls = stub.calls
        cap = once * 7
        for _ in range(2):
            summary = lab.summary(1, budget_usd=str(cap), samples=8)
            billed = Decimal(stub.prompt_tokens * 2 + stub.reply_tokens * 10) / 1_000_000
            assert 2 * once < billed == Decimal(summary["spent_usd"]) <= cap
            assert "over budget" in str(summary["failures"])
        assert "keep that cassette" in refusal(*lab.command(budget_usd=5, cassette="fresh"))
        assert 0 < lab.replays(budget_usd=5, samples=8) < 7
        assert stub.calls == 8 * calls
        shutil.rmtree(lab.out / "cassette")
        assert lab.replays(budget_usd=5) == 1


@pytest.mark.slow
def test_periods_are_chained_and_quorum_luck_repeats_the_verdict(lab: Lab) -> None:
    middle = day(DAY + 3 * NS_PER_DAY)
    summary = lab.summary(parameters=SIZES, periods=[{"from": middle}, {"to": middle}], rank_by="sharpe")
    assert (summary["rows"], summary["significance"]["days"]) == (4, 6)
    assert summary["conclusion"] in " ".join(quorum("explain", lab.out).out.split())


def test_only_one_process_runs_an_experiment(lab: Lab) -> None:
    lab.summary()
    with closing(ResultStore(lab.out)):
        assert "another process" in refusal(*lab.command())


@pytest.mark.parametrize(
    ("matrix", "reason"),
    [
        ({"seed": 2}, "unknown field `seed`"),
        ({"rank_by": "end_equity"}, "rank_by cannot be"),
        ({"parameters": {"risk.order_pc": [1]}}, "did you mean order_pct"),
        ({"parameters": SIZES, "search": SEARCH}, "varied twice"),
        ({"periods": [{"to": "2024-02-01"}, {"from": "2024-01-01"}]}, "overlap"),
        ({"validation": {"method": "walk_forward", "train_days": 9, "test_days": 1}}, "none is left"),
        ({"parameters": {"mark_every_min": [60, 10080]}}, "how runs are measured"),
        ({"search": {"trials": 2, "parameters": {"periods_per_year": [252, 365]}}}, "how runs are measured"),
        ({"models": {"weekly": {"mark_every_min": 10080}}}, "how runs are measured"),
        ({"seeds": 1000, "samples": 1000}, "exceed the limit"),
    ],
)
def test_a_bad_matrix_is_refused(lab: Lab, matrix: dict[str, object], reason: str) -> None:
    assert reason in refusal(*lab.command(**matrix))


def test_books_with_different_marks_are_refused_and_odd_marks_get_a_warning(lab: Lab) -> None:
    shutil.copy(lab.root / "book.yaml", lab.root / "hourly.yaml")
    lab.write_book(mark_every_min=10080)
    assert "differ in mark_every_min" in refusal(*lab.command(books=["book.yaml", "hourly.yaml"]))
    assert "does not divide a day" in str(lab.summary()["caveats"])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("matrix", "reason"),
    [
        ({"parameters": {"risk.order_pc": [1]}}, "did you mean order_pct"),
        ({"search": {"trials": 2, "parameters": {"risk.order_pc": [1]}}}, "did you mean order_pct"),
        ({"parameters": {"risk.order_pct": [5, "much"]}}, "1 of 2 candidates would fail"),
        ({"periods": [{"from": "2001-01-01", "to": "2002-01-01"}]}, "no market data for book.yaml from 2001"),
        ({"periods": [{"from": f"{day(DAY)}T20:00", "to": f"{day(DAY)}T21:00"}]}, "no market data"),
    ],
)
def test_an_estimate_fails_if_rows_would(lab: Lab, matrix: dict[str, object], reason: str) -> None:
    result = quorum(*lab.command(**matrix), "--estimate")
    assert result.code
    assert reason in result.err


@pytest.mark.slow
def test_an_estimate_prices_each_trial_that_changes_the_questions(lab: Lab) -> None:
    def questions(**matrix: object) -> int:
        return int(quorum(*lab.command(**matrix), "--estimate").out.split("; ")[1].split()[0])

    with stub_model() as stub:
        asked = {"models": ["one"], "every_min": 60}
        lab.write_book(models={"one": model(stub)}, analysts=asked, consensus={"agree": 1})
        once = questions()
        assert questions(search={"trials": 12, "parameters": SIZES}) == once > 0
        assert questions(search=SEARCH) == 3 * once
        assert stub.calls == 0


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["coin", "trend"])
def test_samples_are_called_useless_only_if_the_voters_repeat_themselves(lab: Lab, kind: str) -> None:
    lab.write_book(models={"one": {"kind": kind}}, analysts={"models": ["one"]}, consensus={"agree": 1})
    assert ("samples changed nothing" in str(lab.summary(samples=2)["caveats"])) == (kind == "trend")
