"""The script of orders that `quorum venue conformance` plays, scenario by scenario."""

from collections.abc import Callable
from contextlib import closing
from decimal import Decimal

from quorum.schemas.base import NS_PER_S, derived_id
from quorum.schemas.checks import MAX_CLOCK_SKEW_NS
from quorum.schemas.events.execution import OrderRole
from quorum.testkit.conformance.player import AWAY, BEYOND, DISTANCE, FAR, LOTS, THIN, ConformanceSettings, Player
from quorum.testkit.conformance.requirements import RESTART
from quorum.testkit.conformance.stage import QUOTE_EVERY_S, ConformanceStage
from quorum.testkit.conformance.transcript import Transcript

EARLY_S = 3
EXPIRES_S = 5
LATE_S = 30
SETTLE_S = 2.0
"""How long to wait after the last answer for one that should not come."""
Scenario = Callable[[Player], None]
_SCENARIOS: dict[str, tuple[Scenario, Callable[[Player], bool]]] = {}


def play(
    stage: ConformanceStage,
    settings: ConformanceSettings,
    restart: Callable[[], None] | None = None,
    on_scenario: Callable[[str], None] = lambda _: None,
) -> Transcript:
    """Run every test scenario against an executor, close the test environment, and return the orders and its reports.

    The script ends early if the executor does not answer, or writes a record that the sequencer would refuse.
    `restart` stops the executor and starts it again; None skips that scenario. `on_scenario` receives each name.
    """
    with closing(stage):
        player = Player(stage, settings, on_scenario)
        seen = stage.seen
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


@_scenario("early")
def _early(player: Player) -> None:
    """Send an entry before its `place_from`, as a desk does while the market is closed or ahead of an auction."""
    wait_ns = MAX_CLOCK_SKEW_NS + EARLY_S * NS_PER_S
    order = player.order("buy", place_from=player.stage.now() + wait_ns)
    player.until(lambda: order.has_ended, wait_ns / NS_PER_S + player.settings.wait_s)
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
_scenario("take_profit", lambda player: player.follows_quotes)(lambda player: _protection(player, 1))


@_scenario("stop while filling", lambda player: player.follows_quotes)
def _stop_while_filling(player: Player) -> None:
    player.make_market(size=THIN)
    entry = player.enter(times=3)
    player.until(lambda: entry.filled)
    player.reach(entry, -1)


def _moved(player: Player, role: OrderRole, direction: int) -> None:
    """Move a stop (-1) or a take-profit (1) away and back, close half, and move the market to it."""
    entry = player.enter(times=2)
    player.end_entries()
    if entry.first_price is not None:
        for distance in (2 * DISTANCE, DISTANCE):
            player.move(entry, role, player.at(entry.first_price / player.settings.price + direction * distance))
        player.exit(exit_kind="scale_out")
        player.end_entries()
    player.reach(entry, direction)


_scenario("moved stop")(lambda player: _moved(player, "stop", -1))
_scenario("moved target")(lambda player: _moved(player, "take_profit", 1))


@_scenario("stop entry")
def _stop_entries(player: Player) -> None:
    """Rest a buy stop, and send one that the market has passed. Then send such a sell stop, against the position."""
    resting = player.order("buy", order_type="stop", trigger_price=player.at(1 + FAR))
    player.until(lambda: resting.steps)
    entry = player.enter(order_type="stop", trigger_price=player.at(1 / AWAY), limit_price=player.at(AWAY))
    player.until(lambda: entry.has_ended)
    player.cancel(resting)
    if entry.filled:
        player.order("sell", order_type="stop", trigger_price=player.at(AWAY))
    player.end_entries()
    player.close()


@_scenario("limit exit")
def _limit_exits(player: Player) -> None:
    """Close half at a limit that the market has passed. The stop must then trade although another limit waits."""
    entry = player.enter(times=2)
    player.end_entries()
    player.exit("limit", limit_price=player.at(1 / AWAY))
    player.end_entries()
    resting = player.exit("limit", limit_price=player.at(1 + FAR))
    player.until(lambda: resting.steps)
    if player.follows_quotes:
        player.make_market(1 - BEYOND * DISTANCE)
        player.until(lambda: any(each.filled for each in player.seen.orders if each.entry is entry))
    player.cancel(resting)
    player.close()
    player.make_market()


@_scenario("ladder", lambda player: player.follows_quotes)
def _ladder(player: Player) -> None:
    """Close one of two entries at its target, then pass its stop, which must leave the other entry alone."""
    player.order("buy")
    entry = player.enter(worth=Decimal(4))
    player.end_entries()
    player.make_market(1 + BEYOND * DISTANCE)
    player.until(lambda: any(each.has_ended for each in player.seen.orders if each.entry is entry))
    player.make_market(1 - BEYOND * DISTANCE)
    player.stage.run_market(4 * QUOTE_EVERY_S)
    player.make_market()
    player.close()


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
    earlier = list(player.seen.sent)
    entry = player.enter()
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
