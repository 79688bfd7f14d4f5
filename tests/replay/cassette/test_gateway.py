"""The replay gateway returns recorded answers byte for byte, and never takes damage for a missing answer."""

import re
from collections.abc import Callable, Iterable
from decimal import Decimal
from hashlib import sha256
from pathlib import Path
from typing import Literal

import msgspec
import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorum.archive import layout as archive
from quorum.connectors.voters import Answer, Opinion, Voter, computed, offline_voters
from quorum.replay.cassette.gateway import ReplayGateway
from quorum.replay.cassette.recorded import RecordedVerdicts
from quorum.runs.answer_coverage import AnswerCoverage
from quorum.schemas.base import NS_PER_MIN, NS_PER_MS, NS_PER_S, Event
from quorum.schemas.checks import check
from quorum.schemas.codec import decode, encode
from quorum.schemas.errors import ArchiveError, BookError, QuorumError
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.verdicts import TextPart, VerdictFailed, VerdictGiven, VerdictRequested
from quorum.schemas.fields import UNPRINTABLE_IN_NAME, UNPRINTABLE_IN_TEXT
from tests.support.replay.gateway import T0, book, request, verdict


def gateway(on_unrecorded: Literal["ask", "hold", "fail"], *recorded: VerdictGiven | VerdictFailed) -> ReplayGateway:
    rules = book(on_unrecorded)
    cassette = RecordedVerdicts((f"entry {i}", verdict) for i, verdict in enumerate(recorded))
    return ReplayGateway(rules, cassette, offline_voters(rules))


def write_run(folder: Path, events: Iterable[Event]) -> Path:
    (folder / "log").mkdir(parents=True)
    (folder / "log" / "journal.jsonl").write_bytes(b"".join(encode(event) + b"\n" for event in events))
    return folder


def write_archive(folder: Path, events: list[Event]) -> Path:
    columns: dict[str, list[object]] = {"id": [], "key": [], "occurred_at": [], "observed_at": []}
    for event in events:
        for name, values in columns.items():
            values.append(getattr(event, name))
    table = pa.table(columns | {"event": pa.array([encode(event) for event in events], pa.binary())})
    archive.write(folder, "verdicts", table, "recorded")
    return folder


def test_an_offline_voter_answers_after_its_latency() -> None:
    asked = request()
    answer = gateway("ask").answer(asked)
    assert isinstance(answer, VerdictGiven)
    assert answer.observed_at == answer.occurred_at == asked.observed_at + 250 * NS_PER_MS
    assert (answer.cause, answer.book, answer.key, answer.question) == (asked.id, "b", "A@x", asked.question)
    assert (answer.action, answer.cost_usd, answer.latency_ms) == ("BUY", Decimal(0), 250)
    opinion = msgspec.convert(
        {name: getattr(answer, name) for name in Opinion.__struct_fields__}, Opinion, from_attributes=True
    )
    assert answer.reply_sha256 == sha256(encode(opinion)).hexdigest()


@pytest.mark.slow
@given(
    st.text(max_size=80).filter(lambda text: not re.search(UNPRINTABLE_IN_TEXT, text)),
    st.text(min_size=1, max_size=20).filter(lambda name: not re.search(UNPRINTABLE_IN_NAME, name)),
)
def test_verdicts_on_arbitrary_texts_are_valid_events(content: str, source: str) -> None:
    text = TextPart(cites="t", observed_at=T0, source=source, text=content, sentiment=0.0)
    answer = gateway("ask").answer(request(prompt=(text,)))
    check(answer)
    assert decode(encode(answer)) == answer


def test_a_repeated_answer_keeps_nothing_of_the_last_request() -> None:
    asked = [request(n, prompt=(), prompt_sha256=str(n) * 64) for n in range(3)]
    used = gateway("ask")
    assert [encode(used.answer(one)) for one in asked] == [encode(gateway("ask").answer(one)) for one in asked]


def test_verdict_ids_are_repeatable_and_unique_per_request_and_model() -> None:
    asked = [request(number, model) for number in (0, 1) for model in ("words", "chart")]
    ids = [gateway("ask").answer(one).id for one in asked]
    assert len(set(ids)) == 4
    assert ids == [gateway("hold").answer(one).id for one in asked]


@pytest.mark.parametrize("storage", ["run", "archive"])
def test_recorded_verdicts_replay_byte_for_byte(storage: str, tmp_path: Path) -> None:
    asked = [request(number, model) for number in range(20) for model in ("words", "chart")]
    live = gateway("ask")
    first = [live.answer(one) for one in asked]
    journaled = [msgspec.structs.replace(answer, seq=n + 1) for n, answer in enumerate(first)]
    tick = ClockTicked(id="c", key="b", occurred_at=T0, observed_at=T0, book="b", seq=99)
    if storage == "run":
        recorded = RecordedVerdicts.load(write_run(tmp_path / "run", [tick, *journaled]))
    else:
        recorded = RecordedVerdicts.load(write_archive(tmp_path / "archive", list(journaled)))
    assert len(recorded) == 40
    replayed = ReplayGateway(book("fail"), recorded, {})
    assert [encode(replayed.answer(one)) for one in asked] == [encode(answer) for answer in first]
    assert replayed.coverage == {name: AnswerCoverage(requests=20, recorded=20) for name in ("chart", "words")}


def test_a_recorded_answer_keeps_its_content_under_new_ids_and_times() -> None:
    old = request(0)
    asked = request(0, id="another", question="new", book="b", observed_at=T0 + NS_PER_S)
    answer = gateway("fail", verdict(old)).answer(asked)
    assert isinstance(answer, VerdictGiven)
    assert (answer.action, answer.confidence, answer.reasoning) == ("SELL", 0.7, "As recorded.")
    assert (answer.cost_usd, answer.latency_ms, answer.reply_sha256) == (Decimal("0.0123"), 1_800, "f" * 64)
    assert (answer.cause, answer.question, answer.book, answer.seq) == ("another", "new", "b", 0)
    assert answer.observed_at == asked.observed_at + 1_800 * NS_PER_MS


def test_replays_recorded_failures_except_not_recorded() -> None:
    asked = request()
    failure = VerdictFailed(
        id="f",
        key="A@x",
        occurred_at=T0 + 30 * NS_PER_S,
        observed_at=T0 + 30 * NS_PER_S,
        cause=asked.id,
        question="q",
        instrument="A@x",
        model="words",
        reason="timeout",
        detail="30 s",
        prompt_sha256=asked.prompt_sha256,
        latency_ms=30_000,
    )
    again = gateway("fail", failure).answer(asked)
    assert isinstance(again, VerdictFailed)
    assert (again.reason, again.detail, again.observed_at) == ("timeout", "30 s", T0 + 30 * NS_PER_S)
    gap = msgspec.structs.replace(failure, reason="not_recorded")
    assert isinstance(gateway("ask", gap).answer(asked), VerdictGiven)


def test_hold_policy_fails_unrecorded_questions_as_not_recorded() -> None:
    held = gateway("hold")
    answer = held.answer(request())
    assert isinstance(answer, VerdictFailed)
    assert (answer.reason, answer.latency_ms) == ("not_recorded", 250)
    assert answer.observed_at == T0 + 250 * NS_PER_MS
    assert held.coverage == {"words": AnswerCoverage(requests=1, unanswered=1, failed={"not_recorded": 1})}


def test_fail_policy_raises_with_the_model_question_and_remedy() -> None:
    with pytest.raises(QuorumError, match=r"model 'words' for question question-0 .*on_unrecorded") as caught:
        gateway("fail").answer(request())
    assert "\n" not in str(caught.value)


def test_does_not_reuse_an_answer_for_another_prompt_or_model() -> None:
    recorded = verdict(request(0))
    assert gateway("ask", recorded).answer(request(1)).id != ""
    for other in (request(1), request(0, "chart")):
        with pytest.raises(QuorumError, match="no recorded verdict"):
            gateway("fail", recorded).answer(other)


@pytest.mark.parametrize("policy", ["ask", "hold"])
def test_rejects_a_model_missing_from_the_book(policy: Literal["ask", "hold"]) -> None:
    with pytest.raises(BookError, match=r"'oracle', which is not under models \(chart, words\)"):
        gateway(policy).answer(request(model="oracle"))


def test_a_recorded_answer_past_the_deadline_keeps_its_latency() -> None:
    asked = request(deadline_at=T0 + NS_PER_S)
    answer = gateway("fail", verdict(asked)).answer(asked)
    assert answer.observed_at == T0 + 1_800 * NS_PER_MS > asked.deadline_at


def test_requests_with_the_same_prompt_each_get_their_own_answer() -> None:
    early = request(0)
    late = request(0, id="late", observed_at=T0 + 60 * NS_PER_MIN)
    verdicts = (verdict(late, action="BUY", id="v2"), verdict(early, id="v1"))
    for order in ((early, late), (late, early)):
        one = gateway("fail", *verdicts)
        actions = {asked.id: one.answer(asked) for asked in order}
        first = actions[early.id]
        assert isinstance(first, VerdictGiven)
        second = actions["late"]
        assert isinstance(second, VerdictGiven)
        assert (first.action, second.action) == ("SELL", "BUY")


@pytest.mark.parametrize(("after_min", "action"), [(-5, "SELL"), (0, "SELL"), (30, "SELL"), (60, "BUY"), (90, "BUY")])
def test_a_new_request_gets_the_latest_earlier_answer_to_its_prompt(after_min: int, action: str) -> None:
    early = request(0)
    late = request(0, id="late", observed_at=T0 + 60 * NS_PER_MIN)
    verdicts = (verdict(late, action="BUY", id="v2"), verdict(early, id="v1"))
    asked = request(0, id="stranger", observed_at=T0 + after_min * NS_PER_MIN)
    answer = gateway("fail", *verdicts).answer(asked)
    assert isinstance(answer, VerdictGiven)
    assert answer.action == action


def test_merges_duplicate_entries_and_rejects_contradictions() -> None:
    asked = request()
    twice = RecordedVerdicts([("a", verdict(asked)), ("b", verdict(asked, book="other", seq=5))])
    assert len(twice) == 1
    with pytest.raises(ArchiveError, match=r"^entry 1: .* contradicts"):
        gateway("ask", verdict(asked), verdict(asked, action="BUY"))


def test_rejects_an_entry_without_a_prompt_hash() -> None:
    with pytest.raises(ArchiveError, match=r"^entry 0: .* has no prompt_sha256"):
        gateway("ask", verdict(request(), prompt_sha256=""))


@pytest.mark.parametrize(
    ("damage", "reason"),
    [
        (lambda line: line[:40] + b"\n", "invalid event"),
        (lambda line: b"#" + line[1:], "invalid event"),
        (lambda line: line.replace(b"VerdictGiven", b"VerdictG\xffven"), "invalid event"),
        (lambda line: line.replace(b'"confidence":0.7', b'"confidence":7.0'), "confidence"),
        (lambda line: line.replace(b'"SELL"', b'"DUMP"'), "action"),
        (lambda line: line[:-1], "truncated"),
    ],
)
def test_reports_the_line_of_a_damaged_journal(damage: Callable[[bytes], bytes], reason: str, tmp_path: Path) -> None:
    lines = [encode(verdict(request(number))) + b"\n" for number in range(3)]
    lines[2] = damage(lines[2])
    (tmp_path / "log").mkdir()
    (tmp_path / "log" / "journal.jsonl").write_bytes(b"".join(lines))
    with pytest.raises(ArchiveError, match=reason) as caught:
        RecordedVerdicts.load(tmp_path)
    assert "journal.jsonl, line 3" in str(caught.value)


def test_reports_the_file_of_a_damaged_archive(tmp_path: Path) -> None:
    folder = write_archive(tmp_path, [verdict(request(0)), verdict(request(1))])
    (file,) = folder.rglob("*.parquet")
    file.write_bytes(file.read_bytes()[:-50])
    with pytest.raises(ArchiveError, match=file.name):
        RecordedVerdicts.load(folder)


def test_reports_the_row_of_a_damaged_archived_event(tmp_path: Path) -> None:
    table = pa.table(
        {
            "id": ["a"],
            "key": ["A@x"],
            "occurred_at": [T0],
            "observed_at": [T0],
            "event": pa.array([b'{"type":"VerdictGiven"'], pa.binary()),
        }
    )
    archive.write(tmp_path, "verdicts", table, "recorded")
    with pytest.raises(ArchiveError, match=r"parquet, row 1: invalid event"):
        RecordedVerdicts.load(tmp_path)


def test_loads_no_verdicts_from_an_archive_without_them(tmp_path: Path) -> None:
    (tmp_path / "bars").mkdir()
    assert len(RecordedVerdicts.load(tmp_path)) == 0


def test_rejects_a_missing_archive_or_journal(tmp_path: Path) -> None:
    with pytest.raises(ArchiveError, match="no such archive"):
        RecordedVerdicts.load(tmp_path / "nowhere")
    (tmp_path / "log").mkdir()
    with pytest.raises(ArchiveError, match=r"journal\.jsonl: missing"):
        RecordedVerdicts.load(tmp_path)


def test_recorded_answers_make_a_nondeterministic_voter_repeatable() -> None:
    class Moody:
        """A voter that never gives the same answer twice, like a hosted model."""

        def __init__(self) -> None:
            self.calls = 0

        def answer(self, request: VerdictRequested, within_s: float) -> Answer:
            self.calls += 1
            return computed(Opinion(action="BUY", confidence=1 / self.calls, reasoning=f"Call {self.calls}."))

    moody: Voter = Moody()
    asked = [request(number) for number in range(5)]
    first = ReplayGateway(book(), RecordedVerdicts(), {"words": moody})
    recorded_verdicts = RecordedVerdicts(("first run", first.answer(one)) for one in asked)
    again = ReplayGateway(book(), recorded_verdicts, {"words": moody})
    other = ReplayGateway(book(), RecordedVerdicts(), {"words": moody})
    replayed = [again.answer(one) for one in asked]
    assert [encode(v) for v in replayed] == [encode(v) for v in map(again.answer, asked)]
    assert [encode(v) for v in replayed] != [encode(v) for v in map(other.answer, asked)]
