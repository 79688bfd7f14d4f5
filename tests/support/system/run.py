"""One run of the whole system: start it, strike it with faults, let it settle, and check it."""

import gc
import logging
import traceback
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from hashlib import blake2b
from typing import cast
from unittest.mock import patch

from quorum.connectors.models import provider_of
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.topics import DEAD_LETTERS, JOURNAL, ORDERS, TARGETS, VERDICTS
from quorum.streams.hosting.agent_services import DeskService, StrategyService
from quorum.streams.supervisor.monitoring.logs import extra_fields
from quorum.streams.workers.paper.executor import PaperExecutor
from quorum.streams.workers.strategy.process import StrategyProcess
from quorum.testkit.venue.engine import MatchingEngine
from quorum.testkit.venue.faults import Faults
from quorum.user_code.trust import is_trusted, may_run_live
from tests.support.system.checks import BookChecks, Missing, Topics, check_lake, lake_is_behind
from tests.support.system.kafka.broker import Broker
from tests.support.system.kernel import START, Kernel, Task, ViolationError
from tests.support.system.nemesis import Nemesis
from tests.support.system.outside import Errors, Provider, RemoteStore, RemoteVenue, Senders
from tests.support.system.plan import MARKET, Plan, plan_of
from tests.support.system.recovery import check_recovery
from tests.support.system.seams import simulated
from tests.support.system.store import MemoryStore
from tests.support.system.workers import DeskLoop, Machine, SimulatedStrategyProcess, StrategyLoop

COMMAND = ".venv/bin/python -m benchmarks.simulation"
SETTLE_S = 400
"""Time that the system has after the last fault has ended."""
LAST_INPUT_S = 20
"""How long a late input may follow the last step of the market."""
COUNTED_EVENTS = """
    OrderRequested OrderFilled OrderRejected OrderCanceled BacklogFound VerdictGiven VerdictFailed
    CorporateActionApplied TargetsStated
""".split()


@dataclass(frozen=True)
class Outcome:
    seed: int
    failure: str
    """Empty if every check has passed."""
    digest: str
    """Hash of the trace, of every record with its time, and of every stored object."""
    simulated_s: float
    settled_s: float
    """Time from the end of the last fault until every check passed."""
    counts: Counter[str]


class Simulation:
    def __init__(self, seed: int, plan: Plan | None = None) -> None:
        """Prepare a run of the seed's own plan, or of another."""
        self.seed = seed
        self.plan = plan or plan_of(seed)
        self.kernel = kernel = Kernel(seed, self.plan.doze_s)
        self.broker = Broker(kernel, self.plan.latency_s)
        self._errors = errors = Errors(kernel, self.plan)
        self._venue = Faults(
            MatchingEngine([MARKET], {MARKET.quote: self.plan.books[-1].cash}, lambda: kernel.now), seed=seed
        )
        self._store = RemoteStore(kernel, errors)
        self._providers = {book.name: Provider(kernel, errors) for book in self.plan.books}
        self._topics = Topics(self.broker)
        self._books = [BookChecks(book, self._topics) for book in self.plan.books]
        self._settled_s = 0.0

    def run(self) -> Outcome:
        stand_ins = {
            DeskService: partial(DeskLoop, self.broker),
            StrategyService: partial(StrategyLoop, self.broker),
            StrategyProcess: partial(SimulatedStrategyProcess, self.kernel, self._errors),
            PaperExecutor: partial(PaperExecutor, snapshot_every_s=self.plan.snapshot_s),
            is_trusted: lambda _: True,
            may_run_live: lambda _: True,
            provider_of: lambda settings, *_: self._providers[settings.model_id],
        }
        failure = ""
        snapshots = patch("quorum.streams.workers.desk.partition.SNAPSHOT_EVERY_NS", self.plan.snapshot_s * NS_PER_S)
        states = patch("quorum.streams.workers.strategy.worker.SAVE_EVERY_NS", self.plan.snapshot_s * NS_PER_S)
        # Each worker stands for a machine of its own, so only the log tells it what others have spent.
        bills = patch("quorum.connectors.budget.DailyBill", lambda _: None)
        with simulated(self.broker, stand_ins), snapshots, states, bills, _logged(self.kernel), _uncollected():
            try:
                self.kernel.run(self._main)
            except ViolationError as error:
                failure = str(error)
            except Exception as error:  # noqa: BLE001 - a role has crashed
                failure = (
                    f"crashed: {type(error).__name__}: {error}\n{''.join(traceback.format_tb(error.__traceback__))}"
                )
        seconds = (self.kernel.now - START) / NS_PER_S
        return Outcome(self.seed, failure, self._digest(), seconds, self._settled_s, self._counts())

    def _main(self) -> None:
        kernel = self.kernel
        plan = self.plan
        senders = Senders(self.broker, plan, self._errors, self._venue.engine)
        for book in plan.books:
            senders.start(book)
        connect = partial(RemoteVenue, kernel, self._errors, self._venue)
        start = partial(Machine, kernel=kernel, plan=plan, connect=connect, store=self._store)
        nemesis = Nemesis(self.broker, plan, self._store, start)
        Task(kernel, kernel.task.process, "market", partial(self._trade, senders))
        nemesis.run(self._errors.until)
        healed_at = max(nemesis.healed_at, kernel.after(LAST_INPUT_S if "bad inputs" in plan.faults else 5))
        kernel.sleep((healed_at - kernel.now) / NS_PER_S)
        kernel.note("simulation", "the faults have ended")
        self._settle()
        self._settled_s = (kernel.now - healed_at) / NS_PER_S

    def _trade(self, senders: Senders) -> None:
        """Run the market from when every book has a clock: a book gets no prices from before its start."""
        kernel = self.kernel
        topics = self._topics
        while len({each.book for _, each in topics.records[JOURNAL] if type(each) is ClockTicked}) < len(self._books):
            kernel.sleep(1)
            topics.refresh()
        while kernel.now < self._errors.until:
            senders.step()
            kernel.sleep(kernel.rng.uniform(0.2, 1.8))

    def _settle(self) -> None:
        """Wait until nothing is missing, then make the remaining checks."""
        kernel = self.kernel
        lake = MemoryStore(self._store.objects)
        pause_s = 2.0
        archived = [each for each in self.broker if each.topic in self.plan.archived]
        ends = {
            (each.topic, each.number): cast("int", records[-1].offset()) + 1
            for each in archived
            if (records := each.read(0, each.end()))
        }
        until = kernel.after(SETTLE_S)
        while missing := next(lake_is_behind(lake, ends), None) or next(self._missing(), None):
            if kernel.now > until:
                raise ViolationError(missing[0], f"{missing[1]} ({SETTLE_S} s after the last fault)")
            kernel.sleep(pause_s * (1 + kernel.random()))
            pause_s = min(pause_s * 1.3, 20)
        for checks in self._books:
            checks.limits()
            check_recovery(checks.book, self._topics, self._providers[checks.book.name])
        if ends:
            check_lake(lake, self.broker)

    def _missing(self) -> Missing:
        self._topics.refresh()
        for checks in self._books:
            yield from checks.journal()
            yield from checks.inputs()
            yield from checks.strategy()
            yield from checks.audit()
            yield from checks.orders()
            yield from checks.venue(self._venue.engine) if checks.book.accounts else checks.paper()
            yield from checks.models(self._providers[checks.book.name])

    def _digest(self) -> str:
        digest = blake2b(repr((self.kernel.events, self.kernel.trace)).encode(), digest_size=8)
        for partition in self.broker:
            digest.update(repr(partition.written_at).encode())
            digest.update(b"".join([each.value() or b"" for each in partition.messages if each is not None]))
        for key, data in self._store.objects.items():
            digest.update(key.encode() + data)
        return digest.hexdigest()

    def _counts(self) -> Counter[str]:
        counts = self.kernel.counts + Counter({f"fault: venue {k}": n for k, n in self._venue.struck.items()})
        for checks in self._books:
            names = Counter(type(event).__name__ for event in checks.log)
            counts.update({f"event: {name}": names[name] for name in COUNTED_EVENTS})
            counts["order held for the open"] += sum(bool(getattr(each, "place_from", 0)) for each in checks.log)
            counts["fill in a book with several currencies"] += names["OrderFilled"] * bool(checks.book.conversions)
            for topic in (ORDERS, VERDICTS, TARGETS):
                events = self._topics.events(checks.book, topic)
                counts[f"repeat on topic {topic}"] += len(events) - len({event.id for event in events})
        counts["trade at the venue"] = len(self._venue.engine.fills)
        counts["paid model call"] = sum(len(provider.paid_at) for provider in self._providers.values())
        counts["budget stopped a call"] = sum(
            getattr(verdict, "reason", "") == "over_budget" for _, verdict in self._topics.records[VERDICTS]
        )
        counts["dead letter"] = len(self._topics.records[DEAD_LETTERS])
        counts["segment archived"] = sum(key.endswith(".json") for key in self._store.objects)
        return +counts

    def trace(self, topics: Sequence[str] = ()) -> Iterator[str]:
        """Yield the run's faults and log lines in order, with the records of some topics."""
        lines = list(self.kernel.trace)
        for partition in self.broker:
            for message in partition.read(0, len(partition.messages)) if partition.topic in topics else ():
                offset = cast("int", message.offset())
                at = partition.written_at[offset]
                place = f"{partition.topic}/{partition.number}/{offset}"
                lines += [(at, place, line) for line in (message.value() or b"").decode(errors="replace").splitlines()]
        for at, who, text in sorted(lines, key=lambda line: line[0]):
            yield f"{(at - START) / NS_PER_S:9.3f}  {who:<12} {text}"


class _Tracer(logging.Handler):
    """Writes what the workers log to the trace."""

    def __init__(self, kernel: Kernel) -> None:
        super().__init__()
        self._kernel = kernel

    def emit(self, record: logging.LogRecord) -> None:
        process = self._kernel.task.process
        if not process.is_dead:
            fields = "".join(f" {name}={value}" for name, value in extra_fields(record).items())
            is_notable = (record.levelno > logging.INFO or record.msg == "caught up") and not record.args
            self._kernel.note(process.name, record.getMessage() + fields, f"log: {record.msg}" if is_notable else "")


@contextmanager
def _logged(kernel: Kernel) -> Iterator[None]:
    log = logging.getLogger("quorum")
    before = log.handlers, log.level, log.propagate
    log.handlers = [_Tracer(kernel)]
    log.propagate = False
    log.setLevel(logging.INFO)
    try:
        yield
    finally:
        log.handlers = before[0]
        log.propagate = before[2]
        log.setLevel(before[1])


@contextmanager
def _uncollected() -> Iterator[None]:
    """Keep the garbage collector out of a run: what it finalizes, and when, depends on earlier runs."""
    gc.disable()
    try:
        yield
    finally:
        gc.enable()
