"""Asking ahead in batches does not change a replay; a question that differs from the foreseen one is asked again."""

from __future__ import annotations

from collections.abc import Callable
from functools import cache
from hashlib import sha256
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from unittest.mock import patch

import msgspec
import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from quorum import jit
from quorum.agents.bulk.layout import KEEP, REFUSED, Ask
from quorum.agents.frame import BAR, QUOTE, TRADE
from quorum.agents.pipeline import Desk
from quorum.agents.rules.records import Shown
from quorum.connectors.voters import offline_voters
from quorum.connectors.voters.protocol import Answer, Opinion, Voter
from quorum.replay.cassette import ahead
from quorum.replay.cassette.apply import Batch
from quorum.replay.cassette.gateway import ReplayGateway, Sourced
from quorum.replay.cassette.shared import SharedAnswers
from quorum.replay.engine import Engine
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.replay.log import LogMode, MemoryLog, NoLog
from quorum.replay.run import Run
from quorum.replay.settings import Settings
from quorum.replay.sweep import Sources, book_with, settings_of, sweep
from quorum.reports.pages.results import Summary, Unlogged
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.book.book import (
    AnalystSettings,
    Book,
    ConsensusSettings,
    ModelSettings,
    StrategySettings,
)
from quorum.schemas.book.breakers import BreakerSettings
from quorum.schemas.book.risk import RiskSettings
from quorum.schemas.codec import encode
from quorum.schemas.errors import BookError, QuorumError
from quorum.schemas.events.decisions import Mode
from quorum.schemas.events.verdicts import Action, VerdictRequested
from tests.replay.archives import archive as write_archive
from tests.replay.folding import (
    batches_of,
    compare,
    compare_full_logs,
    edit,
    lines_of,
    of_kind,
    record,
    replayed,
    with_gaps,
)
from tests.replay.market import Market, book_of
from tests.tiers import sized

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


@pytest.fixture
def batch() -> Batch:
    """Return the only batch of `asking` on `quiet(1)`."""
    [batch] = batches_of(asking(), None, quiet(1)).values()
    return batch


@cache
def usual_batches() -> dict[int, Batch]:
    return batches_of(asking(), None, quiet(1))


def applied_with(batch: Batch) -> int:
    """Return how many questions of a replay were applied from a batch that may have been tampered with."""
    return compare(asking(), None, quiet(1), dict.fromkeys(usual_batches(), batch)).applied


@cache
def applied_as_usual() -> int:
    [batch] = usual_batches().values()
    return applied_with(batch)


def biases(book: Book, run: Path | None, market: Market) -> list[int]:
    column = Ask._fields.index("bias")
    return [bias for each in batches_of(book, run, market).values() for bias in each.answers.asks[:-1, column].tolist()]


@pytest.fixture
def peeked(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Return the ids of all requests that a gateway has answered, with repetitions."""
    ids: list[str] = []
    peek = ReplayGateway.peek

    def counted(self: ReplayGateway, request: VerdictRequested) -> Sourced:
        ids.append(request.id)
        return peek(self, request)

    monkeypatch.setattr(ReplayGateway, "peek", counted)
    return ids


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
@settings(max_examples=sized(15, nightly=40))
@given(books(), st.integers(0, 1000), st.sampled_from([BAR, BAR, TRADE, QUOTE]), st.booleans(), st.data())
def test_asking_ahead_does_not_change_a_replay(
    book: Book, seed: int, kind: int, has_texts: bool, data: st.DataObject
) -> None:
    """Compare decisions, journal length, coverage and checkpoints, also if a new engine resumes from one."""
    market = of_kind(with_gaps(Market(seed, instruments=len(book.instruments)), seed), kind)
    market.inputs = market.inputs if has_texts else []
    with TemporaryDirectory() as folder, patch.object(ahead, "BATCH", data.draw(st.sampled_from([1, 7, 256]))):
        run = record(Path(folder), book, market) if data.draw(st.booleans()) else None
        again = replace(book, name=data.draw(st.sampled_from([book.name, "other"])))
        batch_rows = data.draw(st.sampled_from([65_536, 400, 37]))
        check: Callable[..., object] = compare_full_logs if data.draw(st.booleans()) else compare
        check(again, run, market, batch_rows=batch_rows, resume=data.draw(st.integers(0, 3)))


@pytest.mark.slow
@pytest.mark.parametrize("mode", MODES)
def test_applies_most_questions(mode: Mode, tmp_path: Path) -> None:
    book, market = asking(mode, 2, agree=2), quiet(2, 1500, 2)
    result = compare(book, record(tmp_path, book, market), market)
    asked = result.coverage["trend"].requests
    assert asked == result.coverage["trend"].recorded > 500
    assert asked > result.applied > 0.6 * asked
    assert lines_of(result.lines, "TradeProposed")


@pytest.mark.slow
def test_a_proposal_can_cite_an_applied_vote(tmp_path: Path) -> None:
    book, market = asking("consensus", 2, ttl=300), quiet(3, 1500, 2)
    result = compare(book, record(tmp_path, book, market), market)
    proposed = b"".join(lines_of(result.lines, "TradeProposed"))
    assert proposed.count(b'"consensus":"') > 3
    assert result.applied > 0.6 * result.coverage["trend"].requests


@pytest.mark.slow
def test_a_bias_expires_on_time_between_two_applied_questions(tmp_path: Path) -> None:
    book, market = asking("consensus", 2, ttl=3), with_gaps(quiet(4, 1000, 2), 4)
    result = compare(book, record(tmp_path, book, market), market)
    assert result.applied > 0.5 * result.coverage["trend"].requests


@pytest.mark.slow
def test_a_bias_expires_on_time_during_a_question_on_another_instrument(tmp_path: Path) -> None:
    """The second instrument's vote comes 20 ms after a boundary and expires 20 ms after a later one; the last answer
    on the first instrument comes after 900 ms.
    """
    book, market = asking("advisory", 2), quiet(7, 300, 2)
    is_open = (market.instrument == 0) | (market.number < market.number[0] + 100 * NS_PER_MIN)
    market.select_rows(np.flatnonzero(is_open))
    assert compare(book, record(tmp_path, book, market), market, batch_rows=40).applied > 50


@pytest.mark.slow
def test_does_not_apply_a_question_if_its_last_answer_comes_after_the_next_row(tmp_path: Path) -> None:
    """The vote is settled by then. The record is slower than the book says, so all questions are asked ahead."""
    slow = asking(models=asking().models | {"vader": ModelSettings(kind="trend", latency_ms=90_000)})
    run = record(tmp_path, slow, market := quiet(8))
    known = [bias for bias in biases(asking(), run, market) if bias != REFUSED]
    assert 0 < compare(asking(), run, market).applied < 0.2 * len(known)


def test_asks_nothing_ahead_that_the_next_row_would_overtake(peeked: list[str]) -> None:
    slow, market = asking(models=asking().models | {"vader": ModelSettings(kind="trend", latency_ms=90_000)}), quiet(8)
    result = replayed(slow, None, list(market.frames()), [], in_batches=True)
    assert 0 < result.applied < 0.2 * result.coverage["trend"].requests
    assert len(peeked) < 1.1 * len(set(peeked))


@pytest.mark.slow
def test_asks_nothing_ahead_that_a_text_will_change(peeked: list[str]) -> None:
    market = Market(6, 1500, 1)
    replayed(asking(), None, list(market.frames()), market.inputs, in_batches=True)
    assert 300 < len(peeked) < 1.1 * len(set(peeked))


@pytest.mark.slow
@pytest.mark.parametrize("size", [1, 2, 7])
def test_no_question_is_lost_between_batches(size: int, monkeypatch: pytest.MonkeyPatch) -> None:
    book, market = asking(instruments=2), with_gaps(quiet(2, 500, 2), 2)
    in_one = compare_full_logs(book, None, market)
    monkeypatch.setattr(ahead, "BATCH", size)
    assert compare_full_logs(book, None, market) == in_one > 50


def test_a_vote_without_consensus_keeps_the_bias() -> None:
    """One model takes a side, then two abstain because there are no texts."""
    models = {name: ModelSettings(kind=name, latency_ms=200 - 90 * (name == "trend")) for name in MODELS}  # type: ignore[arg-type]
    book, market = asking(models=models, agree=2), quiet(5)
    unchanged = biases(book, None, market).count(KEEP)
    assert unchanged >= compare(book, None, market).applied > 0.9 * unchanged > 50


def test_applies_recorded_answers_under_other_limits_and_another_name(run: Path) -> None:
    book = replace(asking(), name="what-if", risk=RiskSettings(order_pct=7.0), breakers=BreakerSettings())
    result = compare(book, run, quiet(1))
    assert result.applied > 0.8 * result.coverage["trend"].recorded > 50


@pytest.mark.slow
def test_applies_questions_among_texts_and_commands(tmp_path: Path) -> None:
    book, market = asking(instruments=1), Market(6, 1500, 1)
    market.inputs = [event for event in market.inputs if event.id.startswith("c") or event.id in ("n1", "t2", "n7")]
    result = compare(book, record(tmp_path, book, market), market)
    assert b'"part":"text"' in (tmp_path / REQUESTS).read_bytes()
    assert 0 < result.applied < result.coverage["trend"].requests


# Questions that are not the foreseen ones


@pytest.mark.slow
@pytest.mark.parametrize("number", Shown._fields)
def test_does_not_apply_an_answer_if_a_number_differs_in_its_last_bit(number: str, batch: Batch) -> None:
    before, shown, column = applied_as_usual(), batch.answers.shown, Shown._fields.index(number)
    shown[11, column] = np.nextafter(shown[11, column], np.inf)
    assert applied_with(batch) == before - 1


def test_does_not_apply_an_answer_if_a_zero_has_another_sign(batch: Batch) -> None:
    before, column = applied_as_usual(), batch.answers.shown[:-1, Shown._fields.index("drawdown")]
    column[column == 0.0] = -0.0
    assert applied_with(batch) < before


@pytest.mark.slow
@pytest.mark.parametrize("field", ["seen_at", "kind", "number", "interval_ns", "instrument", "at"])
def test_does_not_apply_an_answer_if_the_question_cites_another_event(field: str, batch: Batch) -> None:
    before = applied_as_usual()
    batch.answers.asks[10:20, Ask._fields.index(field)] += 1
    assert applied_with(batch) < before - 5


# Incomplete records

GIVEN = b'{"type":"VerdictGiven"'


@pytest.mark.slow
@pytest.mark.parametrize(("policy", "asked"), [("fallback", 1), ("hold", 0)])
def test_a_missing_answer_is_handled_as_the_book_says(policy: str, asked: int, run: Path) -> None:
    edit(run / JOURNAL, GIVEN, 33)
    result = compare(replace(asking(), on_unrecorded=policy), run, quiet(1))
    counts = result.coverage["textblob"]
    assert (counts.asked, counts.unanswered, counts.recorded) == (asked, 1 - asked, counts.requests - 1)
    assert result.applied > 50


def test_a_missing_answer_stops_a_replay_at_its_own_question(run: Path) -> None:
    edit(run / JOURNAL, GIVEN, 33)
    book, logs = replace(asking(), on_unrecorded="fail"), {False: MemoryLog(), True: MemoryLog()}
    for in_batches, log in logs.items():
        with pytest.raises(QuorumError, match="no recorded verdict"):
            replayed(book, run, list(quiet(1).frames()), [], in_batches=in_batches, full_log=log)
    assert logs[True].lines == logs[False].lines
    assert len(logs[True].lines["signals"]) == 11


@pytest.mark.slow
@pytest.mark.parametrize("consensus", [ConsensusSettings(agree=2), ConsensusSettings(agree=1, min_confidence=0.5)])
def test_votes_are_counted_again_by_the_rules_of_the_replayed_book(consensus: ConsensusSettings, run: Path) -> None:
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


@pytest.mark.slow
@pytest.mark.parametrize(
    "changes",
    [
        {"consensus": ConsensusSettings(agree=2, weights="accuracy")},
        {"consensus": ConsensusSettings(agree=2, calibrate=True)},
        {"analysts": AnalystSettings(models=MODELS[:2], every_min=5, screen="trend")},
    ],
    ids=str,
)
def test_asks_nothing_ahead_if_votes_depend_on_outcomes_or_a_screen(changes: dict[str, Any], tmp_path: Path) -> None:
    book = replace(asking(), **changes)
    market = Market(3, 400, 1)
    run = record(tmp_path, book, market)
    assert len((run / SIGNALS).read_bytes().splitlines()) > 50
    result = replayed(book, run, list(market.frames(50)), market.inputs, in_batches=True, resume=3)
    assert result.lines == replayed(book, run, list(market.frames()), market.inputs, in_batches=False).lines
    assert compare(book, None, quiet(1)).applied == 0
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


@pytest.mark.slow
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
        refused[every] = biases(book, run, market).count(REFUSED)
        assert bool(lines_of(result.lines, "AlertRaised")) == bool(every)
    assert refused[30] == refused[None] + disagreed
    assert applied[None] >= applied[30] + 10 > 40


# Runs and sweeps


@pytest.mark.slow
@pytest.mark.parametrize("log", ["full", "decisions", "none"])
@pytest.mark.parametrize("is_recorded", [False, True])
def test_a_run_asks_ahead(
    log: LogMode, is_recorded: bool, run: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    archive, verdicts, made = _archived(quiet(1), tmp_path / "archive"), run if is_recorded else None, []

    def kept(*arguments: Any, **named: Any) -> ahead.AskAhead | None:
        made.append(ahead.ask_ahead(*arguments, **named))
        return made[0]

    monkeypatch.setattr("quorum.replay.run.ask_ahead", kept)
    result = _replay(verdicts, archive, tmp_path / "batches", log)
    monkeypatch.setattr("quorum.replay.run.ask_ahead", lambda *_, **__: None)
    assert result == _replay(verdicts, archive, tmp_path / "single", log)
    assert made[0]
    assert made[0].applied > 50
    assert log != "full" or result.log_sha256 == sha256((run / "log" / "SHA256SUMS").read_bytes()).hexdigest()


def _archived(market: Market, root: Path) -> Path:
    """Write a market's bars as an archive."""
    [frame] = market.frames()
    columns = (column.tolist() for column in (frame.instrument, frame.number, frame.occurred_at, frame.observed_at))
    rows = [
        (frame.instruments[k], *times, *values[:5], int(values[5]))
        for k, *times, values in zip(*columns, frame.values.tolist(), strict=True)
    ]
    return write_archive(root, bars=rows)


def _replay(run: Path | None, archive: Path, out: Path, log: LogMode) -> Summary | Unlogged:
    """Return the summary without timing."""
    replay = Run(asking(), Settings(archive=archive, out=out, verdicts=run, log=log, report=False))
    return replace(replay.run(lambda _: None), timing={})


@pytest.mark.slow
def test_a_sweep_gives_the_same_outcomes_from_a_recorded_run(run: Path, tmp_path: Path) -> None:
    archive, data = _archived(quiet(1), tmp_path / "archive"), msgspec.json.decode(encode(asking()))
    varied = settings_of({"risk.order_pct": [5, 10, 20]})
    asked = list(sweep(data, varied, Sources(archive=archive), 1))
    assert list(sweep(data, varied, Sources(archive=archive, verdicts=run), 1)) == asked
    only_recorded = data | {"on_unrecorded": "fail"}
    recorded = list(sweep(only_recorded, varied, Sources(archive=archive, verdicts=run), 1))
    assert [replace(each, trial=None) for each in recorded] == [replace(each, trial=None) for each in asked]
    assert len({outcome.end_equity for outcome in asked}) == len(asked)


@pytest.mark.slow
def test_a_sweep_applies_the_batches_of_its_first_run_to_the_others(peeked: list[str], tmp_path: Path) -> None:
    sources, data = Sources(archive=_archived(quiet(1), tmp_path)), msgspec.json.decode(encode(asking()))
    varied = settings_of({"risk.order_pct": [5, 10, 20], "consensus.agree": [1, 2], "features.ema_fast": [4, 5]})
    together = list(sweep(data, varied, sources, 1))
    shared = len(peeked)
    assert together == [outcome for setting in varied for outcome in sweep(data, [setting], sources, 1)]
    assert shared < (len(peeked) - shared) / 2
    assert len({outcome.end_equity for outcome in together}) > 3


@pytest.mark.slow
@pytest.mark.parametrize("varied", [{"features.ema_fast": [4, 5, 6]}, {"consensus.agree": [1, 2, 3]}])
@pytest.mark.parametrize(("most", "is_kept"), [(10_000, True), (100, False)])
def test_a_sweep_forgets_the_oldest_answers_beyond_its_limit(
    varied: dict[str, list[int]], most: int, is_kept: bool, peeked: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quorum.replay.cassette.shared.MAX_KEPT_VERDICTS", most)
    shared, asked = SharedAnswers(None, None), []
    books = [book_with(msgspec.json.decode(encode(asking())), each) for each in settings_of(varied)]
    for book in (*books, books[-1], books[0]):
        (gateway, batches), before = shared.for_run(book), len(peeked)
        list(Engine(Desk(book), SimulatedExchange(book), gateway, NoLog(), batches).run(quiet(1).frames()))
        asked.append(len(peeked) > before)
    assert asked == [True, True, True, False, not is_kept]


def test_warns_that_a_long_deadline_skips_questions(tmp_path: Path) -> None:
    settings = Settings(archive=_archived(quiet(1), tmp_path / "archive"), out=tmp_path / "out")
    for deadline_s, warning in ((300, ""), (301, "only every 10 minutes"), (601, "only every 15 minutes")):
        cautions = Run(asking(analysts=replace(asking().analysts, deadline_s=deadline_s)), settings).cautions()
        assert warning in str(cautions) if warning else not cautions


def test_runs_with_another_instruction_share_no_batches() -> None:
    """Version 2 tells a model whether HOLD closes a position."""
    book = replace(asking(), analysts=AnalystSettings(models=MODELS, every_min=5, prompt_version="v2"))
    shared = SharedAnswers(None, None)
    for hold_exits in (False, True):
        rules = replace(book, strategy=replace(book.strategy, hold_exits=hold_exits))
        (gateway, batches), log = shared.for_run(rules), MemoryLog()
        assert batches
        batches.are_logged = True
        list(Engine(Desk(rules), SimulatedExchange(rules), gateway, log, batches).run(quiet(1).frames()))
        prompts = {b"HOLD closes" in line for line in log.lines["verdict-requests"]}
        assert prompts == {hold_exits}


@pytest.mark.slow
def test_jit_compilation_does_not_change_the_result(run: Path) -> None:
    with jit.forced("compiled"):
        compiled = compare(asking(), run, quiet(1))
    with jit.forced("interpreted"):
        plain = compare(asking(), run, quiet(1))
    assert (compiled.applied, compiled.lines, compiled.saved) == (plain.applied, plain.lines, plain.saved)
    assert compiled.applied > 50
