"""A post-only order rests at the end of the queue, or is rejected."""

from msgspec.structs import replace

from quorum.replay.exchange.instrument_orders import WOULD_TAKE
from tests.support.replay.venue import FLAT, SECOND, Command, Scene, bar, check_scene, order, quote, scenes, trade

POSTED: list[tuple[float, Command]] = [(0, replace(order("a", "buy", limit="100"), post_only=True))]
REJECTED = [f"a rejected at 0s: {WOULD_TAKE}"]


@scenes(
    Scene("an ask at the limit would be taken", [quote(1, 99, 100)], POSTED, REJECTED),
    Scene(
        "inside a bar, the open stands for the price on arrival",
        [bar(0, "99 103 98 99")],
        POSTED,
        [f"a rejected at 1s: {WOULD_TAKE}"],
        SECOND,
    ),
    Scene(
        "trades at the limit go to the queue ahead, and one through it fills",
        [quote(1, 100, 101), trade(2, 100), trade(3, 100), trade(4, 99)],
        POSTED,
        ["a filled 1 @ 100 as maker at 4s"],
    ),
    Scene(
        "max_notional counts what earlier children have filled",
        [bar(0, FLAT)],
        [(0, order("a", "buy", most="100")), (0, order("b", "buy", most="100"))],
        ["a filled 1 @ 100 as taker at 0s", "b canceled at 0s: the position would be worth more than max_notional"],
    ),
)
def test_child_orders(scene: Scene) -> None:
    check_scene(scene)
