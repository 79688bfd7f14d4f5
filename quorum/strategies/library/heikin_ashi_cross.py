"""Buy a cross of two EMAs on a rising Heikin-Ashi candle, with a target that falls from 5 % to 1 % within an hour."""

from quorum import FLAT, LONG, Want, rule
from quorum.indicators import close, crosses, ema, high, low, open, position, previous, sign

CANDLE = (open + high + low + close) / 4  # its close; it opens at the previous ema(3) of that
TONE = sign(CANDLE - previous(1, ema(3, CANDLE))) + sign(CANDLE - ema(20))
EARLY = crosses(ema(20), ema(50))
LATE = crosses(ema(50), ema(100))


@rule(reenter=True)
def heikin_ashi_cross(bar, last, held=position, tone=TONE, early=EARLY, late=LATE):
    if not held.side:
        return Want(LONG, stop_pct=10, take_profit_pct=5) if early > 0 and tone == 2 else FLAT
    if late > 0 and tone == -2 and held.profit_pct > 0:
        return FLAT
    gain = min(gain for after_min, gain in {0: 0.05, 20: 0.04, 30: 0.03, 60: 0.01}.items() if held.minutes >= after_min)
    return Want(LONG, take_profit=held.entry * (1 + gain))
