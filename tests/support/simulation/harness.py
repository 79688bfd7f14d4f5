"""Runs a hostile scenario, and judges the result.

    finished = run(scenario_with(7, "exits breakers"))
    assert faults_of(finished) == []

A scenario is backtested with the product's engine, unless one of its options exists only live. `python -m
benchmarks.hostile` tries thousands of seeds, and prints the events of one.
"""

from collections.abc import Iterable, Iterator
from functools import lru_cache
from itertools import count, islice

from quorum.agents.settings import new_desk
from quorum.agents.step import step
from quorum.market.frame import Frame
from quorum.replay.engine import Engine
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.replay.ports import Gateway
from quorum.schemas.base import Event
from quorum.schemas.events.control import (
    BacklogFound,
    ClockTicked,
)
from quorum.schemas.topics import TOPICS
from quorum.strategies.host.host import CodeHost
from tests.support.simulation.accounts import Violation
from tests.support.simulation.breakers import ignored_actions, needless_halts
from tests.support.simulation.changes import ChangeChecker
from tests.support.simulation.checker import violations
from tests.support.simulation.hostile import Run, Scenario, frame_of, rows_of
from tests.support.simulation.ladders import false_alarms, floods
from tests.support.simulation.live import LiveHost
from tests.support.simulation.money import wrong_fees
from tests.support.simulation.options import OPTIONS, is_live, is_possible, mixed_options, scenario_with
from tests.support.simulation.outside import Candidates, operators_answer

INPUTS = {ClockTicked, BacklogFound, *(kind for topic in TOPICS if topic.is_input for kind in topic.events)}
"""Event types that have their own sequence number in the journal."""


MOST_AT_ONCE = 1_000
"""Number of events at one instant from which a backtest counts as endless."""


def run(scenario: Scenario) -> Run:
    """Run a scenario to its end."""
    if is_live(scenario.options):
        return Run(scenario, LiveHost(scenario).run())
    return Run(scenario, list(merged(logged(scenario, Candidates(scenario)), scenario.frame)))


@lru_cache(64)  # a nightly run has thousands
def run_of(seed: int, options: str = "") -> Run:
    """Return the run of a seed with these options. Tests share it, so they must not change it."""
    return run(scenario_with(seed, options))


def backtest_scenario(seed: int) -> Scenario:
    """Return a backtest with mixed options. Most have no voters and no late bars, so that they take the quiet path."""
    options = mixed_options(seed, "no-voters" if seed % 8 else "").split()
    scenario = scenario_with(seed, " ".join(name for name in options if OPTIONS[name].host != "live"))
    if seed % 5 == 0:
        return scenario
    punctual = [row._replace(observed_at=row.occurred_at) for row in rows_of(scenario)]
    return scenario._replace(frame=frame_of(punctual, scenario.frame.instruments))


def with_changes(number: int) -> Run:
    """Return one of the live runs whose settings change often."""
    seeds = (seed for seed in count() if is_possible(seed, "changes"))
    return run_of(next(islice(seeds, number, None)), "resumes texts changes")


def faults_of(finished: Run) -> list[Violation]:
    """Return what the independent checkers find in a run, if they know the rules of all its options."""
    scenario, events = finished
    if not all(OPTIONS[name].is_modeled for name in scenario.options):
        return []
    if "changes" in scenario.options:
        return [*ChangeChecker(scenario.book).violations(events), *floods(finished), *false_alarms(finished)]
    checks = ignored_actions, needless_halts, wrong_fees, floods, false_alarms
    return [*violations(scenario.book, events), *(found for check in checks for found in check(finished))]


def check_seed(seed: int, options: str = "") -> tuple[Run, list[Violation]]:
    """Run a seed with these options, and return its violations. An exception counts as one."""
    scenario = scenario_with(seed, options)
    try:
        finished = run(scenario)
    except Exception as error:  # noqa: BLE001 - the other seeds must run after any failure
        return Run(scenario, []), [Violation("raised", 0, "", f"{type(error).__name__}: {error}")]
    return finished, faults_of(finished)


class Observer:
    """A backtest's log. It keeps every event in order, and passes the operator's decisions to the engine."""

    def __init__(self, seed: int) -> None:
        self.events: list[Event] = []
        self.engine: Engine | None = None
        self._seed = seed

    def journal(self, event: Event) -> None:
        events = self.events
        events.append(event)
        is_endless = len(events) > MOST_AT_ONCE and events[-MOST_AT_ONCE].observed_at == event.observed_at
        assert not is_endless, f"time stands still at {event.observed_at}"

    def derived(self, event: Event) -> None:
        self.events.append(event)
        if self.engine:
            self.engine._push(operators_answer(self._seed, event))


def logged(scenario: Scenario, gateway: Gateway, frame_rows: int = 100_000) -> list[Event]:
    """Replay a scenario, and return the events in the order in which they were logged."""
    observer = Observer(scenario.seed)
    desk = new_desk(scenario.book)
    frame = scenario.frame
    engine = observer.engine = Engine(desk, CodeHost(desk), SimulatedExchange(desk.book), gateway, observer)
    inputs = sorted(scenario.inputs, key=lambda each: each.observed_at)
    for _ in engine.run((frame.cut(lo, lo + frame_rows) for lo in range(0, len(frame), frame_rows)), inputs):
        pass
    return observer.events


def with_restarts(finished: Run, every: int) -> list[Event]:
    """Return the log that a run's journal alone gives, on a desk that restarts after every so many entries."""
    desk = new_desk(finished.scenario.book)
    log = list[Event]()
    for entry in (event for event in finished.events if type(event) in INPUTS):
        log += [entry, *step(desk, entry)]
        if entry.seq % every == 0:
            saved = desk.snapshot()
            desk = new_desk(desk.book)
            desk.restore(saved)
    return log


def merged(events: Iterable[Event], frame: Frame) -> Iterator[Event]:
    """Insert market events into a log without them, at the missing sequence numbers."""
    row = entries = 0
    for event in events:
        is_input = type(event) in INPUTS
        while row + entries < event.seq - is_input:
            row += 1
            yield frame.event(row - 1, event.book, row + entries)
        entries += is_input
        yield event
    for rest in range(row, len(frame)):
        yield frame.event(rest, "", rest + 1 + entries)
