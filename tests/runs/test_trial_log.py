"""Every way to run a backtest reaches the log of trials, and `quorum explain` judges by it."""

import json
import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import numpy as np
import pyarrow.parquet as pq
import pytest

import quorum as api
from quorum.reports.pages.choice import CHOSEN, RETURNS, Choice, Chosen, read_choice, write_choice
from quorum.runs.trial_log import LoggedTrial, count_trials, record_trials, trial_log, trial_of
from quorum.schemas.book.parse import parse_book
from tests.support.cli.commands import EXAMPLES, quorum, refusal
from tests.support.reports.luck import run

BOOK = EXAMPLES / "btc.yaml"
END = "2024-01-03"


def trial(equity: float, *names: str, span: tuple[int, int] = (10, 20), fills: int = 2) -> LoggedTrial | None:
    book = parse_book({"name": "a", "instruments": [{"id": name} for name in names or ["BTC/USD@one"]]})
    return trial_of(book, *span, fills, equity)


def test_trials_count_if_they_share_an_instrument_and_some_time() -> None:
    record_trials([trial(1), trial(1), trial(2, span=(19, 30)), trial(3, "BTC/USD@two", "ETH/USD@two")])
    record_trials([trial(4, span=(20, 30)), trial(5, "ETH/USD@one"), trial(6, "BTC/USD@synthetic"), trial(7, fills=0)])
    assert (count_trials([trial(1)]), count_trials([trial(8)])) == (3, 4)
    assert count_trials([trial(1), trial(4, span=(20, 30))]) == 3


def test_concurrent_writers_lose_nothing() -> None:
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(record_trials, [[trial(n), trial(0)] for n in range(40)]))
    assert count_trials([trial(0)]) == 40


@pytest.mark.slow
def test_replays_sweeps_and_what_ifs_count_and_repeats_do_not(tmp_path: Path) -> None:
    first = api.backtest(BOOK, end=END, out=tmp_path / "run", report=False)
    copy = shutil.copytree(EXAMPLES / "archive", tmp_path / "copy")
    assert quorum("replay", BOOK, "--to", END, "--log", "none", "--out", tmp_path / "unlogged").code == 0
    assert api.luck(first).trials == 1
    assert quorum("replay", first.folder, "--set", "risk.order_pct=3").code == 0
    assert api.luck(first).trials == 2
    sizes = {"risk.order_pct": [20, 5]}
    swept = api.sweep(BOOK, sizes, name="other", archive=copy, end=END, out=tmp_path / "sweep", workers=1)
    assert api.luck(first).trials == swept.significance.trials == 3
    assert api.luck(swept) == swept.significance
    assert repr(swept).startswith("Too little data to tell luck from skill: the best of these 2 runs covers 2 trading")
    assert swept.significance.sentence in (swept.folder / "sweep.html").read_text(encoding="utf-8")

    alone = read_choice(first.folder)
    both = read_choice(swept.folder)
    assert (alone.returns[:, 0].tolist(), alone.market.tolist()) == (both.returns[:, 0].tolist(), both.market.tolist())
    assert alone.chosen.trades == both.chosen.trades
    assert 100_000 * np.prod(1 + alone.returns) == pytest.approx(first.summary.end_equity, abs=0.001)


@pytest.mark.slow
def test_an_experiment_is_logged_and_can_be_judged_again(tmp_path: Path) -> None:
    matrix = {"books": [str(BOOK)], "parameters": {"risk.order_pct": [5, 10]}, "rank_by": "total_return_pct"}
    (tmp_path / "matrix.yaml").write_text(json.dumps(matrix))
    result = quorum("sweep", tmp_path / "matrix.yaml", "--out", tmp_path / "out", "--workers", "1")
    assert result.code == 0, result.err
    assert api.luck(tmp_path / "out").sentence in result.out
    later = api.backtest(BOOK, end=END, out=tmp_path / "run", report=False)
    assert api.luck(later).trials == api.luck(tmp_path / "out").trials == 3


@pytest.mark.slow
@pytest.mark.parametrize("name", ["junk", "junk/below"])
def test_an_unusable_log_warns_and_fails_no_run(
    name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    (tmp_path / "junk").write_text("not a database" * 100)
    monkeypatch.setenv("QUORUM_TRIAL_LOG", str(tmp_path / name))
    assert api.luck(api.backtest(BOOK, end=END, out=tmp_path / "run", report=False)).trials == 1
    assert "cannot write the log of trials" in caplog.text
    assert "cannot read the log of trials" in caplog.text


def store(folder: Path) -> None:
    chosen = Chosen(row=2, name="size 5", trades=99, periods_per_year=365, trials=(trial(0), trial(1)))
    returns = np.hstack((run(0, seed=1), run(3)))
    market = run(0, seed=2)[:, 0]
    write_choice(Choice(chosen, [0, 2], np.arange(365), returns, market, 0 * returns), folder)


@pytest.mark.slow
def test_later_trials_change_a_verdict_and_another_log_does_not_undo_earlier_ones(tmp_path: Path) -> None:
    store(tmp_path)
    printed = quorum("explain", tmp_path).out
    assert printed.startswith("Probably more than luck")
    assert "Deflated Sharpe ratio" in printed
    judged = json.loads(quorum("explain", tmp_path, "--other-trials", "200", "--json").out)
    assert (judged["luck"]["finding"], judged["profit"]) == ("luck", None)
    record_trials(map(trial, range(200)))
    assert "with 200 trials on this data" in quorum("explain", tmp_path).out
    store(tmp_path)
    trial_log().unlink()
    assert quorum("explain", tmp_path).out.startswith("This could be luck")


@pytest.mark.slow
def test_refuses_what_it_cannot_judge(tmp_path: Path) -> None:
    assert "is not a finished run" in refusal("explain", tmp_path)
    store(tmp_path)
    assert "other trials" in refusal("explain", tmp_path, "--other-trials", "-1")
    table = pq.read_table(tmp_path / RETURNS)
    for damaged in (table[:400], table[:365], table[:0], table.drop_columns("day")):
        pq.write_table(damaged, tmp_path / RETURNS)
        assert "cannot be read" in refusal("explain", tmp_path)
    (tmp_path / CHOSEN).write_text("{")
    assert "cannot be read" in refusal("explain", tmp_path)
