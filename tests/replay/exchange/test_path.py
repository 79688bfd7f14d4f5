"""Orders trade in the order in which the path of a bar reaches them."""

from collections.abc import Iterator, Sequence
from decimal import Decimal
from itertools import pairwise
from random import Random

import pytest

from quorum.replay.exchange import instrument_orders
from quorum.replay.exchange.instrument_orders import Listing
from quorum.schemas.events.execution import OrderFilled, Side
from tests.support.replay.venue import (
    FLAT,
    IN_LONG,
    LONG,
    SECOND,
    SLOW,
    TENTH,
    Command,
    Row,
    Scene,
    bar,
    book_of,
    cancel,
    check_scene,
    guard,
    order,
    play,
    scenes,
    trade,
)

BRACKET: list[tuple[float, Command]] = [
    (0, guard("s", "sell", stop="95")),
    (0, guard("t", "sell", take_profit="105")),
    (0, order("in", "buy", "2", limit="98")),
]
HALF = "in filled 1 @ 98 as maker at 60s, 1 left"


@scenes(
    Scene(
        "the nearer of two stops comes first, whichever was sent first",
        [bar(0, "100 100 90 90")],
        [LONG, (0, guard("far", "sell", stop="92")), (0, guard("near", "sell", stop="95"))],
        [IN_LONG, "near filled 2 @ 95 as taker at 60s", "far canceled at 60s: no position left to close"],
    ),
    Scene(
        "the nearer of two limits gets the volume",
        [bar(0, "100 100 90 90", 10)],
        [(0, order("far", "buy", limit="92")), (0, order("near", "buy", limit="95"))],
        ["near filled 1 @ 95 as maker at 60s"],
        TENTH,
    ),
    Scene(
        "the high may have come before the entry, so it is no profit",
        [bar(0, "100 106 97 100")],
        BRACKET,
        ["in filled 2 @ 98 as maker at 60s"],
    ),
    Scene(
        "a close beyond the target certainly came after the entry",
        [bar(0, "100 107 97 106")],
        BRACKET,
        ["in filled 2 @ 98 as maker at 60s", "t filled 2 @ 105 as taker at 60s"],
    ),
    Scene(
        "the target may have come before the rest of the entry, which would have gained",
        [bar(0, "100 100 97 100", 10), bar(1, "100 106 97 100")],
        BRACKET,
        [
            HALF,
            "in canceled at 120s: its stop or take-profit was reached",
            "t filled 1 @ 105 as taker at 120s, 1 left",
            "t canceled at 120s: no position left to close",
        ],
        TENTH,
    ),
    Scene(
        "a limit that arrives inside the bar and fills may have done so before the low",
        [bar(0, "100 106 94 97")],
        BRACKET,
        ["in filled 2 @ 98 as maker at 60s", "s filled 2 @ 95 as taker at 60s"],
        SLOW,
    ),
    Scene(
        "a trade that jumps to the stop has passed the rest of the entry",
        [trade(1, 100), trade(60, 97, 10), trade(61, 94)],
        BRACKET,
        [HALF, "in filled 1 @ 98 as maker at 61s", "s filled 2 @ 94 as taker at 61s"],
        TENTH,
    ),
    Scene(
        "a limit that takes at the open does so before a cancel inside the bar",
        [bar(0, FLAT), bar(1, "100 100 80 80")],
        [(60, order("a", "buy", limit="101")), (90, cancel("a"))],
        ["a filled 1 @ 100 as taker at 60s"],
    ),
    Scene(
        "but the rest of that bar may have come after the cancel",
        [bar(0, FLAT), bar(1, "100 100 80 80")],
        [(60, order("a", "buy", limit="98")), (90, cancel("a"))],
        ["a canceled at 90s: not wanted"],
    ),
    Scene(
        "a bar that is delivered late has filled a limit before a cancel after its end",
        [bar(0, FLAT), bar(1, "100 100 80 80")._replace(late_s=30)],
        [(-1, order("a", "buy", limit="98")), (120, cancel("a"))],
        ["a filled 1 @ 98 as maker at 120s"],
        SECOND,
    ),
)
def test_orders_trade_along_the_path(scene: Scene) -> None:
    check_scene(scene)


def trades_along(*turns: int) -> Iterator[Row]:
    """Yield a trade at every tick of a path through these prices."""
    prices = [2 * turns[0]]
    for start, end in pairwise(turns):
        step = 1 if end > start else -1
        prices += range(2 * start + step, 2 * end + step, step)
    return (trade(1 + count / 10, price / 2) for count, price in enumerate(prices))


def profit(rows: Sequence[Row], sent: Sequence[tuple[float, Command]], close: int) -> Decimal:
    fills = [each for each in play(book_of(), rows, sent) if isinstance(each, OrderFilled)]
    return sum(((close - each.price) * each.quantity * (1 if each.side == "buy" else -1) for each in fills), Decimal())


def brackets(random: Random) -> Iterator[tuple[float, Command]]:
    """Yield up to three entries around 100, of any type and side, each with a stop and a target."""
    for entry in "abc"[: random.randint(1, 3)]:
        sides: list[Side] = ["buy", "sell"]
        side, other = random.sample(sides, 2)
        level = str(random.randint(95, 105))
        yield 0, guard(f"{entry}s", other, stop=f"{random.randint(1, 6)} away", entry=entry)
        yield 0, guard(f"{entry}t", other, take_profit=f"{random.randint(1, 6)} away", entry=entry)
        kinds = order(entry, side, "2"), order(entry, side, "2", limit=level), order(entry, side, "2", stop=level)
        yield 0, random.choice(kinds)


@pytest.mark.slow
def test_without_a_guess_a_bar_gives_the_worse_of_its_two_paths_trade_by_trade(monkeypatch: pytest.MonkeyPatch) -> None:
    # No book cancels anything between these trades, so the bar must not do that in its place.
    monkeypatch.setattr(Listing, "_with_cancels", lambda _self, _request, fill, _bar: [fill])
    monkeypatch.setattr(instrument_orders, "likely_way", lambda *_: None)
    differing = 0
    for seed in range(300):
        random = Random(seed)
        high = random.randint(100, 108)
        low = random.randint(92, 100)
        sent = list(brackets(random))
        close = random.randint(low, high)
        ways = {profit(list(trades_along(100, *way, close)), sent, close) for way in ((high, low), (low, high))}
        assert profit([bar(0, f"100 {high} {low} {close}")], sent, close) == min(ways), seed
        differing += len(ways) > 1
    assert differing > 50
