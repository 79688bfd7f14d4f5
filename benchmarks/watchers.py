"""Watch a live book with 500 WebSocket clients and 50 pages: `python -m benchmarks.watchers`.

Starts a broker, the workers and a steady load. Measures the desk alone, then with `quorum serve --live` and its
watchers, then alone again. Every tick counts: its latency lasts until a client first shows it or a later entry.
Everything runs on this machine, so the clients compete with the desk for its cores. Needs Linux and Chromium.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import socket
import sys
import time
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

import numpy as np
from confluent_kafka import TopicPartition

from benchmarks.live import PATIENCE_S, cpu_seconds, follow, namespace, running
from benchmarks.watchers_clients import ScriptedPage, Watcher, browse, listen, session
from benchmarks.watchers_load import DESCRIPTION, SYMBOLS, watched_book
from deploy.kafka.broker import Broker
from quorum.agents.frame import Floats, Ints
from quorum.api.security.credentials import READ_ONLY, Credentials
from quorum.schemas.base import NS_PER_MS, NS_PER_S
from quorum.schemas.codec import decode_own
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.market import BarClosed, TradeTicked
from quorum.schemas.events.verdicts import VerdictGiven
from quorum.schemas.topics import TOPICS
from quorum.streams.kafka.reading import read_back
from quorum.streams.kafka.records import entries_of
from quorum.streams.kafka.settings import Kafka, partition_of
from quorum.streams.kafkalog import KafkaLog
from quorum.streams.ops.changes import request_changes

BOOK = "bench"
QUORUM = ("-m", "quorum.cli")
WARM_UP_S = 8.0
DRAIN_NS = 3 * NS_PER_S
"""Every client stays for one more update this long after the measurement, so that it sees the last ticks."""


class Phase(NamedTuple):
    """A span of time in ns, and the CPU seconds that each measured process used in it."""

    start: int
    end: int
    cpu_s: list[float]

    def of(self, events: Ints) -> Ints:
        """Return the rows of (time, journal position) that fall into the phase."""
        return events[(self.start <= events[:, 0]) & (events[:, 0] < self.end)]


def measure(seconds: float, *pids: int) -> Phase:
    """Wait, and measure the CPU time of processes."""

    def used_s() -> Floats:
        return np.array([cpu_seconds(pid) for pid in pids])

    start, before = time.time_ns(), used_s()
    time.sleep(seconds)
    return Phase(start, time.time_ns(), (used_s() - before).tolist())


def delays_ms(events: Ints, watcher: Watcher) -> Floats:
    """Return the time from each event to the first update that includes it; infinite if there is none."""
    times, seqs = np.array(watcher.shown).T
    first = np.maximum.accumulate(seqs).searchsorted(events[:, 1])
    return (np.append(times, np.inf)[first] - events[:, 0]) / NS_PER_MS


async def _until(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(PATIENCE_S):
        while not condition():  # noqa: ASYNC110 - other processes make it true
            await asyncio.sleep(0.2)


def _is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class Crowd(NamedTuple):
    """The watchers by kind."""

    browsers: list[Watcher]
    scripts: list[Watcher]
    sockets: list[Watcher]


async def _all_updated(crowd: Crowd, since: int) -> None:
    for name, watchers in crowd._asdict().items():
        print(f"{time.strftime('%X')} waiting for the {name}", file=sys.stderr)
        await _until(partial(_are_updated, watchers, since))


def _are_updated(watchers: Sequence[Watcher], since: int) -> bool:
    return all(each.shown and each.shown[-1][0] > since for each in watchers)


async def watch(crowd: Crowd, port: int, seconds: float, *pids: int) -> Phase:
    """Connect the watchers, and measure once all are served. Any error ends the benchmark."""
    url, book, credentials = f"http://127.0.0.1:{port}", f"live:{BOOK}", Credentials()
    tokens = [credentials.issue("token", f"t{n}", READ_ONLY, 86_400) for n in range(len(crowd.scripts) + 1)]
    await _until(lambda: _is_listening(port))
    clients = [browse(each, credentials.link(url, "bench", READ_ONLY), book) for each in crowd.browsers]
    clients += [ScriptedPage(each, session(url, tokens.pop()), book).run() for each in crowd.scripts]
    clients += [
        listen(each, session(url, tokens[0]), SYMBOLS[n % len(SYMBOLS)]) for n, each in enumerate(crowd.sockets)
    ]
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(client) for client in clients]
        await _all_updated(crowd, 0)
        await asyncio.sleep(WARM_UP_S / 2)
        phase = await asyncio.to_thread(measure, seconds, *pids)
        await _all_updated(crowd, phase.end + DRAIN_NS)
        for task in tasks:
            task.cancel()
    return phase


def run(kafka: Kafka, crowd: Crowd, seconds: float) -> dict[str, Phase]:
    """Run the book, and return the three phases. The desk's CPU time comes first in each."""
    roles = ("desk", "sequencer", "executor", "gateway")
    workers = (
        [*QUORUM, "ops", "worker", role, *(["--from", "earliest"] if role == "sequencer" else [])] for role in roles
    )
    with running(kafka, *workers, ["-m", "benchmarks.watchers_load"]) as (desk, *_):
        for topic in (each for each in TOPICS if each.name in ("paper-fills", "verdicts")):  # until every worker is up
            places = [TopicPartition(kafka.name(topic.name), n, 0) for n in range(topic.partitions)]
            follow(kafka, places, 1, lambda count, _: count)
        time.sleep(WARM_UP_S)
        phases = {"before": measure(seconds / 2, desk)}
        with socket.create_server(("127.0.0.1", 0)) as free:
            port = free.getsockname()[1]
        with running(kafka, [*QUORUM, "serve", "--live", "--port", str(port)]) as (server,):
            phases["watched"] = asyncio.run(watch(crowd, port, seconds, desk, server))
        time.sleep(1)
        phases["after"] = measure(seconds / 2, desk)
        time.sleep(2)
    return phases


def report(kafka: Kafka, crowd: Crowd, phases: dict[str, Phase]) -> None:
    """Print the latencies. Those of the desk end at the timestamp of its progress record."""
    journal, progress = (read_back(kafka, topic, partition_of(BOOK), 0) for topic in ("journal", "progress"))
    entries = [entry for record in journal for entry in entries_of(record)]
    ticks, bars, events = (
        np.array([(entry.occurred_at, entry.seq) for entry in entries if isinstance(entry, kind)])
        for kind in (TradeTicked, BarClosed, object)
    )
    records = ((record.timestamp()[1] * NS_PER_MS, decode_own(record.value() or b"")) for record in progress)
    desk, watched = Watcher([(at, event.seq) for at, event in records if event.key == BOOK]), phases["watched"]
    print(f"{DESCRIPTION}; {os.cpu_count()} cores, load average {os.getloadavg()[0]:.1f}")
    kinds = Counter(type(entry) for entry in entries if watched.start <= entry.observed_at < watched.end)
    print(f"while watched: {kinds[OrderFilled]} fills, {kinds[VerdictGiven]} verdicts")
    print(f"{'':44}{'samples':>10}{'p50 ms':>9}{'p99 ms':>9}")
    for name, phase in phases.items():
        cpu_us = 1e6 * phase.cpu_s[0] / len(phase.of(events))
        print(_row(f"tick to desk, {name}", phase.of(ticks), [desk]), f" desk CPU {cpu_us:,.0f} µs/event")
    for name, watchers in zip(("pages in Chromium", "scripted pages", "WebSockets (every 5 s)"), crowd, strict=True):
        if watchers:
            print(_row(f"tick to {len(watchers)} {name}", watched.of(ticks), watchers))
        if watchers and watchers is not crowd.sockets:
            print(_row("  only bars that cause an order", watched.of(bars), watchers))
    if crowd.sockets:
        updates = watched.of(np.concatenate([each.shown for each in crowd.sockets]))
        newest = ticks[ticks[:, 1].searchsorted(updates[:, 1], side="right") - 1]
        print(_quantiles("  only the newest tick of a message", (updates[:, 0] - newest[:, 0]) / NS_PER_MS))
    print(f"server: {watched.cpu_s[1] * NS_PER_S / (watched.end - watched.start):.0%} of a core")


def _row(name: str, events: Ints, watchers: Sequence[Watcher]) -> str:
    return _quantiles(name, np.concatenate([delays_ms(events, each) for each in watchers]))


def _quantiles(name: str, delays: Floats) -> str:
    p50, p99 = np.quantile(delays, (0.5, 0.99), method="higher")
    return f"{name:44}{len(delays):10,}{p50:9,.0f}{p99:9,.0f}"


def main() -> None:
    """Measure and print the table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--bootstrap", help="address of a running broker (default: start one)")
    parser.add_argument("--browsers", type=int, default=1, help="pages in Chromium")
    parser.add_argument("--scripts", type=int, default=49, help="scripts that make the requests of a page")
    parser.add_argument("--sockets", type=int, default=500, help="WebSocket clients")
    parser.add_argument("--seconds", type=float, default=20.0, help="time with watchers, and time without")
    arguments = parser.parse_args()
    crowd = Crowd(*([Watcher() for _ in range(getattr(arguments, kind))] for kind in Crowd._fields))
    with ExitStack() as stack:
        folder = Path(stack.enter_context(TemporaryDirectory(prefix="quorum-watchers-")))
        os.environ["QUORUM_TOKEN_DIR"] = str(folder / "tokens")
        book = watched_book(folder)
        bootstrap = arguments.bootstrap or stack.enter_context(Broker(folder / "kafka")).bootstrap
        kafka = stack.enter_context(namespace(bootstrap))
        request_changes(KafkaLog(kafka), [book], "benchmark")
        report(kafka, crowd, run(kafka, crowd, arguments.seconds))
    if crowd.browsers and crowd.scripts:
        real = {request for request in crowd.browsers[0].requests if request.startswith("/api/")}
        if different := real ^ crowd.scripts[0].requests:
            raise SystemExit(f"watchers: the page and the scripts differ in {sorted(different)}; update ScriptedPage")


if __name__ == "__main__":
    main()
