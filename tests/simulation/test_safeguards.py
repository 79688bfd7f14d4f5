"""The hostile markets catch a desk that has one of its safeguards removed."""

from collections.abc import Callable
from decimal import Decimal
from types import SimpleNamespace
from typing import Any, NamedTuple

import pytest
from msgspec.structs import replace

from quorum.agents.breakers import board
from quorum.agents.desk import Desk
from quorum.agents.policy.rejections import Rejection
from quorum.agents.risk.checks import ChecksOutcome
from quorum.agents.state.goals import PriceLevel
from quorum.schemas.book.hours import TradingHours
from quorum.schemas.book.risk import Group
from quorum.schemas.events.targets import Leg, Target
from tests.support.agents.answers import stated
from tests.support.agents.builders import BTC
from tests.support.agents.pretrade import scene_with
from tests.support.simulation.checker import violations
from tests.support.simulation.harness import check_seed, run_of

pytestmark = pytest.mark.slow


class Bug(NamedTuple):
    function: str
    """Its path in `quorum.agents`."""
    replacement: Callable[..., object]
    found_as: str
    """The kind of violation."""
    option: str = ""
    seed: int = 0
    """A seed that has found it. The search begins there."""


def serve_nothing(_instrument, order, wanted):
    """Keep a working entry without taking its quantity from those that are wanted."""
    decoy = SimpleNamespace(quantity=order.open_quantity)
    wanted.append(decoy)
    return decoy


def imagine_loss(desk: Desk) -> None:
    board.record_if_over_limit(desk, "daily_loss", 99.0)


class NewTrigger(PriceLevel, frozen=True):
    """A level that equals no other."""


BUGS = {
    "no stop is placed": Bug("orders.reconciliation.entry_protection", lambda *_: (None, None), "unprotected"),
    "working entries are forgotten": Bug("orders.reconciliation._entry_served_by", serve_nothing, "two entries"),
    "a halt lets entries pass": Bug("desk.Desk.restriction_on", lambda *_: "", "opened in a halt", seed=1),
    "nothing is closed": Bug("orders.stage.reconcile_exits", lambda *_: {}, "survived the kill switch", seed=13),
    "a backlog is traded": Bug("step.is_goal_current", lambda *_: True, "entry on a backlog"),
    "the checks are skipped": Bug("risk.checks.run_checks", lambda *_: ChecksOutcome(None, []), "old price", seed=1),
    "the limits are doubled": Bug(
        "risk.limits.Limit.capacity", lambda x, equity: equity * x.value / 50, "position limit"
    ),
    "other positions use no room": Bug(
        "risk.headroom.Headroom.usage_by_others", lambda *_: 0, "exposure limit", seed=70
    ),
    "nobody is asked": Bug("risk.approvals.needs_confirmation", lambda *_: False, "unconfirmed", "breakers", 8),
    "a stop widens unasked": Bug("risk.stage.review_wider_stop", lambda *_: "approved", "exits", "ladders"),
    "the vote is ignored": Bug("goals.votes.allows_entry", lambda *_: True, "weights", "portfolio", 3),
    "a reset wakes nothing": Bug("agenda.mark_all_dirty", lambda _: None, "stuck", seed=21),
    "a flat book counts as closing": Bug("breakers.board._is_closing", lambda *_: True, "needless halt", "breakers", 2),
    "only closes explain a fill": Bug("breakers.faults._fits_recent_prices", lambda *_: False, "false alarm", seed=43),
    "a halt is imagined": Bug(
        "risk.checks.restriction_rejection", lambda *_: Rejection("breaker", "drawdown"), "false refusal"
    ),
    "a flash move is imagined": Bug(
        "risk.checks.breaker_about_to_trip",
        lambda desk, *_: "flash_move" if desk.book.breakers.flash_move_pct else "",
        "false refusal",
        seed=11,
    ),
    "a fresh price counts as stale": Bug(
        "risk.checks.run_checks", lambda *_: ChecksOutcome(Rejection("stale price"), []), "false refusal"
    ),
    "a reason is invented": Bug(
        "risk.checks.run_checks", lambda *_: ChecksOutcome(Rejection("declined"), []), "false refusal"
    ),
    "a limit leaves no room": Bug("risk.limits.Limit.capacity", lambda *_: Decimal(0), "false refusal"),
    "a loss is imagined": Bug("breakers.losses.check_equity", imagine_loss, "false alarm", seed=1),
    "a limit entry never ends": Bug("goals.styles.lifetime_s", lambda _: 10**8, "entry", "style"),
    "a limit entry crosses": Bug("goals.styles.moved_by_bps", lambda price, _: 2 * price, "entry", "style"),
    "a stop in percent is too far": Bug("goals.levels.distance_of", lambda price, *_: price / 2, "exits", "exits"),
    "a stop is sent again and again": Bug("orders.protection.PriceLevel", NewTrigger, "exits"),
    "new settings close positions": Bug(
        "goals.progress.reset_entry_sizes",
        lambda instrument: setattr(instrument.goal, "max_quantity", 0),
        "traded",
        "changes",
    ),
    "a timer never ends": Bug("agenda.mark_expired_timers_dirty", lambda _: None, "raised"),
}


@pytest.mark.parametrize("name", BUGS)
def test_hostile_markets_find_a_planted_bug(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    bug = BUGS[name]
    monkeypatch.setattr(f"quorum.agents.{bug.function}", bug.replacement)
    found = (each for seed in range(bug.seed, bug.seed + 20) for each in check_seed(seed, bug.option)[1])
    assert any(each.kind == bug.found_as for each in found)


@pytest.mark.parametrize(
    ("limits", "fault"),
    [
        ({"max_net_exposure_pct": 0.1}, "beyond the net exposure"),
        ({"groups": {"a": Group(instruments=("A/USD",), max_exposure_pct=0.1)}}, "beyond a group's exposure"),
        ({"max_open_orders": 1}, "too many open orders"),
        ({"max_positions": 1}, "too many positions"),
        ({"collar_last_bps": 0.1}, "filled outside the collar"),
        ({"hours": {"x": TradingHours(sessions=("00:00-00:01",))}}, "filled while closed or restricted"),
    ],
)
def test_the_checker_finds_a_limit_that_was_not_applied(limits: dict[str, Any], fault: str) -> None:
    runs = ((replace(each.book, risk=replace(each.book.risk, **limits)), log) for each, log in map(run_of, range(30)))
    assert any(found.text == fault for book, log in runs for found in violations(book, log))


@pytest.mark.parametrize("limit", [None, 99.0, 101.0])
def test_the_invariants_find_an_entry_below_the_minimum_notional(
    limit: float | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quorum.agents.risk.entries.is_too_small", lambda *_: False)
    scene = scene_with({"order_quantity": "9"}, {"min_notional": "1000"})
    with pytest.raises(AssertionError, match="minimum notional"):
        scene.send(stated(1, Target(instrument=BTC, legs=(Leg(size=1.0, limit=limit),))))
