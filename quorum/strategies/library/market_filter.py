"""Follow a trend while bitcoin agrees, with a target that falls over time. The book needs BTC, traded or not."""

from quorum import FLAT, LONG, Want, rule
from quorum.indicators import close, ema, position, sma


@rule(reenter=True)
def market_filter(bar, last, held=position, trend=ema(20) - ema(50), market=(close - sma(20)).every("15m").of("BTC")):
    if not held.side:
        return Want(LONG, stop_pct=10, take_profit_pct=5) if trend > 0 and market > 0 else FLAT
    if trend < 0 and market < 0 and held.profit_pct > 0:
        return FLAT
    gain = min(gain for after_min, gain in {0: 0.05, 20: 0.04, 30: 0.03, 60: 0.01}.items() if held.minutes >= after_min)
    return Want(LONG, take_profit=held.entry * (1 + gain))
