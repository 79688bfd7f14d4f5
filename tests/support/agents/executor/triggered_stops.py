"""Failures of the venue around a stop, and how long the stop rests."""

from collections.abc import Sequence

import pytest

from quorum.schemas.errors import VenueError
from quorum.schemas.venue import OrderReport, Placement, Refusal
from tests.support.agents.executor.case import Case

KINDS = ["spot", "perpetual", "margin"]
kinds = pytest.mark.parametrize("kind", KINDS)


def fail(case: Case, how: str, order_type: str = "market") -> list[Placement]:
    """Have every order of a type fail, and return the list to which they are added."""

    def failing(placements: Sequence[Placement]) -> list[OrderReport] | Refusal:
        if placements[0].order_type != order_type:
            return place(placements)
        tries.extend(placements)
        if how == "lost":
            raise VenueError("no answer")
        return Refusal(kind="busy" if how == "busy" else "invalid", reason="no")

    place = case.venue.place
    tries = list[Placement]()
    vars(case.venue)["place"] = failing
    return tries


def seconds_with_stop(case: Case, seconds: int) -> int:
    count = 0
    for _ in range(seconds):
        case.run(1)
        count += case.stops() == [(2, 90)]
    return count
