"""Entries with a stop and a take_profit, and the `max_notional` limit of a position."""

from decimal import Decimal

import msgspec

from tests.support.replay.venue import (
    FLAT,
    IN_LONG,
    LONG,
    SECOND,
    SHORT,
    SLOW,
    SPOT,
    TENTH,
    Scene,
    bar,
    cancel,
    check_scene,
    guard,
    order,
    quote,
    scenes,
    trade,
)

PASSED = "the price has passed its stop or take-profit"
REACHED = "its stop or take-profit was reached"
AT_LIMIT = "the position would be worth more than max_notional"
NONE_LEFT = "no position left to close"


@scenes(
    Scene(
        "a stop sleeps until its entry fills, whatever the market does before",
        [bar(0, "100 100 90 100", 0.1), bar(1, FLAT), bar(2, "100 100 95 96")],
        [LONG, (0, guard("s", "sell", stop="95"))],
        ["in filled 2 @ 100 as taker at 60s", "s filled 2 @ 95 as taker at 180s"],
        TENTH,
    ),
    Scene(
        "so does a take_profit",
        [bar(0, "100 110 100 100", 0.1), bar(1, FLAT), bar(2, "100 105 100 101")],
        [LONG, (0, guard("t", "sell", take_profit="105"))],
        ["in filled 2 @ 100 as taker at 60s", "t filled 2 @ 105 as taker at 180s"],
        TENTH,
    ),
    Scene(
        "after a fill at the open, the same bar may touch the stop",
        [bar(0, "100 106 95 105")],
        [LONG, (0, guard("t", "sell", take_profit="105")), (0, guard("s", "sell", stop="95"))],
        [IN_LONG, "s filled 2 @ 95 as taker at 60s", f"t canceled at 60s: {NONE_LEFT}"],
    ),
    Scene(
        "after a fill at the open, the same bar may touch the take_profit",
        [bar(0, "100 105 95.5 100")],
        [LONG, (0, guard("t", "sell", take_profit="105")), (0, guard("s", "sell", stop="95"))],
        [IN_LONG, "t filled 2 @ 105 as taker at 60s"],
    ),
    Scene(
        "after a fill at the close, only later bars count",
        [bar(0, "100 106 94 100"), bar(1, "100 101 96 100"), bar(2, "94 94 94 94")],
        [LONG, (0, guard("t", "sell", take_profit="105")), (0, guard("s", "sell", stop="95"))],
        ["in filled 2 @ 100 as taker at 60s", "s filled 2 @ 94 as taker at 120s"],
        SLOW,
    ),
    Scene(
        "a trade fills the entry, the next one triggers its stop",
        [trade(1, 100), trade(2, 96), trade(3, 95)],
        [(0, order("in", "buy", "2")), (0, guard("s", "sell", stop="95"))],
        ["in filled 2 @ 100 as taker at 1s", "s filled 2 @ 95 as taker at 3s"],
    ),
)
def test_protective_orders_are_active_from_the_first_fill_of_their_entry(scene: Scene) -> None:
    check_scene(scene)


@scenes(
    Scene(
        "a stop below and a target above the price that a long was opened at",
        [bar(0, FLAT), bar(1, "110 114.5 105.5 110"), bar(2, "110 110 105 106")],
        [
            (60, order("in", "buy", "2")),
            (60, guard("t", "sell", take_profit="5 away")),
            (60, guard("s", "sell", stop="5 away")),
        ],
        ["in filled 2 @ 110 as taker at 60s", "s filled 2 @ 105 as taker at 180s"],
    ),
    Scene(
        "the target of that long",
        [bar(0, FLAT), bar(1, "110 114.5 105.5 110"), bar(2, "110 115 110 110")],
        [
            (60, order("in", "buy", "2")),
            (60, guard("t", "sell", take_profit="5 away")),
            (60, guard("s", "sell", stop="5 away")),
        ],
        ["in filled 2 @ 110 as taker at 60s", "t filled 2 @ 115 as taker at 180s"],
    ),
    Scene(
        "a stop above and a target below that of a short",
        [bar(0, "100 104.5 95.5 100"), bar(1, "100 105 100 100")],
        [SHORT, (0, guard("t", "buy", take_profit="5 away")), (0, guard("s", "buy", stop="5 away"))],
        [IN_LONG, "s filled 2 @ 105 as taker at 120s"],
    ),
    Scene(
        "the target of that short",
        [bar(0, "100 104.5 95.5 100"), bar(1, "100 100 95 100")],
        [SHORT, (0, guard("t", "buy", take_profit="5 away")), (0, guard("s", "buy", stop="5 away"))],
        [IN_LONG, "t filled 2 @ 95 as taker at 120s"],
    ),
    Scene(
        "the price paid counts, with its slippage",
        [bar(0, "100 100 97.5 100"), bar(1, "100 100 97 100")],
        [LONG, (0, guard("s", "sell", stop="5 away"))],
        ["in filled 2 @ 102 as taker at 0s", "s filled 2 @ 95 as taker at 120s"],
        {"slippage_bps": 200},
    ),
    Scene(
        "the first of several fills counts",
        [bar(0, FLAT, 10), bar(1, "103 103 103 103", 10), bar(2, "103 103 95.5 99"), bar(3, "99 99 95 99")],
        [LONG, (0, guard("s", "sell", stop="5 away"))],
        [
            "in filled 1 @ 100 as taker at 0s, 1 left",
            "in filled 1 @ 103 as taker at 60s",
            "s filled 2 @ 95 as taker at 240s",
        ],
        TENTH,
    ),
    Scene(
        "a stop that is sent again is measured from the same fill",
        [bar(0, FLAT), bar(1, "110 110 96 99"), bar(2, "99 99 95 99")],
        [LONG, (60, guard("s", "sell", stop="5 away"))],
        [IN_LONG, "s filled 2 @ 95 as taker at 180s"],
    ),
    Scene(
        "no price triggers a stop at zero or below",
        [bar(0, "1 1 1 1"), bar(1, "1 1 0.5 0.5")],
        [
            (0, order("in", "buy", "20")),
            (0, guard("s", "sell", "20", stop="1 away")),
            (0, guard("u", "sell", "20", stop="5 away")),
        ],
        ["in filled 20 @ 1 as taker at 0s"],
    ),
)
def test_trigger_distances_are_measured_from_the_first_fill_price(scene: Scene) -> None:
    check_scene(scene)


@scenes(
    Scene(
        "a stop that triggers cancels what is left of its entry",
        [bar(0, FLAT, 10), bar(1, "100 100 95 96", 5), bar(2, "97 97 97 97")],
        [(0, order("in", "buy", "3")), (0, guard("s", "sell", "3", stop="95"))],
        [
            "in filled 1 @ 100 as taker at 0s, 2 left",
            "in filled 0.5 @ 100 as taker at 60s, 1.5 left",
            f"in canceled at 120s: {REACHED}",
            "s filled 0.5 @ 95 as taker at 120s, 2.5 left",
            "s filled 1 @ 97 as taker at 120s, 1.5 left",
            f"s canceled at 120s: {NONE_LEFT}",
        ],
        TENTH,
    ),
    Scene(
        "so does a take_profit, also on a bar too thin for a lot",
        [bar(0, FLAT, 10), bar(1, "100 105 100 104", 0.1), bar(2, "104 104 104 104")],
        [LONG, (0, guard("t", "sell", take_profit="105"))],
        [
            "in filled 1 @ 100 as taker at 0s, 1 left",
            f"in canceled at 120s: {REACHED}",
            "t filled 1 @ 104 as taker at 120s, 1 left",
            f"t canceled at 120s: {NONE_LEFT}",
        ],
        TENTH,
    ),
    Scene(
        "a trade triggers, cancels the entry, and leaves the fill to the next quote",
        [quote(1, 100, 100, 10, 10), trade(2, 95), quote(3, 97, 98)],
        [LONG, (0, guard("s", "sell", stop="95"))],
        [
            "in filled 1 @ 100 as taker at 1s, 1 left",
            f"in canceled at 2s: {REACHED}",
            "s filled 1 @ 97 as taker at 3s, 1 left",
            f"s canceled at 3s: {NONE_LEFT}",
        ],
        TENTH,
    ),
    Scene(
        "an entry that was canceled before the trigger keeps its own end",
        [trade(1, 100, 10), trade(10, 94)],
        [(0, order("in", "buy", "2")), (0, guard("s", "sell", stop="95")), (8.5, cancel("in"))],
        [
            "in filled 1 @ 100 as taker at 1s, 1 left",
            "s filled 1 @ 94 as taker at 10s, 1 left",
            f"s canceled at 10s: {NONE_LEFT}",
            "in canceled at 9.5s: not wanted",
        ],
        SECOND | TENTH,
    ),
    Scene(
        "a stop whose entry ended without a fill sleeps on until it is canceled",
        [bar(0, FLAT, 0), bar(1, "100 100 90 90"), bar(2, FLAT)],
        [LONG, (0, guard("s", "sell", stop="95")), (60, cancel("in")), (120, cancel("s"))],
        ["in canceled at 60s: not wanted", "s canceled at 120s: not wanted"],
        TENTH,
    ),
    Scene(
        "protection is refused where its entry has ended without a fill, though there is a position",
        [bar(0, FLAT), bar(1, FLAT)],
        [(0, order("other", "sell", "2")), (60, order("in", "buy", "0.15")), (60, guard("s", "buy", stop="5 away"))],
        [
            "other filled 2 @ 100 as taker at 0s",
            "in rejected at 60s: quantity 0.15 is not a multiple of the lot size 0.1",
            "s rejected at 60s: the entry that it protects holds no position",
        ],
    ),
    Scene(
        "protection that may open a position is valued at the last price seen",
        [bar(0, "50 50 50 50"), bar(1, "50 50 50 50")],
        [
            (60, order("in", "buy", "2")),
            (60, msgspec.structs.replace(guard("s", "sell", "0.1", stop="5 away"), reduce_only=False)),
        ],
        [
            "s rejected at 60s: notional 5 is below the minimum of 10",
            "in filled 2 @ 50 as taker at 60s",
        ],
    ),
)
def test_a_triggered_stop_or_target_cancels_the_rest_of_its_entry(scene: Scene) -> None:
    check_scene(scene)


@scenes(
    Scene(
        "an open at the stop",
        [bar(0, FLAT), bar(1, "95 99 95 99")],
        [(60, order("in", "buy", "2")), (60, guard("s", "sell", stop="95"))],
        [f"in canceled at 60s: {PASSED}"],
    ),
    Scene(
        "a close beyond the stop of a short",
        [bar(0, FLAT), bar(1, "100 110 100 106")],
        [(60, order("in", "sell", "2")), (60, guard("s", "buy", stop="105"))],
        [f"in canceled at 120s: {PASSED}"],
        SLOW,
    ),
    Scene(
        "an open beyond the take_profit",
        [bar(0, FLAT), bar(1, "106 110 106 110")],
        [(60, order("in", "buy", "2")), (60, guard("t", "sell", take_profit="105"))],
        [f"in canceled at 60s: {PASSED}"],
    ),
    Scene(
        "slippage takes the fill to the take_profit",
        [bar(0, "103 103 103 103")],
        [LONG, (0, guard("t", "sell", take_profit="105"))],
        [f"in canceled at 0s: {PASSED}"],
        {"slippage_bps": 200},
    ),
    Scene(
        "slippage puts the fill above the stop, not the market",
        [bar(0, "95 95 95 95")],
        [LONG, (0, guard("s", "sell", stop="95"))],
        [f"in canceled at 0s: {PASSED}"],
        {"slippage_bps": 200},
    ),
    Scene(
        "the bid, which a stop of a long would sell at",
        [quote(1, 95, 96)],
        [LONG, (0, guard("s", "sell", stop="95"))],
        [f"in canceled at 1s: {PASSED}"],
    ),
    Scene(
        "the ask, which a stop of a short would buy at",
        [quote(1, 104, 105)],
        [SHORT, (0, guard("s", "buy", stop="105"))],
        [f"in canceled at 1s: {PASSED}"],
    ),
    Scene(
        "a gap beyond the stop before the entry is filled whole",
        [bar(0, FLAT, 10), bar(1, "94 96 94 96")],
        [LONG, (0, guard("s", "sell", stop="5 away"))],
        [
            "in filled 1 @ 100 as taker at 0s, 1 left",
            f"in canceled at 60s: {PASSED}",
            "s filled 1 @ 94 as taker at 60s, 1 left",
            f"s canceled at 60s: {NONE_LEFT}",
        ],
        TENTH,
    ),
)
def test_cancels_an_entry_if_the_price_has_passed_its_stop_or_target(scene: Scene) -> None:
    check_scene(scene)


@scenes(
    Scene(
        "an entry is cut to what the position may be worth",
        [bar(0, FLAT)],
        [(0, order("in", "buy", "3", most="259"))],
        ["in filled 2.5 @ 100 as taker at 0s, 0.5 left", f"in canceled at 0s: {AT_LIMIT}"],
    ),
    Scene(
        "the limit itself is allowed",
        [bar(0, FLAT)],
        [(0, order("in", "sell", "3", most="300"))],
        ["in filled 3 @ 100 as taker at 0s"],
    ),
    Scene(
        "at the price paid, with its slippage",
        [bar(0, FLAT)],
        [(0, order("in", "buy", "3", most="300"))],
        ["in filled 2.9 @ 102 as taker at 0s, 0.1 left", f"in canceled at 0s: {AT_LIMIT}"],
        {"slippage_bps": 200},
    ),
    Scene(
        "the multiplier counts",
        [bar(0, FLAT)],
        [(0, order("in", "buy", "3", most="250"))],
        ["in filled 1.2 @ 100 as taker at 0s, 1.8 left", f"in canceled at 0s: {AT_LIMIT}"],
        {},
        msgspec.structs.replace(SPOT, multiplier=Decimal(2)),
    ),
    Scene(
        "what has filled before counts at the new price",
        [bar(0, FLAT, 10), bar(1, "110 110 110 110", 5), bar(2, "120 120 120 120")],
        [(0, order("in", "buy", "3", most="240"))],
        [
            "in filled 1 @ 100 as taker at 0s, 2 left",
            "in filled 0.5 @ 110 as taker at 60s, 1.5 left",
            "in filled 0.5 @ 120 as taker at 120s, 1 left",
            f"in canceled at 120s: {AT_LIMIT}",
        ],
        TENTH,
    ),
    Scene(
        "what has filled is worth more by now",
        [bar(0, FLAT, 10), bar(1, "250 250 250 250")],
        [(0, order("in", "buy", "2", most="200"))],
        ["in filled 1 @ 100 as taker at 0s, 1 left", f"in canceled at 60s: {AT_LIMIT}"],
        TENTH,
    ),
    Scene(
        "not one lot is allowed",
        [bar(0, FLAT)],
        [(0, order("in", "buy", "2", most="9"))],
        [f"in canceled at 0s: {AT_LIMIT}"],
    ),
)
def test_entry_fills_never_raise_a_position_above_max_notional(scene: Scene) -> None:
    check_scene(scene)
