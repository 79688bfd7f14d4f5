"""Hostile markets never make a book break an invariant, whatever its features.

`python -m benchmarks.hostile --seed SEED --runs 1 --with "OPTIONS" --show` prints every event of a failed run.
"""

import os
import subprocess
import sys
from functools import cache
from itertools import count, islice
from zlib import crc32

import pytest
from msgspec.structs import replace

from quorum.agents.running import RunningBook
from quorum.schemas.book.breakers import BREAKERS
from quorum.schemas.book.lessons import LessonSettings
from quorum.schemas.checks import check
from quorum.schemas.codec import encode_lines
from quorum.schemas.events.decisions import Breaker, TradeApproved, TradeRejected
from quorum.schemas.events.execution import CancelRequested, OrderFilled, OrderRejected, OrderRequested
from quorum.schemas.events.trades import TradesRecalled
from tests.support.agents.breakers import CASES
from tests.support.agents.scene import all_of, journaled, kinds, tick_of
from tests.support.architecture.tree import ROOT
from tests.support.simulation.breakers import with_breakers
from tests.support.simulation.harness import faults_of, logged, merged, run, run_of, with_restarts
from tests.support.simulation.hostile import Run
from tests.support.simulation.live import LiveHost
from tests.support.simulation.options import OPTIONS, is_live, is_possible, mixed_options, scenario_with
from tests.support.simulation.outside import Candidates
from tests.support.tiers import sized

slow = pytest.mark.slow
FOUND_FAULTS = {
    "a routed entry is judged at a stale size": (13, "style routing breakers"),
    "a dividend turns the built-in cross": (41, "actions similar-trades"),
    "a fill in the last bar of a session comes with a late bar": (93, "style exits checks"),
    "an exit overtakes the rest of a stop": (126, "style ladders odd-prices currencies costs breakers checks actions"),
    "a late bar values a position": (126, "style exits odd-prices currencies costs calendar actions"),
    "the second order of one leg loses its nearer stop": (151, "ladders checks actions"),
    "an entry is approved and canceled without end": (271, "ladders"),
    "routed stop entries on both sides go to two venues": (313, "style routing ladders checks"),
    "a new strategy inherits a take-profit": (509, "resumes voting exits ladders unlimited changes"),
    "a stop entry cites the routes of the other side": (1_165, "routing exits ladders currencies costs breakers"),
    "a fill is sold again because its weights have expired": (2_149, "style routing actions voted-weights"),
    "new limits bring back a weight from before the last vote": (2_293, "actions voted-weights"),
    "a late reduction keeps a stale size": (12_165, "odd-prices currencies costs breakers calendar portfolio"),
    "a retry is due during a burst of late bars": (14_474, "style manual exits breakers checks"),
    "only an earlier add has a stop": (14_590, "routing calendar"),
    "a manual entry outgrows the limit for confirmations": (14_714, "style manual exits"),
    "a price is rounded past the limit for confirmations": (700_343, "style manual exits breakers checks"),
    "an entry fills with the last bar of a session": (700_550, "manual exits breakers checks"),
    "an entry is below min_notional at its collar": (700_800, "exits breakers checks"),
    "an entry is too small by the time it is confirmed": (800_940, "exits breakers checks"),
    "a stale exit hides a post-only entry from a reversal": (815_508, "style exits breakers checks"),
    "a vote comes while a time exit waits for volume": (816_948, "style exits breakers checks"),
    "a vote comes while a time exit waits for its bar": (819_350, "manual exits breakers checks"),
    "a vote's passed stop ends the rule's signal": (631, "resumes style exits currencies costs unlimited"),
}
"""The seeds and options that once showed a fault."""


def seeds_for(option: str, number: int) -> list[int]:
    """Return the first seeds whose scenarios can have an option."""
    return list(islice((seed for seed in count() if is_possible(seed, option)), number))


@cache
def mixed(seed: int) -> Run:
    return run(scenario_with(seed, mixed_options(seed)))


def assert_sound(finished: Run) -> None:
    """Assert that a run keeps every invariant, and that restarts would not have changed a byte of a backtest."""
    assert faults_of(finished) == [], finished.scenario.options
    for event in finished.events:
        check(event)
    if not is_live(finished.scenario.options):
        assert len({event.id for event in finished.events}) == len(finished.events)
        assert encode_lines(with_restarts(finished, every=23)) == encode_lines(finished.events)


def test_a_seed_reproduces_its_run() -> None:
    assert run(scenario_with(3)).events == run_of(3).events


@slow
@pytest.mark.parametrize("seed", range(sized(30, nightly=200)))
def test_no_hostile_market_breaks_an_invariant(seed: int) -> None:
    assert_sound(run_of(seed))


@slow
@pytest.mark.parametrize("number", range(sized(3, nightly=20)))
@pytest.mark.parametrize("option", OPTIONS)
def test_no_single_feature_breaks_an_invariant(option: str, number: int) -> None:
    assert_sound(run(scenario_with(seeds_for(option, number + 1)[-1], option)))


@slow
@pytest.mark.parametrize("seed", range(sized(80, nightly=800)))
def test_no_mix_of_features_breaks_an_invariant(seed: int) -> None:
    assert_sound(mixed(seed) if seed < 80 else mixed.__wrapped__(seed))


@slow
@pytest.mark.parametrize(("seed", "options"), FOUND_FAULTS.values(), ids=list(FOUND_FAULTS))
def test_a_fault_that_was_found_stays_mended(seed: int, options: str) -> None:
    assert faults_of(run(scenario_with(seed, options))) == []


@slow
@pytest.mark.parametrize("breaker", BREAKERS)
def test_no_breaker_is_left_out_of_hostile_markets(breaker: Breaker) -> None:
    scenario = scenario_with(crc32(breaker.encode()) % 100, "style manual")
    settings = replace(scenario.book.breakers, **{BREAKERS[breaker].setting: CASES[breaker].limit})
    assert faults_of(run(with_breakers(scenario._replace(book=replace(scenario.book, breakers=settings))))) == []


@slow
def test_the_mixed_seeds_cover_the_events_and_the_kinds_of_order() -> None:
    """An invariant proves nothing about what never happens."""
    events = [event for seed in range(80) for event in mixed(seed).events]
    assert set(kinds(events)) >= set(
        "BacklogFound BookChanged BookChangeRefused BookPaused BreakerReset BreakerTripped ConfirmationRequested"
        " ConsensusFailed ConsensusReached KillSwitchPulled NewsDiscarded NewsVetted OrderCanceled OrderExpired"
        " OutcomeMeasured QuestionScreened QuoteTicked RulesChanged StopApproved TradeConfirmed TradeTicked".split()
    )
    fills = all_of(OrderFilled, events)
    filled = {fill.order for fill in fills}
    orders = [order for order in all_of(OrderRequested, events) if order.id in filled]
    assert {order.exit_kind for order in orders} >= set(
        "early_exit limit_exit rebalance rule_stop rule_take_profit scale_out time_exit trailing_stop".split()
    )
    assert any(order.is_stop_entry for order in orders)
    assert any(order.trigger_pct for order in orders)
    assert any(fill.leaves_quantity for fill in fills)
    assert any(fill.fee < 0 for fill in fills), "an entry was routed to the venue with a rebate"
    assert any("post-only" in rejection.reason for rejection in all_of(OrderRejected, events))
    assert "paused" in {cancel.reason for cancel in all_of(CancelRequested, events)}


# The same log, however it is hosted


@slow
@pytest.mark.parametrize("seed", range(sized(5, nightly=100)))
def test_the_size_of_frames_changes_no_byte(seed: int) -> None:
    options = [name for name in mixed_options(seed).split() if not is_live([name])]
    scenario, events = run(scenario_with(seed, " ".join(options)))
    in_small_frames = merged(logged(scenario, Candidates(scenario), frame_rows=7), scenario.frame)
    assert encode_lines([*in_small_frames]) == encode_lines(events)


@slow
@pytest.mark.parametrize("seed", range(sized(12, nightly=200)))
def test_restarts_of_a_live_book_and_its_strategy_change_no_event(seed: int) -> None:
    restarted = scenario_with(seed, mixed_options(seed, "restarts"))
    steady = restarted._replace(options=tuple(name for name in restarted.options if name != "restarts"))
    assert LiveHost(restarted).run() == LiveHost(steady).run()


@slow
@pytest.mark.parametrize("seed", range(sized(6, nightly=60)))
def test_a_clock_tick_that_is_not_due_orders_nothing(seed: int) -> None:
    """Whatever calls for an order must therefore set `due`."""
    finished = run(scenario_with(seed, mixed_options(seed, "restarts")))
    name = finished.scenario.book.name
    running = RunningBook(name)
    for entry in finished.journal:
        running.process(entry)
        assert running.desk
        if entry.seq % 5 == 0 and running.due > running.desk.now:
            copy = RunningBook(name)
            copy.restore(running.snapshot())
            assert "OrderRequested" not in kinds(copy.process(journaled(tick_of(running.desk), name, entry.seq + 1)))


HASHED = """
from hashlib import sha256
from quorum.schemas.codec import encode_lines
from tests.support.simulation.harness import run_of
for seed in 0, 10:
    print(sha256(encode_lines(run_of(seed, "texts exits breakers checks changes").events)).hexdigest())
"""


@slow
def test_the_log_does_not_depend_on_the_hash_seed() -> None:
    def printed(seed: str) -> bytes:
        return subprocess.check_output(
            [sys.executable, "-c", HASHED], cwd=ROOT, env=os.environ | {"PYTHONHASHSEED": seed}
        )

    assert printed("1") == printed("2")


# What closed trades teach


@slow
def test_no_entry_passes_although_similar_trades_have_lost() -> None:
    held_back = set()
    for seed in range(8):
        events = run_of(seed, "similar-trades").events
        held_back |= {x.cause for x in all_of(TradesRecalled, events) if x.win_rate is not None and x.win_rate < 0.5}
        assert not held_back & {x.proposal for x in all_of(TradeApproved, events) if not x.reduce_only}
    assert held_back


@slow
def test_lessons_refuse_what_they_name() -> None:
    eager = LessonSettings(learn=True, trust=True, every_hours=1, min_trades=5, max_p_value=1, avoid=(("side=short",),))
    reasons = set()
    for seed in range(3):
        scenario = scenario_with(seed, "style manual")
        _, events = finished = run(scenario._replace(book=replace(scenario.book, lessons=eager)))
        assert_sound(finished)
        assert all(each.side == "buy" or each.reduce_only or each.request for each in all_of(TradeApproved, events))
        reasons |= {each.reason for each in all_of(TradeRejected, events)}
    assert "losing pattern" in reasons
