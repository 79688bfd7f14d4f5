"""Kafka brokers for the tests that need one: Apache Kafka run by the local JDK, or in a Docker container.

Without either, these tests are skipped and the summary says so; with QUORUM_REQUIRE_KAFKA=1 they fail.
"""

import os
import secrets
import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

import pytest
from msgspec import structs

from deploy.kafka.broker import Broker, free_port, wait_for_answer, what_is_missing
from deploy.kafka.three_brokers import ThreeBrokers
from quorum.schemas.errors import KafkaError
from quorum.streams.transports.kafka.admin import create_topics, delete_topics
from quorum.streams.transports.kafka.settings import FOREVER, Kafka
from tests.support.integration.containers import IMAGE, ContainerBroker
from tests.support.integration.fixtures import NO_KAFKA, _jdk, _miss
from tests.support.kafka import SHARED, create_topics_of, shared_broker, storage

__all__ = ["_jdk"]


@pytest.fixture(scope="session")
def broker() -> Iterator[Kafka]:
    """Settings of the session's shared broker. A test that kills a broker starts its own with `make_broker`."""
    if bootstrap := os.environ.get(SHARED):
        yield Kafka(bootstrap=bootstrap)
        return
    with ExitStack() as stack:
        if not (reason := what_is_missing()):
            try:
                kafka = stack.enter_context(shared_broker())
            except KafkaError as error:
                reason = str(error)
            else:
                yield kafka
                return
        if not _docker_runs():
            _miss(f"{reason}; and no Docker engine answers")
        yield Kafka(bootstrap=stack.enter_context(_container()))


@pytest.fixture
def kafka(broker: Kafka, request: pytest.FixtureRequest) -> Iterator[Kafka]:
    """Settings of the session's broker, with a namespace of the test's own.

    All topics exist in it, or only those of the roles that the mark `topics_of` names.
    """
    kafka = structs.replace(broker, namespace=f"test-{secrets.token_hex(4)}.")
    keeping = structs.replace(kafka, retention_days=FOREVER)  # some tests date their records years back
    if mark := request.node.get_closest_marker("topics_of"):
        create_topics_of(keeping, mark.args)
    else:
        create_topics(keeping)
    yield kafka
    delete_topics(kafka)


@pytest.fixture
def make_broker(_jdk: None, tmp_path: Path) -> Iterator[Callable[..., Broker]]:
    """Yield a function that starts a broker which the test may kill and restart; it is stopped at the end.

    The function takes the arguments of `Broker` except the folder. It needs the JDK.
    """
    with ExitStack() as stack:
        yield lambda **options: stack.enter_context(Broker(tmp_path / f"kafka-{secrets.token_hex(4)}", **options))


@pytest.fixture(scope="module")
def running_cluster() -> Iterator[ThreeBrokers]:
    with ExitStack() as stack:
        if (reason := what_is_missing()) and not _docker_runs():
            _miss(f"{reason}; and no Docker engine answers")
        folder = Path(stack.enter_context(storage()))
        yield stack.enter_context(ThreeBrokers(folder, kind=partial(ContainerBroker, stack) if reason else Broker))


@pytest.fixture
def three_brokers(running_cluster: ThreeBrokers) -> ThreeBrokers:
    """The module's replicated cluster, with all brokers in sync. A test may leave some of them dead."""
    running_cluster.heal()
    return running_cluster


def _docker_runs() -> bool:
    if shutil.which("docker") is None:
        return False
    return subprocess.run(["docker", "info"], capture_output=True, check=False).returncode == 0


@contextmanager
def _container() -> Iterator[str]:
    from testcontainers.core.container import DockerContainer  # noqa: PLC0415 - the import looks for an engine

    # The same port inside and outside: the transaction coordinator uses the broker's advertised address.
    port = free_port()
    settings = {
        "KAFKA_PROCESS_ROLES": "broker,controller",
        "KAFKA_NODE_ID": "1",
        "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@localhost:9093",
        "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
        "KAFKA_LISTENERS": f"PLAINTEXT://0.0.0.0:{port},CONTROLLER://localhost:9093",
        "KAFKA_ADVERTISED_LISTENERS": f"PLAINTEXT://127.0.0.1:{port}",
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
        "KAFKA_AUTO_CREATE_TOPICS_ENABLE": "false",
        "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "1",
        "KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR": "1",
        "KAFKA_TRANSACTION_STATE_LOG_MIN_ISR": "1",
        "KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS": "0",
        "KAFKA_GROUP_MIN_SESSION_TIMEOUT_MS": "1000",
    }
    container = DockerContainer(IMAGE).with_bind_ports(port, port)
    for name, value in settings.items():
        container.with_env(name, value)
    with container:
        wait_for_answer(f"127.0.0.1:{port}", lambda: None)
        yield f"127.0.0.1:{port}"


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Report how many tests were skipped for lack of a server, so that a green run does not look complete."""
    reports = terminalreporter.getreports("skipped")
    reasons = [report.longrepr[2] for report in reports if isinstance(report.longrepr, tuple)]
    if count := sum("no PostgreSQL: " in reason for reason in reasons):
        terminalreporter.section("postgres")
        terminalreporter.write_line(f"TESTS SKIPPED BECAUSE POSTGRESQL IS NOT INSTALLED: {count}")
    missed = [reason.partition(NO_KAFKA)[2] for reason in reasons if NO_KAFKA in reason]
    if missed:
        terminalreporter.section("kafka")
        terminalreporter.write_line(f"TESTS SKIPPED FOR WANT OF A KAFKA BROKER: {len(missed)}, because:")
        for reason in sorted(set(missed)):
            terminalreporter.write_line(f"  {reason}")
