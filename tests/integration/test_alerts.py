"""The alerts worker on Kafka: through kill -9, with two workers, without a broker, and with a Telegram bot."""

import threading
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from random import Random
from typing import Any
from unittest.mock import Mock

import pytest
import yaml
from confluent_kafka import KafkaException
from msgspec.structs import replace

from deploy.kafka.broker import free_port
from quorum.books.files import load_book
from quorum.connectors.alerts.message import REPEAT
from quorum.connectors.alerts.routes import load_routes
from quorum.connectors.store.protocol import FolderStore
from quorum.lake.archiving import archiver, segments
from quorum.lake.archiving.lake_group import ensure_group_name
from quorum.lake.format.chain_elements import SegmentManifest
from quorum.schemas.alerts.catalog import Alert
from quorum.schemas.base import Event
from quorum.schemas.errors import StoreError
from quorum.schemas.events.control import TradeConfirmed
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.events.notices import DeliveryChanged
from quorum.streams.ops.command_signing import public_key
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.supervisor.restart_loop import Probe, Threads
from quorum.streams.transports.kafka.cluster import Cluster
from quorum.streams.transports.kafka.consumer_groups import describe_group, lake_groups
from quorum.streams.transports.kafka.reading import read_partition
from quorum.streams.transports.kafka.records import read_trusted
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.workers.alerts import membership
from quorum.streams.workers.alerts.chat_listener import REPEATED
from quorum.streams.workers.alerts.worker import Alerter
from quorum.streams.workers.gateway.budgets import alert_of
from tests.support.cli.commands import quorum
from tests.support.connectors.bot_api import ANN, bot_api
from tests.support.connectors.receivers import HttpReceiver, running
from tests.support.integration.lakes import TextPublisher, archiving
from tests.support.integration.session import Session, settings_of
from tests.support.patience import PATIENCE_S, wait_for
from tests.support.pinned import pinned
from tests.support.schemas.samples import sparse

BTC = "BTC/USD@synthetic"
PATIENT = "from quorum.connectors.alerts import transports; transports.TIMEOUT_S = 600"


@pytest.fixture
def http(monkeypatch: pytest.MonkeyPatch) -> Iterator[HttpReceiver]:
    with running(HttpReceiver()) as server:
        for name in ("a", "b", "beat"):
            monkeypatch.setenv(f"QUORUM_ALERT_{name.upper()}", f"{server.url}/{name}")
        yield server
        for hold in server.holds.values():
            hold.set()


def write_routes(folder: Path, **settings: Any) -> str:
    channels = {name: {"kind": "webhook", "url_env": f"QUORUM_ALERT_{name.upper()}"} for name in "ab"}
    routes = {"channels": channels, "routes": [{"to": ["a", "b"], "kinds": ["other", "confirmation", "broker"]}]}
    (folder / "routes.yaml").write_text(yaml.safe_dump(routes | {"grace_s": 3_600} | settings))
    return str(folder / "routes.yaml")


def start_alerts(session: Session, routes: str) -> Any:
    return session.start("ops", "worker", "alerts", routes)


def events_on(kafka: Kafka, topic: str) -> list[Event | None]:
    return [read_trusted(message, Event) for message in read_partition(kafka, topic, 0, 0)]


@pytest.mark.nightly
def test_two_workers_and_a_kill_lose_nothing_and_repeat_only_the_send_in_flight(
    kafka: Kafka, http: HttpReceiver, tmp_path: Path
) -> None:
    routes = write_routes(tmp_path, heartbeat_env="QUORUM_ALERT_BEAT")
    alerts = [
        alert_of("btc", f"{n}", time.time_ns(), Alert("strategy_warned", warning=f"number {n}")) for n in range(6)
    ]

    def recorded() -> int:
        return sum(
            isinstance(each, DeliveryChanged) and each.state == "delivered" for each in events_on(kafka, "notices")
        )

    def numbers(path: str) -> str:
        return "".join(each["text"][7] + "*" * (REPEAT in each["text"]) for each in http.bodies(path))

    with closing(Session(kafka, tmp_path, PATIENT)) as session:
        http.holds["/b"] = threading.Event()
        session.send_unchanged(*alerts[:2], alerts[0])
        first = start_alerts(session, routes)
        session.wait_for("a gets its alerts while b hangs", lambda: recorded() == 2 and numbers("/b") == "0")
        session.wait_for("a heartbeat", lambda: any(each.path == "/beat" for each in http.received))
        session.kill(first)
        http.holds["/b"].set()
        session.send_unchanged(*alerts[:4])
        others = [start_alerts(session, routes) for _ in range(2)]
        session.wait_for("one of two takes over", lambda: recorded() == 8)
        session.stop(others[0])
        session.send_unchanged(*alerts)
        session.wait_for("the last one delivers", lambda: recorded() == 12)
        session.stop(others[1])
    assert (numbers("/a"), numbers("/b")) == ("012345", "00*12345")
    assert len({each["id"] for each in http.bodies("/b")}) == 6


@pytest.mark.nightly
def test_an_archiver_that_cannot_write_is_reported_and_old_notices_are_deleted(
    kafka: Kafka, http: HttpReceiver, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    is_writable = threading.Event()

    def archive(*arguments: Any) -> SegmentManifest | int:
        if not is_writable.is_set():
            raise StoreError("access denied")
        return segments.archive_unless_recreated(*arguments)

    monkeypatch.setattr(archiver, "archive_unless_recreated", archive)
    monkeypatch.setattr(archiver, "COMMIT_S", 0.2)
    TextPublisher(kafka, Random(1)).transactions()  # the partitions end with markers, which no segment contains
    routes = write_routes(tmp_path, grace_s=1, routes=[{"to": ["a", "b"], "kinds": ["lake"]}])
    hasty = "from quorum.streams.workers.alerts import outbox, worker; worker.LAKE_S = worker.CHECK_S = 0; "
    hasty += "outbox.KEEP_NS = outbox.SWEEP_NS = 0; worker.NS_PER_MIN = 3 * 10**8"
    with (
        archiving(kafka, FolderStore(tmp_path / "lake"), topics=("ticks",)),
        closing(Session(kafka, tmp_path, hasty)) as session,
    ):
        start_alerts(session, routes)
        session.wait_for("the alert", lambda: bool(http.bodies("/a")))
        is_writable.set()
        session.wait_for("its end", lambda: len(http.bodies("/a")) == 2)
        session.wait_for("two notices and four deliveries go", lambda: events_on(kafka, "notices").count(None) == 6)
    began, ended = http.bodies("/a")
    assert (began["title"], ended["resolves"]) == ("[warning] Quorum: the lake is behind", True)
    assert "records of ticks/" in began["text"]


def test_a_lake_without_an_archiver_is_reported_while_another_has_one(kafka: Kafka, tmp_path: Path) -> None:
    alerter = Alerter(kafka, Mock(routes=load_routes(Path(write_routes(tmp_path)))))
    cluster = Cluster(kafka)
    first, second = FolderStore(tmp_path / "first"), FolderStore(tmp_path / "second")

    def problems() -> str:
        return " ".join(problem.text for problem in alerter._lake_problems(cluster, {}))

    with archiving(kafka, first, topics=("ticks",)):
        with archiving(kafka, second, topics=("ticks",)):
            wait_for(lambda: len(lake_groups(kafka, cluster)) == 2 and not problems())
        wait_for(lambda: f"{ensure_group_name(second)} has no archiver" in problems())
        assert ensure_group_name(first) not in problems()
    wait_for(lambda: problems() == "the last archiver has stopped; start one")


def test_workers_with_different_routes_are_reported(
    kafka: Kafka, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(membership, "COMPARE_S", 0.2)
    routes = load_routes(Path(write_routes(tmp_path)))
    alerter = Alerter(kafka, Mock(routes=routes))
    cluster = Cluster(kafka)
    idle = partial(Probe, str, PATIENCE_S)

    def member_count() -> int:
        with suppress(KafkaException):  # a new broker has no coordinator yet
            return len(describe_group(kafka, cluster, "alerts").members)
        return 0

    with Threads() as threads:
        for name in "ab":
            threads.run_once(name, membership.AlertsMembership(kafka, routes, idle, Health(name), ""))
        wait_for(lambda: member_count() == 2)
        assert not alerter._routes_problems(cluster, {})

        threads.run_once("c", membership.AlertsMembership(kafka, replace(routes, loss_pct=1.0), idle, Health("c"), ""))
        wait_for(lambda: caplog.text.count("have different routes") == 3)
        assert [problem.kind for problem in alerter._routes_problems(cluster, {})] == ["worker"]


@pytest.mark.nightly
def test_a_worker_that_starts_without_kafka_reports_it(http: HttpReceiver, tmp_path: Path) -> None:
    with closing(Session(Kafka(bootstrap=f"127.0.0.1:{free_port()}"), tmp_path)) as session:
        session._has_started = True
        start_alerts(session, write_routes(tmp_path, grace_s=1))
        session.wait_for("the alert", lambda: bool(http.bodies("/a")))
    assert [each["title"] for each in http.bodies("/a")] == ["[critical] Quorum: Kafka cannot be used"]


def test_a_trade_is_confirmed_once_by_telegram_and_its_fill_is_told_once(
    kafka: Kafka, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in (settings_of(kafka) | {"XDG_CONFIG_HOME": str(tmp_path)}).items():
        monkeypatch.setenv(name, value)
    channels = {"a": {"kind": "telegram", "users": {"phone": ANN}}}
    routes = write_routes(tmp_path, channels=channels, routes=[{"to": ["a"], "kinds": ["confirmation", "fill"]}])
    risk = {"manual_trades": True, "confirm_above_notional": 1, "confirm_within_s": 3_600, "max_price_age_s": 3_600}
    operators = {"ann": public_key("ann"), "phone": f"confirm-only {public_key('phone')}"}
    settings = {"name": "btc", "instruments": [{"id": BTC}], "risk": risk, "operators": operators}
    (tmp_path / "btc.yaml").write_text(yaml.safe_dump(pinned(settings)))
    book = load_book(tmp_path / "btc.yaml")
    patient = f"from quorum.streams.workers.alerts import chat_commands; chat_commands.WAIT_S = {PATIENCE_S}"
    with bot_api() as api, closing(Session(kafka, tmp_path, patient)) as session:
        session.books = [tmp_path / "btc.yaml"]
        session.start("live")
        worker = start_alerts(session, routes)
        session.wait_for_clocks(book)
        session.send_events([replace(sparse(TradeTicked), key=BTC, price=100.0)])
        session.wait_until_processed(book)
        asked = quorum("control", "trade", "btc", BTC, "long", "--stop=90", "--operator=ann", f"--wait={PATIENCE_S}")
        assert asked.code == 0, asked
        press = api.press(api.expect(f" {BTC} to be long, notional"), "Confirm")
        api.expect("risk approved an order to buy")

        def is_filled() -> bool:
            session.send_events([replace(sparse(TradeTicked), id=str(time.time_ns()), key=BTC, price=100.0, size=1e6)])
            return bool(api.containing("Paper: bought"))

        session.wait_for("the fill's message", is_filled)
        session.stop(worker)
        worker = start_alerts(session, routes)
        api.push(**press)
        api.expect(REPEATED)
        api.write("/pause")
        api.expect("may only confirm and decline")
        api.write("/status")
        api.expect("stop 90")
        session.stop(worker)
    (fill,) = api.containing("a fill")
    assert "Why: requested by ann" in fill["text"]
    (answer,) = (each for each in events_on(kafka, "control") if isinstance(each, TradeConfirmed))
    assert (answer.operator, bool(answer.signature)) == ("phone", True)
