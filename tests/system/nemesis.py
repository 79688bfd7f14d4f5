"""Strikes the system with the plan's faults.

A fault of a process strikes at a random time, or waits at a point: before or after a request to Kafka, the venue, a
model or the store. Every kind of point that the run has passed so far is equally likely, so that a commit of fills is
hit as often as the far more frequent commit of a clock entry.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from quorum.schemas.base import NS_PER_S
from tests.system.kafka.broker import Broker
from tests.system.kernel import Process
from tests.system.outside import RemoteStore
from tests.system.plan import OF_PROCESSES, OF_REQUESTS, Plan
from tests.system.workers import Machine

AT_POINTS = 0.7
"""Share of the faults of processes that wait at a point."""
DURATIONS_S = ((0.1, 3), (3, 15), (15, 45))
"""Shorter than every timeout; around a session's; around those of transactions and requests."""
JUMPS_S = (2, 30, 3_600)
ELECTED = (
    "ticks",
    "journal",
    "orders",
    "fills",
    "paper-fills",
    "progress",
    "snapshots",
    "paper-accounts",
    "verdicts",
    "books",
)
MAX_MACHINES = 9


class Nemesis:
    def __init__(
        self, broker: Broker, plan: Plan, store: RemoteStore, start: Callable[[str, Sequence[str]], Machine]
    ) -> None:
        """Start the plan's workers with `start`."""
        self._broker, self._kernel, self._plan, self._store, self._start = broker, broker.kernel, plan, store, start
        self._machines: dict[str, Machine] = {}
        self._points: dict[str, None] = {}
        self._traps: dict[str, str] = {}
        self.healed_at = self._kernel.now
        """When the last fault so far ends."""
        self._kernel.on_point = self._on_point
        for roles in plan.workers:
            self._add(roles)

    def run(self, until: int) -> None:
        kernel, rng = self._kernel, self._kernel.rng
        faults = [fault for fault in self._plan.faults if fault not in OF_REQUESTS]
        while kernel.after(pause_s := rng.expovariate(1 / self._plan.fault_every_s)) < until:
            kernel.sleep(pause_s)
            fault = rng.choice(faults)
            running = [each for each in self._machines.values() if not each.process.is_dead]
            if fault not in OF_PROCESSES:
                self._strike_service(fault)
            elif self._points and (fault == "stall" or rng.random() < AT_POINTS):
                points = [name for name in self._points if fault != "stall" or not name.endswith("done")]
                self._traps |= {rng.choice(points): fault} if points else {}
            elif running and fault != "stall":
                self._strike(rng.choice(running), fault, "")
        kernel.sleep((until - kernel.now) / NS_PER_S)
        self._traps.clear()

    def _add(self, roles: Sequence[str]) -> Machine:
        name = f"{roles[0] if len(roles) == 1 else 'worker'}{len(self._machines) + 1}"
        self._machines[name] = self._start(name, roles)
        return self._machines[name]

    def _on_point(self, process: Process, name: str) -> None:
        self._points[name] = None
        if name in self._traps and not process.is_dead:
            self._strike(self._machines[process.name], self._traps.pop(name), f" at `{name}`")

    def _begin(self, fault: str, target: str, *, lasts: bool = True) -> int:
        """Record a fault, and return when it ends."""
        kernel = self._kernel
        seconds = kernel.rng.uniform(*kernel.rng.choice(DURATIONS_S)) if lasts else 0
        kernel.note("fault", f"{fault}: {target}" + f", for {seconds:.1f} s" * lasts, f"fault: {fault}")
        self.healed_at = max(self.healed_at, kernel.after(seconds))
        return kernel.after(seconds)

    def _strike(self, machine: Machine, fault: str, where: str) -> None:
        kernel, process = self._kernel, machine.process
        jump_s = kernel.rng.choice(JUMPS_S) * kernel.rng.choice([-1, 1])
        target = machine.name + f" by {jump_s:+} s" * (fault == "clock jump") + where
        until = self._begin(fault, target, lasts=fault not in ("kill", "restart"))
        kernel.counts["fault struck at a point"] += bool(where)
        match fault:
            case "kill":
                kernel.kill(process)
            case "restart":
                machine.terminate()
            case "pause":
                process.paused_until = max(process.paused_until, until)
            case "partition":
                process.cut_until = max(process.cut_until, until)
            case "stall":
                kernel.sleep((until - kernel.now) / NS_PER_S)
            case "clock jump":
                process.skew = jump_s * NS_PER_S
                kernel.at(until, lambda _: setattr(machine.process, "skew", 0))
            case _:
                self._scale(machine, until)
        if fault in ("pause", "partition", "stall") and "extra worker" in self._plan.faults and kernel.random() < 0.5:
            self._scale(machine, self._begin("extra worker", f"beside {machine.name}"))

    def _scale(self, machine: Machine, until: int) -> None:
        """Run a second worker with the same roles for a while. A second executor of a venue replaces the first."""
        if len(self._machines) < MAX_MACHINES:
            extra = self._add(machine.roles)
            if "venue" not in machine.roles:
                self._kernel.at(until, self._retire, extra)

    def _retire(self, machine: Machine) -> None:
        machine.is_retired = True
        machine.terminate()

    def _strike_service(self, fault: str) -> None:
        broker, store = self._broker, self._store
        if fault == "broker outage":
            broker.down_until = max(broker.down_until, self._begin(fault, "kafka"))
        elif fault == "store outage":
            store.down_until = max(store.down_until, self._begin(fault, "store"))
        else:
            topic = self._kernel.rng.choice(ELECTED)
            until = self._begin(fault, f"topic {topic}")
            for partition in broker.topics[topic]:
                partition.leaderless_until = max(partition.leaderless_until, until)
