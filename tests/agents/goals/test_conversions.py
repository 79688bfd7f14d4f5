"""Splits and new tick sizes change the prices and quantities of a wanted position, but not what it means."""

from decimal import Decimal

from msgspec.structs import replace

from quorum.schemas.events.corporate_actions import CorporateActionTaken
from tests.support.agents.builders import BTC, make_input
from tests.support.agents.mirrored import Mirrored, both_sides, trim
from tests.support.agents.stating import leg


def test_a_split_restates_a_ladder_and_the_levels_that_its_steps_will_set() -> None:
    book = Mirrored(1)
    book.hold(leg(0.5, stop=80), leg(0.8, 90, take_profit=130), leg(1, trigger=110), trim(0.2, 120, stop=84))
    book.play(make_input(CorporateActionTaken, 4, BTC, action="split", per_share=2.0))
    book.close(50)
    assert book.orders("entry", "exit", "stop") == {"entry 6 at 45", "entry 4 at 55", "exit 6 at 60", "stop at 40"}
    book.fill("exit", 60)
    assert "stop at 42" in book.orders()


def test_a_stop_trails_by_the_atr_of_the_new_shares() -> None:
    book = Mirrored(1, exits={"stop_pct": 20, "trail_atr": 5, "trail_after_atr": 2})
    book.hold(leg(1, stop=90))
    book.play(make_input(CorporateActionTaken, 4, BTC, action="split", per_share=2.0))
    book.close(51.99)
    assert book.orders() == {"stop at 45"}
    book.close(52)
    assert book.orders() == {"stop at 47"}


@both_sides
def test_a_larger_tick_moves_resting_orders_away_from_the_market(side: int) -> None:
    book = Mirrored(side)
    book.hold(leg(0.5), leg(0.8, 95.7), leg(1, trigger=105.2), trim(0.2, 110.2))
    [instrument] = book.desk.book.instruments
    book.change(replace(book.desk.book, instruments=(replace(instrument, tick_size=Decimal(1)),)))
    book.close(100)
    assert book.orders() == {"entry 3 at 95", "entry 2 at 106", "exit 3 at 111"}
