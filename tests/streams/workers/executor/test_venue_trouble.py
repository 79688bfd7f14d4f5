"""What goes wrong at a venue reaches the operator: in a command's answer, and in the exit code."""

import threading
from collections.abc import Iterator
from decimal import Decimal
from math import inf
from unittest.mock import MagicMock, Mock

import pytest
from msgspec.structs import replace

from quorum.schemas.book.book import settings_of
from quorum.schemas.errors import UnprotectedError
from quorum.schemas.events.control import KillSwitchPulled, TradeRequested
from quorum.schemas.events.decisions import TradeApproved
from quorum.schemas.events.execution import OrderAccepted, OrderAnswer, OrderRejected, OrderRequested
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.operations import ExecutorReported
from quorum.streams.ops import commands
from quorum.streams.ops.overview import Overview
from quorum.streams.transports.embedded import worker
from quorum.streams.transports.embedded.executor import EmbeddedVenueExecutor
from quorum.streams.workers.alerts import worker as alerts
from quorum.streams.workers.executor import live_executor
from tests.support.agents.builders import BTC, at, make_book
from tests.support.agents.executor.case import Case
from tests.support.agents.executor.without_log import cut_off
from tests.support.schemas.samples import full
from tests.support.streams.overview import event, processed

APPROVAL = event(TradeApproved, 5, quantity=Decimal(1), request=full(TradeRequested).id)
ORDER = event(OrderRequested, 5, role="entry", approval=APPROVAL.id, protects="")


def log_with(monkeypatch: pytest.MonkeyPatch, problem: str, answer: type[OrderAnswer] = OrderAccepted) -> MagicMock:
    """Return a log with one order, whose answer comes while it is followed."""
    monkeypatch.setattr(commands, "time", Mock(time_ns=lambda: at(5), monotonic=lambda: 0))
    overview = Overview()
    event_log = MagicMock()
    settings = event(BookChanged, 1, settings='{"accounts": {"x": {}}}')
    report = event(ExecutorReported, 5, venue="x", problem=problem, counted_at=full(KillSwitchPulled).occurred_at)
    for each in (settings, processed(5), ORDER, report):
        overview.apply(each)
    watcher = Mock(overview=overview, follow=lambda _: overview.apply(event(answer, 6, order=ORDER.id)))
    event_log.watcher().__enter__.return_value = watcher
    event_log.newest.return_value = [[APPROVAL, ORDER]]
    return event_log


@pytest.mark.parametrize("problem", ["", "book and venue differ"])
@pytest.mark.parametrize(("answer", "status"), [(OrderAccepted, "done"), (OrderRejected, "refused")])
def test_a_trade_waits_for_its_executor(
    answer: type[OrderAnswer], status: str, problem: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    trade = replace(full(TradeRequested), key="b")
    assert commands.wait_for_effect(log_with(monkeypatch, problem, answer), trade, 5, inf).status == status


def test_a_kill_names_what_holds_it_up(monkeypatch: pytest.MonkeyPatch) -> None:
    kill = replace(full(KillSwitchPulled), key="b")
    outcome = commands.wait_for_effect(log_with(monkeypatch, "your open order 7"), kill, 5, 0)
    assert "executor at x: your open order 7" in outcome.sentence(kill, 0)


@pytest.mark.parametrize(("working", "problem", "status"), [(1, "", "closing"), (0, "odd", "closing"), (0, "", "done")])
def test_a_kill_is_done_only_if_desk_and_executor_know_of_nothing(
    working: int, problem: str, status: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    kill = replace(full(KillSwitchPulled), key="b")
    event_log = log_with(monkeypatch, problem)
    overview = event_log.watcher().__enter__().overview
    overview.books["b"].projection.orders.clear()
    overview.apply(replace(processed(5), working_orders=working))
    outcome = commands.wait_for_effect(event_log, kill, 5, 0)
    assert (outcome.status, problem in outcome.sentence(kill, 0)) == (status, True)


@pytest.mark.parametrize(("now", "status"), [(5, "done"), (500, "closing")])
def test_a_ban_on_entries_holds_up_no_kill(now: int, status: str, monkeypatch: pytest.MonkeyPatch) -> None:
    kill = replace(full(KillSwitchPulled), key="b")
    event_log = log_with(monkeypatch, "the files differ")
    monkeypatch.setattr(commands, "time", Mock(time_ns=lambda: at(now), monotonic=lambda: 0))
    view = event_log.watcher().__enter__().overview.books["b"]
    view.projection.orders.clear()
    view.executors["x"] = replace(view.executors["x"], only_bans_entries=True)
    assert commands.wait_for_effect(event_log, kill, 5, 0).status == status


@pytest.mark.parametrize(
    ("left", "others", "age_ns", "status"),
    [("30 AAA@x", "", 0, "closing"), ("", "7 AAA@x", 0, "done"), ("", "7 AAA@x", 1, "closing")],
)
def test_a_kill_names_what_the_venue_has_shown_since(
    left: str, others: str, age_ns: int, status: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    kill = replace(full(KillSwitchPulled), key="b")
    event_log = log_with(monkeypatch, "")
    view = event_log.watcher().__enter__().overview.books["b"]
    view.projection.orders.clear()
    view.executors["x"] = replace(view.executors["x"], left=left, others=others, counted_at=kill.occurred_at - age_ns)
    outcome = commands.wait_for_effect(event_log, kill, 5, 0)
    assert (outcome.status, left + others in outcome.sentence(kill, 0)) == (status, True)


def test_alerts_blame_a_missing_topic_of_orders(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(alerts, "why_unreachable", lambda _, topics: "no topic" * ("orders" in topics))
    monkeypatch.setattr(alerts, "WATCHED_GROUPS", ["executor"])
    cluster = MagicMock()
    cluster.admin.describe_consumer_groups()["executor"].result().members = []
    alerter = alerts.Alerter(MagicMock(), MagicMock())
    assert not any(alerter._role_problems(cluster, {"role/executor": Mock()})), "no book needs a paper executor"

    stamps = {"id": "settings", "key": "book", "book": "book", "occurred_at": 1, "observed_at": 1}
    alerter._conditions.on_event(BookChanged(**stamps, settings=settings_of(make_book())))
    (problem,) = alerter._role_problems(cluster, {"role/executor": Mock()})
    assert problem.text == "the last paper executor has stopped; no topic"
    assert alerts.kafka_sentinel(Mock(), Mock())._check() == "no topic"


def test_a_worker_fails_if_its_executor_leaves_an_entry_behind(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("EmbeddedRunner", "ServiceForBooks", "strategy_on"):
        monkeypatch.setattr(worker, name, Mock())
    monkeypatch.setattr(live_executor, "WIND_DOWN_NS", 0)
    monkeypatch.setattr(live_executor, "Registry", MagicMock())
    monkeypatch.setattr(live_executor, "disagreement", lambda *_: "")
    case = Case()
    stopping = threading.Event()

    def without_log() -> Iterator[float]:
        while True:
            stopping.set()
            yield 1

    executor = EmbeddedVenueExecutor(Mock(errors=()), make_book(), "x", case.venue, Mock(), Mock())
    vars(executor).update(_standby=cut_off(case), turns=without_log)
    case.faults.inject("maintenance", seconds=600)
    with pytest.raises(UnprotectedError, match=f"{BTC}: .* WITHOUT A STOP"):
        worker.EmbeddedWorker(Mock(), Mock(), Mock(), Mock()).run({"executor": lambda: executor}, stopping)
