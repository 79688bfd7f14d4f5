"""The cases in which the roles keep up with their prices."""

import time
from itertools import chain
from pathlib import Path
from typing import NamedTuple

from benchmarks.live.backlog import Cost
from benchmarks.live.deployment import Deployment, Setup, deployed, local_page
from benchmarks.live.flips import FLIP_HZ, FLIPS, answered_bars, book_file, flip
from benchmarks.live.sender import Prices, Record, Target, ToServer, sending
from benchmarks.live.usage import resident_mb, threads
from benchmarks.live.workload import BOOK, Workload
from deploy.kafka.broker import free_port
from quorum.runtime.garbage_collection import gc_paused
from quorum.schemas.base import NS_PER_MS, NS_PER_S
from quorum.schemas.topics import ORDERS
from quorum.streams.transports.kafka.reading import read_journal

TICKS_PER_S = 1_000
WARM_ORDERS = 400
"""Number of orders before latency is measured, in which the workers and the broker warm up."""
MIN_ANSWERED_SHARE = 0.9
IDLE_S = 5.0


class Idle(NamedTuple):
    """What all roles use together while no prices arrive."""

    cores: float
    threads: int
    mb: float


def steady_cost(deployment: Deployment, workload: Workload, target: Target, case: str) -> Cost:
    """Measure two bars of ticks at a steady rate."""
    observer = deployment.observer
    prices_before = observer.prices
    with sending(target, Prices(workload), TICKS_PER_S) as sent:
        deployment.expect("a second of ticks", lambda: observer.prices >= prices_before + TICKS_PER_S)
        first_price = observer.prices
        orders_before = len(observer.seen(ORDERS, "OrderRequested"))
        cpu_before = deployment.cpu_seconds()
        with deployment.profiled(case):
            time.sleep(2 * workload.bar_s)
            cost = Cost(observer.prices - first_price, deployment.cpu_seconds(cpu_before))
    deployment.expect("the desk to process every tick", lambda: observer.has_processed(prices_before + sent.value))
    if len(observer.seen(ORDERS, "OrderRequested")) == orders_before:
        raise SystemExit("the ticks led to no order")
    return cost


def idle_cost(deployment: Deployment) -> Idle:
    """Measure the roles while no prices arrive."""
    cpu_before = deployment.cpu_seconds()
    time.sleep(IDLE_S)
    cores = sum(deployment.cpu_seconds(cpu_before).values()) / IDLE_S
    pids = [process.pid for process in deployment.processes.values()]
    return Idle(cores, sum(map(threads, pids)), sum(map(resident_mb, pids)))


def start_server(deployment: Deployment) -> ToServer:
    """Start `quorum serve` as one more role, and return its address once it shows the book."""
    token = deployment.run("ops", "token", "bench", "--scope", "publish").stdout.strip()
    port = free_port()
    deployment.start("server", "serve", "--live", "--port", port)

    def shows_book() -> bool:
        return f"live:{BOOK}" in (local_page(port, "api/v1/books", Authorization=f"Bearer {token}") or "")

    deployment.expect("the server's start", shows_book)
    deployment.expect("the server to read the book", deployment.is_quiet)
    return ToServer(port, token)


def _flipping_bar(number: int, at: int) -> Record:
    cycle, instrument_number = divmod(number, len(FLIPS))
    return Record("bars", FLIPS[instrument_number], flip(FLIPS[instrument_number], cycle, at).decode())


def latencies_ms(setup: Setup, seconds: float) -> list[float]:
    """Send ticks, and bars that each cause an order. Return the time from each bar until its order was read here."""
    workload = Workload()

    def write_book(folder: Path) -> list[Path]:
        return [book_file(folder / "bench.yaml", has_own_rule=True, ticking=workload.instruments)]

    with deployed(setup, write_book) as deployment:
        observer = deployment.observer
        with (
            sending(deployment.topics, Prices(workload), TICKS_PER_S),
            sending(deployment.topics, _flipping_bar, FLIP_HZ * len(FLIPS)),
            gc_paused(),  # a full collection in this process takes over 100 ms, and would count as latency
        ):
            deployment.expect("the first orders", lambda: len(observer.seen(ORDERS, "OrderRequested")) > WARM_ORDERS)
            began = time.time_ns()
            with deployment.profiled("latency"):
                time.sleep(seconds)
                ended = time.time_ns()
        deployment.expect("the last orders", deployment.is_quiet)
        journal = [*chain.from_iterable(read_journal(deployment.kafka, "bench"))]

    read_at: dict[int, dict[str, int]] = {}
    for order, at in observer.seen(ORDERS, "OrderRequested"):
        read_at.setdefault(order.seq, {}).setdefault(order.key, at)
    latencies = [(at - due) / NS_PER_MS for due, at in answered_bars(journal, read_at) if began <= due < ended]
    bar_count = (ended - began) / NS_PER_S * FLIP_HZ * len(FLIPS)
    if len(latencies) < MIN_ANSWERED_SHARE * bar_count:
        raise SystemExit(f"only {len(latencies)} of {bar_count:.0f} bars led to an order; measure on an idle machine")
    return latencies
