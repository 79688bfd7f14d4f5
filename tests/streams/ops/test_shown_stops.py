"""`quorum status` and the API show a stop whichever topic is read first, and after `orders` has lost it."""

from decimal import Decimal
from unittest.mock import Mock

import msgspec
import pytest
from msgspec.structs import replace

from quorum.projection.state import WorkingOrder
from quorum.schemas.base import Event
from quorum.schemas.codec import encode
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.execution import OrderAccepted, OrderFilled, OrderRequested
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.placements import RequestCopied
from quorum.schemas.topics import TOPIC_OF
from quorum.streams.ops import topic_watcher
from quorum.streams.ops.overview import Overview
from quorum.streams.ops.status import status_of, stops_of
from quorum.streams.transports.embedded.log import EmbeddedFollower
from quorum.streams.transports.kafka.settings import Kafka
from tests.support.agents.builders import BTC, at, make_book
from tests.support.streams.overview import event, overview, processed

ENTRY = OrderRequested(
    id="entry",
    key=BTC,
    book="b",
    seq=2,
    occurred_at=at(2),
    observed_at=at(2),
    instrument=BTC,
    side="buy",
    order_type="market",
    quantity=Decimal(2),
    role="entry",
    approval="a",
)
STOP = replace(
    ENTRY,
    id="stop",
    side="sell",
    order_type="stop",
    role="stop",
    reduce_only=True,
    protects="entry",
    trigger_distance=Decimal(8),
)
ACCEPTED = event(OrderAccepted, 5, key=BTC, order="stop", occurred_at=at(5))
FILL = event(OrderFilled, 6, key=BTC, order="entry", price=Decimal(100), leaves_quantity=Decimal(0), occurred_at=at(6))
SPLIT = event(
    CorporateActionApplied,
    7,
    key=BTC,
    instrument=BTC,
    action="split",
    factor=0.25,
    new_shares=4,
    old_shares=1,
    tick_size=Decimal(1),
    occurred_at=at(7),
)


def copy_of(request: Event, seq: int) -> Event:
    return event(RequestCopied, seq, key=BTC, cause=request.id, request=encode(request), occurred_at=at(seq))


COPIES = [copy_of(STOP, 3), copy_of(ENTRY, 4)]


def levels(orders: list[WorkingOrder]) -> dict[str, str]:
    return {name: f"{stop.level:f}" for name, (stop,) in stops_of(orders).items()}


def stops(seen: Overview) -> dict[str, str]:
    return levels(seen.books["b"].projection.working_orders({}))


@pytest.mark.parametrize(
    "events",
    [
        pytest.param([ACCEPTED, FILL, STOP, ENTRY], id="fills first"),
        pytest.param([STOP, ENTRY, replace(FILL, leaves_quantity=Decimal(1)), STOP, ENTRY], id="repeated"),
        pytest.param([*COPIES, ACCEPTED, FILL], id="lost"),
    ],
)
def test_a_stop_counts_from_the_fill_of_its_entry(events: list[Event]) -> None:
    assert stops(overview(events)) == {BTC: "92"}


def test_a_late_copy_does_not_revive_an_order_whose_end_was_not_read() -> None:
    assert not overview(COPIES).books["b"].working_order_count


def test_a_split_restates_an_earlier_fill_once(monkeypatch: pytest.MonkeyPatch) -> None:
    def record(each: Event) -> Mock:
        topic = TOPIC_OF[type(each)]
        written = (1, each.observed_at)
        return Mock(topic=lambda: topic, partition=int, timestamp=lambda: written, value=lambda: encode(each))

    reader = Mock(topic_of=lambda message: message.topic())
    reader.gather.return_value = map(record, (STOP, ENTRY, SPLIT, FILL, copy_of(SPLIT, 8)))
    monkeypatch.setattr(topic_watcher, "_reader", lambda _: reader)
    monkeypatch.setattr(topic_watcher, "bounds_of", lambda *_: {})
    monkeypatch.setattr(topic_watcher, "header_of", lambda *_: None)
    monkeypatch.setattr(topic_watcher, "TransactionWatch", lambda *_: Mock(blocked=list))
    watcher = topic_watcher.KafkaWatcher(Kafka())
    watcher.follow(0)
    assert stops(watcher.overview) == {BTC: "23"}


def test_the_stop_is_unknown_if_the_desk_has_orders_that_were_not_read() -> None:
    seen = overview([event(PositionChanged, 6, quantity=Decimal(2)), replace(processed(6), working_orders=1)])
    assert [each.stop_text for each in status_of(seen.books["b"], at(6)).holdings] == ["stop unknown"]


def test_the_api_shows_a_copied_stop_but_hands_it_to_no_executor() -> None:
    follower = EmbeddedFollower(Mock(), 60)
    follower._on_output(event(BookChanged, 1, settings=msgspec.json.encode(make_book(name="b")).decode()))
    follower._on_journal_records([*COPIES, ACCEPTED, FILL])
    follower._on_output(processed(6))
    follower.apply([])
    assert levels(follower.timelines["b"].state_at(6).orders) == {BTC: "92"}
    assert not follower.orders["b"]
