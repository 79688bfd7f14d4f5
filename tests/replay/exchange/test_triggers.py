"""Fill prices of stops and take-profits, and which comes first if one bar touches both."""

from decimal import Decimal

import msgspec

from tests.support.replay.venue import (
    FLAT,
    IN_LONG,
    IN_SHORT,
    LONG,
    SHORT,
    SLOW,
    SPOT,
    Command,
    Scene,
    bar,
    check_scene,
    order,
    quote,
    scenes,
    trade,
)


@scenes(
    Scene(
        "a stop triggers at a touch",
        [bar(0, FLAT), bar(1, "100 101 95 99")],
        [LONG, (60, order("s", "sell", "2", stop="95", reduce=True))],
        [IN_LONG, "s filled 2 @ 95 as taker at 120s"],
    ),
    Scene(
        "a stop that is not touched waits",
        [bar(0, FLAT), bar(1, "100 101 95.5 99")],
        [LONG, (60, order("s", "sell", "2", stop="95", reduce=True))],
        [IN_LONG],
    ),
    Scene(
        "a gap through the stop fills at the open, which is worse",
        [bar(0, FLAT), bar(1, "99 99 98 98"), bar(2, "90 96 89 95")],
        [LONG, (60, order("s", "sell", "2", stop="95", reduce=True))],
        [IN_LONG, "s filled 2 @ 90 as taker at 120s"],
    ),
    Scene(
        "a buy stop is the mirror image",
        [bar(0, FLAT), bar(1, "101 102 100 101"), bar(2, "107 108 104 105")],
        [SHORT, (60, order("s", "buy", "2", stop="105", reduce=True))],
        [IN_SHORT, "s filled 2 @ 107 as taker at 120s"],
    ),
    Scene(
        "inside its bar of arrival a stop sees the close alone",
        [bar(0, FLAT), bar(1, "100 101 90 96"), bar(2, "96 97 95 96")],
        [LONG, (60, order("s", "sell", "2", stop="95", reduce=True))],
        ["in filled 2 @ 100 as taker at 60s", "s filled 2 @ 95 as taker at 180s"],
        SLOW,
    ),
    Scene(
        "a close beyond it triggers, at the close",
        [bar(0, FLAT), bar(1, "100 101 90 94")],
        [LONG, (60, order("s", "sell", "2", stop="95", reduce=True))],
        ["in filled 2 @ 100 as taker at 60s", "s filled 2 @ 94 as taker at 120s"],
        SLOW,
    ),
    Scene(
        "a close at the trigger touches it",
        [bar(0, FLAT), bar(1, "100 101 95 95")],
        [LONG, (60, order("s", "sell", "2", stop="95", reduce=True))],
        ["in filled 2 @ 100 as taker at 60s", "s filled 2 @ 95 as taker at 120s"],
        SLOW,
    ),
    Scene(
        "an open at the trigger fills at the open",
        [bar(0, FLAT), bar(1, "95 99 94 98")],
        [LONG, (60, order("s", "sell", "2", stop="95", reduce=True))],
        [IN_LONG, "s filled 2 @ 95 as taker at 60s"],
    ),
    Scene(
        "a stop fills at the trade that touches it",
        [bar(0, FLAT), trade(61, 96), trade(62, 94.5)],
        [LONG, (60, order("s", "sell", "2", stop="95", reduce=True))],
        [IN_LONG, "s filled 2 @ 94.5 as taker at 62s"],
    ),
    Scene(
        "where there are quotes, a trade triggers and the next quote fills",
        [quote(1, 100, 100), trade(2, 95), trade(3, 99), quote(4, 96, 98)],
        [(0, order("in", "buy", "2")), (1, order("s", "sell", "2", stop="95", reduce=True))],
        ["in filled 2 @ 100 as taker at 1s", "s filled 2 @ 96 as taker at 4s"],
    ),
    Scene(
        "a quote triggers a sell stop by the bid and a buy stop by the ask",
        [quote(1, 100, 100), quote(2, 95.5, 104.5), quote(3, 95, 104.5), quote(4, 96, 105)],
        [(1, order("s", "sell", stop="95")), (1, order("b", "buy", stop="105", reduce=True))],
        ["s filled 1 @ 95 as taker at 3s", "b filled 1 @ 105 as taker at 4s"],
    ),
)
def test_stops_trigger_when_the_price_touches_them(scene: Scene) -> None:
    check_scene(scene)


def _overrun(pct: float) -> dict[str, object]:
    return {"stop_overrun_pct": pct}


_SELL_AT_95: tuple[float, Command] = (60, order("s", "sell", "2", stop="95", reduce=True))
_BUY_AT_105: tuple[float, Command] = (60, order("s", "buy", "2", stop="105", reduce=True))


@scenes(
    Scene(
        "0 fills at the trigger",
        [bar(0, FLAT), bar(1, "100 101 91 99")],
        [LONG, _SELL_AT_95],
        [IN_LONG, "s filled 2 @ 95 as taker at 120s"],
        _overrun(0),
    ),
    Scene(
        "50 fills halfway to the bar's worst price",
        [bar(0, FLAT), bar(1, "100 101 91 99")],
        [LONG, _SELL_AT_95],
        [IN_LONG, "s filled 2 @ 93 as taker at 120s"],
        _overrun(50),
    ),
    Scene(
        "every stop at one trigger pays it",
        [bar(0, FLAT), bar(1, "100 101 91 99")],
        [LONG, *((60, order(name, "sell", "1", stop="95", reduce=True)) for name in "st")],
        [IN_LONG, "s filled 1 @ 93 as taker at 120s", "t filled 1 @ 93 as taker at 120s"],
        _overrun(50),
    ),
    Scene(
        "100 fills at the bar's worst price",
        [bar(0, FLAT), bar(1, "100 101 91 99")],
        [LONG, _SELL_AT_95],
        [IN_LONG, "s filled 2 @ 91 as taker at 120s"],
        _overrun(100),
    ),
    Scene(
        "a buy stop is the mirror image",
        [bar(0, FLAT), bar(1, "100 111 99 100")],
        [SHORT, _BUY_AT_105],
        [IN_SHORT, "s filled 2 @ 108 as taker at 120s"],
        _overrun(50),
    ),
    Scene(
        "a bar that only touches the trigger fills there",
        [bar(0, FLAT), bar(1, "100 101 95 99")],
        [LONG, _SELL_AT_95],
        [IN_LONG, "s filled 2 @ 95 as taker at 120s"],
        _overrun(100),
    ),
    Scene(
        "an open beyond the trigger is where a stop fills, however far the bar goes on",
        [bar(0, FLAT), bar(1, "94 96 80 90")],
        [LONG, _SELL_AT_95],
        [IN_LONG, "s filled 2 @ 94 as taker at 60s"],
        _overrun(100),
    ),
    Scene(
        "a stop that arrives inside the bar fills at the close",
        [bar(0, FLAT), bar(1, "100 100 80 94")],
        [LONG, _SELL_AT_95],
        ["in filled 2 @ 100 as taker at 60s", "s filled 2 @ 94 as taker at 120s"],
        _overrun(100) | SLOW,
    ),
    Scene(
        "the overrun is exact: halfway from 96.3 to 89.1 floats see 92.69999999999999",
        [bar(0, FLAT), bar(1, "100 100 89.1 99")],
        [LONG, (60, order("s", "sell", "2", stop="96.3", reduce=True))],
        [IN_LONG, "s filled 2 @ 92.7 as taker at 120s"],
        _overrun(50),
        msgspec.structs.replace(SPOT, tick_size=Decimal("0.1")),
    ),
    Scene(
        "a target gains nothing by it",
        [bar(0, FLAT), bar(1, "100 111 99 100")],
        [LONG, (60, order("t", "sell", "2", take_profit="105", reduce=True))],
        [IN_LONG, "t filled 2 @ 105 as taker at 120s"],
        _overrun(100),
    ),
    Scene(
        "a trade shows one price, and that is where a stop fills",
        [bar(0, FLAT), trade(61, 94), trade(62, 80)],
        [LONG, _SELL_AT_95],
        [IN_LONG, "s filled 2 @ 94 as taker at 61s"],
        _overrun(100),
    ),
    Scene(
        "so does a quote",
        [quote(1, 100, 100), quote(61, 94, 106), quote(62, 80, 120)],
        [
            (0, order("in", "sell", "2")),
            (2, order("s", "sell", stop="95")),
            (2, order("u", "buy", stop="105", reduce=True)),
        ],
        [
            "in filled 2 @ 100 as taker at 1s",
            "u filled 1 @ 106 as taker at 61s",
            "s filled 1 @ 94 as taker at 61s",
        ],
        _overrun(100),
    ),
)
def test_stop_overrun_applies_only_to_stops_touched_inside_a_bar(scene: Scene) -> None:
    check_scene(scene)


@scenes(
    Scene(
        "a target triggers at a touch",
        [bar(0, FLAT), bar(1, "100 105 99 101")],
        [LONG, (60, order("t", "sell", "2", take_profit="105", reduce=True))],
        [IN_LONG, "t filled 2 @ 105 as taker at 120s"],
    ),
    Scene(
        "a jump beyond the target without a break fills at the target",
        [bar(0, FLAT), bar(1, "100 101 99 101"), bar(2, "110 112 109 111")],
        [LONG, (60, order("t", "sell", "2", take_profit="105", reduce=True))],
        [IN_LONG, "t filled 2 @ 105 as taker at 120s"],
    ),
    Scene(
        "an open at the target fills at the open",
        [bar(0, FLAT), bar(1, "105 106 104 104")],
        [LONG, (60, order("t", "sell", "2", take_profit="105", reduce=True))],
        [IN_LONG, "t filled 2 @ 105 as taker at 60s"],
    ),
    Scene(
        "a buy take_profit is the mirror image",
        [bar(0, FLAT), bar(1, "100 101 95 99")],
        [SHORT, (60, order("t", "buy", "2", take_profit="95", reduce=True))],
        [IN_SHORT, "t filled 2 @ 95 as taker at 120s"],
    ),
    Scene(
        "inside its bar of arrival a target sees nothing",
        [bar(0, FLAT), bar(1, "100 110 99 108"), bar(2, "108 109 104 104")],
        [LONG, (60, order("t", "sell", "2", take_profit="105", reduce=True))],
        ["in filled 2 @ 100 as taker at 60s", "t filled 2 @ 105 as taker at 120s"],
        SLOW,
    ),
    Scene(
        "a trade beyond the target fills at the take_profit",
        [bar(0, FLAT), trade(61, 104), trade(62, 107)],
        [LONG, (60, order("t", "sell", "2", take_profit="105", reduce=True))],
        [IN_LONG, "t filled 2 @ 105 as taker at 62s"],
    ),
    Scene(
        "a bar that touches stop and take-profit takes the stop; the target finds nothing left",
        [bar(0, FLAT), bar(1, "100 106 94 105")],
        [
            LONG,
            (60, order("t", "sell", "2", take_profit="105", reduce=True)),
            (60, order("s", "sell", "2", stop="95", reduce=True)),
        ],
        [IN_LONG, "s filled 2 @ 95 as taker at 120s", "t canceled at 120s: no position left to close"],
    ),
    Scene(
        "the stop of a short comes first too",
        [bar(0, FLAT), bar(1, "100 106 94 95")],
        [
            SHORT,
            (60, order("t", "buy", "2", take_profit="95", reduce=True)),
            (60, order("s", "buy", "2", stop="105", reduce=True)),
        ],
        [IN_SHORT, "s filled 2 @ 105 as taker at 120s", "t canceled at 120s: no position left to close"],
    ),
    Scene(
        "the stop is hit before a market exit that arrives inside the bar",
        [bar(0, FLAT), bar(1, "100 101 99 99"), bar(2, "100 106 94 105")],
        [
            LONG,
            (61, order("s", "sell", "2", stop="95", reduce=True)),
            (120, order("x", "sell", "2", reduce=True)),
        ],
        [
            "in filled 2 @ 100 as taker at 60s",
            "s filled 2 @ 95 as taker at 180s",
            "x canceled at 180s: no position left to close",
        ],
        SLOW,
    ),
    Scene(
        "a market exit at the open comes before the stop of that bar",
        [bar(0, FLAT), bar(1, "100 106 94 105")],
        [
            LONG,
            (60, order("s", "sell", "2", stop="95", reduce=True)),
            (60, order("x", "sell", "2", reduce=True)),
        ],
        [IN_LONG, "x filled 2 @ 100 as taker at 60s", "s canceled at 120s: no position left to close"],
    ),
)
def test_targets_trigger_on_touch_unless_the_same_bar_hits_the_stop(scene: Scene) -> None:
    check_scene(scene)
