"""A live book says when it wanted to enter at the market and never did."""

import pytest

from quorum.schemas.events.execution import PASSED
from quorum.schemas.events.targets import Leg
from tests.support.agents.builders import at, pause
from tests.support.agents.mirrored import Mirrored, both_sides
from tests.support.agents.stating import leg

pytestmark = both_sides


@pytest.mark.parametrize(
    ("entry", "is_live", "alerts"),
    [(leg(1), True, 1), (leg(1), False, 0), (leg(1, 95), True, 0), (leg(1, trigger=105), True, 0)],
)
def test_only_an_unfilled_market_entry_of_a_live_book_counts_as_missed(
    side: int, entry: Leg, alerts: int, *, is_live: bool
) -> None:
    book = Mirrored(side, is_live=is_live)
    book.want(entry)
    book.want(leg(0))
    direction = "go long" if side > 0 else "go short"
    assert [facts["side"] in direction for facts in book.alerts("entry_missed")] == [True] * alerts


def test_an_entry_that_has_filled_in_part_was_not_missed(side: int) -> None:
    book = Mirrored(side, is_live=True)
    book.want(leg(1, stop=90))
    book.fill("entry", 100, "4")
    book.fill("stop", 90, "4")
    assert not book.alerts("entry_missed")


@pytest.mark.parametrize(("reason", "alerts"), [(PASSED, 1), ("", 0)])
def test_an_entry_is_missed_once_it_is_no_longer_retried(side: int, reason: str, alerts: int) -> None:
    book = Mirrored(side, is_live=True)
    book.want(leg(1, stop=90))
    book.cancel(reason)
    assert len(book.alerts("entry_missed")) == alerts


@pytest.mark.parametrize(("is_paused", "alerts"), [(False, 1), (True, 0)])
def test_an_entry_that_a_limit_held_back_until_its_time_was_up_is_missed_unless_an_operator_forbade_it(
    side: int, alerts: int, *, is_paused: bool
) -> None:
    book = Mirrored(side, is_live=True, risk={"max_position_pct": 0.0001})
    if is_paused:
        book.play(pause(4))
    book.want(leg(1), until=at(5))
    book.close(100)
    assert [bool(facts["held_back_by"]) for facts in book.alerts("entry_missed")] == [True] * alerts
