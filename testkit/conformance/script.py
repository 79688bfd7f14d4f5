"""The script of orders that `quorum venue conformance` plays, scenario by scenario."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing
from decimal import Decimal

from quorum.agents.common.money import plain
from quorum.schemas.base import NS_PER_S, derived_id
from quorum.testkit.conformance.player import AWAY, DISTANCE, FAR, LOTS, THIN, Player, Settings
from quorum.testkit.conformance.requirements import RESTART
from quorum.testkit.conformance.stage import QUOTE_EVERY_S, Stage
from quorum.testkit.conformance.transcript import Transcript

EXPIRES_S, LATE_S = 5, 30
SETTLE_S = 2.0
"""How long to wait after the last answer for one that should not come."""
Scenario = Callable[[Player], None]
_SCENARIOS: dict[str, tuple[Scenario, Callable[[Player], bool]]] = {}


def play(
    stage: Stage,
    settings: Settings,
    restart: Callable[[], None] | None = None,
    on_scenario: Callable[[str], None] = lambda _: None,
) -> Transcript:
    """Play every scenario, close the stage, and return the orders sent and the answers.

    The script ends early if the executor does not answer, or writes a record that the sequencer would refuse.
    `restart` stops the executor and starts it again; None skips that scenario. `on_scenario` receives each name.
    """
    with closing(stage):
        player, seen = Player(stage, settings, on_scenario), stage.seen
        player.begin("market")
        first = player.order("buy")
        if player.until(lambda: first.steps, settings.start_s):
            player.end()
        elif not seen.unreadable:
            return seen
        for name, (scenario, applies) in _SCENARIOS.items():
            if applies(player) and not seen.unreadable:
                player.begin(name)
                scenario(player)
        if restart is not None and not seen.unreadable:
            player.begin(RESTART)
            _restart(player, restart)
        if seen.unreadable:
            player.close()  # also closes the position, as far as it is known
        stage.run_market(SETTLE_S)
    return seen


def _scenario(name: str, applies: Callable[[Player], bool] = lambda _: True) -> Callable[[Scenario], Scenario]:
    """Append a scenario to the script."""
    return lambda scenario: _SCENARIOS.setdefault(name, (scenario, applies))[0]


@_scenario("duplicate")
def _duplicates(player: Player) -> None:
    """Send one order three times at once, and again after it has ended."""
    player.order("buy", times=3)
    player.end()
    player.stage.deliver(player.seen.sent[-1])
    player.stage.run_market(2 * QUOTE_EVERY_S)


@_scenario("cancel")
def _cancels(player: Player) -> None:
    """Cancel an open order twice; then a canceled, a filled and an unknown one."""
    order = player.limit(FAR)
    player.until(lambda: order.steps)
    player.cancel(order, times=2)
    player.end()
    player.cancel(order, player.seen.orders[0], derived_id(player.stage.run, "nobody", 0))
    player.stage.run_market(4 * QUOTE_EVERY_S)


@_scenario("cancel race")
def _cancel_races(player: Player) -> None:
    """Cancel an order that trades at once. Either may win the race, but the order must end only once."""
    player.cancel(player.order("buy"))
    player.cancel(player.exit())
    player.end()


@_scenario("triggers")
def _triggers(player: Player) -> None:
    """Rest a stop, then send a stop and a take-profit whose triggers the market has passed: both trade at once."""
    resting = player.exit("stop", trigger_price=player.at(FAR))
    player.until(lambda: resting.steps)
    player.cancel(resting)
    for order_type, share in (("stop", AWAY), ("take_profit", 1 / AWAY)):
        player.exit(order_type, trigger_price=player.at(share))
        player.end()


@_scenario("expiry")
def _expiry(player: Player) -> None:
    order = player.limit(FAR, expires_at=player.stage.now() + EXPIRES_S * NS_PER_S)
    player.until(lambda: order.has_ended, EXPIRES_S + player.settings.wait_s)


@_scenario("late")
def _late(player: Player) -> None:
    """Send an entry after its `place_by`, as a desk does that was down while the market moved on."""
    player.order("buy", place_by=player.stage.now() - LATE_S * NS_PER_S)
    player.end()


@_scenario("post-only")
def _post_only(player: Player) -> None:
    """Send a post-only order that would trade at once."""
    order = player.limit(AWAY, post_only=True)
    player.until(lambda: order.has_ended)


@_scenario("too small")
def _refusal(player: Player) -> None:
    """Send an order below the smallest lot: the venue refuses it, and the executor has to report that."""
    player.order("buy", quantity=player.instrument.lot_size / LOTS)
    player.end()


@_scenario("burst")
def _burst(player: Player) -> None:
    with player.batch():
        for side in ("buy", "sell") * (player.settings.burst // 2):
            player.order(side)
    player.end()


@_scenario("reduce-only")
def _reduce_only(player: Player) -> None:
    """Close more than the position, then close again without a position."""
    player.order("buy")
    player.end()
    player.close()
    player.close()


@_scenario("max_notional")
def _max_notional(player: Player) -> None:
    """Send an entry that its max_notional keeps from filling completely."""
    player.enter(worth=Decimal("0.7"))
    player.end_entries()
    player.close()


@_scenario("passed stop")
def _passed_stop(player: Player) -> None:
    """Send an entry whose stop the market has already passed."""
    player.enter(stop_price=player.at(AWAY))
    player.end_entries()
    player.close()


def _protection(player: Player, direction: int) -> None:
    """Move the market down to a stop (-1), or up to a target (1)."""
    entry = player.enter()
    player.make_market(AWAY)  # so that the entry does not fill at the price of its request
    player.end_entries()
    player.reach(entry, direction)


_scenario("stop")(lambda player: _protection(player, -1))
_scenario("target", lambda player: player.follows_quotes)(lambda player: _protection(player, 1))


@_scenario("stop while filling", lambda player: player.follows_quotes)
def _stop_while_filling(player: Player) -> None:
    player.make_market(size=THIN)
    entry = player.enter(times=3)
    player.until(lambda: entry.filled)
    player.reach(entry, -1)


@_scenario("moved stop", lambda player: bool(player.seen.book.exits.in_use))
def _moved_stop(player: Player) -> None:
    """Tighten a stop, cancel the old one once the new one is accepted, close half, and move the market to the stop."""
    entry = player.enter(times=2, stop_price=player.at(FAR))
    player.end_entries()
    if entry.first_price is not None:
        old = next(each.request for each in player.seen.orders if each.entry is entry)
        terms = {"quantity": old.quantity, "protects": old.protects, "replaces": old.id, "exit_kind": "trailing_stop"}
        new = player.exit("stop", trigger_price=plain(entry.first_price - player.at(DISTANCE)), **terms)
        if player.until(lambda: new.steps) and not new.has_ended:
            player.cancel(old.id, reason="the stop has moved")
        player.exit(exit_kind="partial_take_profit")
        player.end_entries()
    player.reach(entry, -1)


@_scenario("early exit")
def _early_exits(player: Player) -> None:
    """Cancel an entry and close what it fills, as a desk that changes its mind: before its first fill, and after."""
    with player.batch():
        player.cancel(player.enter())
        player.exit()
    player.end_entries()
    player.close()
    player.make_market(size=THIN)
    entry = player.enter()
    player.until(lambda: entry.filled)
    with player.batch():
        player.cancel(entry)
        player.exit()
    player.end_entries()
    player.make_market()
    player.close()


def _restart(player: Player, restart: Callable[[], None]) -> None:
    """Restart with orders resting and under way, then cancel the resting ones, and trigger a stop that was resting.

    Ended orders and one resting order are delivered again. The executor has to remember the others by itself.
    """
    earlier, entry = list(player.seen.sent), player.enter()
    player.end_entries()
    resting = player.limit(FAR), player.limit(FAR)
    player.until(lambda: resting[1].steps)
    with player.batch():
        for _ in range(3):
            player.order("buy")
    player.stage.run_market(QUOTE_EVERY_S)
    restart()
    player.seen.has_restarted = True
    for request in (*earlier, resting[1].request):
        player.stage.deliver(request)
    player.cancel(*resting)
    player.end_entries(player.settings.start_s)
    if player.follows_quotes:
        player.reach(entry, -1)
    player.close()
