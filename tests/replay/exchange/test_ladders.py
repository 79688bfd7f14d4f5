"""Stop entries, orders that lapse with a bar, limit exits, moved levels, and several entries at once."""

import pytest
from msgspec.structs import replace

from quorum.replay.exchange.instrument_orders import CLOSED, NOTHING_TO_CLOSE
from quorum.schemas.events.execution import AT_LIMIT, OPPOSED, OrderFilled, OrderRequested
from tests.support.replay.venue import (
    FLAT,
    IN_LONG,
    LONG,
    SECOND,
    TENTH,
    Command,
    Scene,
    bar,
    book_of,
    cancel,
    check_scene,
    guard,
    ns,
    order,
    play,
    quote,
    scenes,
    trade,
)


def at(seconds: float, *commands: Command) -> list[tuple[float, Command]]:
    return [(seconds, command) for command in commands]


def moved(new: OrderRequested, old: str = "") -> OrderRequested:
    return replace(new, replaces=old, exit_kind="rule_stop" if new.role == "stop" else "rule_take_profit")


def rung(name: str, limit: str, stop: str, take_profit: str) -> list[tuple[float, Command]]:
    guards = (
        guard(f"{name} stop", "sell", stop=stop, entry=name),
        guard(f"{name} take_profit", "sell", take_profit=take_profit, entry=name),
    )
    return at(0, *guards, order(name, "buy", "2", limit=limit))


@scenes(
    Scene(
        "a percentage counts from the fill, to the nearest tick",
        [bar(0, "104 110 104 110")],
        at(0, guard("take_profit", "sell", take_profit="3 %"), order("in", "buy", "2", stop="102")),
        ["in filled 2 @ 104 as taker at 0s", "take_profit filled 2 @ 107 as taker at 60s"],
    ),
    Scene(
        "of a buy stop and a sell stop, the one that was likelier reached first trades",
        [bar(0, "100 103 97 101")],
        at(0, order("up", "buy", stop="102"), order("down", "sell", stop="98")),
        ["down filled 1 @ 98 as taker at 60s", f"up canceled at 60s: {OPPOSED}"],
    ),
    Scene(
        "the other one does not trade after the first was stopped",
        [bar(0, "102 103 97 100")],
        at(0, guard("stop", "sell", stop="99"), order("in", "buy", "2", stop="102"), order("down", "sell", stop="98")),
        ["in filled 2 @ 102 as taker at 0s", f"down canceled at 0s: {OPPOSED}", "stop filled 2 @ 99 as taker at 60s"],
    ),
    Scene(
        "it does not add to a position that was stopped in the same bar",
        [bar(0, "100 103 94 103")],
        [LONG, *at(0, order("add", "buy", stop="102"), guard("stop", "sell", stop="95"))],
        [IN_LONG, f"add canceled at 60s: {CLOSED}", "stop filled 2 @ 95 as taker at 60s"],
    ),
    Scene(
        "it reverses a position at its stop",
        [bar(0, "100 100 90 90")],
        [LONG, *at(0, order("down", "sell", stop="95"), guard("stop", "sell", stop="95"))],
        [IN_LONG, "stop filled 2 @ 95 as taker at 60s", "down filled 1 @ 95 as taker at 60s"],
    ),
    Scene(
        "max_notional bounds it after a gap",
        [bar(0, "200 200 200 200")],
        at(0, order("in", "buy", "2", stop="102", most="204")),
        ["in filled 1 @ 200 as taker at 0s, 1 left", f"in canceled at 0s: {AT_LIMIT}"],
    ),
    Scene(
        "within its limit it takes",
        [bar(0, "100 110 100 110")],
        at(0, order("in", "buy", stop="102", limit="103")),
        ["in filled 1 @ 102 as taker at 60s"],
    ),
    Scene(
        "beyond its limit it rests",
        [bar(0, "105 110 104 110"), bar(1, "110 110 102.5 104")],
        at(0, order("in", "buy", stop="102", limit="103")),
        ["in filled 1 @ 103 as maker at 120s"],
    ),
    Scene(
        "and may fill in the same bar",
        [bar(0, "105 105 100 100")],
        at(0, order("in", "buy", stop="102", limit="103")),
        ["in filled 1 @ 103 as maker at 60s"],
    ),
    Scene(
        "a trade triggers it and a quote fills it",
        [quote(1, 100, 101), trade(2, 102), quote(3, 101, 101.5)],
        at(0, order("in", "buy", stop="102", limit="103")),
        ["in filled 1 @ 101.5 as taker at 3s"],
    ),
)
def test_stop_entries(scene: Scene) -> None:
    check_scene(scene)


WIDE = "100 106 94 100"
OFFERS = pytest.mark.parametrize(
    ("offer", "fill"),
    [(order("in", "buy", limit="95"), "1 @ 95 as maker"), (order("in", "buy", stop="105"), "1 @ 105 as taker")],
)
LATENCIES = pytest.mark.parametrize("venue", [{}, SECOND])


@OFFERS
@LATENCIES
@pytest.mark.parametrize("late_s", [0, 3])
@pytest.mark.parametrize("reached_in", [2, 3])
def test_an_order_lasts_to_the_end_of_its_last_bar(
    offer: OrderRequested, fill: str, venue: dict[str, object], late_s: int, reached_in: int
) -> None:
    rows = [bar(k, WIDE if k == reached_in else FLAT)._replace(late_s=late_s) for k in range(4)]
    answer = f"in filled {fill} at 180s" if reached_in == 2 else "in expired at 180s"
    check_scene(Scene("", rows, at(60 + late_s, replace(offer, expires_at=ns(180) - 1)), [answer], venue))


@OFFERS
@LATENCIES
def test_only_the_successor_of_an_order_meets_the_next_bar(
    offer: OrderRequested, fill: str, venue: dict[str, object]
) -> None:
    sent = [*at(0, replace(offer, id="old")), *at(60, cancel("old"), offer)]
    answers = [f"old canceled at {61 if venue else 60}s: not wanted", f"in filled {fill} at 120s"]
    check_scene(Scene("", [bar(0, FLAT), bar(1, WIDE)], sent, answers, venue))


@scenes(
    Scene(
        "a looser stop counts for the whole next bar",
        [bar(0, FLAT), bar(1, WIDE)],
        [
            LONG,
            *at(0, guard("old", "sell", stop="99")),
            *at(60, moved(guard("new", "sell", stop="95"), "old")),
            *at(62, cancel("old")),
        ],
        ["in filled 2 @ 100 as taker at 1s", "old canceled at 63s: not wanted", "new filled 2 @ 95 as taker at 120s"],
        SECOND,
    ),
    Scene(
        "so does a take_profit",
        [bar(0, FLAT), bar(1, WIDE)],
        [
            LONG,
            *at(0, guard("old", "sell", take_profit="101")),
            *at(60, moved(guard("new", "sell", take_profit="105"), "old")),
            *at(62, cancel("old")),
        ],
        ["in filled 2 @ 100 as taker at 1s", "old canceled at 63s: not wanted", "new filled 2 @ 105 as taker at 120s"],
        SECOND,
    ),
    Scene(
        "a stop is added to the earlier of two entries",
        [bar(0, "100 100 97 100"), bar(1, WIDE)],
        [LONG, *at(0, order("more", "buy", limit="98")), *at(60, moved(guard("stop", "sell", stop="5 %")))],
        [IN_LONG, "more filled 1 @ 98 as maker at 60s", "stop filled 2 @ 95 as taker at 120s"],
    ),
    Scene(
        "the stop closes what a limit exit has left",
        [bar(0, "100 103 100 100"), bar(1, WIDE)],
        [
            LONG,
            *at(
                0,
                guard("stop", "sell", stop="95"),
                replace(order("out", "sell", limit="102", reduce=True), role="exit"),
            ),
        ],
        [
            IN_LONG,
            "out filled 1 @ 102 as maker at 60s",
            "stop filled 1 @ 95 as taker at 120s, 1 left",
            f"stop canceled at 120s: {NOTHING_TO_CLOSE}",
        ],
    ),
    Scene(
        "rungs fill by price, and each has its own take_profit",
        [bar(0, "100 100 95 99")],
        [*rung("b", "96", "9 away", "2 away"), *rung("a", "98", "9 away", "2 away")],
        [
            "a filled 2 @ 98 as maker at 60s",
            "b filled 2 @ 96 as maker at 60s",
            "b take_profit filled 2 @ 98 as taker at 60s",
        ],
    ),
    Scene(
        "the stop of a closed rung leaves the others alone",
        [bar(0, "100 100 97 100"), bar(1, "101 101 90 90")],
        [LONG, *rung("a", "98", "95", "101")],
        [
            IN_LONG,
            "a filled 2 @ 98 as maker at 60s",
            "a take_profit filled 2 @ 101 as taker at 60s",
        ],
    ),
    Scene(
        "an exit empties the oldest entry first",
        [bar(0, "100 100 97 100"), bar(1, WIDE)],
        [
            LONG,
            *at(0, guard("stop", "sell", stop="96")),
            *rung("a", "98", "95", "110"),
            *at(60, order("out", "sell", "2", reduce=True)),
        ],
        [
            IN_LONG,
            "a filled 2 @ 98 as maker at 60s",
            "out filled 2 @ 100 as taker at 60s",
            "a stop filled 2 @ 95 as taker at 120s",
        ],
    ),
    Scene(
        "a take_profit that is moved behind the market trades at the market",
        [trade(1, 100), trade(3, 104)],
        [LONG, *at(2, moved(guard("new", "sell", take_profit="90")))],
        ["in filled 2 @ 100 as taker at 1s", "new filled 2 @ 104 as taker at 3s"],
    ),
    Scene(
        "a stop covers only what its rung has filled",
        [bar(0, "100 100 97 100", 25), bar(1, WIDE)],
        [LONG, *rung("a", "98", "95", "110"), *at(60, cancel("a"))],
        [
            IN_LONG,
            "a filled 0.5 @ 98 as maker at 60s, 1.5 left",
            "a canceled at 60s: not wanted",
            "a stop filled 0.5 @ 95 as taker at 120s, 1.5 left",
        ],
        TENTH,
    ),
)
def test_levels_and_lots(scene: Scene) -> None:
    check_scene(scene)


def test_a_fill_on_a_late_tick_is_not_reported_before_the_one_that_it_follows() -> None:
    rows = [trade(5, 100), trade(3, 90)._replace(late_s=2)]
    sent = at(0, order("first", "buy"), order("second", "buy", limit="95"))
    fills = [each for each in play(book_of((), latency_ms=1_000), rows, sent) if isinstance(each, OrderFilled)]
    assert [(each.order, each.observed_at) for each in fills] == [("first", ns(6)), ("second", ns(6))]


@scenes(
    Scene(
        "a stop that rested when it occurred fills as if it had come in time",
        [trade(0.5, 100), trade(9, 100), trade(5, 90)._replace(late_s=5)],
        at(0, order("in", "buy", "2"), guard("stop", "sell", stop="95")),
        ["in filled 2 @ 100 as taker at 0.5s", "stop filled 2 @ 90 as taker at 5s"],
    ),
    Scene(
        "a stop whose entry filled after it stays",
        [trade(9, 100), trade(5, 90)._replace(late_s=5)],
        at(0, order("in", "buy", "2"), guard("stop", "sell", stop="95")),
        ["in filled 2 @ 100 as taker at 9s"],
    ),
    Scene(
        "so does one that was placed after it",
        [trade(9, 100), trade(5, 90)._replace(late_s=5)],
        at(6, order("stop", "sell", stop="95")),
        [],
    ),
    Scene(
        "a stop gets no quote from before its trigger",
        [quote(1, 100, 101), trade(9, 94), quote(5, 100, 101)._replace(late_s=5), quote(11, 93, 94)],
        at(0, order("stop", "sell", stop="95")),
        ["stop filled 1 @ 93 as taker at 11s"],
    ),
    Scene(
        "nor does one with a limit",
        [trade(9, 90), trade(5, 100)._replace(late_s=5)],
        at(0, order("stop", "sell", stop="95", limit="94")),
        [],
    ),
    Scene(
        "a trade from an earlier bar than the last price triggers no stop",
        [trade(1, 100), trade(70, 101), trade(25, 90)._replace(late_s=46), trade(72, 101), trade(80, 94)],
        at(0, order("stop", "sell", stop="95")),
        ["stop filled 1 @ 94 as taker at 80s"],
    ),
    Scene(
        "nor does it fill a limit order",
        [trade(1, 100), trade(70, 101), trade(25, 90)._replace(late_s=46), trade(72, 101)],
        at(0, order("in", "buy", limit="95")),
        [],
    ),
)
def test_a_late_tick_counts_at_the_time_when_it_occurred(scene: Scene) -> None:
    check_scene(scene)
