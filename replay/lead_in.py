"""Finds out what a strategy holds at a backtest's start, by trading it on the data before.

A rule that entered long ago says nothing more until it leaves, and only trading shows whether a stop has ended that
trade since. Nothing of the lead-in is logged or counted: the backtest enters anew, with its first bar.
"""

from msgspec.structs import fields, replace

from quorum.agents.instrument import InstrumentState
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import PositionChanged
from quorum.strategies.host.strategy import StrategyHost

_OVERRULING = "analysts", "consensus", "rollout", "rag", "lessons", "documents", "breakers"
"""Sections of a book that judge the entries of the backtest itself, and are left out of its lead-in."""


def alone(book: Book) -> Book:
    """Return a book whose strategy trades without voters and breakers."""
    defaults = {each.name: each.default for each in fields(Book) if each.name in _OVERRULING}
    defaults["analysts"] = replace(defaults["analysts"], models=())
    return replace(book, strategy=replace(book.strategy, mode="advisory"), **defaults)


class ClosedTrades:
    """Watches a lead-in for the instruments in which a trade has ended."""

    def __init__(self) -> None:
        """Start with none."""
        self._closed: set[str] = set()

    def follow(self, event: Event) -> None:
        """Take note of an event."""
        if type(event) is PositionChanged and not event.quantity:
            self._closed.add(event.instrument)

    def settle(self, host: StrategyHost) -> bool:
        """Return whether a longer lead-in would end with the same positions, as far as that can be told."""
        settled = [
            self._is_settled(each)
            for each in host.inputs.desk.instrument_list
            if each.spec.traded and each.primary is each
        ]
        return all(settled) if host.rules else any(settled)

    def _is_settled(self, instrument: InstrumentState) -> bool:
        # The stop of a first trade may be that of an entry which a running book would not have needed.
        trade = instrument.routed_listing.trade
        return instrument.routed_listing.name in self._closed or bool(trade and not (trade.stop or trade.take_profit))
