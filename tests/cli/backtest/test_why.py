"""`quorum why`: verdicts and orders explained from a run, cassette or lake, and inconsistent records reported."""

import json
import shutil
from collections.abc import Iterable
from decimal import Decimal
from pathlib import Path

import msgspec
import pytest

from quorum.archive.reader.archive import open_archive
from quorum.connectors.models.prompts import render, sent_sha256
from quorum.connectors.models.provider import CallError, corrected
from quorum.projection.wording.evidence import explain
from quorum.reports.explain.text import order_lines
from quorum.runs.cassette import CassetteWriter
from quorum.runs.rundir import RunDir
from quorum.schemas.base import Event
from quorum.schemas.codec import encode
from quorum.schemas.events.accounting import OutcomeMeasured
from quorum.schemas.events.decisions import Checked, Clamp, ConsensusFailed, ConsensusReached
from quorum.schemas.events.execution import OrderRequested, Trail
from quorum.schemas.events.texts import NewsPublished, TweetPosted
from quorum.schemas.events.verdicts import (
    ModelCallEnded,
    ModelCallStarted,
    PricePart,
    QuestionAsked,
    TextPart,
    VerdictGiven,
    VerdictRequested,
    requests_of,
)
from tests.support.cli.commands import SESSION, quorum, refusal
from tests.support.lake.processed.lakes import write_lake
from tests.support.replay.fake_run import START, FakeRun, book_of

UNFIT = "The answer does not fit the form: it is not JSON."
REPLY = 'I think\x1b[2J BUY.\nNo: {"action": "SELL"}'


@pytest.fixture
def run(tmp_path: Path) -> Path:
    folder = tmp_path / "run"
    shutil.copytree(SESSION, folder)
    return folder


def shown_texts(run: Path) -> VerdictGiven:
    """Return a verdict with a measured outcome, on a question that contains a text."""
    folder = RunDir(run)
    requests = {r.id for r in folder.events("verdict-requests", QuestionAsked) if type(r.prompt[-1]) is TextPart}
    measured = {outcome.prediction for outcome in folder.events("portfolio", OutcomeMeasured)}
    return next(v for v in folder.events("journal", VerdictGiven) if v.request_id in requests and v.id in measured)


def request_of(run: Path, verdict: VerdictGiven) -> VerdictRequested:
    return requests_of(RunDir(run).events("verdict-requests", QuestionAsked))[verdict.request_id]


def calls_of(request: VerdictRequested, sent: tuple[str, str]) -> list[Event]:
    """Return the events of two calls: an unparsable answer, then a valid one."""
    events: list[Event] = []
    for attempt, digest in enumerate(sent, start=1):
        at = request.observed_at + attempt
        started = ModelCallStarted(
            id=f"{request.id}/call/{attempt}/{at}",
            key="golden",
            occurred_at=at,
            observed_at=at,
            cause=request.id,
            model=request.model,
            provider="bedrock",
            model_id="nova",
            attempt=attempt,
            prompt_sha256=request.prompt_sha256,
            parameters_sha256="p" * 64,
            sent_sha256=digest,
            worst_cost_usd=Decimal("0.5"),
        )
        result = ModelCallEnded(
            id=f"{started.id}/end",
            key="golden",
            occurred_at=at,
            observed_at=at,
            cause=started.id,
            model=request.model,
            request=request.id,
            outcome="unparsable" if attempt == 1 else "answered",
            detail=UNFIT if attempt == 1 else "",
            reply=REPLY.replace("\x1b", "") if attempt == 1 else "{}",
            model_version="nova-7",
            prompt_tokens=812,
            cost_usd=Decimal("0.0012"),
            latency_ms=345,
        )
        events += [started, result]
    return events


def digests(request: VerdictRequested) -> tuple[str, str]:
    rendered = render(request)
    return sent_sha256(rendered), sent_sha256(corrected(rendered, CallError("unparsable", UNFIT)))


def write(path: Path, events: Iterable[Event]) -> None:
    path.write_bytes(b"".join(encode(event) + b"\n" for event in events))


def test_why_verdict_shows_prompt_calls_citations_and_outcome(run: Path) -> None:
    verdict = shown_texts(run)
    request = request_of(run, verdict)
    write(run / "log" / "model-calls.jsonl", calls_of(request, digests(request)))
    result = quorum("why", verdict.id[:12], "--run", run, "--archive", SESSION / "archive")
    assert (result.code, result.err) == (0, "")
    rendered = render(request)
    for line in (rendered.system + "\n" + rendered.user).split("\n"):
        assert f"    {line}\n" in result.out
    for words in (
        f"verdict {verdict.id}\n",
        f"  {verdict.action} with confidence {verdict.confidence:g}",
        "call 2\n  bedrock nova, ",
        "unparsable, model version nova-7\n",
        "tokens 812 in, 0 out; cost 0.0012 USD; latency 345 ms",
        '    No: {"action": "SELL"}\n',
        f"  detail: {UNFIT}\n",
        f"cited {request.prompt[1].cites}\n  BarClosed, observed",  # type: ignore[union-attr]
        f"cited {request.prompt[-1].cites}\n  ",  # type: ignore[union-attr]
        "  this verdict was counted\n",
        " moved ",
        "  interval: 1 min\n",
    ):
        assert words in result.out, words
    assert result.out.count("is the prompt above") == 2
    assert "not in the archive" not in result.out
    assert all(character.isprintable() or character == "\n" for character in result.out)


def test_json_prints_prompt_verdict_and_outcome_as_one_object(run: Path) -> None:
    verdict = shown_texts(run)
    printed = json.loads(quorum("why", verdict.id, "--run", run, "--json").out)
    rendered = render(request_of(run, verdict))
    assert (printed["system"], printed["user"]) == rendered[:2]
    assert printed["verdict"]["id"] == verdict.id
    assert printed["outcome"]["prediction"] == verdict.id


def test_a_call_that_sent_a_different_prompt_is_reported_with_exit_code_1(run: Path) -> None:
    verdict = shown_texts(run)
    request = request_of(run, verdict)
    calls = calls_of(request, (digests(request)[0], "0" * 64))
    write(run / "log" / "model-calls.jsonl", calls)
    result = quorum("why", verdict.id, "--run", run)
    assert result.code == 1
    assert f"call {calls[2].id}: the text sent to the model differs from the prompt as rendered now" in result.err
    assert "IS NOT the prompt above" in result.out


def test_a_tampered_question_is_reported_with_exit_code_1(run: Path) -> None:
    verdict = shown_texts(run)
    request = request_of(run, verdict)
    text = request.prompt[-1]
    assert isinstance(text, TextPart)
    changed = msgspec.structs.replace(text, text="No.")
    path = run / "log" / "verdict-requests.jsonl"
    path.write_bytes(path.read_bytes().replace(encode(text), encode(changed)))
    result = quorum("why", verdict.id, "--run", run)
    assert result.code == 1
    assert "its question does not match the recorded digest" in result.err


@pytest.mark.parametrize("repeats", ["recorded", ""])
def test_calls_behind_a_recorded_answer_are_found_in_the_cassette(repeats: str, run: Path, tmp_path: Path) -> None:
    verdict = shown_texts(run)
    request = request_of(run, verdict)
    original = msgspec.structs.replace(verdict, repeats=repeats, parameters_sha256="p" * 64)
    path = run / "log" / "journal.jsonl"
    path.write_bytes(path.read_bytes().replace(encode(verdict), encode(original)))
    with CassetteWriter(tmp_path / "cassette", "a-run") as writer:
        for event in calls_of(msgspec.structs.replace(request, id="first-request"), digests(request)):
            writer.append(event)
        writer.append(msgspec.structs.replace(original, id="recorded", cause="first-request", repeats=""))
    out = quorum("why", verdict.id, "--run", run, "--cassette", tmp_path / "cassette").out
    assert ("repeats the recorded verdict recorded, without a call" in out) == bool(repeats)
    assert out.count("is the prompt above") == 2
    assert out.count("tokens 812 in") == 2


def test_the_horizon_that_a_voter_names_is_not_shown_because_only_the_books_counts(run: Path) -> None:
    verdict = next(each for each in RunDir(run).events("journal", VerdictGiven) if each.horizon_ms)
    answer, _, _ = quorum("why", verdict.id, "--run", run).out.partition("\nprompt")
    assert f"with confidence {verdict.confidence:g}" in answer
    assert "horizon" not in answer


def test_a_verdict_of_an_offline_voter_shows_no_calls(run: Path) -> None:
    verdict = shown_texts(run)
    assert "none: an offline voter" in quorum("why", verdict.id, "--run", run).out


@pytest.mark.slow
def test_a_lake_explains_a_verdict_the_same_way_as_the_run(run: Path, tmp_path: Path) -> None:
    verdict = shown_texts(run)
    request = request_of(run, verdict)
    write(run / "log" / "model-calls.jsonl", calls_of(request, digests(request)))
    folder = RunDir(run)
    price = request.prompt[1]
    text = request.prompt[-1]
    assert isinstance(price, PricePart)
    assert isinstance(text, TextPart)
    shown = next(event for event in folder.events("journal", TweetPosted, NewsPublished) if event.id == text.cites)
    archive = open_archive(SESSION / "archive", folder.book(), price.observed_at, price.observed_at + 1)
    bars = [frame.event(row, "", 0) for frame in archive.frames() for row in range(len(frame))]
    events = [
        *bars,
        msgspec.structs.replace(shown, book="", seq=0),
        *folder.events("journal", VerdictGiven),
        *folder.events("verdict-requests", QuestionAsked),
        *folder.events("signals", ConsensusReached, ConsensusFailed),
        *folder.events("portfolio", OutcomeMeasured),
        *calls_of(request, digests(request)),
    ]
    write_lake(tmp_path / "lake", events)
    args = ("why", verdict.id, "--json")
    places = (("--run", run, "--archive", SESSION / "archive"), ("--lake", tmp_path / "lake"))
    printed = [json.loads(quorum(*args, *place).out) for place in places]
    assert printed[0]["calls"]
    assert printed[0] == printed[1]


def test_why_order_shows_proposal_approval_and_fill(run: Path) -> None:
    order = next(order for order in RunDir(run).events("orders", OrderRequested) if order.role == "entry")
    result = quorum("why", order.id[:14], "--run", run)
    assert result.code == 0
    for words in (f"order {order.id}\n", "proposal ", "approval ", "OrderFilled "):
        assert words in result.out, words
    assert json.loads(quorum("why", order.id, "--run", run, "--json").out)["order"]["id"] == order.id


def test_values_are_written_for_people(run: Path) -> None:
    replace = msgspec.structs.replace
    found = explain(run, next(RunDir(run).events("orders", OrderRequested)).id)
    assert found.approval
    assert found.proposal
    clamp = Clamp(limit="fraction", value=Decimal("0.4"), before=Decimal("2E+4"), after=Decimal(8000))
    ticks = tuple(Checked(limit="tick_size", limit_value=tick, value="2e-05") for tick in ("1E-18", "1E-8"))
    trails = (Trail(distance=Decimal(2), in_percent=True),)
    found = replace(
        found,
        proposal=replace(found.proposal, price=2e-5),
        approval=replace(found.approval, clamps=(clamp,), checks=ticks, place_by=1_700_000_000 * 10**9),
        order=replace(found.order, on_news=True, trails=trails, expires_at=1_700_000_060 * 10**9),
        venue=tuple(replace(each, signature="c2ln") for each in found.venue),
    )
    text = "\n".join(order_lines(found))
    for line in (
        "price: 0.00002",
        "reduce_only: no",
        "clamps: limit fraction, value 0.4, before 20000, after 8000",
        "place_by: 2023-11-14 22:13:20 UTC",
        "expires_at: 2023-11-14 22:14:20 UTC",
        "trails: distance 2, in_percent yes",
        "tick_size is 0.00000001, the price is 0.00002",
    ):
        assert f"  {line}\n" in text
    assert [text.count(word) for word in ("tick_size", "on_news", "signature")] == [1, 0, 0]


def test_why_order_lists_the_vote_of_each_model(tmp_path: Path) -> None:
    fake = FakeRun(tmp_path / "fake", book_of("A@x"))
    fake.price("A@x", START, 100.0)
    vote = fake.question("A@x", START, [("BUY", 0.8, "up\x1b[2J"), ("BUY", 0.6, "so"), ("", 0.0, "")], [])
    order = fake.order("A@x", START, "buy", "1", consensus=vote.id)
    out = quorum("why", order.id, "--run", fake.write()).out
    assert "prompt v2\n" in out
    assert (
        "  2 of 3 models say BUY A@x (0.70)\n  vader BUY 0.80\n  finance BUY 0.60\n  trend did not answer (timeout)\n"
        in out
    )
    assert "  up\\x1b[2J\n" in out


@pytest.mark.parametrize(
    ("args", "reason"),
    [
        (("abc1",), "exactly one of --run, --lake and --live"),
        (("zzz", "--run", SESSION), "contains no order, verdict or vote whose id begins with 'zzz'"),
        (("", "--run", SESSION), "vote ids begin with '': "),
        (("a", "--run", "nowhere"), "nowhere: is not the folder of a run"),
        (("a", "--run", SESSION, "--cassette", SESSION), "not a cassette: it has no *.cassette file"),
        (("a", "--run", SESSION, "--set", "cash=1"), "--set does not apply to an id"),
    ],
)
def test_rejects_a_bad_id_or_source_in_one_sentence(args: tuple[str | Path, ...], reason: str) -> None:
    assert reason in refusal("why", *args)


def test_a_call_of_the_last_release_is_shown_in_the_words_that_it_sent(tmp_path: Path) -> None:
    shutil.unpack_archive(SESSION.parent / "ask-0.4.0.zip", tmp_path)
    folder = next(tmp_path.rglob("book.json")).parent
    verdict = next(each for each in RunDir(folder).events("journal", VerdictGiven) if each.parameters_sha256)
    result = quorum("why", verdict.id, "--run", folder, "--cassette", next(tmp_path.rglob("*.cassette")).parent)
    assert (result.code, result.err) == (0, "")
    assert "Unless you name another horizon" in result.out
    assert ": is the prompt above" in result.out
