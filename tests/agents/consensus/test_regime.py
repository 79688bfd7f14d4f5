"""A regime depends on the shape of the prices, not on their level or on the size of a usual move."""

from itertools import accumulate

import pytest

from quorum.agents.ingestion.indicators import regime_of
from tests.support.agents.builders import make_book
from tests.support.agents.scene import Scene

SIDEWAYS = [1, -1] * 60


@pytest.mark.parametrize(("price", "unit"), [(30_000.0, 0.0002), (0.5, 0.01)])
@pytest.mark.parametrize(
    ("moves", "regime"),
    [
        ([1] * 29, "calm"),
        ([1] * 30, "trending"),
        ([0] * 40, "calm"),
        (SIDEWAYS, "calm"),
        (SIDEWAYS + [-1] * 12, "trending"),
        ([*SIDEWAYS, 2, -2], "calm"),
        (SIDEWAYS + [4, -4] * 3, "turbulent"),
        (SIDEWAYS + [-4] * 6, "turbulent"),
        (SIDEWAYS + [4, -4] * 3 + SIDEWAYS[:40], "calm"),
    ],
)
def test_regime(price: float, unit: float, moves: list[int], regime: str) -> None:
    scene = Scene(make_book())
    scene.market(accumulate(moves, lambda last, move: last * (1 + unit * move), initial=price))
    assert regime_of(scene.desk.instrument_list[0].market) == regime
