"""The prices of a timeline."""

import numpy as np
from msgspec.structs import replace

from quorum.market.frame import Frame
from quorum.projection.timeline.market import PriceHistory
from quorum.schemas.base import NS_PER_MIN
from tests.support.agents.builders import BTC, at, bar


def test_the_time_of_a_price_never_goes_back_when_an_older_bar_follows() -> None:
    older = replace(bar(2, 100.0), observed_at=at(3))
    market = PriceHistory()
    for seq, event in enumerate([bar(1, 100.0), bar(3, 100.0), older, bar(4, 100.0)], 1):
        market.extend(Frame.of_events([event], (BTC,)), np.array([seq]), NS_PER_MIN)
    assert [market.priced_at(BTC, seq) for seq in range(5)] == [None, at(1), at(3), at(3), at(4)]
