"""A book with thousands of instruments trades, and what cannot run live is refused."""

import pytest

from quorum.schemas.errors import BookError
from quorum.schemas.events.execution import OrderRequested
from quorum.streams.ops.changes import change_request
from tests.support.agents.builders import kill, make_book
from tests.support.agents.running import WIDE, Stage
from tests.support.agents.scene import all_of

NAMES = tuple(f"N{n}/USD@x" for n in range(3_000))


def test_a_kill_switch_closes_any_number_of_positions() -> None:
    stage = Stage(*NAMES[:128], risk=WIDE | {"order_pct": 0.5, "max_orders_per_day": 1_000})
    for name in NAMES[:128]:
        stage.set_position(key=name)
    answers = stage.send(kill(2))
    assert [order.instrument for order in all_of(OrderRequested, answers)] == sorted(NAMES[:128])


def test_new_dates_close_the_position_of_a_former_member_and_keep_others_from_opening_one() -> None:
    stage = Stage(*NAMES[:2])
    stage.set_position(key=NAMES[1])
    answers = stage.change(2, NAMES[0], {"id": NAMES[1], "member": ["2020-01-01/2024-01-01"]})
    assert [(order.key, order.role) for order in all_of(OrderRequested, answers)] == [(NAMES[1], "exit")]
    stage.fill(answers)
    assert not all_of(OrderRequested, stage.set_position(minutes=3, key=NAMES[1]))


def test_routing_finds_the_listings_of_each_symbol() -> None:
    listings = make_book((*NAMES, "N7/USD@y"), execution={"route": True}).listings
    assert (listings[7], listings[8], listings[3_000]) == ((7, 3_000), (8,), (7, 3_000))


def test_settings_that_fit_no_kafka_message_are_refused() -> None:
    assert change_request(make_book(NAMES[:650]), "ann").settings.count("/USD@x") == 650
    with pytest.raises(BookError, match="1,000 instruments"):
        change_request(make_book(NAMES[:1_000]), "ann")
