"""A voter that reads only prices. It follows the trend unless that is overstretched or has just broken.

The trend is the distance between the fast and the slow EMA in ATRs (Wilder 1978). An extreme RSI, or a clear move
against the trend since the last question, vetoes it.
"""

from quorum.connectors.voters.protocol import Answer, Opinion, abstention, computed
from quorum.schemas.events.verdicts import Action, PricePart, VerdictRequested

MIN_BARS = 50
"""Minimum number of bars. With fewer, the averages are still close to their first price."""
TREND_ATRS = 0.5
"""Minimum distance between the fast and the slow EMA, in ATRs, that counts as a trend."""
CERTAIN_ATRS = 2.0
"""Distance between the fast and the slow EMA, in ATRs, at which the confidence reaches 1."""
RSI_HIGH = 75.0
RSI_LOW = 25.0
AGAINST_ATRS = 3.0
"""Size of a move against the trend since the last question that vetoes it."""
STOP_ATRS = 8.0
TARGET_ATRS = 16.0
"""Distances of the suggested stop and take-profit, in ATRs.

They are wide because one-minute ATRs are small compared with trading costs.
"""
HORIZON_MS = 4 * 3_600_000


class TrendVoter:
    """Votes for the trend that the fast and slow EMA show, unless the RSI is extreme or the price has just turned."""

    def answer(self, request: VerdictRequested, within_s: float) -> Answer:
        price = None
        for part in request.prompt:
            if type(part) is PricePart and part.instrument == request.instrument:
                price = part if price is None or part.observed_at > price.observed_at else price
        return computed(_vote(price) if price else abstention("No price of this instrument, so no opinion."))


def _vote(price: PricePart) -> Opinion:
    if price.bars < MIN_BARS:
        return abstention(f"Only {price.bars} bars of the {MIN_BARS} that a trend needs.")
    if price.atr <= 0.0:
        return abstention("The price has not moved, so there is no trend.")
    gap = (price.ema_fast - price.ema_slow) / price.atr
    direction: Action = "BUY" if gap > 0.0 else "SELL"
    action: Action = "HOLD" if abs(gap) < TREND_ATRS else direction
    sign = 1.0 if gap > 0.0 else -1.0
    atrs = f"{gap:+.2f}"
    rsi = f"{price.rsi:.0f}"
    factors = (f"EMA gap {atrs} ATR", f"RSI {rsi}", f"return {price.return_since_ask:+.2%}")
    trend = f"The fast EMA is {atrs[1:]} ATRs {'above' if gap > 0.0 else 'below'} the slow one"
    if action == "HOLD":
        confidence = round(1.0 - abs(gap) / TREND_ATRS, 4)
        return Opinion(action="HOLD", confidence=confidence, reasoning=f"{trend}: no trend.", key_factors=factors)
    veto = _veto(price, sign)
    if veto:
        return Opinion(action="HOLD", confidence=0.5, reasoning=f"{trend}, but {veto}.", key_factors=factors)
    stop = price.close - sign * STOP_ATRS * price.atr
    target = price.close + sign * TARGET_ATRS * price.atr
    return Opinion(
        action=action,
        confidence=round(min(1.0, abs(gap) / CERTAIN_ATRS), 4),
        reasoning=f"{trend} and RSI is {rsi}: the trend is {'up' if sign > 0.0 else 'down'}.",
        key_factors=factors,
        risk_note="Averages turn late; a sudden reversal costs the distance to the stop.",
        stop_price=stop if stop > 0.0 else None,
        target_price=target if target > 0.0 else None,
        horizon_ms=HORIZON_MS,
    )


def _veto(price: PricePart, sign: float) -> str:
    """Return the reason not to follow the trend, or an empty string if there is none."""
    if sign > 0.0 and price.rsi >= RSI_HIGH:
        return f"RSI of {price.rsi:.0f} says overbought"
    if sign < 0.0 and price.rsi <= RSI_LOW:
        return f"RSI of {price.rsi:.0f} says oversold"
    if -sign * price.return_since_ask * price.close > AGAINST_ATRS * price.atr:
        return f"the price has moved {price.return_since_ask:+.2%} against it since the last question"
    return ""


TREND = TrendVoter()
