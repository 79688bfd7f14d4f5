"""Applying recorded answers does not change a replay; a question with a doubtful record is asked instead."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable
from hashlib import sha256
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import msgspec
import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from quorum.agents.bulk.layout import KEEP, REFUSED, Ask
from quorum.agents.frame import BAR, QUOTE, TRADE
from quorum.agents.rules.records import Shown
from quorum.connectors.voters import offline_voters
from quorum.connectors.voters.protocol import Answer, Opinion, Voter
from quorum.replay.cassette.apply import RecordedAnswers
from quorum.replay.cassette.gateway import ReplayGateway
from quorum.replay.cassette.recorded import Verdict
from quorum.replay.cassette.shared import SharedGateway
from quorum.replay.log import LogMode
from quorum.replay.report.results import Summary, Unlogged
from quorum.replay.run import Run
from quorum.replay.settings import Settings
from quorum.replay.sweep import Sources, settings_of, sweep
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.book.book import (
    AnalystSettings,
    Book,
    ConsensusSettings,
    FeatureSettings,
    ModelSettings,
    StrategySettings,
)
from quorum.schemas.book.breakers import BreakerSettings
from quorum.schemas.book.risk import RiskSettings
from quorum.schemas.codec import encode
from quorum.schemas.errors import BookError
from quorum.schemas.events.decisions import Mode
from quorum.schemas.events.verdicts import Action, VerdictRequested
from tests.replay.archives import archive as write_archive
from tests.replay.folding import (
    compare,
    compare_full_logs,
    edit,
    lines_of,
    of_kind,
    record,
    recorded_answers_of,
    replayed,
    with_gaps,
)
from tests.replay.market import Market, book_of

ROOT = Path(__file__).parents[2]
MODELS = ("vader", "textblob", "trend")
MODES: tuple[Mode, ...] = ("consensus", "override", "advisory")
JOURNAL, REQUESTS, SIGNALS = "log/journal.jsonl", "log/verdict-requests.jsonl", "log/signals.jsonl"


def asking(mode: Mode = "override", instruments: int = 1, *, ttl: int = 60, agree: int = 1, **changes: Any) -> Book:
    """Return a book that asks every 5 minutes; each model has an opinion and its own latency."""
    strategy = StrategySettings(mode=mode, stop_atr=2.0, target_atr=3.0, override_confidence=0.3, bias_ttl_min=ttl)
    latencies = dict(zip(MODELS, (900, 20, 200), strict=True))
    models = {name: ModelSettings(kind="trend", latency_ms=ms) for name, ms in latencies.items()}
    usual = {
        "analysts": AnalystSettings(models=MODELS, every_min=5),
        "models": models,
        "consensus": ConsensusSettings(agree=agree),
        "strategy": strategy,
    }
    return book_of(mode, instruments, **(usual | changes))


def quiet(seed: int, minutes: int = 500, instruments: int = 1) -> Market:
    """Return a market without texts and commands."""
    market = Market(seed, minutes, instruments)
    market.inputs = []
    return market


@pytest.fixture
def run(tmp_path: Path) -> Path:
    return record(tmp_path, asking(), quiet(1))


def answered(run: Path, book: Book | None = None) -> RecordedAnswers:
    recorded_answers = recorded_answers_of(run, book or asking())
    assert recorded_answers is not None
    return recorded_answers


def biases(recorded_answers: RecordedAnswers) -> list[int]:
    return [int(bias) for bias in recorded_answers.answers.asks[:-1, Ask._fields.index("bias")]]


# Applied or asked, with the same result


@st.composite
def books(draw: st.DrawFn) -> Book:
    """Draw books that differ in the settings behind questions, votes and trades."""
    latency = st.sampled_from([0, 20, 200, 200, 900, 30_000, 60_000])
    models = {
        name: ModelSettings(kind=draw(st.sampled_from(["trend", name])), latency_ms=draw(latency)) for name in MODELS
    }
    mode: Mode = draw(st.sampled_from(MODES))
    return book_of(
        mode,
        draw(st.integers(1, 2)),
        models=models,
        analysts=AnalystSettings(models=MODELS, every_min=draw(st.sampled_from([1, 5, 15]))),
        consensus=ConsensusSettings(
            agree=draw(st.integers(1, 3)),
            fallback=draw(st.sampled_from(["", "trend"])),
            disagreement_alert_min=draw(st.sampled_from([None, 1, 60])),
        ),
        strategy=StrategySettings(
            mode=mode,
            stop_atr=2.0,
            target_atr=3.0,
            override_confidence=draw(st.sampled_from([0.3, 0.8])),
            bias_ttl_min=draw(st.sampled_from([2, 10, 60, 300])),
            rule=draw(st.sampled_from(["ema_cross", "none"])),
            hold_exits=draw(st.booleans()),
        ),
        breakers=BreakerSettings(
            max_drawdown_pct=draw(st.sampled_from([4.0, 50.0])),
            max_daily_loss_pct=draw(st.sampled_from([None, 1.0])),
            max_losing_streak=3,
            flash_move_pct=1.0,
            max_failed_votes=draw(st.sampled_from([None, 3])),
        ),
        mark_every_min=draw(st.sampled_from([7, 60])),
    )


@pytest.mark.slow
@settings(max_examples=40)
@given(books(), st.integers(0, 1000), st.sampled_from([BAR, BAR, TRADE, QUOTE]), st.booleans(), st.data())
def test_applying_recorded_answers_does_not_change_a_replay(
    book: Book, seed: int, kind: int, has_texts: bool, data: st.DataObject
) -> None:
    """Compare decisions, journal length, coverage and checkpoints, also if a new engine resumes from one."""
    market = of_kind(with_gaps(Market(seed, instruments=len(book.instruments)), seed), kind)
    market.inputs = market.inputs if has_texts else []
    with TemporaryDirectory() as folder:
        run = record(Path(folder), book, market)
        again = replace(book, name=data.draw(st.sampled_from([book.name, "other"])))
        batch_rows = data.draw(st.sampled_from([65_536, 400, 37]))
        check: Callable[..., object] = compare_full_logs if data.draw(st.booleans()) else compare
        check(again, run, market, batch_rows=batch_rows, resume=data.draw(st.integers(0, 3)))


@pytest.mark.parametrize("mode", MODES)
def test_applies_recorded_answers_to_most_questions(mode: Mode, tmp_path: Path) -> None:
    book, market = asking(mode, 2, agree=2), quiet(2, 1500, 2)
    result = compare(book, record(tmp_path, book, market), market)
    asked = result.coverage["trend"].requests
    assert asked == result.coverage["trend"].recorded == len(answered(tmp_path, book)) > 500
    assert asked > result.applied > 0.6 * asked
    assert lines_of(result.lines, "TradeProposed")


def test_a_proposal_can_cite_an_applied_vote(tmp_path: Path) -> None:
    book, market = asking("consensus", 2, ttl=300), quiet(3, 1500, 2)
    result = compare(book, record(tmp_path, book, market), market)
    proposed = b"".join(lines_of(result.lines, "TradeProposed"))
    assert proposed.count(b'"consensus":"') > 3
    assert result.applied > 0.6 * result.coverage["trend"].requests


def test_a_bias_expires_on_time_between_two_applied_questions(tmp_path: Path) -> None:
    book, market = asking("consensus", 2, ttl=3), with_gaps(quiet(4, 1000, 2), 4)
    result = compare(book, record(tmp_path, book, market), market)
    assert result.applied > 0.5 * result.coverage["trend"].requests


def test_a_bias_expires_on_time_during_a_question_on_another_instrument(tmp_path: Path) -> None:
    """The second instrument's vote comes 20 ms after a boundary and expires 20 ms after a later one; the last answer
    on the first instrument comes after 900 ms.
    """
    book, market = asking("advisory", 2), quiet(7, 300, 2)
    is_open = (market.instrument == 0) | (market.number < market.number[0] + 100 * NS_PER_MIN)
    market.select_rows(np.flatnonzero(is_open))
    assert compare(book, record(tmp_path, book, market), market, batch_rows=40).applied > 50


def test_does_not_apply_a_question_if_its_last_answer_comes_after_the_next_row(tmp_path: Path) -> None:
    """The vote is settled by then. The answer comes before the next row only if a minute has no bar."""
    latencies = dict(zip(MODELS, (90_000, 20, 200), strict=True))
    models = {name: ModelSettings(kind="trend", latency_ms=ms) for name, ms in latencies.items()}
    book, market = asking(models=models), quiet(8)
    result = compare(book, record(tmp_path, book, market), market)
    known = [bias for bias in biases(answered(tmp_path, book)) if bias != REFUSED]
    assert 0 < result.applied < 0.2 * len(known)


def test_a_vote_without_consensus_keeps_the_bias(tmp_path: Path) -> None:
    """One model takes a side, then two abstain because there are no texts."""
    models = {name: ModelSettings(kind=name, latency_ms=200 - 90 * (name == "trend")) for name in MODELS}  # type: ignore[arg-type]
    book, market = asking(models=models, agree=2), quiet(5)
    result = compare(book, record(tmp_path, book, market), market)
    unchanged = biases(answered(tmp_path, book)).count(KEEP)
    assert unchanged >= result.applied > 0.9 * unchanged > 50


def test_applies_recorded_answers_under_other_limits_and_another_name(run: Path) -> None:
    book = replace(asking(), name="what-if", risk=RiskSettings(order_pct=7.0), breakers=BreakerSettings())
    assert compare(book, run, quiet(1)).applied > 0.8 * len(answered(run))


def test_applies_recorded_answers_among_texts_and_commands(tmp_path: Path) -> None:
    book, market = asking(instruments=1), Market(6, 1500, 1)
    market.inputs = [event for event in market.inputs if event.id.startswith("c") or event.id in ("n1", "t2", "n7")]
    result = compare(book, record(tmp_path, book, market), market)
    shown = [line for line in (tmp_path / REQUESTS).read_bytes().splitlines() if b'"part":"text"' in line]
    assert shown
    assert 0 < result.applied < len(answered(tmp_path, book))


# Doubtful records


@pytest.mark.parametrize("number", Shown._fields)
def test_does_not_apply_an_answer_if_a_number_differs_in_its_last_bit(number: str, run: Path) -> None:
    recorded_answers, column = answered(run), Shown._fields.index(number)
    recorded_answers.answers.shown[11, column] = np.nextafter(recorded_answers.answers.shown[11, column], np.inf)
    assert compare(asking(), run, quiet(1), recorded_answers).applied == compare(asking(), run, quiet(1)).applied - 1


def test_does_not_apply_an_answer_if_a_zero_has_another_sign(run: Path) -> None:
    recorded_answers = answered(run)
    column = recorded_answers.answers.shown[:-1, Shown._fields.index("drawdown")]
    zeros = column == 0.0
    assert zeros.any()
    column[zeros] = -0.0
    assert compare(asking(), run, quiet(1), recorded_answers).applied < compare(asking(), run, quiet(1)).applied


@pytest.mark.parametrize("field", ["seen_at", "kind", "number", "interval_ns", "instrument", "at"])
def test_does_not_apply_an_answer_if_the_question_cites_another_event(field: str, run: Path) -> None:
    recorded_answers = answered(run)
    recorded_answers.answers.asks[10:20, Ask._fields.index(field)] += 1
    assert compare(asking(), run, quiet(1), recorded_answers).applied < compare(asking(), run, quiet(1)).applied - 5


Damage = Callable[[Path], object]
GIVEN = b'{"type":"VerdictGiven"'
# Each damages the twelfth question, which leads to no trade.
DAMAGES: dict[str, Damage] = {
    "an answer is missing": lambda run: edit(run / JOURNAL, GIVEN, 33),
    "an answer came later than it says": lambda run: edit(run / JOURNAL, GIVEN, 33, latency_ms=7),
    "a number is not what the digest says": lambda run: _with_line(
        run, lambda line: line.replace(b'"close":', b'"close":1')
    ),
    "a line is cut off": lambda run: _with_line(run, lambda line: line[:-10]),
    "the question is on news": lambda run: edit(run / REQUESTS, b'"model":"vader"', 11, trigger="news"),
    "another deadline": lambda run: edit(run / REQUESTS, b'"model":"vader"', 11, deadline_at=1),
}


def _with_line(run: Path, change: Callable[[bytes], bytes]) -> None:
    path = run / REQUESTS
    lines = path.read_bytes().splitlines()
    lines[33] = change(lines[33])
    path.write_bytes(b"\n".join(lines) + b"\n")


@pytest.mark.parametrize("damage", DAMAGES.values(), ids=DAMAGES.keys())
def test_does_not_apply_an_answer_if_its_record_is_damaged(damage: Damage, run: Path) -> None:
    before, asked = compare(asking(), run, quiet(1)).applied, biases(answered(run))
    assert REFUSED not in asked
    damage(run)
    left = [bias for bias in biases(answered(run)) if bias != REFUSED]
    assert len(left) == len(asked) - 1
    assert compare(asking(), run, quiet(1)).applied == before - 1


@pytest.mark.parametrize("consensus", [ConsensusSettings(agree=2), ConsensusSettings(agree=1, min_confidence=0.5)])
def test_votes_are_counted_again_by_the_rules_of_the_replayed_book(consensus: ConsensusSettings, run: Path) -> None:
    (run / SIGNALS).unlink()
    assert compare_full_logs(replace(asking(), consensus=consensus), run, quiet(1)) > 50


def test_a_watch_for_data_gaps_sees_the_tick_of_every_question(run: Path) -> None:
    book = replace(asking(), breakers=BreakerSettings(max_data_gap_s=600))
    assert compare_full_logs(book, run, quiet(1)) == 0


def test_refuses_the_verdicts_of_another_voter_with_the_same_name(run: Path, tmp_path: Path) -> None:
    book = replace(asking(), models=asking().models | {"trend": ModelSettings(kind="letters")})
    archive = _archived(quiet(1), tmp_path / "archive")
    with pytest.raises(BookError, match="model 'trend' is of kind trend, but the book's is letters"):
        Run(book, Settings(archive=archive, out=tmp_path / "out", verdicts=run))
    [outcome] = sweep(msgspec.json.decode(encode(book)), [{}], Sources(archive=archive, verdicts=run), 1)
    assert "rename it" in outcome.failure


def test_warns_that_recorded_verdicts_keep_their_latency(run: Path, tmp_path: Path) -> None:
    slower = replace(asking().models["trend"], latency_ms=40_000)
    settings = Settings(archive=_archived(quiet(1), tmp_path / "archive"), out=tmp_path / "out", verdicts=run)
    assert "latency_ms" not in str(Run(asking(), settings).cautions())
    assert "latency_ms" in str(Run(replace(asking(), models=asking().models | {"trend": slower}), settings).cautions())


def test_does_not_apply_an_answer_if_its_prompt_was_answered_twice(run: Path) -> None:
    path = run / JOURNAL
    held = edit(path, GIVEN, 33, seq=77)
    with path.open("ab") as file:
        file.write(msgspec.json.encode(held | {"cause": "again", "id": "again", "confidence": 0.5}) + b"\n")
    assert biases(answered(run)).count(REFUSED) == 1


@pytest.mark.parametrize(
    "changes",
    [
        {"analysts": AnalystSettings(models=MODELS, every_min=15)},
        {"analysts": AnalystSettings(models=MODELS[:2], every_min=5)},
        {"instruments": book_of(instruments=2).instruments},
        {"analysts": AnalystSettings(), "strategy": StrategySettings(mode="advisory")},
    ],
    ids=str,
)
def test_applies_no_answers_if_the_book_asks_differently(changes: dict[str, Any], run: Path) -> None:
    assert recorded_answers_of(run, replace(asking(), **changes)) is None


@pytest.mark.parametrize(
    "changes",
    [
        {"consensus": ConsensusSettings(agree=2, weights="accuracy")},
        {"consensus": ConsensusSettings(agree=2, calibrate=True)},
        {"analysts": AnalystSettings(models=MODELS[:2], every_min=5, screen="trend")},
    ],
    ids=str,
)
def test_applies_no_answers_if_votes_depend_on_outcomes_or_a_screen(changes: dict[str, Any], tmp_path: Path) -> None:
    book = replace(asking(), **changes)
    market = Market(3, 400, 1)
    run = record(tmp_path, book, market)
    assert recorded_answers_of(run, book) is None
    assert len((run / SIGNALS).read_bytes().splitlines()) > 50
    result = replayed(book, run, list(market.frames(50)), market.inputs, None, resume=3)
    assert result.lines == replayed(book, run, list(market.frames()), market.inputs, None).lines
    assert all(each.unanswered == each.asked == 0 for each in result.coverage.values())


class Contrary:
    """Contradicts another voter every other time."""

    def __init__(self, other: Voter) -> None:
        self._other, self._turn = other, 0

    def answer(self, request: VerdictRequested, within_s: float) -> Answer:
        answer = self._other.answer(request, within_s)
        self._turn += 1
        assert isinstance(answer.said, Opinion)
        opposite: dict[Action, Action] = {"BUY": "SELL", "SELL": "BUY", "HOLD": "HOLD"}
        return (
            replace(answer, said=replace(answer.said, action=opposite[answer.said.action]))
            if self._turn % 2
            else answer
        )


def test_does_not_apply_a_disagreement_that_may_raise_an_alert(tmp_path: Path) -> None:
    market, applied, refused = quiet(7), {}, {}
    for every in (None, 30):
        book = asking(consensus=ConsensusSettings(agree=3, disagreement_alert_min=every))
        voters = offline_voters(book)
        (root := tmp_path / str(every)).mkdir()
        run = record(root, book, market, voters | {"vader": Contrary(voters["vader"])})
        disagreed = (run / SIGNALS).read_bytes().count(b'"reason":"disagreement"')
        result = compare(book, run, market)
        applied[every] = result.applied
        assert disagreed > 10
        refused[every] = biases(answered(run, book)).count(REFUSED)
        assert bool(lines_of(result.lines, "AlertRaised")) == bool(every)
    assert refused[30] == refused[None] + disagreed
    assert applied[None] >= applied[30] + 10 > 40


def test_applies_no_answers_if_the_averages_have_other_periods(run: Path) -> None:
    assert compare(replace(asking(), features=FeatureSettings(ema_fast=6, ema_slow=12)), run, quiet(1)).applied == 0


def test_applies_no_answers_if_the_run_has_no_recorded_requests(run: Path) -> None:
    (run / REQUESTS).unlink()
    assert recorded_answers_of(run, asking()) is None


# Runs and sweeps


@pytest.mark.parametrize("log", ["full", "decisions", "none"])
def test_a_run_applies_the_answers_of_a_recorded_run(
    log: LogMode, run: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    archive = _archived(quiet(1), tmp_path / "archive")
    applied, *result = _replay(run, archive, tmp_path / "folded", log)
    monkeypatch.setattr("quorum.replay.run.load_recorded_answers", lambda *_, **__: None)
    applied_without_record, *expected = _replay(run, archive, tmp_path / "put", log)
    assert applied > 50 > applied_without_record == 0
    assert result == expected


def test_a_full_log_contains_every_question(run: Path, tmp_path: Path) -> None:
    applied, result, _ = _replay(run, _archived(quiet(1), tmp_path / "archive"), tmp_path / "full", "full")
    assert applied > 50
    assert result.log_sha256 == sha256((run / "log" / "SHA256SUMS").read_bytes()).hexdigest()


def _archived(market: Market, root: Path) -> Path:
    """Write a market's bars as an archive."""
    [frame] = market.frames()
    columns = (column.tolist() for column in (frame.instrument, frame.number, frame.occurred_at, frame.observed_at))
    rows = [
        (frame.instruments[k], *times, *values[:5], int(values[5]))
        for k, *times, values in zip(*columns, frame.values.tolist(), strict=True)
    ]
    return write_archive(root, bars=rows)


def _replay(run: Path, archive: Path, out: Path, log: LogMode) -> tuple[int, Summary | Unlogged, object]:
    """Return the number of applied questions, the summary without timing, and the coverage."""
    replay = Run(asking(), Settings(archive=archive, out=out, verdicts=run, log=log, report=False))
    result = replay.run(lambda _: None)
    assert replay.engine is not None
    return replay.engine.applied, replace(result, timing={}), result.run["coverage"]


def test_a_sweep_applies_the_answers_of_a_recorded_run(
    run: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked_ids: list[str] = []
    answer = ReplayGateway.answer

    def counted(self: ReplayGateway, request: VerdictRequested) -> Verdict:
        asked_ids.append(request.id)
        return answer(self, request)

    monkeypatch.setattr(ReplayGateway, "answer", counted)
    archive = _archived(quiet(1), tmp_path / "archive")
    data = msgspec.json.decode((run / "book.json").read_bytes())
    varied = settings_of({"risk.order_pct": [5, 10, 20]})
    applied = list(sweep(data, varied, Sources(archive=archive, verdicts=run), 1))
    assert len(asked_ids) < 100
    asked = list(sweep(data, varied, Sources(archive=archive), 1))
    assert len(asked_ids) > 300
    assert applied == asked
    assert len({outcome.end_equity for outcome in asked}) == len(asked)


def test_a_sweep_applies_the_answers_of_its_first_run_to_the_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked_ids: list[str] = []
    answer = SharedGateway.answer

    def counted(self: SharedGateway, request: VerdictRequested) -> Verdict:
        asked_ids.append(request.id)
        return answer(self, request)

    monkeypatch.setattr(SharedGateway, "answer", counted)
    sources, data = Sources(archive=_archived(quiet(1), tmp_path)), msgspec.json.decode(encode(asking()))
    varied = settings_of({"risk.order_pct": [5, 10, 20], "consensus.agree": [1, 2], "features.ema_fast": [4, 5]})
    together = list(sweep(data, varied, sources, 1))
    shared = len(asked_ids)
    assert together == [outcome for setting in varied for outcome in sweep(data, [setting], sources, 1)]
    assert shared < (len(asked_ids) - shared) * 2 / 3


def test_jit_compilation_does_not_change_the_result(run: Path) -> None:
    program = (
        "import sys; from hashlib import sha256; from pathlib import Path; from tests.replay.test_questions import *\n"
        "result = compare(asking(), Path(sys.argv[1]), quiet(1))\n"
        "print(result.applied, sha256(b''.join([*result.lines, *result.saved])).hexdigest())"
    )
    outputs = []
    for off in ("0", "1"):
        env = {**os.environ, "NUMBA_DISABLE_JIT": off}
        command = [sys.executable, "-c", program, str(run)]
        outputs.append(subprocess.run(command, cwd=ROOT, env=env, capture_output=True, check=True, text=True).stdout)
    assert outputs[0] == outputs[1]
    assert int(outputs[0].split()[0]) > 50
