"""After a cross of two daily averages, bid below the close for three calendar days, with a stop and a target."""

from quorum import LONG, Want, rule
from quorum.indicators import crosses, sma


@rule
def bracket(bar, last, cross=crosses(sma(5), sma(15)), discount=0.005, width=0.02):
    if last or cross <= 0:
        return last
    bid, distance = bar.close * (1 - discount), bar.close * width
    sessions = max(1, min(3, 4 - bar.weekday))  # the weekend uses up days
    return Want(LONG, limit=bid, bars=sessions, stop=bid - distance, target=bid + distance)
