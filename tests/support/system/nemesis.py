"""Strikes the system with the plan's faults.

A fault of a process strikes at a random time, or waits at a point: before or after a request to Kafka, the venue, a
model or the store. Every kind of point that the run has passed so far is equally likely, so that a commit of fills is
hit as often as the far more frequent commit of a clock entry.

A handover takes milliseconds, so random faults almost never make two owners overlap. A takeover does that on purpose,
and a slow start stretches the steps of the new owner.
"""

from collections.abc import Callable, Sequence

from quorum.schemas.base import NS_PER_S
from quorum.streams.transports.kafka.settings import SESSION_MS, partition_of
from quorum.streams.workers.sequencer.inputs import IDLE_TIMEOUT_S
from tests.support.system.kafka.broker import Broker
from tests.support.system.kernel import Process, Task
from tests.support.system.outside import RemoteStore
from tests.support.system.plan import OF_PROCESSES, OF_SERVICES, Plan
from tests.support.system.workers import Machine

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
    "targets",
    "strategy-states",
)
ABORT_AFTER_S = (3, 25)
"""Age at which an administrator aborts a hanging transaction. The runbook allows that only after its timeout."""
MAX_MACHINES = 10
SLOW_STEPS = 0.4
"""In a slow start, the share of points at which a thread waits when it first gets there."""
SLOW_STEP_S = 2
"""The longest such wait. A running sequencer writes every second."""


class Nemesis:
    def __init__(
        self, broker: Broker, plan: Plan, store: RemoteStore, start: Callable[[str, Sequence[str]], Machine]
    ) -> None:
        """Start the plan's workers with `start`."""
        self._broker = broker
        self._kernel = broker.kernel
        self._plan = plan
        self._store = store
        self._start = start
        self._machines: dict[str, Machine] = {}
        self._points: dict[str, None] = {}
        self._traps: dict[str, str] = {}
        self._passed: set[tuple[Task, str]] = set()
        self._slow_until = self._kernel.after(plan.duration_s) if "slow start" in plan.faults else 0
        self._spares = 0
        self.healed_at = self._kernel.now
        """When the last fault so far ends."""
        self._kernel.on_point = self._on_point
        for roles in plan.workers:
            self._add(roles)

    def run(self, until: int) -> None:
        kernel = self._kernel
        rng = self._kernel.rng
        faults = [fault for fault in self._plan.faults if fault in OF_PROCESSES + OF_SERVICES]
        if "takeover" in self._plan.faults:
            Task(kernel, kernel.task.process, "takeovers", lambda: self._take_over(until))
        if "lost marker" in self._plan.faults:
            Task(kernel, kernel.task.process, "lost markers", lambda: self._lose_markers(until))
        if "power cut" in self._plan.faults:  # late, because little happens after it
            kernel.at(until - int(rng.uniform(2, 10) * NS_PER_S), self._cut_power)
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

    def _take_over(self, until: int) -> None:
        """Again and again, give a worker's partitions to a spare while it works on unaware, and then end the spare."""
        kernel = self._kernel
        rng = self._kernel.rng
        owners = [each for each in self._machines.values() if "venue" not in each.roles]
        while kernel.after(pause_s := rng.uniform(5, 20)) < until:
            kernel.sleep(pause_s)
            owner = rng.choice(owners)
            unaware_s = rng.uniform(0, SESSION_MS / 1e3)
            kernel.note("fault", f"takeover: {owner.name}, unaware for {unaware_s:.1f} s", "fault: takeover")
            owner.process.unaware_until = kernel.after(unaware_s)
            self._broker.evict(owner.process)
            spare = self._add(owner.roles)
            seconds = unaware_s + rng.uniform(2, 10)
            self._spares += 1
            self.healed_at = max(self.healed_at, kernel.after(seconds))
            kernel.sleep(seconds)
            self._retire(spare)

    def _lose_markers(self, until: int) -> None:
        """Again and again, leave a transaction hanging. An administrator aborts it, unless its writer is faster."""
        kernel = self._kernel
        rng = self._kernel.rng
        while kernel.after(pause_s := rng.uniform(5, 20)) < until:
            kernel.sleep(pause_s)
            topic = rng.choice(("journal", "paper-fills"))
            partition = self._broker.topics[topic][partition_of(rng.choice(self._plan.books).name)]
            kernel.note("fault", f"lost marker: {topic}/{partition.number}", "fault: lost marker")
            partition.markers_to_lose = 1
            while partition.markers_to_lose and kernel.now < until:
                kernel.sleep(0.5)
            partition.markers_to_lose = 0

            # Left alone, a writer soon ends the transaction itself. So all workers often freeze, after a last write.
            abort_at = kernel.after(rng.uniform(*ABORT_AFTER_S))
            if rng.random() < 0.5:
                kernel.sleep(rng.uniform(0, 1.5))
                self.healed_at = max(self.healed_at, abort_at)
                for machine in self._machines.values():
                    machine.process.paused_until = max(machine.process.paused_until, abort_at + NS_PER_S)
            kernel.sleep((abort_at - kernel.now) / NS_PER_S)
            if partition.hanging():
                kernel.note("fault", f"abort: {topic}/{partition.number}", "fault: hanging transaction aborted")
                partition.abort_hanging(kernel.now)

    def _cut_power(self, _: None) -> None:
        """Kill all workers at once. One partition of the prices comes back later than a sequencer waits for it."""
        kernel = self._kernel
        ticks = self._broker.topics["ticks"]
        late = kernel.rng.choice([each for each in ticks if each.messages] or ticks)
        seconds = IDLE_TIMEOUT_S + kernel.rng.uniform(10, 25)
        kernel.note("fault", f"power cut: ticks/{late.number} is offline for {seconds:.1f} s", "fault: power cut")
        late.leaderless_until = max(late.leaderless_until, kernel.after(seconds))
        self.healed_at = max(self.healed_at, late.leaderless_until)
        for machine in self._machines.values():
            kernel.kill(machine.process)

    def _add(self, roles: Sequence[str]) -> Machine:
        name = f"{roles[0] if len(roles) == 1 else 'worker'}{len(self._machines) + 1}"
        self._machines[name] = self._start(name, roles)
        return self._machines[name]

    def _on_point(self, process: Process, name: str) -> None:
        self._points[name] = None
        if name in self._traps and not process.is_dead:
            self._strike(self._machines[process.name], self._traps.pop(name), f" at `{name}`")
        elif self._kernel.now < self._slow_until and not name.endswith("done"):
            self._slow_down(name)

    def _slow_down(self, point: str) -> None:
        """Sometimes delay a thread's first request of a kind, as when it has to connect or find a coordinator."""
        kernel = self._kernel
        step = (self._kernel.task, point)
        if step not in self._passed:
            self._passed.add(step)
            if kernel.random() < SLOW_STEPS:
                seconds = kernel.random() * SLOW_STEP_S
                who = f"{kernel.task.name} of {kernel.task.process.name}"
                kernel.note("fault", f"slow start: {who} at `{point}`, for {seconds:.1f} s", "fault: slow start")
                kernel.sleep(seconds)

    def _begin(self, fault: str, target: str, *, lasts: bool = True) -> int:
        """Record a fault, and return when it ends."""
        kernel = self._kernel
        seconds = kernel.rng.uniform(*kernel.rng.choice(DURATIONS_S)) if lasts else 0
        kernel.note("fault", f"{fault}: {target}" + f", for {seconds:.1f} s" * lasts, f"fault: {fault}")
        self.healed_at = max(self.healed_at, kernel.after(seconds))
        return kernel.after(seconds)

    def _strike(self, machine: Machine, fault: str, where: str) -> None:
        kernel = self._kernel
        process = machine.process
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
                process.skewed_until = until
                kernel.at(until, lambda _: setattr(machine.process, "skew", 0))
            case _:
                self._scale(machine, until)
        if fault in ("pause", "partition", "stall") and "extra worker" in self._plan.faults and kernel.random() < 0.5:
            self._scale(machine, self._begin("extra worker", f"beside {machine.name}"))

    def _scale(self, machine: Machine, until: int) -> None:
        """Run a second worker with the same roles for a while. A second executor of a venue replaces the first."""
        if len(self._machines) - self._spares < MAX_MACHINES:
            extra = self._add(machine.roles)
            if "venue" not in machine.roles:
                self._kernel.at(until, self._retire, extra)

    def _retire(self, machine: Machine) -> None:
        machine.is_retired = True
        machine.terminate()

    def _strike_service(self, fault: str) -> None:
        broker = self._broker
        store = self._store
        if fault == "broker outage":
            broker.down_until = max(broker.down_until, self._begin(fault, "kafka"))
        elif fault == "store outage":
            store.down_until = max(store.down_until, self._begin(fault, "store"))
        else:
            topic = self._kernel.rng.choice(ELECTED)
            until = self._begin(fault, f"topic {topic}")
            for partition in broker.topics[topic]:
                partition.leaderless_until = max(partition.leaderless_until, until)
