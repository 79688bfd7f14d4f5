"""Costs, events, retries and time limits of ModelClient, tested with a stub provider."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal
from typing import Any
from unittest.mock import Mock

import pytest

from quorum.connectors.models import client, deadline
from quorum.connectors.models.provider import FREE, CallError, Reply
from quorum.connectors.voters.protocol import Answer, Failure, Opinion
from quorum.replay.cassette.gateway import answered
from quorum.schemas.events.decisions import TradeProposed
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.verdicts import CallEvent, ModelCallStarted, VerdictRequested
from tests.support.agents.builders import clock, make_book
from tests.support.agents.scene import Scene, all_of
from tests.support.connectors.models.asking import Desk, question
from tests.support.connectors.models.client import GOOD_REPLY, SETTINGS, Act, Stub
from tests.support.connectors.models.faults import FAULTS, GOOD, vote
from tests.support.patience import PATIENCE_S, wait_for

UNFIT_REPLY = Reply(arguments=vote(confidence=1.7), text="1.7", prompt_tokens=1000, reply_tokens=50)


def ask(*script: Act, within_s: float = 30.0, **budget: Any) -> tuple[Answer, Desk, Stub]:
    stub = Stub(*script)
    desk = Desk(SETTINGS, stub, **budget)
    return desk.ask(within_s), desk, stub


@pytest.fixture(autouse=True)
def _soon(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client, "WAIT_S", 0.01)


@pytest.fixture(autouse=True)
def monotonic(monkeypatch: pytest.MonkeyPatch) -> Mock:
    """Stop the client's clock, so that a call gets all of its time however late it starts."""
    monotonic = Mock(return_value=0.0)
    monkeypatch.setattr(client, "time", Mock(wraps=time, monotonic=monotonic))
    return monotonic


def failed(answer: Answer) -> Failure:
    assert isinstance(answer.said, Failure)
    return answer.said


def test_an_answer_is_charged_by_the_reported_token_usage() -> None:
    answer, desk, _ = ask(GOOD_REPLY)
    assert isinstance(answer.said, Opinion)
    assert answer.cost_usd == Decimal("0.0015")
    assert desk.starts[0].id == f"{question().id}/call/1/{desk.starts[0].observed_at}"
    assert desk.ends[0].request == question().id


def test_a_question_makes_at_most_two_calls() -> None:
    throttled = CallError("throttled", "", FREE, may_retry=True)
    for script in ([UNFIT_REPLY], [throttled], [throttled, UNFIT_REPLY], [UNFIT_REPLY, throttled]):
        answer, desk, stub = ask(*script)
        failed(answer)
        assert len(stub.corrections) == len(desk.starts) == 2


def test_only_an_invalid_answer_is_retried_with_a_correction() -> None:
    _, _, stub = ask(UNFIT_REPLY, GOOD_REPLY)
    assert stub.corrections[0] == ""
    assert "1.7 is not between 0 and 1" in stub.corrections[1]
    _, _, stub = ask(CallError("throttled", "slow down", may_retry=True), GOOD_REPLY)
    assert stub.corrections == ["", ""]


def test_unknown_token_usage_is_charged_at_the_worst_case() -> None:
    answer, desk, _ = ask(CallError("unavailable", "cut"))
    assert answer.cost_usd == desk.starts[0].worst_cost_usd > 0
    answer, desk, _ = ask(Reply(arguments=GOOD, text=GOOD))
    assert isinstance(answer.said, Opinion)
    assert answer.cost_usd == desk.starts[0].worst_cost_usd
    assert (answer.prompt_tokens, answer.reply_tokens) == (0, 0)


def test_an_unexpected_provider_exception_is_a_failure_without_its_message() -> None:
    answer, desk, _ = ask(RuntimeError("the key is hunter2"))
    assert failed(answer).reason == "unavailable"
    assert failed(answer).detail == "the call failed by a RuntimeError"
    assert answer.cost_usd == desk.starts[0].worst_cost_usd


def test_a_question_over_budget_makes_no_call_and_emits_no_event() -> None:
    answer, desk, stub = ask(GOOD_REPLY, per_call_usd=Decimal("0.001"))
    assert failed(answer).reason == "over_budget"
    assert "0.001" in failed(answer).detail
    assert (stub.corrections, desk.events) == ([], [])


def test_the_first_failure_is_reported_if_the_budget_forbids_a_retry() -> None:
    _, desk, _ = ask(UNFIT_REPLY)
    just_one = desk.starts[0].worst_cost_usd + Decimal("0.001")
    answer, desk, stub = ask(UNFIT_REPLY, per_run_usd=just_one)
    assert failed(answer).reason == "unparsable"
    assert len(stub.corrections) == 1


@pytest.mark.parametrize("within_s", [-1.0, 0.0, 0.3])
def test_makes_no_call_without_enough_time(within_s: float) -> None:
    answer, desk, stub = ask(GOOD_REPLY, within_s=within_s)
    assert failed(answer).reason == "timeout"
    assert (stub.corrections, desk.events) == ([], [])


def test_does_not_retry_if_retry_after_exceeds_the_time_limit() -> None:
    answer, _, stub = ask(CallError("throttled", "later", may_retry=True, retry_after_s=600.0))
    assert failed(answer).reason == "unavailable"
    assert len(stub.corrections) == 1


@pytest.mark.slow
def test_a_hanging_call_times_out_and_is_charged_at_the_worst_case() -> None:
    over = threading.Event()
    ended = threading.Event()

    def hang() -> Reply:
        over.wait(PATIENCE_S)
        ended.set()
        return GOOD_REPLY

    answer, desk, _ = ask(hang, within_s=0.8)
    assert not ended.is_set(), "the client has waited for the call"
    over.set()
    assert failed(answer).reason == "timeout"
    assert answer.cost_usd == desk.starts[0].worst_cost_usd


def test_makes_no_new_call_while_too_many_calls_hang(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(deadline, "MAX_ABANDONED", 1)
    over = threading.Event()
    ended = threading.Event()

    def hang() -> Reply:
        over.wait(PATIENCE_S)
        ended.set()
        return GOOD_REPLY

    stub = Stub(hang, GOOD_REPLY)
    desk = Desk(SETTINGS, stub)
    assert failed(desk.ask(0.6)).reason == "timeout"
    refused = desk.ask()
    assert failed(refused).detail == "1 calls to it hang"
    assert refused.cost_usd == 0
    over.set()
    ended.wait(PATIENCE_S)
    wait_for(lambda: isinstance(desk.ask().said, Opinion))


def test_a_call_whose_start_event_cannot_be_persisted_is_neither_made_nor_charged() -> None:
    stub = Stub(GOOD_REPLY)
    desk = Desk(SETTINGS, stub)

    def full(_: object) -> None:
        raise OSError("no space left")

    desk.model_client._emit = full
    with pytest.raises(OSError, match="no space"):
        desk.model_client.answer(question(), PATIENCE_S)
    assert stub.corrections == []
    assert desk.budget.spent() == 0


def test_makes_no_call_if_persisting_its_start_event_takes_too_long(monotonic: Mock) -> None:
    stub = Stub(GOOD_REPLY)
    desk = Desk(SETTINGS, stub)
    emit = desk.model_client._emit

    def slow(event: CallEvent) -> None:
        emit(event)
        monotonic.return_value += 0.8 if isinstance(event, ModelCallStarted) else 0.0

    desk.model_client._emit = slow
    answer = desk.ask(0.7)
    assert failed(answer).reason == "timeout"
    assert answer.cost_usd == 0
    assert stub.corrections == []


def test_threads_can_share_a_model_client() -> None:
    desk = Desk(SETTINGS, Stub(GOOD_REPLY), per_run_usd=Decimal(1))
    with ThreadPoolExecutor(16) as threads:
        answers = list(threads.map(lambda i: desk.model_client.answer(question(id=f"q{i}"), PATIENCE_S), range(64)))
    assert all(isinstance(answer.said, Opinion) for answer in answers)
    assert desk.budget.spent() == sum(answer.cost_usd for answer in answers) == 64 * Decimal("0.0015")
    assert len({event.id for event in desk.events}) == 128


REASONS = sorted({fault.event for fault in FAULTS} - {"VerdictGiven"} | {"over_budget"})


@pytest.mark.parametrize("reason", [*REASONS, ""])
def test_a_failed_verdict_never_leads_to_a_trade(reason: Any) -> None:
    """It leads to no proposal either. The last case, a valid opinion, does trade, which shows that the setup can."""
    result = Failure(reason=reason) if reason else Opinion(action="BUY", confidence=1.0, reasoning="So.")
    scene = Scene(make_book(models=3, analysts={"every_min": 1, "on_news": False}, consensus={"agree": 1}))
    asked = 0
    for minute in range(1, 40):
        requests = all_of(VerdictRequested, scene.market([100.0 + minute], start=minute) + scene.send(clock(minute)))
        asked += len(requests)
        scene.send(*(answered(request, Answer(said=result), 100) for request in requests))
    assert asked > 30
    assert bool(all_of(TradeProposed, scene.emitted)) is bool(all_of(OrderRequested, scene.emitted)) is (not reason)
