"""Faults that `benchmarks.faults` injects into a run."""

import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from random import Random
from typing import TYPE_CHECKING

from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType

from quorum.schemas.base import Event
from quorum.schemas.topics import ACCOUNTS, SNAPSHOTS
from quorum.streams.transports.kafka.settings import MAX_MESSAGE_BYTES, Kafka

if TYPE_CHECKING:
    from tests.support.integration.faults import Run

ROLES = ("sequencer", "strategy", "desk", "gateway", "executor")
WRITERS = ("sequencer", "desk", "executor")
DISTURBED = 0.3
"""Share of events that a disturbed producer delays, and share that it repeats."""


def nothing(run: Run) -> list[Callable[[], None]]:
    """Inject no fault; the baseline for the others."""
    del run
    return []


def kill(role: str, run: Run) -> list[Callable[[], None]]:
    """Kill a worker with SIGKILL and restart it at once, once or twice, perhaps while it still recovers."""

    def step() -> None:
        run.supervisor.kill(role)
        run.supervisor.start(role)

    return [step] * run.rng.randint(1, 2)


def kill_all(run: Run) -> list[Callable[[], None]]:
    """Kill every worker with SIGKILL, as a power cut would, and restart them."""

    def step() -> None:
        run.supervisor.kill(*ROLES)
        for role in ROLES:
            run.supervisor.start(role)

    return [step]


def restart_broker(how: str, run: Run) -> list[Callable[[], None]]:
    """Stop the broker and restart it on the same data."""
    broker = run.supervisor.runner.broker

    def restart() -> None:
        broker.stop() if how == "SIGTERM" else broker.kill()
        time.sleep(run.rng.random())
        broker.start()

    def step() -> None:
        run.pending.append(threading.Thread(target=restart))
        run.pending[-1].start()

    return [step]


def rebalance(run: Run) -> list[Callable[[], None]]:
    """Scale a role from 1 worker to 3, then to 2 by killing or terminating one."""
    role = run.rng.choice(ROLES)
    number = run.rng.choice((signal.SIGKILL, signal.SIGTERM))
    more: list[subprocess.Popen[bytes]] = []

    def grow() -> None:
        more.extend(run.supervisor.join(role) for _ in range(2))

    def shrink() -> None:
        time.sleep(4)  # the time that a worker needs to join
        more.pop().send_signal(number)

    run.after.append(lambda: end(more))
    return [grow, shrink]


def end(workers: Sequence[subprocess.Popen[bytes]]) -> None:
    """Terminate workers."""
    for worker in workers:
        worker.terminate()


def hang(roles: Sequence[str], run: Run) -> list[Callable[[], None]]:
    """Suspend a worker for 2 to 12 s, which may exceed its session timeout; except for the gateway, a standby runs."""
    role = run.rng.choice(roles)
    hung_s = run.rng.uniform(2, 12)
    more: list[subprocess.Popen[bytes]] = []

    def wake() -> None:
        time.sleep(hung_s)
        run.supervisor.signal(role, signal.SIGCONT)

    def stop() -> None:
        run.supervisor.signal(role, signal.SIGSTOP)
        run.pending.append(threading.Thread(target=wake))
        run.pending[-1].start()

    if role == "gateway":
        return [stop]
    run.after.append(lambda: end(more))
    return [lambda: more.append(run.supervisor.join(role)), stop]


def refuse_snapshots(run: Run) -> list[Callable[[], None]]:
    """Make the snapshot topics reject writes, as a full disk would, and kill the desk, which has only old snapshots."""
    limit = partial(limit_snapshots, run.supervisor.kafka)
    run.after.append(lambda: limit(MAX_MESSAGE_BYTES))
    return [lambda: limit(100), *kill("desk", run)]


def limit_snapshots(kafka: Kafka, max_bytes: int) -> None:
    """Set the maximum record size of the snapshot topics."""
    entry = [ConfigEntry("max.message.bytes", str(max_bytes), incremental_operation=AlterConfigOpType.SET)]
    topics = [
        ConfigResource(ResourceType.TOPIC, kafka.name(topic), incremental_configs=entry)
        for topic in (SNAPSHOTS, ACCOUNTS)
    ]
    admin = AdminClient(kafka.client())  # must outlive its futures
    for future in admin.incremental_alter_configs(topics).values():
        future.result(30)


def disturbed(rng: Random, events: Sequence[Event]) -> Iterator[Event]:
    """Yield events out of order, with some repeated at once or much later."""
    late = sorted((n + (rng.randrange(60) if rng.random() < DISTURBED else 0), n) for n in range(len(events)))
    for place, (_, n) in enumerate(late):
        yield events[n]
        if rng.random() < DISTURBED:
            yield events[late[rng.randrange(place + 1)][1]]


FAULTS: dict[str, Callable[[Run], list[Callable[[], None]]]] = {
    "none": nothing,
    **{f"kill-{role}": partial(kill, role) for role in ROLES},
    "kill-all": kill_all,
    "broker-SIGTERM": partial(restart_broker, "SIGTERM"),
    "broker-SIGKILL": partial(restart_broker, "SIGKILL"),
    "producer": nothing,
    "rebalance": rebalance,
    "snapshots": refuse_snapshots,
    "hang-gateway": partial(hang, ["gateway"]),
    "hang-writer": partial(hang, WRITERS),
}
