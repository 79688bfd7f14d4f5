"""Each role as its own user, on a broker that checks permissions: it can do its own work and nothing else."""

import json
import re
import socket
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import closing
from functools import partial
from itertools import product
from pathlib import Path
from unittest.mock import Mock

import pytest
import yaml
from confluent_kafka import KafkaError as Code
from confluent_kafka import KafkaException, Message, Producer
from confluent_kafka.admin import AclOperation, ResourceType
from msgspec.structs import replace

from deploy.kafka.broker import Broker, free_port
from deploy.terraform.rotation import rotate
from quorum.replay.audit.run import audit
from quorum.schemas.base import NS_PER_MIN, Event
from quorum.schemas.codec import encode
from quorum.schemas.errors import KafkaError
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.events.placements import PlacementStarted
from quorum.schemas.topics import EVENT_TYPES, TOPIC_OF, TOPICS, Role
from quorum.schemas.wire import key_of
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.book_view import BookView
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.transports.kafka.access_errors import missing_rights
from quorum.streams.transports.kafka.acl import Differences, change, compare, rule_of, users_of
from quorum.streams.transports.kafka.admin import create_topics
from quorum.streams.transports.kafka.membership import Membership
from quorum.streams.transports.kafka.permissions import (
    GROUP,
    ROLES,
    TOPIC,
    TRANSACTION,
    TRANSACTIONS,
    Right,
    explain_failure,
    rights_of,
    written_by,
)
from quorum.streams.transports.kafka.reading import read_partition
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.topic_check import check_topics
from quorum.streams.transports.kafka.transactions import open_transactions
from quorum.testkit.venue.server import serve
from tests.support.cli.commands import CommandResult, quorum
from tests.support.connectors.receivers import HttpReceiver, running
from tests.support.connectors.venues.rig import SPOT
from tests.support.health import page_at
from tests.support.integration.session import Session, sample_events, settings_of, write_live_book
from tests.support.integration.venues import VenueSession
from tests.support.patience import PATIENCE_S
from tests.support.schemas.samples import sparse

PASSWORD = "hunter2-Zq9"
ALL = AclOperation.ALL
READ = AclOperation.READ
WRITE = AclOperation.WRITE
ROUTES = {
    "channels": {"a": {"kind": "webhook", "url_env": "QUORUM_ALERT_URL"}},
    "routes": [{"to": ["a"], "kinds": ["other", "fill"]}],
}
WORKERS = ("sequencer", "desk", "strategy", "gateway", "executor", "archiver", "alerts", "bars", "sentiment", "feed")
SOURCES: tuple[Role, ...] = ("prices", "texts")


@pytest.fixture(scope="module")
def guarded(_jdk: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    """Run a broker that allows everyone by default, as Amazon MSK does, and secure it as the manual describes."""
    users = dict.fromkeys(("admin", *ROLES), PASSWORD)
    settings = {"allow.everyone.if.no.acl.found": "true", "super.users": "User:ANONYMOUS"}
    with Broker(tmp_path_factory.mktemp("guarded"), users=users, settings=settings) as broker:
        kafka = login(broker, "admin")
        all_names = ((kind, "*") for kind in (TOPIC, GROUP, TRANSACTION))
        assert compare(kafka, users_of([])).is_open
        rights = [Right(kind, name, ALL) for kind, name in ((ResourceType.BROKER, "kafka-cluster"), *all_names)]
        change(kafka, Differences([rule_of(kafka, right, "admin") for right in rights], [], []))
        yield broker


@pytest.fixture
def http() -> Iterator[HttpReceiver]:
    with running(HttpReceiver()) as server:
        yield server


def login(broker: Broker, user: str) -> Kafka:
    return Kafka(bootstrap=broker.login, security="sasl_plaintext", username=user, password=PASSWORD)


class GuardedSession(Session):
    """Each worker is the user of its role. The test itself sends prices, texts and commands as their roles."""

    def __init__(self, broker: Broker, folder: Path) -> None:
        super().__init__(login(broker, "operator"), folder)
        self._broker = broker
        self._sources: dict[Role, Producer] = {}

    def kafka_of(self, *arguments: str) -> Kafka:
        return login(self._broker, "texts" if "feed" in arguments else arguments[2])

    def send(self, topic: str, value: bytes | None, key: bytes = b"") -> None:
        role = next(role for role in SOURCES if topic in written_by(role))
        source = self._sources.get(role) or Producer(login(self._broker, role).producer())
        self._sources[role] = source
        source.produce(topic, key=key, value=value)
        source.poll(0)


@pytest.fixture
def applied(administrator: Kafka) -> None:
    """Grant every role its permissions, whatever an earlier test has left."""
    create_topics(administrator)
    change(administrator, compare(administrator, users_of([])))


@pytest.fixture
def administrator(guarded: Broker, monkeypatch: pytest.MonkeyPatch) -> Kafka:
    """Run commands as the cluster's administrator."""
    return enter(login(guarded, "admin"), monkeypatch)


def enter(kafka: Kafka, monkeypatch: pytest.MonkeyPatch) -> Kafka:
    """Run commands as this user."""
    for name, value in settings_of(kafka).items():
        monkeypatch.setenv(name, value)
    return kafka


def names_missing_permission(port: int, user: str) -> bool:
    """Return whether a worker is not ready and its health page names the missing permission."""
    page = page_at(f"http://127.0.0.1:{port}/readyz")
    return not page.is_ok and f"user '{user}' lacks Read on topic" in page.text


def topic_text(kafka: Kafka, topic: str) -> str:
    """Return all records on a topic as text."""
    partitions = next(each.partitions for each in TOPICS if each.name == topic)
    return "\n".join(str(message.value()) for n in range(partitions) for message in read_partition(kafka, topic, n, 0))


def old_trades() -> Iterator[TradeTicked]:
    """Yield trades from hours ago, whose bars are complete."""
    for minute in (-180, -179, -60):
        at = time.time_ns() + minute * NS_PER_MIN
        yield TradeTicked(id=f"ETH/USD@x/{at}", key="ETH/USD@x", occurred_at=at, observed_at=at, price=9.0, size=1.0)


@pytest.mark.nightly
def test_workers_wait_for_their_permissions_and_then_trade(
    guarded: Broker, administrator: Kafka, http: HttpReceiver, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    book = write_live_book(tmp_path / "alpha.yaml", "alpha")
    feeds = {"lines": {"kind": "files", "path": str(tmp_path / "lines"), "publish": "news", "key": "BTC"}}
    (tmp_path / "feeds.yaml").write_text(yaml.safe_dump({"feeds": feeds}))
    (tmp_path / "lines").mkdir()
    (tmp_path / "routes.yaml").write_text(yaml.safe_dump(ROUTES))
    monkeypatch.setenv("QUORUM_ALERT_URL", http.url)
    options = {
        "alerts": (str(tmp_path / "routes.yaml"),),
        "archiver": ("--lake", str(tmp_path / "lake"), "--every", "0.5"),
        "feed": ("lines", "--feeds", str(tmp_path / "feeds.yaml")),
    }
    session = GuardedSession(guarded, tmp_path)
    ports = {role: free_port() for role in WORKERS}
    try:
        workers = [
            session.start("ops", "worker", role, *options.get(role, ()), "--metrics-port", str(ports[role]))
            for role in WORKERS
        ]
        for role, port in ports.items():
            names_it = partial(names_missing_permission, port, "texts" if role == "feed" else role)
            session.wait_for(f"{role} says what it lacks", names_it)
        assert quorum("ops", "acl", "--apply", "--yes").code == 0
        assert quorum("ops", "acl") == CommandResult(0, "each role has exactly the ACLs it needs\n", "")

        enter(session.kafka, monkeypatch)
        assert quorum("books", "apply", str(tmp_path / "alpha.yaml"), "--yes", "--wait", str(PATIENCE_S)).code == 0
        session.wait_for_clocks(book)
        for trade in old_trades():
            session.send("ticks", encode(trade), key_of(trade))
        events = sample_events(book, 5_000)

        def is_filled() -> bool:
            """Send more events, then look for a fill."""
            session.send_events(events, pause_s=0.01, limit=50, flush=False)
            return "OrderFilled" in topic_text(session.kafka, "paper-fills")

        session.wait_for("an order is filled", is_filled)
        session.wait_for("a bar is made of trades", lambda: "ETH/USD@x" in topic_text(session.kafka, "bars"))
        paused = quorum("control", "pause", "alpha", "--wait", str(PATIENCE_S))
        assert paused.code == 0, paused.err
        session.wait_for(
            "the pause and a fill are reported",
            lambda: {each["kind"] for each in http.bodies("/")} == {"other", "fill"},
        )
        session.wait_for(
            "the fills are in the lake", lambda: any((tmp_path / "lake").rglob("paper-fills/**/*.parquet"))
        )

        enter(login(guarded, "viewer"), monkeypatch)
        (shown,) = json.loads(quorum("status", "--json").out)["books"]
        assert (shown["book"], shown["command"]) == ("alpha", "paused")
        assert quorum("books", "export", "alpha", "--out", tmp_path / "run").code == 0
        session.stop(*workers)
    finally:
        session.close()
    assert audit(tmp_path / "run").journal_entries > 50
    assert session.count_types(tmp_path / "run").keys() & {"VerdictGiven", "VerdictFailed"}
    for path in tmp_path.glob("*.log"):
        log = path.read_text()
        missing = re.findall(" lacks .*?;", log)  # more than one if it looks while the rights are being granted
        assert len(missing) == len(set(missing)) > 0, "each reports once what is missing"
        assert not re.search("uthoriz|restarting after a failure|not saved", log), log


@pytest.mark.nightly
def test_the_broker_rejects_writes_in_the_name_of_another_role(guarded: Broker, applied: None) -> None:
    """No role can write to the topics of another or open its transactions."""
    for role in ROLES:
        kafka = login(guarded, role)
        refused = set[str]()
        forger = Producer(kafka.client())

        def note(error: Code | None, message: Message, refused: set[str] = refused) -> None:
            if error is not None and error.code() == Code.TOPIC_AUTHORIZATION_FAILED:
                refused.add(message.topic() or "")

        forbidden = {topic.name for topic in TOPICS} - set(written_by(role))
        for topic in forbidden:
            forger.produce(topic, b"forged", on_delivery=note)
        assert forger.flush(PATIENCE_S) == 0
        assert refused == forbidden, role
        for other, names in TRANSACTIONS.items():
            if other != role:
                with pytest.raises(
                    KafkaError, match=rf"^user '{role}' lacks Write on transactional id {names[0]}0; run"
                ):
                    open_transactions(kafka, f"{names[0]}0")


class RealSession(VenueSession):
    """A real book whose workers are the users of their roles. The test itself is the administrator."""

    def __init__(self, broker: Broker, kafka: Kafka, folder: Path) -> None:
        super().__init__(kafka, folder)
        self._broker = broker

    def environment(self, *arguments: str) -> dict[str, str]:
        if "--venue" in arguments:
            role = "venue"
        elif arguments:
            role = arguments[2]
        else:
            role = "admin"
        return super().environment() | settings_of(replace(login(self._broker, role), namespace=self.kafka.namespace))

    def shown(self) -> BookView:
        """Return the book as `quorum status` reads it."""
        with KafkaLog(self.kafka).watcher() as watcher:
            return watcher.overview.books["real"]

    def forge(self, role: Role, events: Sequence[Event]) -> None:
        """Write events to every topic that a role may write."""
        producer = Producer(login(self._broker, role).producer())
        for topic, event in product(written_by(role), events):
            partition = partition_of("real") if topic != "executors" else 0
            producer.produce(self.kafka.name(topic), encode(event), b"real", partition)
        assert producer.flush(PATIENCE_S) == 0


def forgeries(stop: str) -> list[Event]:
    """Return a valid event of every type about the book `real`; answers name its stop."""
    events: list[Event] = []
    for kind in EVENT_TYPES:
        now = time.time_ns()
        named = {"order": stop, "instrument": SPOT.instrument} if TOPIC_OF[kind] == "fills" else {}
        fields = {name: value for name, value in named.items() if name in kind.__struct_fields__}
        envelope = {"id": f"forged-{now}", "book": "real", "seq": 10**9, "occurred_at": now, "observed_at": now}
        events.append(replace(sparse(kind), key=SPOT.instrument, **envelope, **fields))
    return events


@pytest.mark.nightly
def test_the_paper_executors_user_cannot_affect_a_real_book(guarded: Broker, tmp_path: Path) -> None:
    kafka = replace(login(guarded, "admin"), namespace="money.")
    create_topics(kafka)
    change(kafka, compare(kafka, users_of([])))
    session = RealSession(guarded, kafka, tmp_path)
    with serve(session.answer) as session.url, closing(session):
        for role in ("sequencer", "desk"):
            session.start("ops", "worker", role)
        session.wait_for_clocks(session.book)
        first = session.executor()
        session.quote()
        session.trade("long")
        session.wait_for("the position has a stop", lambda: bool(session.engine.resting))
        session.wait_until_processed(session.book)
        before = session.shown()
        resting = set(session.engine.resting)
        (stop,) = before.projection.orders

        hidden = open_transactions(replace(login(guarded, "executor"), namespace=kafka.namespace), "executor-0")
        session.forge("executor", forgeries(stop))
        session.wait_until_processed(session.book)
        after = session.shown()
        held = after.projection
        had = before.projection
        assert (held.positions, list(held.orders), after.last_alert) == (had.positions, [stop], before.last_alert)
        assert (held.breakers, after.stop_reason, held.is_retired, set(session.engine.resting)) == (
            {},
            "",
            False,
            resting,
        )
        assert "forged-" not in topic_text(kafka, "journal")

        hidden.begin_transaction()  # it stays open, and hides all later records of these partitions
        for topic in written_by("executor"):
            hidden.produce(kafka.name(topic), b"{}", b"real", partition_of("real"))
        assert hidden.flush(PATIENCE_S) == 0
        session.stop(first)
        session.forge("venue", [each for each in forgeries("nobody") if isinstance(each, PlacementStarted)])
        session.executor()
        session.wait_for(
            "the bad placement halts the book", lambda: ("invariant", "real") in session.shown().projection.breakers
        )
        killed = session.command("control", "kill", "real", "--yes", "--wait", str(PATIENCE_S))
        assert killed.returncode == 0, killed.stdout + killed.stderr
        assert ([fill.side for fill in session.engine.fills], session.engine.resting) == (["buy", "sell"], {})


def test_the_paper_executor_shares_nothing_that_it_can_write_with_another_role() -> None:
    def writable(role: Role) -> set[Right]:
        """Reading a group includes committing its offsets."""
        return {each for each in rights_of(role) if each.operation == (READ if each.kind == GROUP else WRITE)}

    for own, other in product(
        writable("executor"), {x for role in ROLES if role != "executor" for x in writable(role)}
    ):
        assert own.kind != other.kind or not (own.name.startswith(other.name) or other.name.startswith(own.name))


@pytest.mark.nightly
def test_acl_verify_names_missing_and_excess_permissions(administrator: Kafka, guarded: Broker, applied: None) -> None:
    revoked = {role: next(right for right in reversed(rights_of(role)) if right.kind == TOPIC) for role in ROLES}
    granted = [rule_of(administrator, Right(TOPIC, name, AclOperation.WRITE), "mallory") for name in ("orders", "*")]
    change(administrator, Differences(granted, [rule_of(administrator, revoked[role], role) for role in ROLES], []))

    for role, right in revoked.items():
        assert missing_rights(login(guarded, role), [role]) == [right]
    checked = quorum("ops", "acl")
    assert checked.code == 1
    wide = "surplus, but also covers other resources; delete it yourself: User:mallory: Write on topic *"
    missing = [f"+ User:{role}: {right}" for role, right in revoked.items()]
    found = [*missing, "- User:mallory: Write on topic orders", wide]
    assert sorted(checked.out.splitlines()) == sorted(found)

    assert quorum("ops", "acl", "--apply", "--yes").code == 0
    assert quorum("ops", "acl") == CommandResult(1, f"{wide}\n", "")
    change(administrator, Differences([], granted, []))


@pytest.mark.nightly
def test_names_the_permission_missing_to_join_a_group(guarded: Broker, applied: None) -> None:
    kafka = login(guarded, "viewer")
    with pytest.raises(KafkaException) as refused:
        Membership(kafka, "executor", "orders", Mock(), health=Health("test")).run(threading.Event())
    message = explain_failure(kafka, "executor", refused.value)
    assert message.startswith(
        "user 'viewer' lacks Read on groups executor, executor-inputs; run `quorum ops acl --apply`"
    )


@pytest.mark.nightly
def test_acl_commands_require_an_administrator(guarded: Broker, monkeypatch: pytest.MonkeyPatch) -> None:
    enter(login(guarded, "viewer"), monkeypatch)
    for options in ((), ("--apply",)):
        ended = quorum("ops", "acl", *options)
        assert (ended.code, ended.out) == (3, "")
        assert ended.err.startswith("quorum: user 'viewer' is not an administrator of Kafka at ")


def test_acl_verify_fails_without_an_authorizer(broker: Kafka, monkeypatch: pytest.MonkeyPatch) -> None:
    enter(broker, monkeypatch)
    ended = quorum("ops", "acl")
    assert (ended.code, ended.out) == (3, "")
    assert ended.err.endswith(" has no authorizer; set authorizer.class.name on its brokers\n")


@pytest.mark.nightly
def test_the_password_rotation_logs_in_like_a_client(guarded: Broker, monkeypatch: pytest.MonkeyPatch) -> None:
    host, port = guarded.login.split(":")
    monkeypatch.setattr(rotate, "connect", lambda _: socket.create_connection((host, int(port))))  # without TLS
    assert rotate.accepts(guarded.login, "desk", PASSWORD)
    assert not rotate.accepts(guarded.login, "desk", "wrong")
    assert not rotate.accepts(guarded.login, "nobody", PASSWORD)


@pytest.mark.nightly
def test_a_worker_that_may_not_read_settings_or_create_topics_says_so(
    administrator: Kafka, guarded: Broker, applied: None
) -> None:
    desk = login(guarded, "desk")
    assert (create_topics(desk), check_topics(desk).lines()) == ([], [])
    right = Right(TOPIC, "orders", AclOperation.DESCRIBE_CONFIGS)
    change(administrator, Differences([], [rule_of(administrator, right, "desk")], []))
    assert missing_rights(desk, ["desk"]) == []
    assert "unnoticed: user 'desk' lacks DescribeConfigs on topic orders; run" in check_topics(desk).unchecked

    elsewhere = replace(desk, namespace="new.")
    change(administrator, Differences([rule_of(elsewhere, Right.to_write("orders"), "desk")], [], []))
    with pytest.raises(KafkaError, match=r"lacks Create on topic new.orders; .* `quorum ops acl --print-topics`"):
        create_topics(elsewhere)


@pytest.mark.nightly
def test_the_alerts_user_can_read_all_that_a_daily_summary_needs(guarded: Broker, applied: None) -> None:
    event_log = KafkaLog(login(guarded, "alerts"))
    with event_log.watcher():
        assert event_log.hazards() == []
