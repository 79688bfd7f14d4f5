"""`quorum arena --cutoff` finds what was planted, pays for each answer once, and says when the data can't tell."""

import json
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from decimal import Decimal
from pathlib import Path

import numpy as np
import pytest
import yaml
from msgspec.structs import replace

from benchmarks import skill_or_memory as planted
from quorum.books.files import load_book
from quorum.replay.cassette.find_questions import ArchiveSpan
from quorum.research.experiments.model_answers import Asker
from quorum.research.experiments.result_store import ResultStore
from quorum.research.recall.measure import RecallEstimate, RecallFinding, conclude, measure
from quorum.research.recall.question_variants import Design, plan_of, read_history
from quorum.schemas.base import NS_PER_MIN
from tests.support.cli.commands import quorum, refusal
from tests.support.connectors.models.stubmodel import StubModel, answer_to, stub_model
from tests.support.replay.archives import BTC, DAY, archive, bar
from tests.support.research.arena import InProcess

CUTOFF = "2017-07-14T05:00"
CUTOFF_NS = DAY + 300 * NS_PER_MIN
CLOSES = planted.closes(1, 600)
VOTER = """
import random
random.seed(1)
NEXT = {known}
def vote(q):
    coin = random.choice((-1, 1))
    return dict(action="BUY" if {side} > 0 else "SELL", confidence=1, reasoning="")
"""


@pytest.fixture
def stub(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[StubModel]:
    monkeypatch.setattr("quorum.cli.backtest.sweep.pool_of", lambda *_: InProcess())
    prices = zip([CLOSES[0], *CLOSES], CLOSES, strict=False)
    rows = [bar(BTC, k, b, open=a, high=max(a, b), low=min(a, b)) for k, (a, b) in enumerate(prices)]
    archive(tmp_path / "archive", bars=rows)
    with stub_model() as model:
        yield model


def command(folder: Path, stub: StubModel, **changes: object) -> list[str | Path]:
    data = {
        "name": "voters",
        "archive": "archive",
        "instruments": [{"id": BTC}],
        "analysts": {"models": ["one"], "every_min": 1},
        "consensus": {"agree": 1},
        "strategy": {"bias_ttl_min": 1},
        "models": {"one": {"kind": "openai", "model_id": "gpt-4o-mini", "endpoint": stub.url, "max_concurrent": 2}},
    }
    (folder / "book.yaml").write_text(yaml.safe_dump(data | changes))
    short = "--to=2017-07-14T00:35", "--samples=1"  # the memory test reads the whole archive
    return ["arena", folder / "book.yaml", "--cassette", folder / "c", "--out", folder / "out", *short]


@pytest.mark.slow
def test_planted_models_get_the_right_conclusions() -> None:
    found = planted.conclusions(seed=0)
    del found["memory of half"]  # at the limit of what the default size can show
    assert {name: each.kind for name, each in found.items()} == {
        "memory": "memory",
        "memory and skill": "both",
        "memory past the cut-off": "unclear",
        "skill": "skill",
        "skill that needs the name": "skill",
        "coin": "unclear",
        "always BUY": "unclear",
    }
    assert "try a later cut-off" in found["memory past the cut-off"].sentence
    assert all(sign in found["memory"].cautions[0] for sign in ("true date", "wrong date", "recalls days"))
    before = found["memory"].finding.closed_before
    after = found["memory"].finding.closed_after
    assert before
    assert after
    assert (before.claimed, before.right, after.claimed) == (60, 60, 0)


@pytest.fixture(scope="module")
def remembered() -> RecallFinding:
    """Measure a model that is always right before its cut-off, unless it is masked, and otherwise always buys."""
    plan = plan_of(planted.BOOK, planted.market(0), "m", planted.CUTOFF, Design(100, 30))
    right = {case.requests["recorded"].id: int(np.sign(case.move.change)) for case in plan.before.cases}
    return measure(plan, {each.id: 1 for each in plan.requests()} | right)


def test_a_sign_of_recall_after_the_cutoff_does_not_hide_memory_before_it(remembered: RecallFinding) -> None:
    assert remembered.after
    found = conclude(replace(remembered, after=replace(remembered.after, decoy=RecallEstimate(16, 1, 31))))
    assert found.kind == "memory"
    assert "try a later cut-off" in found.sentence


def test_an_unclear_result_starts_with_what_the_mask_takes_away(remembered: RecallFinding) -> None:
    found = conclude(replace(remembered, memory=RecallEstimate(20, -5, 45)))
    assert found.kind == "unclear"
    assert found.sentence.startswith("Before its cut-off, m has an edge of +")


def test_a_sign_of_recall_needs_more_evidence_than_a_single_figure() -> None:
    plan = plan_of(planted.BOOK, planted.market(0), "m", planted.CUTOFF, Design(100, 30))
    buys = {case.requests[arm].id: 1 for case in plan.after.cases for arm in ("recorded", "dated")}
    after = measure(plan, {each.id: 0 for each in plan.requests()} | buys).after
    assert after
    sign = after.date_gain
    single = after.mask_loss
    assert sign.value == single.value
    assert (sign.high - sign.low) / (single.high - single.low) == pytest.approx(2.935 / 2.576, abs=0.001)


@pytest.mark.slow
@pytest.mark.nightly
def test_python_voters_are_told_apart(tmp_path: Path, stub: StubModel) -> None:
    known = {CLOSES[k]: CLOSES[k + 1] - CLOSES[k] for k in range(299)}
    sides = {"memory": "NEXT.get(q.price.close, coin)", "skill": "q.price.return_since_ask", "unclear": "coin"}
    for name, side in sides.items():
        (tmp_path / f"{name}.py").write_text(VOTER.format(known=known, side=side))
    models = {name: {"kind": "python", "code": f"{name}.py"} for name in sides}
    args = command(tmp_path, stub, models=models, analysts={"models": list(sides), "every_min": 1})
    result = quorum(*args, "--json", *(f"--cutoff={name}={CUTOFF}" for name in sides))
    board = json.loads(result.out)
    assert [each["kind"] for each in board["memory"]] == list(sides)
    assert board["conclusion"].endswith("this period is known to memory.")


@pytest.mark.slow
def test_every_answer_is_priced_in_advance_and_paid_for_once(
    tmp_path: Path, stub: StubModel, monkeypatch: pytest.MonkeyPatch
) -> None:
    args = [*command(tmp_path, stub), "--budget-usd=1", "--cutoff", f"one={CUTOFF}", "--questions", "30"]
    backtest, cost = json.loads(quorum(*args, "--estimate", "--json").out)
    assert (cost["questions"], stub.calls, (tmp_path / "c").exists()) == (240, 0, False)
    for _ in range(2):  # starting again does not renew the budget
        short = quorum(*args, "--budget-usd=0.004")
        assert (short.code, "over budget" in short.out, "bps" in short.out) == (1, True, False)
        assert 0 < 0.15 * stub.prompt_tokens + 0.6 * stub.reply_tokens <= 4000

    book = load_book(tmp_path / "book.yaml")
    span = ArchiveSpan(tmp_path / "archive", None, None)
    history = read_history(book, span, lambda _: None)
    plan, larger = (plan_of(book, history, "one", CUTOFF_NS, Design(count, 30)) for count in (30, 31))

    @contextmanager
    def watch(stop: Callable[[], None]) -> Iterator[Callable[[object], None]]:
        def interrupt(prompt: str) -> str:
            stop()
            return answer_to(prompt)

        stub.answer = interrupt
        yield lambda _: None

    with monkeypatch.context() as patch, closing(ResultStore(tmp_path / "out")) as store:
        patch.setattr("quorum.research.experiments.model_answers.asking_progress", watch)
        with pytest.raises(KeyboardInterrupt):
            Asker(store, tmp_path / "c", Decimal(1)).ask_these(book, list(plan.requests()))
    first = quorum(*args)
    again = quorum(*args)
    shared, then = (sum(case.move.at < DAY + 35 * NS_PER_MIN for case in each.before.cases) for each in (plan, larger))
    assert (first.code, stub.calls) == (0, 240 + backtest["questions"] - shared)
    assert "The data can't tell" in again.out
    assert first.out.endswith(again.out)
    assert json.loads(quorum(*args[:-1], "31", "--estimate", "--json").out)[-1]["questions"] == 8 + shared - then


@pytest.mark.slow
@pytest.mark.parametrize("mask", [False, True])
def test_a_recording_answers_one_arm(tmp_path: Path, stub: StubModel, mask: bool) -> None:
    args = command(tmp_path, stub, analysts={"models": ["one"], "every_min": 15, "mask": mask})
    assert quorum("models", "record", *args[1:4], "--yes").code == 0
    result = quorum(*args, "--cutoff", "one=2030-01-01", "--questions", "30", "--estimate", "--json")
    assert json.loads(result.out)[-1]["questions"] == 90
    assert "only its recall is tested" in result.err


def test_missing_data_and_invalid_answers_give_no_conclusion() -> None:
    plan = plan_of(planted.BOOK, planted.market(0), "m", 2 * planted.CUTOFF, Design(60, 30))
    votes = {each.id: 1 for each in plan.requests()}
    assert "add newer data" in conclude(measure(plan, votes)).sentence
    for case in plan.before.cases[::4]:
        del votes[case.requests["masked"].id]
    assert "too few of its answers are valid" in conclude(measure(plan, votes)).sentence


@pytest.mark.slow
def test_bad_input_is_refused_before_any_call(tmp_path: Path, stub: StubModel) -> None:
    args = command(tmp_path, stub)
    assert "MODEL=DATE" in refusal(*args, "--cutoff", CUTOFF)
    assert "not a date" in refusal(*args, "--cutoff", "one=soon")
    assert "memory is not tested" in quorum(*args, "--cutoff", "one=2001-01-01", "--estimate").err
    assert "show_to_models" in refusal(*command(tmp_path, stub, rag={"show_to_models": True}), f"--cutoff=one={CUTOFF}")
    assert not stub.calls
