"""The cases in which the roles work off a backlog, and the peers that work off the same one."""

import subprocess
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from ctypes import c_longlong
from pathlib import Path
from typing import NamedTuple

import msgspec

from benchmarks.live.cluster import PATIENCE_S
from benchmarks.live.deployment import Deployment, SecondsByRole, Setup, deployed
from benchmarks.live.sender import Prices, send_span, sending
from benchmarks.live.workload import Workload
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.topics import JOURNAL, ORDERS

PEERS = Path(__file__).parents[2] / ".venv-peers/bin/python"
PEER_PROGRAM = Path(__file__).parents[1] / "peers/streams.py"
WARM_UP_PER_INSTRUMENT = 2
"""Prices per second and instrument while the books warm up."""
CONTROL_SPAN_S = 0.1


class Cost(NamedTuple):
    """The processor time that the roles took for some prices."""

    prices: int
    seconds: SecondsByRole

    @property
    def per_cpu_s(self) -> float:
        """Prices per processor second of all roles together."""
        return self.prices / sum(self.seconds.values())


class Backlog(NamedTuple):
    """A backlog that has been worked off."""

    cost: Cost
    written_at: int
    """When its first price was sent."""
    wall_s: float
    """Time from its first price in the journal until the desk had processed its last."""
    answers: int
    """Number of times that the strategy stated its targets."""
    orders: int


class PeerResult(msgspec.Struct):
    """What a peer did with a backlog."""

    seconds: float
    ticks: int
    bars: int = 0
    orders: int = 0


def warming(deployment: Deployment, workload: Workload) -> AbstractContextManager[c_longlong]:
    """Send a few prices for each bar until the block ends."""
    return sending(deployment.topics, Prices(workload), WARM_UP_PER_INSTRUMENT * workload.instrument_count)


@contextmanager
def trading(setup: Setup, workload: Workload) -> Iterator[Deployment]:
    """Yield the roles once the books hold positions, so that every role has loaded all that it needs."""
    more_roles = ["gateway"] if "models" in workload.settings else []
    with deployed(setup, workload.write_books, *more_roles) as deployment:
        observer = deployment.observer

        def has_traded() -> bool:
            answering_books = {answer.event.book for answer in observer.seen(JOURNAL, "TargetsStated")}
            return len(answering_books) == workload.book_count and bool(observer.seen(JOURNAL, "OrderFilled"))

        with warming(deployment, workload):
            deployment.expect("the first fill", has_traded)

        # The prices sent are no measure here: a new book misses those from before its sequencer has subscribed.
        deployment.expect("the warm-up's end", lambda: deployment.is_quiet() and observer.has_processed(0))
        yield deployment


def _restart_behind(deployment: Deployment, workload: Workload, count: int, span_s: float, case: str = "") -> Backlog:
    """Stop the sequencer, write prices, start it again, and measure until all roles are done, its start included."""
    observer = deployment.observer
    deployment.stop("sequencer")
    began = time.time_ns()
    send_span(deployment.topics, Prices(workload), count, span_s, began)

    prices_before = observer.prices
    seqs_before = Counter(observer.last_price_seqs)
    cpu_before = deployment.cpu_seconds()
    deployment.start_worker("sequencer")
    deployment.expect("the first price in the journal", lambda: observer.prices > prices_before)
    first_price_at = time.monotonic()
    with deployment.profiled(case) if case else nullcontext():
        deployment.expect("the desk to catch up", lambda: observer.has_processed(prices_before + count))
        wall_s = time.monotonic() - first_price_at
        deployment.expect("the other roles to catch up", deployment.is_quiet)
        cost = Cost(count, deployment.cpu_seconds(cpu_before))

    answers = [event for event, _ in observer.seen(JOURNAL, "TargetsStated") if event.saw > seqs_before[event.book]]
    orders = [event for event, _ in observer.seen(ORDERS, "OrderRequested") if event.seq > seqs_before[event.book]]
    return Backlog(cost, began, wall_s, len(answers), len(orders))


def work_off(deployment: Deployment, workload: Workload, case: str) -> Backlog:
    """Measure a backlog. A restart with one price of each instrument is subtracted, so that no start counts."""
    control = _restart_behind(deployment, workload, workload.instrument_count, CONTROL_SPAN_S)
    backlog = _restart_behind(deployment, workload, workload.backlog, 2 * workload.bar_s, case)
    if not (backlog.answers and backlog.orders):
        raise SystemExit(f"the backlog led to {backlog.answers} answers of the strategy and {backlog.orders} orders")
    seconds = {role: spent - control.cost.seconds[role] for role, spent in backlog.cost.seconds.items()}
    if seconds["sequencer"] <= 0:
        raise SystemExit("the sequencer's start varied by more than the backlog cost; pass more --ticks")
    return backlog._replace(cost=Cost(backlog.cost.prices - control.cost.prices, seconds))


def run_peer(kind: str, deployment: Deployment, workload: Workload, backlog: Backlog) -> PeerResult:
    """Let `quix` or `hops` work off the same records. End the benchmark if it leaves work undone."""
    kafka = deployment.kafka
    arguments = kind, kafka.bootstrap, kafka.name("ticks"), backlog.written_at // NS_PER_MS, workload.backlog
    command = [*map(str, (PEERS, "-W", "ignore", PEER_PROGRAM, *arguments))]
    printed = subprocess.check_output(command, timeout=PATIENCE_S)  # noqa: S603
    result = msgspec.json.decode(printed, type=PeerResult)
    has_traded = result.bars >= workload.instrument_count and result.orders > 0
    if result.ticks != workload.backlog or (kind == "quix" and not has_traded):
        raise SystemExit(f"{kind} left work undone: {result}")
    return result
