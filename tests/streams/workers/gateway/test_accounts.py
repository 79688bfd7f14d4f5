"""A book's model budget in the gateway: its alerts and metrics, and no spending while the account is closed."""

import secrets
from decimal import Decimal

import msgspec
import pytest

from quorum.connectors.budget import OverBudgetError
from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.errors import LogError
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.verdicts import ModelCallEnded, ModelCallStarted, VerdictGiven
from quorum.streams.supervisor.monitoring import metrics
from quorum.streams.workers.gateway.answer_cache import AnswerCache, reused_verdict
from quorum.streams.workers.gateway.budgets import BudgetAccount
from tests.support.integration.model_clients import COST, WORST, paid_book
from tests.support.replay.gateway import request, verdict
from tests.support.schemas.samples import full

T0 = 1_700_000_000 * NS_PER_S


class Scene:
    """An account with its alerts and a fixed clock."""

    def __init__(self, **caps: str) -> None:
        self.now = T0
        self.book = paid_book(f"book-{secrets.token_hex(4)}", **caps)
        self.alerts: list[AlertRaised] = []
        self.account = BudgetAccount(self.book, self.alerts.append, lambda: self.now)

    def call(self, number: int, at: int) -> tuple[ModelCallStarted, ModelCallEnded]:
        """Return the events of a call that another process made."""
        envelope = {"book": self.book.name, "model": "a", "observed_at": at, "occurred_at": at}
        started = msgspec.structs.replace(
            full(ModelCallStarted), id=f"s{number}", attempt=1, worst_cost_usd=WORST, **envelope
        )
        ended = msgspec.structs.replace(
            full(ModelCallEnded), id=f"e{number}", cause=started.id, cost_usd=COST, **envelope
        )
        return started, ended


def test_a_closed_account_blocks_model_calls() -> None:
    scene = Scene()
    started, ended = scene.call(0, T0)
    with pytest.raises(LogError, match=r"no call was made: book .* belongs to another gateway now"):
        scene.account.record_call(started)
    scene.account.record_call(ended)  # the end of a call that was paid is still accepted


def test_counts_calls_of_other_gateways_and_unfinished_ones_at_worst_cost() -> None:
    scene = Scene(per_day_usd="1.1")
    for event in (*scene.call(0, T0 - NS_PER_S), scene.call(1, T0)[0]):
        scene.account.budget.apply(event)
    assert Decimal("1.1") - COST - WORST < WORST
    with pytest.raises(OverBudgetError, match="all models per day"):
        scene.account.budget.reserve("a", WORST, T0)
    scene.account.budget.reserve("a", WORST, T0 + NS_PER_DAY)


def test_a_cap_raises_alerts_with_stable_ids_near_and_at_its_limit() -> None:
    ids = []
    for _ in range(2):
        scene = Scene(per_day_usd="0.6")
        scene.account.book = scene.book = msgspec.structs.replace(scene.book, name="b")
        for number in range(3):
            for event in scene.call(number, T0):
                scene.account.budget.apply(event)
        with pytest.raises(OverBudgetError):
            scene.account.budget.reserve("a", WORST, T0)
        assert [alert.severity for alert in scene.alerts] == ["warning", "critical"]
        assert {alert.book for alert in scene.alerts} == {"b"}
        ids.append([alert.id for alert in scene.alerts])
    assert ids[0] == ids[1], "an alert that is repeated after a restart keeps its id"


def test_yesterdays_spending_raises_no_alert_today() -> None:
    scene = Scene(per_day_usd="0.2", per_hour_usd="0.2")
    for event in scene.call(0, T0 - NS_PER_DAY):
        scene.account.budget.apply(event)
    assert scene.alerts == []


def test_exports_the_spent_share_of_each_cap() -> None:
    scene = Scene(per_day_usd="2", per_run_usd="0")
    scene.account.budget.reserve("a", Decimal(0), T0)
    started, ended = scene.call(0, T0)
    scene.account.budget.apply(started)
    scene.account.update_metrics()

    def share(span: str) -> float | None:
        labels = {"book": scene.book.name, "model": "", "span": span}
        return metrics.REGISTRY.get_sample_value("quorum_cap_spent_share", labels)

    assert (share("day"), share("run"), share("hour")) == (0.25, 1.0, None)
    scene.account.budget.apply(ended)
    scene.account.update_metrics()
    assert share("day") == 0.1
    metrics.remove_series(metrics.CAP_USED, {scene.book.name})
    assert share("day") is None


def test_counts_model_calls_by_outcome() -> None:
    model = f"m-{secrets.token_hex(4)}"
    call = msgspec.structs.replace(
        full(ModelCallEnded), model=model, outcome="throttled", prompt_tokens=7, reply_tokens=2, cost_usd=COST
    )
    metrics.model_call("openai", call)

    def value(name: str, **labels: str) -> float | None:
        return metrics.REGISTRY.get_sample_value(name, {"model": model, "provider": "openai", **labels})

    assert value("quorum_model_calls_total", outcome="throttled") == 1.0
    assert value("quorum_model_tokens_total", part="prompt") == 7.0
    assert value("quorum_model_cost_usd_total") == float(COST)


# Recorded answers


def outside() -> Book:
    return paid_book()


def test_the_recall_key_covers_prompt_model_and_parameters() -> None:
    book = outside()
    recall = AnswerCache([book])
    question = request(0, "a")
    later = request(0, "a", id="later", observed_at=question.observed_at + 5)
    assert recall.key(question) == recall.key(later)
    keys = {recall.key(question), recall.key(request(1, "a")), recall.key(request(0, "c"))}
    warmer = msgspec.structs.replace(book.models["a"], temperature=1.0)
    other = msgspec.structs.replace(book, models={**book.models, "a": warmer})
    keys.add(AnswerCache([other]).key(question))
    assert len(keys) == 4
    assert recall.key(request(0, "a", prompt=())) is None


def test_evicts_the_least_recently_used_answer() -> None:
    recall = AnswerCache([outside()], max_answers=2)
    questions = [request(number, "a") for number in range(3)]
    keys = [recall.key(question) for question in questions]
    for question, key in zip(questions[:2], keys[:2], strict=True):
        assert key is not None
        recall.add(key, verdict(question))
    assert keys[0] is not None
    assert keys[2] is not None
    assert recall.find(keys[0]) == verdict(questions[0])
    recall.add(keys[2], verdict(questions[2]))
    assert [key is not None and recall.find(key) is not None for key in keys] == [True, False, True]


def test_a_repeated_answer_is_free_and_names_its_source() -> None:
    first = request(0, "a")
    second = request(0, "a", id="second", question="another")
    recorded = msgspec.structs.replace(verdict(first), cost_usd=COST, prompt_tokens=9, model_version="v7")
    answer = reused_verdict(recorded, second, 3)
    assert isinstance(answer, VerdictGiven)
    assert (answer.repeats, answer.cause, answer.question, answer.latency_ms) == (recorded.id, "second", "another", 3)
    assert (answer.cost_usd, answer.prompt_tokens, answer.model_version) == (Decimal(0), 0, "v7")
    recall = AnswerCache([outside()])
    key = recall.key(second)
    assert key is not None
    recall.add(key, answer)
    assert len(recall) == 0
