"""The fault benchmark detects wrong or missing positions and event ids with two contents."""

from decimal import Decimal
from pathlib import Path
from random import Random
from typing import Any

import pytest

from quorum.books.files import load_book
from quorum.schemas.base import Event
from quorum.schemas.codec import encode
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.targets import TargetsStated
from quorum.schemas.events.verdicts import Action, VerdictGiven
from quorum.schemas.topics import TARGETS, VERDICTS
from tests.support.integration.fault_count import differing, wrong_positions
from tests.support.integration.fault_kinds import disturbed

pytestmark = pytest.mark.nightly
T0 = 1_700_000_000_000_000_000
BOOK = load_book(Path(__file__).parents[2] / "examples" / "btc.yaml")
KEY = BOOK.instruments[0].id


def fill(seq: int, quantity: int, price: int) -> OrderFilled:
    return OrderFilled(
        id=f"fill{seq}",
        key=KEY,
        occurred_at=T0,
        observed_at=T0,
        book=BOOK.name,
        seq=seq,
        order="o",
        side="buy",
        quantity=Decimal(quantity),
        price=Decimal(price),
        fee=Decimal(1),
        leaves_quantity=Decimal(0),
    )


def changed(seq: int, quantity: int, cash: Decimal) -> tuple[str, Event, bytes]:
    event = PositionChanged(
        id=f"p{seq}",
        key=KEY,
        occurred_at=T0,
        observed_at=T0,
        book=BOOK.name,
        seq=seq,
        instrument=KEY,
        order="o",
        quantity=Decimal(quantity),
        average_price=Decimal(10),
        realised_pnl=Decimal(0),
        fee=Decimal(1),
        cash=cash,
        total_realised_pnl=Decimal(0),
        total_fees=Decimal(1),
    )
    return "portfolio", event, encode(event)


FILLS = [fill(1, 2, 10), fill(5, 3, 20)]
CASH = BOOK.cash - 82


def test_accepts_a_position_that_matches_its_fills() -> None:
    assert wrong_positions(BOOK, FILLS, [changed(1, 2, BOOK.cash - 21), changed(5, 5, CASH)]) == []


@pytest.mark.parametrize(
    "records",
    [[], [changed(1, 2, BOOK.cash - 21)], [changed(5, 4, CASH)], [changed(5, 5, CASH + 1)]],
    ids=["nothing", "not the last", "another quantity", "another sum"],
)
def test_reports_a_position_that_does_not_match_its_fills(records: list[tuple[str, Event, bytes]]) -> None:
    assert len(wrong_positions(BOOK, FILLS, records)) == 1


def test_reports_an_event_id_with_two_different_contents() -> None:
    one = changed(1, 2, CASH)
    other = changed(1, 3, CASH)
    assert differing([one, one]) == []
    assert len(differing([one, other])) == 1


def test_an_answer_that_is_sent_again_may_differ_only_in_its_time_of_sending() -> None:
    def sent(observed_at: int, saw: int) -> tuple[str, Event, bytes]:
        event = TargetsStated(id="a", key=BOOK.name, occurred_at=T0, observed_at=observed_at, targets=(), saw=saw)
        return TARGETS, event, encode(event)

    assert differing([sent(T0, saw=1), sent(T0 + 1, saw=1)]) == []
    assert len(differing([sent(T0, saw=1), sent(T0 + 1, saw=2)])) == 1


def test_a_voter_that_is_asked_again_may_not_change_its_vote() -> None:
    def given(at: int, action: Action) -> tuple[str, Event, bytes]:
        about: dict[str, Any] = {"id": "v", "key": KEY, "question": "q", "instrument": KEY, "model": "vader"}
        event = VerdictGiven(**about, occurred_at=at, observed_at=at, action=action, confidence=0.5)
        return VERDICTS, event, encode(event)

    assert differing([given(T0, "BUY"), given(T0 + 1, "BUY")]) == []
    assert len(differing([given(T0, "BUY"), given(T0 + 1, "SELL")])) == 1


def test_a_disturbed_producer_duplicates_and_reorders_but_loses_nothing() -> None:
    events = [fill(n, 1, 1) for n in range(200)]
    sent = list(disturbed(Random(1), events))
    assert {event.id for event in sent} == {event.id for event in events}
    assert len(sent) > len(events)
    assert [event.seq for event in dict.fromkeys(sent)] != [event.seq for event in events]
