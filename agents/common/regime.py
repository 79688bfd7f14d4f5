"""Names the state of an instrument's market: calm, trending or turbulent.

Both tests compare the instrument with itself, so they need no tuning for a price level or a bar length. A regime
describes the bars that have closed. It is not a forecast. See docs/voting.md.
"""

from __future__ import annotations

from typing import get_args

from quorum.agents.common.frame import Floats
from quorum.agents.common.indicators import ANCHOR_BARS
from quorum.agents.common.kernels import inlined, kernel
from quorum.agents.common.records import Indicators, row_of
from quorum.schemas.fields import Regime

REGIMES: tuple[Regime, ...] = get_args(Regime)
CALM, TRENDING, TURBULENT = range(len(REGIMES))
TURBULENT_RATIO = 1.5
"""Volatility, as a multiple of the usual one, above which a market is turbulent."""


@inlined
def classify(c: Indicators) -> int:
    """Return the regime as an index into REGIMES. The first 30 bars are calm.

    A market that is not turbulent is trending if it has moved further in the last 30 to 59 bars than one standard
    deviation of a random walk with its volatility.
    """
    if c.bars <= ANCHOR_BARS or c.anchor_before == 0.0:
        return CALM
    if c.usual_variance > 0.0 and c.variance > TURBULENT_RATIO * TURBULENT_RATIO * c.usual_variance:
        return TURBULENT
    move, bars = c.close / c.anchor_before - 1.0, ANCHOR_BARS + (int(c.bars) - 1) % ANCHOR_BARS
    return TRENDING if move * move > bars * c.variance else CALM


@kernel
def regime_index(rows: Floats, k: int) -> int:
    """Return the regime of the `k`-th instrument as an index into REGIMES."""
    return classify(row_of(rows, k).closed)


def regime_of(row: Floats) -> Regime:
    """Return the regime of an instrument, given its row of `MarketState.rows`."""
    return REGIMES[regime_index(row[None], 0)]
