"""The log of a sweep's backtest. It keeps in memory only what the outcome is computed from."""

from collections import Counter
from typing import Any, get_args

from quorum.reports.measures.equity_marks import Marking
from quorum.reports.measures.sweep_outcomes import SettingsWatch
from quorum.reports.measures.trading_watch import TradingWatch
from quorum.schemas.base import Event
from quorum.schemas.events.accounting import EquityMarked, PositionChanged
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.decisions import TradeApproved
from quorum.schemas.events.execution import Booking, OrderFilled, OrderRequested

_CAUSES = frozenset((*get_args(Booking), CorporateActionApplied, OrderRequested, TradeApproved))


class SweepLog:
    """A log that keeps equity marks, tracks when trading stops, and counts other events."""

    def __init__(self) -> None:
        """Create an empty log."""
        self.accounts: list[EquityMarked | PositionChanged] = []
        """Equity marks and changes of positions, in order."""
        self.causes: dict[str, Any] = {}
        """What has changed a position, and the orders and approvals behind that, by id."""
        self.counts = Counter[type[Event]]()
        self.first_clock = 0
        self.marking = Marking()
        self.watch = TradingWatch()
        self.settings = SettingsWatch()

    def journal(self, event: Event) -> None:
        """Count an input event of the backtest. Clock events are not counted; only the time of the first is kept."""
        if type(event) is OrderFilled:
            self.marking.holdings.on_order_filled(event)
        if type(event) is not ClockTicked:
            self._count(event)
        elif not self.first_clock:
            self.first_clock = event.observed_at

    def derived(self, event: Event) -> None:
        """Keep equity marks and positions, and count all derived events but the marks."""
        if type(event) is EquityMarked or type(event) is PositionChanged:
            self.accounts.append(event)
        if type(event) is EquityMarked:
            self.marking.on_equity_marked(event)
        elif type(event) is PositionChanged:
            self.marking.on_position_changed(event)
            self.marking.holdings.on_position_changed(event)
        elif type(event) is OrderRequested:
            self.marking.holdings.on_order_requested(event)
        if type(event) is not EquityMarked:
            self._count(event)

    def _count(self, event: Event) -> None:
        self.counts[type(event)] += 1
        if type(event) in _CAUSES:
            self.causes.setdefault(event.id, event)
        self.watch.apply(event)
        self.settings.apply(event)
