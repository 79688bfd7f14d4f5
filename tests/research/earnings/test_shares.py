"""Planted voters get the shares that arithmetic predicts, and a run that cannot be reproduced gets no earnings."""

import json
import os
import re
import shlex
from decimal import Decimal
from pathlib import Path
from shutil import copytree, rmtree
from typing import Any
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

import quorum as api
from quorum.replay.cassette.gateway import failed
from quorum.reports.pages.compare import Finished
from quorum.reports.pages.run_report import without_section
from quorum.reports.pages.voter_earnings import RULE, VoterEarnings
from quorum.research.earnings.coalitions import CoalitionRerun
from quorum.research.earnings.shares import earnings_of
from quorum.schemas.errors import BookError, DivergedError, QuorumError
from quorum.schemas.events.verdicts import VerdictGiven
from quorum.user_code.code import read_code
from tests.support.cli.commands import EXAMPLES, quorum, refusal
from tests.support.replay.gateway import book, request
from tests.support.research.earnings.planted import FLIPS, MOVES, planted_run

ALL = sum(map(abs, MOVES))
"""Profit of being right every day."""
LUCKY = sum(abs(move) for move, flip in zip(MOVES, FLIPS, strict=True) if move * flip > 0)
"""Profit of the days on which the coin is right."""


def assert_shares(earnings: VoterEarnings, *expected: float) -> None:
    assert [float(row.share) for row in earnings.rows] == pytest.approx(expected, abs=0.0099)
    assert sum(row.share for row in earnings.rows) == earnings.total.share
    assert sum(row.net or 0 for row in earnings.rows) == earnings.total.net


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory) -> Finished:
    return planted_run(tmp_path_factory.mktemp("planted"), {})


@pytest.fixture(scope="module")
def earnings(run: Finished) -> VoterEarnings:
    return earnings_of(run)


@pytest.mark.slow
def test_planted_voters_get_the_shares_that_arithmetic_predicts(earnings: VoterEarnings) -> None:
    """One voter alone earns nothing, the coin with either other one earns LUCKY, and oracle with copy earns ALL."""
    assert [each.profit for each in earnings.coalitions] == [ALL, LUCKY, ALL, LUCKY, 0, 0, 0, 0]
    assert_shares(earnings, ALL / 2 - LUCKY / 6, LUCKY / 3, ALL / 2 - LUCKY / 6, 0)
    assert [row.steps[0].gain for row in earnings.rows[:3]] == [ALL - LUCKY, 0, ALL - LUCKY]


def test_a_bill_turns_the_same_share_into_a_loss(earnings: VoterEarnings) -> None:
    assert [row.share - (row.net or 0) for row in earnings.rows] == [8, Decimal("0.32"), 160, 0]
    for row in (*earnings.rows[:3], earnings.total):
        assert row.interval
        assert row.interval[0] < float(row.net or 0) < row.interval[1]
    assert re.search("oracle earned money.*copy lost money", next(earnings.notes()))


def test_the_changed_orders_account_for_every_gain(earnings: VoterEarnings) -> None:
    for step in (step for row in earnings.rows for step in row.steps):
        assert (step.added, step.removed, step.altered) == (len(step.orders), 0, 0)
        assert step.gain == sum(o.after.price * (1 if o.side == "sell" else -1) for o in step.orders if o.after)
    assert earnings.rows[1].steps[0].orders == []  # the coin only completes some quorums 100 ms earlier


@pytest.mark.slow
def test_a_fallback_does_not_stand_in_for_silenced_voters(tmp_path: Path) -> None:
    earnings = earnings_of(planted_run(tmp_path, {"consensus.fallback": "oracle"}))
    assert_shares(earnings, ALL / 2 - LUCKY / 6, LUCKY / 3, ALL / 2 - LUCKY / 6, 0)


def test_a_silenced_voter_is_waited_for_as_long_as_before() -> None:
    asked = request()
    verdict = failed(asked, "refused", 7000)
    inputs = Mock(book=book(), answers=Mock(answer=lambda _: verdict))
    silenced = CoalitionRerun(inputs, {asked.model}).answer(asked)
    assert (type(silenced), silenced.observed_at) == (VerdictGiven, verdict.observed_at)


@pytest.mark.slow
@pytest.mark.parametrize("votes", [True, False])
def test_a_screen_screens_in_every_coalition(votes: bool, tmp_path: Path) -> None:
    passed = [move * (day % 2) for day, move in enumerate(MOVES)]
    models = ["oracle", "copy", "coin"] if votes else ["oracle", "copy"]
    earnings = earnings_of(planted_run(tmp_path, {"analysts.screen": "coin", "analysts.models": models}, passed))
    share = sum(map(abs, passed)) / len(models)
    assert_shares(earnings, share, share, share * votes, 0)
    assert [row.bill_usd for row in earnings.rows] == [4, 80, Decimal("0.16"), 0]


@pytest.mark.slow
def test_the_rule_keeps_what_it_earns_without_votes(tmp_path: Path) -> None:
    rule: dict[str, Any] = {
        "strategy.mode": "advisory",
        "strategy.rule": "ema_cross",
        "exits": {},
        "venue.taker_bps": 3,
    }
    run = planted_run(
        tmp_path / "a", rule | {"analysts.models": ["coin"], "consensus.agree": 1, "strategy.bias_ttl_min": 2880}
    )
    alone = planted_run(tmp_path / "b", rule | {"analysts": {}, "consensus": {}})
    earnings = earnings_of(run)
    row = earnings.rows[-1]
    assert (row.name, float(row.share)) == (RULE, round(alone.summary.end_equity - 100_000, 2))
    assert 0 != row.share != earnings.total.share
    assert float(sum(each.share for each in earnings.rows)) == round(run.summary.end_equity - 100_000, 2)
    assert row.steps[0].sentence in quorum("explain", run.folder, *shlex.split(row.options(row.steps[0]))).out
    assert "no model votes" in refusal("explain", alone.folder, "--voters")


def test_dollars_are_not_deducted_from_another_currency(tmp_path: Path) -> None:
    earnings = earnings_of(
        planted_run(
            tmp_path, {"currency": "JPY", "instruments.0.id": "BTC/JPY@test", "analysts.models": ["oracle", "copy"]}
        )
    )
    assert [row.net for row in earnings.rows] == [None, None, 0]
    assert "no bill is deducted" in list(earnings.notes())[-1]


@pytest.mark.slow
def test_workers_and_python_give_the_same_earnings(run: Finished, earnings: VoterEarnings) -> None:
    assert api.Run(run.folder).earnings(workers=2)["net"].to_pylist() == [float(row.net or 0) for row in earnings.rows]


@pytest.mark.slow
def test_a_worker_that_dies_is_reported(run: Finished, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorum.research.earnings.coalitions._play_in_worker", lambda *_: os._exit(1))
    with pytest.raises(QuorumError, match="ran out of memory; use fewer workers"):
        earnings_of(run, workers=2)


@pytest.mark.slow
def test_a_log_of_decisions_needs_its_recording(run: Finished, earnings: VoterEarnings, tmp_path: Path) -> None:
    recording = copytree(run.folder, tmp_path / "recording")
    brief = planted_run(tmp_path, {"on_unrecorded": "hold"}, log="decisions", verdicts=recording)
    assert earnings_of(brief).rows == earnings.rows
    rmtree(recording)
    with pytest.raises(DivergedError, match=r"answers are missing.*--log full"):
        earnings_of(brief)


def test_a_run_that_is_not_reproduced_gets_no_earnings(run: Finished, tmp_path: Path) -> None:
    folder = copytree(run.folder, tmp_path / "run")
    book = json.loads((folder / "book.json").read_text())
    book["venue"]["taker_bps"] = 1
    (folder / "book.json").write_text(json.dumps(book))
    result = quorum("explain", folder, "--voters")
    assert (result.code, result.out, (folder / "earnings.json").exists()) == (1, "", False)
    assert "the fills differ from 2017-07-15" in result.err


def test_code_from_the_folder_runs_only_if_trusted(run: Finished, tmp_path: Path) -> None:
    (tmp_path / "rule.py").write_text("raise SystemExit")
    book = replace(run.book, strategy=replace(run.book.strategy, rule=read_code(tmp_path / "rule.py")))
    with pytest.raises(BookError, match="is not trusted"):
        earnings_of(run._replace(book=book))


@pytest.mark.slow
def test_coalitions_that_cannot_be_replayed_are_refused(tmp_path: Path) -> None:
    shown: dict[str, Any] = {"rag": {"show_to_models": True, "min_similarity": 0.01}}
    recording = planted_run(tmp_path / "a", shown).folder
    with pytest.raises(BookError, match=r"with oracle silent.*rag\.show_to_models"):
        earnings_of(planted_run(tmp_path / "b", shown | {"on_unrecorded": "hold"}, verdicts=recording))
    with pytest.raises(BookError, match="a screen that also votes"):
        earnings_of(planted_run(tmp_path / "c", {"analysts.screen": "coin", "consensus.calibrate": True}))


@pytest.mark.slow
def test_the_command_lists_the_orders_of_any_step(run: Finished, earnings: VoterEarnings) -> None:
    row = earnings.rows[0]
    printed = quorum("explain", run.folder, *shlex.split(row.options(row.steps[1]))).out
    assert re.findall("[0-9a-f]{32}", printed) == [order.id for order in row.steps[1].orders] != []
    assert "the choices are: oracle, coin, copy" in refusal("explain", run.folder, "--orders", "claude")
    assert "add --orders" in refusal("explain", run.folder, "--silent", "coin")


@pytest.mark.slow
def test_a_report_with_earnings_is_still_audited(tmp_path: Path) -> None:
    replay = "replay", EXAMPLES / "btc.yaml", "--to", "2024-01-02", "--out", tmp_path
    report = tmp_path / "report.html"
    kept = tmp_path / "earnings.json"
    quorum(*replay)
    assert "any share may be luck" in quorum("explain", tmp_path, "--voters").out
    page = report.read_bytes()
    assert json.loads(quorum("explain", tmp_path, "--voters", "--json").out)["voters"] == json.loads(kept.read_text())
    assert report.read_bytes() == page
    assert set(re.findall(rb'href="#(earnings-\d)', page)) == set(re.findall(rb'id="(earnings-\d)', page)) != set()
    assert "earnings.json" in quorum("audit", tmp_path).out.partition("taken on trust")[2]

    for forged in (b"What each voter earned", b"Where the result of"):
        report.write_bytes(page.replace(forged, b"Forged"))
        assert quorum("audit", tmp_path).code == 1
    report.write_bytes(without_section(page, "attribution"))
    assert "if another version of Quorum wrote this page" in quorum("audit", tmp_path).err
    kept.write_text(kept.read_text().replace('"log_sha256": "', '"log_sha256": "0'))
    assert "belongs to another run" in quorum("audit", tmp_path).err
    kept.write_text(kept.read_text().replace('"0.00"', '"1E99"'))
    assert "out of range" in quorum("audit", tmp_path).err
    quorum(*replay, "--force")  # the test has edited the run's files
    assert not kept.exists()


@pytest.mark.slow
def test_the_conclusion_warns_of_few_trades_and_of_hindsight(earnings: VoterEarnings, tmp_path: Path) -> None:
    assert earnings.caveats == ("coin added or removed fewer than 30 trades, so its share may be luck.",)
    hosted = {"kind": "openai", "model_id": "m", "usd_per_million_prompt_tokens": 1, "usd_per_million_reply_tokens": 1}
    conclusion = next(earnings_of(planted_run(tmp_path, {"on_unrecorded": "fallback", "models.copy": hosted})).notes())
    assert re.search("closed only .* of the 30 trades.*may remember this period", conclusion)
