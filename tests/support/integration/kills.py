"""Kills archivers at random moments of their work, at any of their requests to the store."""

import subprocess
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random
from typing import NamedTuple

from quorum.streams.transports.kafka.settings import Kafka
from tests.support.faultproxy import Fault, FaultProxy
from tests.support.integration.lakes import TextPublisher, assert_same, behind, start_archiver, wait_for
from tests.support.patience import PATIENCE_S

ARCHIVER = ("--topics", "ticks", "--every", "0.2", "--worker", "archiver")
LIFE_REQUESTS = 300
"""The request at which an archiver is killed is drawn below this number. Finding where to resume takes about 40
requests, a segment about eight."""
AT_ONCE_SHARE = 0.5
"""Share of kills that happen before the request is forwarded; the others follow up to `LATE_S` later."""
LATE_S = 0.3
_PUTS = {"plan": "plans a segment", "json": "commits", "head": "moves the head"}


class Killed(NamedTuple):
    """Result of a run with kills."""

    records: int
    """Number of records on Kafka, each of them archived exactly once."""
    moments: Counter[str]
    """What the archivers were doing when they were killed."""


class _AtRequest:
    """Kills an archiver at its `number`-th request to the store, or signals the test to do so `late_s` later."""

    def __init__(
        self,
        worker: subprocess.Popen[bytes],
        number: int,
        late_s: float,
        network: Callable[[str, str], Fault],
    ) -> None:
        self._worker = worker
        self._left = number
        self._late_s = late_s
        self._network = network
        self._lock = threading.Lock()
        self.moment = ""
        self.reached = threading.Event()

    def __call__(self, method: str, path: str) -> Fault:
        """Count a request and return the fault to inject."""
        with self._lock:
            self._left -= 1
            ends = self._left == 0
        if not ends:
            return self._network(method, path)
        self.moment = moment_of(method, path) if not self._late_s else "between requests"
        if not self._late_s:
            self._worker.kill()
        self.reached.set()
        return "" if self._late_s else "reset"


def moment_of(method: str, path: str) -> str:
    """Return what an archiver is doing when it sends a request."""
    ending = path.partition("?")[0].rpartition("/")[2].rpartition(".")[2]
    if method == "PUT":
        return _PUTS.get(ending, "writes a file")
    return "ends a segment" if method == "DELETE" else "looks up"


def kill_at_random(kafka: Kafka, lake: str, log: Path, rng: Random, kills: int, proxy: FaultProxy) -> Killed:
    """Archive through the proxy while records are produced, and kill the archiver again and again.

    The moments are drawn evenly over its requests, from its first read of the lake. In the end the lake equals Kafka.
    """
    publisher = TextPublisher(kafka, Random(rng.random()))
    network = proxy.fault
    moments = Counter[str]()
    for _ in range(kills):
        number = rng.randrange(1, LIFE_REQUESTS)
        late_s = rng.uniform(0.01, LATE_S)
        with _archiver(kafka, lake, log, proxy) as worker:
            at = _AtRequest(worker, number, 0 if rng.random() < AT_ONCE_SHARE else late_s, network)
            proxy.fault = at
            publisher.ticks(500)
            publisher.malformed()
            publisher.transactions(count=2)
            until = time.monotonic() + PATIENCE_S
            while not at.reached.wait(0.2):
                assert worker.poll() is None, log.read_text()[-2000:]
                assert time.monotonic() < until, f"request {number} did not come"
                publisher.ticks(50)
            if at.moment == "between requests":
                time.sleep(late_s)
                assert worker.poll() is None, log.read_text()[-2000:]
            moments[at.moment] += 1
    proxy.fault = network
    with _archiver(kafka, lake, log, proxy) as worker:
        publisher.ticks(1)  # once it is archived, this archiver runs and handles signals
        wait_for("the rest is archived", lambda: not behind(kafka, lake))
        worker.terminate()
        assert worker.wait(PATIENCE_S) == 0
    return Killed(assert_same(kafka, lake), moments)


@contextmanager
def _archiver(kafka: Kafka, lake: str, log: Path, proxy: FaultProxy) -> Iterator[subprocess.Popen[bytes]]:
    """Run an archiver that reaches its store through the proxy, and kill it at the end."""
    worker = start_archiver(kafka, lake, log, *ARCHIVER, AWS_ENDPOINT_URL_S3=proxy.url)
    try:
        yield worker
    finally:
        worker.kill()
        worker.wait()
