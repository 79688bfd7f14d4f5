"""Sends ticks faster than the book can take them, and then kills the book."""

import math
import time
from collections.abc import Iterator
from contextlib import contextmanager
from decimal import Decimal
from typing import NamedTuple

from benchmarks.live.backlog import trading, warming
from benchmarks.live.cluster import POLL_S
from benchmarks.live.deployment import Deployment, Setup
from benchmarks.live.observer import Observer, Sighting
from benchmarks.live.sender import Prices, send_span, sending
from benchmarks.live.usage import resident_mb
from benchmarks.live.workload import BOOK, Workload
from benchmarks.repeating import repeating
from quorum.schemas.base import NS_PER_S
from quorum.schemas.topics import CONTROL, JOURNAL, PROGRESS
from quorum.streams.transports.kafka.cluster import wait_until

FACTOR = 3
BURST_SHARE = 0.2
"""Size of the burst that shows what the book can take, as a share of a backlog."""
BURST_SPAN_S = 0.1
BURST_LEAD_SHARE = 0.05
"""Share of the burst that is not timed."""
SAMPLE_S = 3.0
KILL_PATIENCE_S = 60.0


class KillTimes(NamedTuple):
    """Seconds from the kill's arrival on `control` until each of its effects; infinite for one that has not come."""

    journaled_s: float
    acted_s: float
    """The desk has sent its exits. A paper account fills them only once the backlog has reached their time."""


class Overload(NamedTuple):
    """What happened to an overloaded book."""

    capacity_per_s: float
    sent_per_s: float
    waiting_ticks: int
    """Ticks that the desk had not processed when the kill was sent."""
    kill: KillTimes
    mb_by_role: dict[str, list[float]]
    """Each role's memory, every `SAMPLE_S` from the beginning of the overload."""


def _is_flat(report: Sighting) -> bool:
    return not Decimal(report.event.gross_quantity or 0)


def kill_times(observer: Observer) -> KillTimes:
    """Return how far the kill has come. End the benchmark if it found nothing to close."""
    requested = observer.seen(CONTROL, "KillSwitchPulled")
    journaled = observer.seen(JOURNAL, "KillSwitchPulled")
    if not (requested and journaled):
        return KillTimes(math.inf, math.inf)

    def seconds_until_first(sightings: list[Sighting]) -> float:
        return max(sightings[0].at - requested[0].at, 0) / NS_PER_S if sightings else math.inf

    kill_seq = journaled[0].event.seq
    reports = observer.seen(PROGRESS, "JournalProcessed")
    before = [report for report in reports if report.event.seq < kill_seq]
    after = [report for report in reports if report.event.seq >= kill_seq]
    if after and _is_flat(before[-1]):
        raise SystemExit("the book was flat before the kill; run the case again")
    return KillTimes(seconds_until_first(journaled), seconds_until_first(after))


def _capacity_per_s(deployment: Deployment, workload: Workload) -> float:
    """Return how many ticks a second reach the desk during a burst, by the wall clock."""
    observer = deployment.observer
    burst = int(workload.backlog * BURST_SHARE)
    expected = observer.prices + burst
    seq_before = observer.processed_seqs[BOOK]
    send_span(deployment.topics, Prices(workload), burst, BURST_SPAN_S, time.time_ns())
    deployment.expect("the burst's end", lambda: observer.has_processed(expected))

    # The time counts from a report within the burst, so that the sender's start does not make the book look slower.
    reports = observer.seen(PROGRESS, "JournalProcessed")
    first = next(report for report in reports if report.event.seq > seq_before + burst * BURST_LEAD_SHARE)
    last = next(report for report in reports if report.event.seq >= observer.last_price_seqs[BOOK])
    if first is last:
        raise SystemExit("the desk took the whole burst at once; pass more --ticks")
    return (last.event.seq - first.event.seq) / (last.at - first.at) * NS_PER_S


@contextmanager
def _sampling_memory(deployment: Deployment) -> Iterator[dict[str, list[float]]]:
    """Yield each role's memory in MiB, to which a thread adds a sample every `SAMPLE_S`."""
    mb_by_role: dict[str, list[float]] = {role: [] for role in deployment.processes}

    def sample() -> None:
        for role, process in deployment.processes.items():
            mb_by_role[role].append(resident_mb(process.pid))

    with repeating(sample, SAMPLE_S):
        yield mb_by_role


def overload(setup: Setup, workload: Workload, seconds: float) -> Overload:
    """Overload a book that holds positions, and kill it while the ticks keep coming.

    The kill comes once as many ticks wait as `seconds` at `FACTOR` times the capacity leave behind. A machine that
    cannot send so fast gets `FACTOR` times as long to build that backlog.
    """
    with trading(setup, workload) as deployment:
        observer = deployment.observer
        capacity_per_s = _capacity_per_s(deployment, workload)
        with warming(deployment, workload):
            deployment.expect("a position", lambda: not _is_flat(observer.seen(PROGRESS, "JournalProcessed")[-1]))

        first_seq = observer.processed_seqs[BOOK]
        enough_ticks = (FACTOR - 1) * capacity_per_s * seconds
        began = time.monotonic()
        with (
            _sampling_memory(deployment) as mb_by_role,
            sending(deployment.topics, Prices(workload), FACTOR * capacity_per_s) as sent,
            deployment.profiled("overload"),
        ):

            def waiting_ticks() -> int:
                return sent.value - (observer.processed_seqs[BOOK] - first_seq)

            wait_until(lambda: waiting_ticks() >= enough_ticks, FACTOR * seconds, POLL_S)
            sent_per_s = sent.value / (time.monotonic() - began)
            waiting_at_kill = waiting_ticks()
            killed = deployment.run("control", "kill", BOOK, "--yes", "--reason", "benchmark", "--wait", 0)
            wait_until(lambda: kill_times(observer).acted_s < math.inf, KILL_PATIENCE_S, POLL_S)
            kill = kill_times(observer)
        if not observer.seen(CONTROL, "KillSwitchPulled"):
            raise SystemExit(f"the kill was not sent: {killed.stderr}")
    return Overload(capacity_per_s, sent_per_s, waiting_at_kill, kill, mb_by_role)
