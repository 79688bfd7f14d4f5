"""After a cross of two daily averages, bid below the close for three days. The bar of the fill has no stop yet."""

from typing import NamedTuple

from quorum import FLAT, LONG, Want, rule
from quorum.indicators import crosses, position, sma


class Signal(NamedTuple):
    close: float = 0.0
    days: float = 0.0  # from it to the next session


@rule
def bracket(bar, last, signal=Signal(), held=position, cross=crosses(sma(5), sma(15)), bid=0.995, width=0.02):
    if held.side and signal.close:  # without a signal, a vote has opened the position
        return Want(LONG, stop=signal.close * (bid - width), take_profit=signal.close * (bid + width))
    close, days = signal if last and signal.close else Signal(bar.close, 0.0)
    days += bar.days_to_next_session
    return Want(LONG, limit=close * bid) if (last or cross > 0) and days <= 3 else FLAT, Signal(close, days)
