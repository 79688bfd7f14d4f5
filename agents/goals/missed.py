"""Alerts the operator when a live strategy wanted to enter at the market, but the position was never opened.

An entry that is still being retried does not count as missed.
"""

from quorum.agents.desk import Desk
from quorum.agents.goals import votes
from quorum.agents.instrument import InstrumentState

MISSED = "an entry was missed"


def would_open(desk: Desk, instrument: InstrumentState, side: int) -> bool:
    """Return whether a live book is free to open a long (`side` 1) or short (-1), but has no such position or entry.

    It is not free if the models' vote, an operator or the calendar forbids the entry, or if the instrument cannot be
    shorted. Circuit breakers are ignored.
    """
    if not desk.is_live or instrument.position_with_entries(side) or (side < 0 and not instrument.is_shortable):
        return False
    restrictions = (desk.breakers.restrictions | instrument.restrictions).values()
    is_barred = any(each.source != "breaker" and each.response in ("stop", "close") for each in restrictions)
    return not is_barred and (instrument.goal.source == "vote" or votes.allows_entry(desk, instrument, side))


def report_unreached(desk: Desk, instrument: InstrumentState, why: str) -> None:
    """Alert about a missed trade if a wanted market entry is being dropped before any of it has filled."""
    leg = instrument.goal.market_leg
    if leg and not (leg.has_filled or instrument.goal.max_quantity or instrument.goal.is_manual):
        report(desk, instrument, leg.side, why)


def report(desk: Desk, instrument: InstrumentState, side: int, why: str) -> None:
    """Alert that a wanted long or short position was never opened. `why` says what ended the attempt."""
    if would_open(desk, instrument, side):
        deferral = (
            f" It was held back by: {', '.join(instrument.deferral.relog_bar_by_reason)}."
            if instrument.deferral
            else ""
        )
        text = f"{MISSED}. The book was to go {'long' if side > 0 else 'short'}, but {why}.{deferral}"
        desk.alert(
            "warning", f"{instrument.name}: {text} `quorum why {desk.book.name}` has the details", instrument.name
        )
