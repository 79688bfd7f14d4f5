"""Health and metrics pages over real HTTP, and a process that serves none."""

import http.client
import json
import socket
from collections.abc import Iterator

import pytest

from quorum.schemas.errors import QuorumError
from quorum.streams.supervisor.monitoring import metrics
from quorum.streams.supervisor.monitoring.health import HEALTHY_S, TROUBLED_S, Health
from quorum.streams.supervisor.monitoring.pages import LOCAL, NAMES_ENV, serve
from tests.support.patience import PATIENCE_S


@pytest.fixture
def port() -> int:
    with socket.socket() as free:
        free.bind((LOCAL, 0))
        number: int = free.getsockname()[1]
        return number


@pytest.fixture
def health(port: int) -> Iterator[Health]:
    health = Health("w1")
    with serve(health, port):
        yield health


def get(port: int, path: str, **headers: str) -> tuple[int, str]:
    connection = http.client.HTTPConnection(LOCAL, port, timeout=PATIENCE_S)
    try:
        connection.request("GET", path, headers=headers)
        answer = connection.getresponse()
        return answer.status, answer.read().decode()
    finally:
        connection.close()


def page(port: int, path: str) -> tuple[int, dict[str, object]]:
    status, body = get(port, path)
    return status, json.loads(body)


def test_a_worker_without_parts_is_healthy_but_not_ready(health: Health, port: int) -> None:
    assert page(port, "/healthz") == (200, {"status": "ok", "worker": "w1", "parts": {}})
    status, report = page(port, "/readyz")
    assert (status, report["reasons"]) == (503, {"worker": "no part has started"})


def test_is_ready_once_all_parts_run_and_all_probes_pass(health: Health, port: int) -> None:
    behind = ["journal partition 3 is 512 offsets behind"]
    health.probe("desk", lambda: behind[0])
    health.starting("sequencer-3")
    assert page(port, "/readyz")[1]["reasons"] == {"sequencer-3": "starting", "desk": behind[0]}
    health.running("sequencer-3")
    assert page(port, "/readyz")[1]["reasons"] == {"desk": behind[0]}
    behind[0] = ""
    assert page(port, "/readyz")[0] == 200


def test_a_restarting_part_is_counted_and_healthy_but_not_ready(health: Health, port: int) -> None:
    before = metrics.REGISTRY.get_sample_value("quorum_part_restarts_total", {"part": "gateway-1"}) or 0
    health.running("gateway-1")
    health.restarting("gateway-1", "KafkaError: gone")
    assert page(port, "/healthz")[0] == 200
    status, report = page(port, "/readyz")
    assert (status, report["reasons"]) == (503, {"gateway-1": "restarting KafkaError: gone"})
    health.running("gateway-1")
    parts = page(port, "/readyz")[1]["parts"]
    assert isinstance(parts, dict)
    assert parts["gateway-1"]["restarts"] == 1
    assert metrics.REGISTRY.get_sample_value("quorum_part_restarts_total", {"part": "gateway-1"}) == before + 1


class Clock:
    """Clock that the test sets."""

    def __init__(self) -> None:
        self.now = 1_700_000_000.0

    def __call__(self) -> float:
        return self.now


def test_repeated_restarts_make_the_worker_unhealthy(port: int) -> None:
    clock = Clock()
    health = Health("w1", clock)
    with serve(health, port):
        health.running("sequencer-3")
        for _ in range(4):  # each fails after 30 s: the cluster is down, or another worker has its place
            clock.now += 30
            assert page(port, "/healthz")[0] == 200
            health.restarting("sequencer-3", "KafkaError: gone")
            health.running("sequencer-3")
        clock.now += 30
        health.restarting("sequencer-3", "KafkaError: gone")
        status, report = page(port, "/healthz")
        assert (status, report["status"]) == (503, "restarting")
        health.running("sequencer-3")
        clock.now += HEALTHY_S
        assert page(port, "/healthz")[0] == 200
        health.restarting("sequencer-3", "KafkaError: gone")
        assert page(port, "/healthz")[0] == 200, "that trouble was over"


def test_restart_delays_double_until_the_part_has_worked() -> None:
    clock = Clock()
    health = Health("w1", clock)
    pauses = [health.restarting("desk", "KafkaError: gone") for _ in range(30)]
    assert pauses == [0.5, 1.0, 2.0, 4.0, 8.0, *[15.0] * 25]
    health.running("desk")
    clock.now += HEALTHY_S
    assert health.restarting("desk", "KafkaError: gone") == 0.5


def test_a_hanging_restart_makes_the_worker_unhealthy(port: int) -> None:
    clock = Clock()
    health = Health("w1", clock)
    with serve(health, port):
        health.restarting("desk", "KafkaError: gone")
        clock.now += TROUBLED_S - 1
        assert page(port, "/healthz")[0] == 200
        clock.now += 1
        assert page(port, "/healthz")[0] == 503


def test_restarts_after_healthy_periods_keep_the_worker_healthy(port: int) -> None:
    clock = Clock()
    health = Health("w1", clock)
    with serve(health, port):
        for _ in range(20):
            health.running("gateway")
            clock.now += HEALTHY_S
            health.restarting("gateway", "KafkaError: gone")
            assert page(port, "/healthz")[0] == 200


def test_a_part_that_recovers_from_an_outage_is_healthy(port: int) -> None:
    clock = Clock()
    health = Health("w1", clock)
    with serve(health, port):
        health.restarting("executor-3", "KafkaError: gone")
        clock.now += TROUBLED_S - 10
        health.running("executor-3")
        clock.now += 20
        assert page(port, "/healthz")[0] == 200


def test_serves_metrics_in_prometheus_format(health: Health, port: int) -> None:
    metrics.RESTARTS.labels("for-the-page").inc()
    status, body = get(port, "/metrics")
    assert status == 200
    assert 'quorum_part_restarts_total{part="for-the-page"} 1.0' in body.splitlines()
    assert get(port, "/")[0] == 404


@pytest.mark.parametrize(
    ("host", "status"),
    [
        ("localhost:9100", 200),
        ("10.1.2.3:9100", 200),  # as sent by Kubernetes probes and by Prometheus pod discovery
        ("[fd00::1]:9100", 200),
        ("desk", 200),
        ("DESK.trading.svc:9100", 200),
        ("evil.example:9100", 421),
        ("127.0.0.1.evil.example", 421),
        ("desk.evil.example", 421),
        ("[", 421),
    ],
)
def test_serves_pages_only_for_allowed_host_names(host: str, status: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(NAMES_ENV, "desk, desk.trading.svc")
    with socket.socket() as free:
        free.bind((LOCAL, 0))
        port = free.getsockname()[1]
    with serve(Health("w1"), port):
        for page in ("/healthz", "/metrics"):
            assert get(port, page, Host=host)[0] == status


def test_port_0_serves_nothing() -> None:
    with serve(Health("w1"), 0):
        pass


def test_reports_a_port_that_is_in_use(health: Health, port: int) -> None:
    with pytest.raises(QuorumError, match=rf"127\.0\.0\.1:{port}: .*choose another port"), serve(health, port):
        pytest.fail("served twice")
