"""A session's market events find their twins in an archive."""

from msgspec.structs import replace

from quorum.market.frame import Frame
from quorum.research.gap.session import ComparedData, on_time
from tests.support.agents.builders import BTC, trade


def test_ticks_with_their_producers_ids_are_known_by_time_and_values() -> None:
    archived = [trade(1, price, number) for number, price in enumerate((100.0, 100.0, 101.0, 102.0, 102.0, 103.0), 1)]
    named = [replace(trade(1, price, 0), id=f"n{n}") for n, price in enumerate((100.0, 102.0, 100.0, 100.0, 99.0))]
    _, compared = on_time(Frame.of_events([*named, trade(1, 104.0, 6)], (BTC,)), Frame.of_events(archived, (BTC,)))
    assert compared == ComparedData(shared=4, different=1, only_reference=2, only_live=2)
