"""Trade the first break of the day's first half hour, with a stop at its other end, until just before the close."""

from quorum import FLAT, LONG, SHORT, Want, rule
from quorum.indicators import highest, lowest


@rule(every="5m")
def opening_range(bar, last, top=highest(6), bottom=lowest(6)):
    if bar.minutes_since_open == 30 and top > bottom:
        return [Want(LONG, trigger=top, stop=bottom), Want(SHORT, trigger=bottom, stop=top)]
    return Want(FLAT, reason="the day ends") if bar.minutes_to_close <= 5 else None
