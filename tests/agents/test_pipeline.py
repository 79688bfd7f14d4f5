"""The desk as a whole: batches, single events and restarts all lead to the same answers and the same state."""

from __future__ import annotations

import os
import subprocess
import sys
from math import inf
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quorum.agents.common.snapshot import NEVER
from quorum.agents.desk import Desk
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.decisions import TradeRejected
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.verdicts import VerdictRequested
from tests.agents.answers import verdict
from tests.agents.builders import BTC, ETH, at, bar, clock, make_book, resume, trade
from tests.agents.invariants import Witness
from tests.agents.markets import Market, books, markets, part
from tests.agents.outside import COMMANDS, Outside
from tests.agents.scene import Scene, all_of, kinds, only
from tests.agents.trading import set_position
from tests.tiers import sized

ROOT = Path(__file__).parents[2]
Steps = list[tuple[int, bytes, list[Event]]]
"""For each answered row and each outside event: the row, the state after it, and the answers."""


NOT_QUIET = "a row that is not quiet is answered, or changes what the strategy waits for"
RESTARTS = 0.2
"""Probability of a restart between two events or two frames."""


class Script(NamedTuple):
    """A market, a book, and the turns between rows at which outside events arrive."""

    market: Market
    book: Book
    turns: tuple[tuple[int, str], ...]
    """For each turn, the row that it precedes and the operator's command."""


@st.composite
def scripts(draw: st.DrawFn, max_rows: int = 120) -> Script:
    market = draw(markets(max_rows))
    random = Random(draw(st.integers(0, 2**32 - 1)))
    turns = [
        (random.randint(1, market.rows), random.choice(COMMANDS) if random.random() < 0.3 else "none")
        for _ in range(draw(st.integers(0, 60)))
    ]
    return Script(market, draw(books(market)), tuple(sorted(turns)))


class Run:
    """Plays a script on a desk."""

    def __init__(self, script: Script) -> None:
        self.frame = script.market.frame()
        self.desk = Desk(script.book)
        self.witness = Witness(self.desk)
        self.outside = Outside(self.desk)
        self.steps: Steps = []
        self.turns = [(0, "none"), *script.turns, (len(self.frame), "none")]

    def apply_turns(self, row: int) -> None:
        """Apply the outside events that precede a row."""
        while self.turns and self.turns[0][0] <= row:
            _, command = self.turns.pop(0)
            now = int(self.frame.observed_at[max(row - 1, 0)])
            for event in self.outside.turn(now, command):
                self.record(row, self.witness.apply(event))

    def record(self, row: int, answers: list[Event]) -> None:
        self.outside.receive(answers)
        self.steps.append((row, self.desk.snapshot(), answers))

    def restart(self) -> None:
        """Replace the desk with a new one, restored from its snapshot."""
        saved = self.desk.snapshot()
        self.desk = Desk(self.desk.book)
        self.desk.restore(saved)
        assert self.desk.snapshot() == saved
        self.witness.switch_to(self.desk)
        self.outside.switch_to(self.desk)

    def next_turn(self) -> int:
        return self.turns[0][0]


def by_event(script: Script, restarts: Random | None = None) -> Steps:
    """Apply every row as a single event, with random restarts if `restarts` is given."""
    run = Run(script)
    for row in range(len(run.frame)):
        if restarts is not None and restarts.random() < RESTARTS:
            run.restart()
        run.apply_turns(row)
        answers = run.witness.apply(run.frame.event(row, "", 0))
        if answers:
            run.record(row, answers)
    run.apply_turns(len(run.frame))
    return run.steps


def by_row(script: Script) -> Steps:
    """Process one frame row by row."""
    return by_row_with_states(script)[0]


def by_row_with_states(script: Script) -> tuple[Steps, list[bytes]]:
    """Process one frame row by row; return also the state before each row, after its outside events."""
    run, states = Run(script), []
    for row in range(len(run.frame)):
        run.apply_turns(row)
        states.append(run.desk.snapshot())
        answers = run.witness.apply_row(run.frame, row)
        if answers:
            run.record(row, answers)
    states.append(run.desk.snapshot())
    run.apply_turns(len(run.frame))
    return run.steps, states


def by_span(script: Script, random: Random, states: list[bytes]) -> Steps:
    """Cut the market into random frames and spans, and scan each span.

    Wherever a scan stops, the desk's state must equal that of row-by-row processing, given by `states`.
    """
    run = Run(script)
    n = len(run.frame)
    start = 0
    while start < n:
        end = min(n, start + random.choice([1, 2, 7, 40, 1000]))
        frame = part(run.frame, start, end)
        if random.random() < RESTARTS:
            run.restart()
        lo = 0
        while lo < len(frame):
            run.apply_turns(start + lo)
            hi = min(len(frame), run.next_turn() - start, lo + random.choice([1, 3, 20, 1000]))
            stop = run.witness.scan(frame, lo, hi)
            assert lo <= stop <= hi
            if start + stop < run.next_turn():
                assert run.desk.snapshot() == states[start + stop], "skipping a row equals dispatching it"
            assert run.witness.scan(frame, stop, stop) == stop
            if stop < hi:
                awaited = run.desk.strategy.wake.tolist()
                if answers := run.witness.apply_row(frame, stop):
                    run.record(start + stop, answers)
                else:
                    assert run.desk.strategy.wake.tolist() != awaited, NOT_QUIET
                stop += 1
            lo = stop
        start = end
    run.apply_turns(n)
    return run.steps


@pytest.mark.slow
@settings(max_examples=60)
@given(scripts(), st.integers(0, 2**32 - 1))
def test_batches_and_single_events_give_the_same_answers_and_state(script: Script, seed: int) -> None:
    steps, states = by_row_with_states(script)
    assert by_event(script) == steps
    assert by_span(script, Random(seed), states) == steps


@pytest.mark.slow
@settings(max_examples=sized(20, nightly=40))
@given(scripts(), st.integers(0, 2**32 - 1))
def test_restarts_change_neither_answers_nor_state(script: Script, seed: int) -> None:
    assert by_event(script, Random(seed)) == by_event(script)


def mute_breakers(desk: Desk) -> None:
    desk._arrays.limits.fill(inf)
    desk.risk.search.found.limits.fill(inf)


def mute_strategy(desk: Desk) -> None:
    desk.strategy.ema_bars = NEVER
    desk.strategy.wake[:] = NEVER, 0
    desk._arrays = desk._arrays._replace(ema_bars=NEVER)


@pytest.mark.slow
@settings(max_examples=40)
@given(scripts(max_rows=80), st.integers(0, 2**32 - 1))
def test_scans_match_row_by_row_processing_with_agents_muted(script: Script, seed: int) -> None:
    """A scan stops at the first agent that answers. With some muted, spans are longer and must still match."""
    random, run = Random(seed), Run(script)
    cut = random.randrange(len(run.frame))
    for row in range(cut):
        run.apply_turns(row)
        run.record(row, run.witness.apply(run.frame.event(row, "", 0)))
    saved, frame = run.desk.snapshot(), part(run.frame, cut, len(run.frame))
    for muted in ((mute_breakers,), (mute_strategy,), (mute_breakers, mute_strategy)):
        spans, rows = Desk(script.book), Desk(script.book)
        for desk in (spans, rows):
            desk.restore(saved)
            for mute in muted:
                mute(desk)
        lo = stop = 0
        for hi in sorted([len(frame), *(random.randint(0, len(frame)) for _ in range(random.randrange(3)))]):
            stop = spans.scan(frame, lo, hi)
            if stop < hi:
                break
            lo = hi
        for row in range(stop):
            assert rows.apply_row(frame, row, row) == []
        assert spans.snapshot() == rows.snapshot()
        if stop < len(frame):
            assert len(muted) == 1, "nobody is left to speak"
            awaited = rows.strategy.wake.tolist()
            assert rows.apply_row(frame, stop, stop) or rows.strategy.wake.tolist() != awaited, NOT_QUIET


SEEDED = """
import sys
from hashlib import sha256
from quorum.schemas.codec import encode
from tests.agents.test_pipeline import Script, by_event
from tests.agents.markets import Market
market = Market(seed=5, instruments=3, rows=300, kinds=(0, 1, 2), roughness=2)
book = market.book(
    text={"sources": ["wire", "post"]},
    analysts={"every_min": 1},
    strategy={"stop_atr": 1.0},
    breakers={"flash_move_pct": 1.0},
    consensus={"weights": "accuracy", "calibrate": True, "disagreement_alert_min": 1},
)
commands = ("tweet", "rules", "tweet", "none", "pause", "resume", "none")
script = Script(market, book, tuple((row, commands[row % 7]) for row in range(1, 300)))
steps = by_event(script)
assert len(steps) > 300
for _, state, answers in steps:
    print(sha256(state).hexdigest(), *(sha256(encode(answer)).hexdigest() for answer in answers))
"""


@pytest.mark.slow
def test_output_does_not_depend_on_the_hash_seed() -> None:
    def run(seed: str) -> bytes:
        environment = os.environ | {"PYTHONHASHSEED": seed}
        return subprocess.run(
            [sys.executable, "-c", SEEDED], cwd=ROOT, env=environment, check=True, capture_output=True
        ).stdout

    assert run("1") == run("2")


@pytest.mark.slow
def test_generated_scripts_cover_the_expected_event_types() -> None:
    """A property over scripts proves nothing about events that never occur in them."""
    seen: set[str] = set()

    @settings(max_examples=60)
    @given(scripts())
    def play(script: Script) -> None:
        for _, _, answers in by_row(script):
            seen.update(kinds(answers))

    play()
    assert seen >= {
        "AlertRaised",
        "BreakerReset",
        "BreakerTripped",
        "CancelRequested",
        "ConfirmationRequested",
        "ConsensusFailed",
        "ConsensusReached",
        "EquityMarked",
        "NewsDiscarded",
        "NewsVetted",
        "OrderRequested",
        "OutcomeMeasured",
        "PositionChanged",
        "QuestionScreened",
        "TradeApproved",
        "TradeProposed",
        "TradeRejected",
        "QuestionAsked",
    }


# Order of dispatch


def two_at_once(**sections: Any) -> list[Event]:
    """Settle questions on two instruments at the same clock tick, by the fallback model's votes."""
    book = make_book([BTC, ETH], analysts={"every_min": 1}, consensus={"fallback": "m0"}, **sections)
    scene = Scene(book)
    scene.send(clock(0), bar(1, 100.0), bar(1, 100.0, key=ETH))
    requests = all_of(VerdictRequested, scene.send(clock(1)))
    scene.send(*(verdict(request, "BUY", 1.1) for request in requests if request.model == "m0"))
    return scene.send(clock(2))


def test_a_decision_leads_to_its_order_before_the_next_decision() -> None:
    chain = ["ConsensusReached", "TradeProposed", "TradeApproved", "OrderRequested"]
    assert [event.key for event in two_at_once() if type(event).__name__ in chain] == [BTC] * 4 + [ETH] * 4


def test_the_second_of_two_simultaneous_entries_hits_the_daily_limit() -> None:
    answers = two_at_once(risk={"max_orders_per_day": 1})
    assert only(OrderRequested, answers).instrument == BTC
    assert only(TradeRejected, answers).limit == "max_orders_per_day"


def test_a_tick_that_is_delivered_twice_never_repeats_the_id_of_an_answer() -> None:
    scene = Scene(make_book(breakers={"max_drawdown_pct": 1, "actions": {"drawdown": "alert"}}))
    scene.send(clock(0), bar(1, 100.0))
    set_position(scene, "long")
    first = scene.desk.apply(trade(2, 50.0, 7, seq=20))
    scene.restart()
    for event in (trade(3, 100.0, 8, seq=21), resume(3)):
        scene.desk.apply(event)
    second = scene.desk.apply(trade(2, 50.0, 7, observed_at=at(4), seq=23))
    assert kinds(first) == kinds(second) == ["BreakerTripped", "AlertRaised"]
    assert not {event.id for event in first} & {event.id for event in second}
