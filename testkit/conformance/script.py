"""The script of orders that `quorum venue conformance` plays, scenario by scenario."""

from __future__ import annotations

from collections.abc import Callable
from decimal import Decimal

from quorum.agents.common.money import ONE, divide
from quorum.schemas.base import NS_PER_S, derived_id
from quorum.schemas.book.book import Book
from quorum.streams.kafka.settings import Kafka
from quorum.testkit.conformance.played import Played, Reply
from quorum.testkit.conformance.player import AWAY, FAR, LOTS, Player, Settings
from quorum.testkit.conformance.requirements import RESTART
from quorum.testkit.conformance.stage import QUOTE_EVERY_S, KafkaStage, Stage

EXPIRES_S = 5.0
LATE_S = 30.0
SETTLE_S = 2.0
"""How long to wait after the last answer for one that should not come."""
MAX_NOTIONAL_SHARE = Decimal("0.7")
"""Share of an entry's value that its max_notional allows."""


def play(
    kafka: Kafka,
    book: Book,
    settings: Settings,
    restart: Callable[[], None] | None = None,
    on_scenario: Callable[[str], None] = lambda _: None,
) -> tuple[Played, list[Reply]]:
    """Play every scenario, and return the orders sent and the answers.

    The script ends early if the executor does not answer, or writes a record that the sequencer would refuse.

    `restart` stops the executor and starts it again; None skips that scenario. `on_scenario` receives the name
    of each scenario.
    Raises KafkaError if the namespace is the live one or was used before.
    """
    with KafkaStage(kafka, book) as stage:
        return play_on(stage, book, settings, restart, on_scenario)


def play_on(
    stage: Stage,
    book: Book,
    settings: Settings,
    restart: Callable[[], None] | None = None,
    on_scenario: Callable[[str], None] = lambda _: None,
) -> tuple[Played, list[Reply]]:
    """Play every scenario on a stage."""
    player = Player(stage, book, settings, on_scenario)
    restarted = False
    if _market(player) or player.is_refused():
        for scenario in _SCENARIOS:
            if not player.is_refused():
                scenario(player)
        if restart is not None and not player.is_refused():
            _restart(player, restart)
            restarted = True
        if player.is_refused():
            player.close()  # also closes the position, as far as it is known
        stage.run_market(SETTLE_S)
    return Played(book, stage.sent, restarted=restarted), stage.replies


# Orders


def _market(player: Player) -> bool:
    player.begin("market")
    order = player.order("buy")
    if not player.until(lambda case: bool(case.replies_by_order[order]), player.settings.start_s):
        return False
    player.end()
    return True


def _duplicates(player: Player) -> None:
    """Send one order three times at once, and again after it has ended."""
    player.begin("duplicate")
    player.order("buy", times=3)
    player.end()
    player.stage.deliver(player.stage.sent[-1].event)
    player.stage.run_market(2 * QUOTE_EVERY_S)


def _cancels(player: Player) -> None:
    """Cancel an open order twice; then a canceled, a filled and an unknown one."""
    player.begin("cancel")
    order = player.order("buy", order_type="limit", limit_price=player.at(FAR))
    player.until(lambda case: bool(case.replies_by_order[order]))
    player.cancel(order, times=2)
    player.end()
    filled = next(sent.event.id for sent in player.stage.sent if sent.scenario == "market")
    player.cancel(order, filled, derived_id(player.stage.run, "nobody", 0))
    player.stage.run_market(4 * QUOTE_EVERY_S)


def _cancel_races(player: Player) -> None:
    """Cancel an order that trades at once. Either may win the race, but the order must end only once."""
    player.begin("cancel race")
    for side in ("buy", "sell"):
        player.cancel(player.order(side, reduce_only=side == "sell"))
    player.end()


def _expiry(player: Player) -> None:
    player.begin("expiry")
    expires_at = player.stage.now() + int(EXPIRES_S * NS_PER_S)
    order = player.order("buy", order_type="limit", limit_price=player.at(FAR), expires_at=expires_at)
    player.until(lambda case: case.has_ended(order), EXPIRES_S + player.settings.wait_s)


def _late(player: Player) -> None:
    """Send an entry after its `place_by`, as a desk does that was down while the market moved on."""
    player.begin("late")
    player.order("buy", place_by=player.stage.now() - int(LATE_S * NS_PER_S))
    player.end()


def _post_only(player: Player) -> None:
    """Send a post-only order that would trade at once."""
    player.begin("post-only")
    order = player.order("buy", order_type="limit", limit_price=player.at(AWAY), post_only=True)
    player.until(lambda case: case.has_ended(order))


def _refusal(player: Player) -> None:
    """Send an order below the smallest lot: the venue refuses it, and the executor has to report that."""
    player.begin("too small")
    player.order("buy", quantity=divide(player.instrument.lot_size, LOTS))
    player.end()


def _burst(player: Player) -> None:
    player.begin("burst")
    player.orders(("buy", "sell") * (player.settings.burst // 2))
    player.end()


# Positions


def _triggers(player: Player) -> None:
    """Rest a stop, then send a stop and a take-profit whose triggers the market has passed: both trade at once."""
    player.begin("triggers")
    resting = player.order("sell", order_type="stop", trigger_price=player.at(FAR), reduce_only=True, role="stop")
    player.until(lambda case: bool(case.replies_by_order[resting]))
    player.cancel(resting)
    player.order("sell", order_type="stop", trigger_price=player.at(AWAY), reduce_only=True, role="stop")
    player.end()
    below = player.at(divide(ONE, AWAY))
    player.order("sell", order_type="take_profit", trigger_price=below, reduce_only=True, role="target")
    player.end()


def _reduce_only(player: Player) -> None:
    """Close more than the position, then close again without a position."""
    player.begin("reduce-only")
    player.order("buy")
    player.end()
    for _ in range(2):
        player.close()


def _max_notional(player: Player) -> None:
    """Send an entry that its max_notional keeps from filling completely."""
    player.begin("max_notional")
    player.enter(worth=MAX_NOTIONAL_SHARE)
    player.end_entries()
    player.close()


def _passed_stop(player: Player) -> None:
    """Send an entry whose stop the market has already passed."""
    player.begin("passed stop")
    player.enter(stop_price=player.at(AWAY))
    player.end_entries()
    player.close()


def _protection(player: Player) -> None:
    """Move the market down to a stop, up to a target, and down to a stop while the entry is still filling."""
    for scenario, direction in (("stop", -1), ("target", 1)):
        player.begin(scenario)
        entry = player.enter()
        player.make_market(AWAY)  # so that the entry does not fill at the price of its request
        player.end_entries()
        player.reach(entry, direction)
        if not player.moves:
            return
    player.begin("stop while filling")
    player.make_market(is_thin=True)
    entry = player.enter(times=3)
    player.until_filled(entry)
    player.reach(entry, -1)


def _moved_stop(player: Player) -> None:
    """Tighten a stop, close half of the position, and move the market to the new stop. Only for books with `exits`."""
    if not player.has_exits:
        return
    player.begin("moved stop")
    entry = player.enter(times=2, stop_price=player.at(FAR))
    player.end_entries()
    if player.case().fills(entry):
        player.move_stop(entry)
        player.order("sell", reduce_only=True, exit_kind="partial_take_profit")
        player.end_entries()
    player.reach(entry, -1)


def _early_exits(player: Player) -> None:
    """Cancel an entry and close what it fills, once before its first fill and once after it."""
    player.begin("early exit")
    player.enter(exits_early=True)
    player.end_entries()
    player.close()
    player.make_market(is_thin=True)
    entry = player.enter()
    player.until_filled(entry)
    player.exit_early(entry)
    player.end_entries()
    player.make_market()
    player.close()


def _restart(player: Player, restart: Callable[[], None]) -> None:
    """Restart with orders resting and under way, then cancel the resting ones, and trigger a stop that was resting.

    Ended orders and one resting order are delivered again. The executor has to remember the others by itself.
    """
    earlier = list(player.stage.sent)
    player.begin(RESTART)
    entry = player.enter()
    player.end_entries()
    resting = [player.order("buy", order_type="limit", limit_price=player.at(FAR)) for _ in range(2)]
    player.until(lambda case: bool(case.replies_by_order[resting[1]]))
    again = player.stage.sent[-1]
    player.orders(("buy", "buy", "buy"))
    player.stage.run_market(QUOTE_EVERY_S)
    restart()
    for sent in (*earlier, again):
        player.stage.deliver(sent.event)
    player.cancel(*resting)
    player.end_entries(player.settings.start_s)
    if player.moves:
        player.reach(entry, -1)
    player.close()


_SCENARIOS: tuple[Callable[[Player], None], ...] = (
    _duplicates,
    _cancels,
    _cancel_races,
    _triggers,
    _expiry,
    _late,
    _post_only,
    _refusal,
    _burst,
    _reduce_only,
    _max_notional,
    _passed_stop,
    _protection,
    _moved_stop,
    _early_exits,
)
