"""Trade when market structure, sweeps, order blocks, gaps and the AMD cycle agree."""

from quorum import FLAT, LONG, SHORT, Bar, rule
from quorum.indicators import amd, confluence, fair_value_gap, liquidity_sweep, market_structure, order_block, recent

SCORE = confluence(
    structure=(market_structure().trend, 2),
    sweep=recent(10, liquidity_sweep()),
    order_block=recent(5, order_block().retest),
    gap=recent(5, fair_value_gap().retest),
    amd=amd().side,
)


@rule
def smart_money(bar: Bar, last: float, score: float = SCORE, enter: float = 0.6) -> float:
    """Enter when the score reaches `enter` on either side, and leave when it is back at 0."""
    if abs(score) >= enter:
        return LONG if score > 0 else SHORT
    return last if last * score > 0 else FLAT
