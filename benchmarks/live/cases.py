"""The cases, each of which yields its figures."""

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import nullcontext
from dataclasses import dataclass, field, replace
from functools import partial
from typing import NamedTuple

import numpy as np

from benchmarks.live.audit import Audit, archive, audit, lake_on_s3
from benchmarks.live.backlog import Backlog, Cost, PeerResult, run_peer, trading, work_off
from benchmarks.live.deployment import Deployment, Setup
from benchmarks.live.overload import FACTOR, KILL_PATIENCE_S, SAMPLE_S, overload
from benchmarks.live.steady import TICKS_PER_S, idle_cost, latencies_ms, start_server, steady_cost
from benchmarks.live.workload import SMALL_BAR_S, Workload, bar, foreign_trade, quote
from tests.support.replay.calls import FIVE_BREAKERS

PEER_NAMES = {"quix": "Quix Streams", "hops": "two bare hops"}
VOTERS = {"vader": {"kind": "vader"}, "finance": {"kind": "finance"}, "trend": {"kind": "trend"}}
GUARDS = {
    # The prices move by several percent in seconds. The breakers watch every tick, but must not stop the trading.
    "breakers": dict.fromkeys(FIVE_BREAKERS, 50),
    "models": VOTERS,
    "analysts": {"models": [*VOTERS], "every_min": 1},
    "strategy": {"rule": "rule.py", "mode": "advisory"},
}
SMALL = Workload(bar_s=SMALL_BAR_S)
VARIANT_SHARE = 0.2
"""Size of a variant's backlog, as a share of the main one. Its bars are as much shorter."""
VARIANTS = {
    "quotes": replace(SMALL, spell=quote),
    "bars": replace(SMALL, spell=bar, topic="bars"),
    "instruments": replace(SMALL, instrument_count=600),
    "books": replace(SMALL, book_count=50),
    "voters": replace(SMALL, settings=GUARDS),
    "foreign": replace(SMALL, spell=foreign_trade),
}


class Figure(NamedTuple):
    """A row of the table, with details that are printed only as it is measured."""

    name: str
    value: float
    details: str = ""


def _rate(name: str, cost: Cost, details: str = "") -> Figure:
    shares = ", ".join(f"{role} {seconds / cost.prices * 1e6:.1f}" for role, seconds in cost.seconds.items())
    return Figure(f"{name}, per processor second", cost.per_cpu_s, f"µs each: {shares}{details}")


def _backlog_rate(name: str, backlog: Backlog) -> Figure:
    work = f"; {backlog.answers} answers of the strategy and {backlog.orders} orders in {backlog.wall_s:.1f} s"
    return _rate(name, backlog.cost, work)


@dataclass
class Cases:
    """The cases of one run of the benchmark."""

    names: list[str]
    ticks: int
    seconds: float
    has_peers: bool
    _peer_results: dict[str, PeerResult] = field(default_factory=dict)
    """The peers run once, because every checkout gets the same workload."""

    def chosen(self) -> dict[str, Callable[[Setup], Iterator[Figure]]]:
        """Return the cases to run. `backlog` and `audit` are one, because they share the journal."""
        cases: dict[str, Callable[[Setup], Iterator[Figure]]] = {
            "backlog": self._backlog,
            "audit": self._backlog,
            "steady": self._steady,
            "latency": self._latency,
            "overload": self._overload,
            "http": self._http,
            **{name: partial(self._variant, name) for name in VARIANTS},
        }
        if "backlog" in self.names:
            del cases["audit"]
        return {name: case for name, case in cases.items() if name in self.names}

    def _backlog(self, setup: Setup) -> Iterator[Figure]:
        workload = Workload(backlog=self.ticks)
        with lake_on_s3() if "audit" in self.names else nullcontext() as lake, trading(setup, workload) as deployment:
            # The audit of the warm-up is subtracted, so that the command's start does not count.
            in_lake = archive(deployment, lake, Counter()) if lake else Counter[str]()
            control = audit(deployment, lake) if lake else Audit(0, 0)

            backlog = work_off(deployment, workload, "backlog")
            yield _backlog_rate("a backlog of ticks", backlog)
            deployment.stop_all()
            if self.has_peers and "backlog" in self.names:
                yield from self._beside_peers(deployment, workload, backlog)

            if lake:
                archive(deployment, lake, in_lake)
                whole = audit(deployment, lake)
                records = whole.records - control.records
                if records < workload.backlog:
                    raise SystemExit(f"the audit checked only {whole.records} records")
                details = f"{whole.records:,} records in {whole.seconds:.1f} s with the start"
                rate = records / (whole.seconds - control.seconds)
                yield Figure("its audit from S3, records per processor second", rate, details)

    def _beside_peers(self, deployment: Deployment, workload: Workload, backlog: Backlog) -> Iterator[Figure]:
        for kind, name in PEER_NAMES.items():
            if kind not in self._peer_results:
                self._peer_results[kind] = run_peer(kind, deployment, workload, backlog)
            peer = self._peer_results[kind]
            rate = peer.ticks / peer.seconds
            work = f", {peer.bars} bars and {peer.orders} orders" if peer.bars else ""
            yield Figure(f"the backlog, over {name}", backlog.cost.per_cpu_s / rate, f"{name}: {rate:,.0f}{work}")

    def _steady(self, setup: Setup) -> Iterator[Figure]:
        workload = Workload()
        with trading(setup, workload) as deployment:
            yield _rate(
                f"{TICKS_PER_S:,} ticks a second", steady_cost(deployment, workload, deployment.topics, "steady")
            )
            idle = idle_cost(deployment)
            yield Figure("idle, % of a core", 100 * idle.cores, f"{idle.threads} threads, {idle.mb:,.0f} MiB")

    def _latency(self, setup: Setup) -> Iterator[Figure]:
        latencies = latencies_ms(setup, self.seconds)
        median, p99 = np.percentile(latencies, [50, 99])
        yield Figure("tick to order, median in ms", median, f"of {len(latencies):,} orders")
        yield Figure("tick to order, 99th percentile in ms", p99)

    def _overload(self, setup: Setup) -> Iterator[Figure]:
        result = overload(setup, Workload(backlog=self.ticks), self.seconds)
        load = f"aimed at {FACTOR} times {result.capacity_per_s:,.0f}; {result.waiting_ticks:,} waited at the kill"
        yield Figure("overload, ticks sent a second", result.sent_per_s, load)
        yield Figure("kill, s until it is in the journal", result.kill.journaled_s, f"inf is over {KILL_PATIENCE_S:g}")
        yield Figure("kill, s until the desk has acted", result.kill.acted_s)
        for role, samples in result.mb_by_role.items():
            series = " ".join(f"{mb:.0f}" for mb in samples)
            yield Figure(f"overload, the {role}'s peak in MiB", max(samples), f"every {SAMPLE_S:g} s: {series}")

    def _http(self, setup: Setup) -> Iterator[Figure]:
        with trading(setup, SMALL) as deployment:
            server = start_server(deployment)
            yield _rate("http", steady_cost(deployment, SMALL, server, "http"))

    def _variant(self, name: str, setup: Setup) -> Iterator[Figure]:
        workload = replace(VARIANTS[name], backlog=int(self.ticks * VARIANT_SHARE))
        with trading(setup, workload) as deployment:
            yield _backlog_rate(name, work_off(deployment, workload, name))


NAMES = ["backlog", "audit", "steady", "latency", "overload", "http", *VARIANTS]
