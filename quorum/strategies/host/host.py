"""Runs all of a book's own code beside its desk: the strategy and the risk file. It only reads the desk's state."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from quorum.agents.common.snapshot import NEVER
from quorum.agents.desk import Desk
from quorum.agents.series.define import Definition
from quorum.schemas.base import Event
from quorum.strategies.host.loading import Load, load_file, load_strategy
from quorum.strategies.host.moments import Closed
from quorum.strategies.host.risk_file import RiskFile
from quorum.strategies.host.strategy import Journal, StrategyHost


class Host:
    """What a replay, or the process of a live strategy, calls as its desk advances."""

    def __init__(self, desk: Desk, load: Load = load_file, strategy: Definition | None = None) -> None:
        """Run the book's files. `strategy` takes the place of the one that the book names.

        Raises BookError if a file does not fit the book, and whatever `load` or the file itself raises.
        """
        strategy, code = strategy or load_strategy(desk.book, load), desk.book.risk.code
        self.strategy = StrategyHost(desk, strategy) if strategy else None
        self.risk_file = RiskFile(desk, code, load(code)) if code else None
        self.due = NEVER
        """When `answer` must be called, even if no bar has closed."""

    def answer(self, closed: Closed, now: int, journal: Journal) -> None:
        """Take the bars of a moment once the desk has seen them all, and pass the strategy's targets to `journal`."""
        if strategy := self.strategy:
            strategy.answer(closed, now, journal)
            self.due = strategy.moments.due

    def follow(self, entry: Event, events: Sequence[Event]) -> Iterable[Event]:
        """Take a journal entry other than market data, and the desk's events. Return the inputs to journal next."""
        if self.strategy:
            self.strategy.follow(entry, events)
        return self.risk_file.follow(entry, events) if self.risk_file else ()

    def snapshot(self) -> bytes:
        """Encode the state."""
        raise NotImplementedError

    def restore(self, data: bytes) -> None:
        """Continue from a snapshot."""
        raise NotImplementedError
