"""The desk as a whole: rows, events, restarts and extra clock ticks all lead to the same answers and the same state."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from quorum.agents.settings import started
from quorum.agents.step import see, step
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.decisions import TradeRejected
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.market import MARKET_EVENTS
from quorum.schemas.events.verdicts import VerdictRequested
from tests.agents.answers import verdict
from tests.agents.builders import BTC, ETH, at, bar, clock, make_book, resume, target_book, trade
from tests.agents.markets import Market, books, markets
from tests.agents.outside import COMMANDS, Outside
from tests.agents.scene import Scene, all_of, journaled, kinds, only, tick_of
from tests.agents.trading import set_position
from tests.tiers import sized

ROOT = Path(__file__).parents[2]
Steps = list[tuple[int, bytes, list[Event]]]
"""For each row and each outside event: the row, the state after it, and the answers."""


RESTARTS = 0.2
"""Probability of a restart between two rows."""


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


def screened_and_confirmed() -> Script:
    """Return a script with the events that few random ones have."""
    market = Market(seed=1, rows=80)
    book = market.book(analysts={"every_min": 1, "screen": "m2"}, risk={"confirm_above_notional": 100.0})
    return Script(market, book, tuple((row, "none") for row in range(1, market.rows) for _ in range(3)))


def play(script: Script, restarts: Random | None = None) -> tuple[Scene, Steps]:
    """Send every row and every outside event as a moment, with random restarts if `restarts` is given."""
    scene, frame, steps = Scene(script.book), script.market.frame(), Steps()
    outside, turns = Outside(scene.desk), [(0, "none"), *script.turns, (len(frame), "none")]

    def send(row: int, event: Event) -> None:
        outside.receive(answers := scene.send(event))
        steps.append((row, scene.snapshot(), answers))

    for row in range(len(frame) + 1):
        if restarts and restarts.random() < RESTARTS:
            saved = scene.snapshot()
            scene.restart()
            assert scene.snapshot() == saved
            outside.switch_to(scene.desk)
        while turns and turns[0][0] <= row:
            for event in outside.turn(int(frame.observed_at[max(row - 1, 0)]), turns.pop(0)[1]):
                send(row, event)
        if row < len(frame):
            send(row, frame.event(row, "", 0))
    return scene, steps


@pytest.mark.slow
@settings(max_examples=60)
@given(scripts())
@example(screened_and_confirmed())
def test_rows_and_events_give_the_same_answers_and_state(script: Script) -> None:
    (scene, _), desk, rows, answers = play(script), started(script.book), script.market.frame().rows(), list[Event]()
    for entry in scene.journal:
        if type(entry) in MARKET_EVENTS:
            see(desk, next(rows))
        else:
            answers += step(desk, entry)
    assert (answers, desk.snapshot()) == (scene.emitted, scene.snapshot())


@pytest.mark.slow
@settings(max_examples=sized(20, nightly=40))
@given(scripts(), st.integers(0, 2**32 - 1))
@example(screened_and_confirmed(), 0)
def test_restarts_change_neither_answers_nor_state(script: Script, seed: int) -> None:
    assert play(script, Random(seed))[1] == play(script)[1]


@pytest.mark.slow
@settings(max_examples=sized(20, nightly=40))
@given(scripts())
@example(screened_and_confirmed())
def test_a_clock_tick_that_is_not_due_orders_nothing(script: Script) -> None:
    """Whatever calls for an order must therefore set `due`."""
    desk = started(script.book)
    for _, state, _ in play(script)[1]:
        desk.restore(state)
        assert "OrderRequested" not in kinds(step(desk, journaled(tick_of(desk), "book", desk.seq + 1)))


SEEDED = """
import sys
from hashlib import sha256
from quorum.schemas.codec import encode
from tests.agents.test_pipeline import Script, play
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
_, steps = play(script)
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
    @example(screened_and_confirmed())
    def collect(script: Script) -> None:
        seen.update(kinds(play(script)[0].emitted))

    collect()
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


# Order of decisions


def two_at_once(**sections: Any) -> list[Event]:
    """Settle questions on two instruments at the same clock tick, by the fallback model's votes."""
    book = make_book([BTC, ETH], analysts={"every_min": 1}, consensus={"fallback": "m0"}, **sections)
    scene = Scene(book)
    scene.record(clock(0), bar(1, 100.0), bar(1, 100.0, key=ETH))
    requests = all_of(VerdictRequested, scene.send(clock(1)))
    scene.send(*(verdict(request, "BUY", 1.1) for request in requests if request.model == "m0"))
    return scene.send(clock(2))


def test_all_votes_come_first_and_then_each_proposal_with_its_order() -> None:
    chain = ["ConsensusReached", "TradeProposed", "TradeApproved", "OrderRequested"]
    assert [event.key for event in two_at_once() if type(event).__name__ in chain] == [BTC, ETH] + [BTC] * 3 + [ETH] * 3


def test_the_second_of_two_simultaneous_entries_hits_the_daily_limit() -> None:
    answers = two_at_once(risk={"max_orders_per_day": 1})
    assert only(OrderRequested, answers).instrument == BTC
    assert only(TradeRejected, answers).limit == "max_orders_per_day"


def test_a_tick_that_is_delivered_twice_never_repeats_the_id_of_an_answer() -> None:
    scene = Scene(target_book(breakers={"max_drawdown_pct": 1, "actions": {"drawdown": "alert"}}))
    scene.send(clock(0), bar(1, 100.0))
    set_position(scene, "long")
    first = scene.send(trade(2, 50.0, 7))
    scene.restart()
    for event in (trade(3, 100.0, 8), resume(3)):
        scene.send(event)
    second = scene.send(trade(2, 50.0, 7, observed_at=at(4)))
    assert kinds(first) == kinds(second) == ["BreakerTripped", "AlertRaised"]
    assert not {event.id for event in first} & {event.id for event in second}
