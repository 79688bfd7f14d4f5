"""Runs a book's own code in a replay of its session. As live, it answers every bar, and may fail or be replaced."""

from collections.abc import Callable, Sequence
from typing import Any

from quorum.agents.desk import Desk
from quorum.agents.state.snapshot import NEVER
from quorum.schemas.base import Event
from quorum.schemas.events.targets import StrategyFailed, TargetsStated
from quorum.strategies.host.errors import for_topic
from quorum.strategies.host.host import CodeHost
from quorum.strategies.host.loading import Load
from quorum.strategies.host.moments import Closed


class SessionStrategy:
    """Runs a book's strategy in a replay of its live session.

    It is idle before `continue_with`, and after a failure.
    """

    def __init__(self, desk: Desk, load: Load) -> None:
        """Load nothing yet."""
        self._desk = desk
        self._load = load
        self.due = NEVER
        self._host: CodeHost | None = None
        self._saw = 0

    def continue_with(self, desk: Desk) -> None:
        """Start the strategy, or carry it over to the new desk after the book's settings have changed.

        Raises BookError if the book's Python files are not trusted, or do not load.
        """
        self._host = self._host.continued(desk) if self._host else CodeHost(desk, self._load)
        self._desk = desk
        self.due = self._host.due

    def answer(self, closed: Closed, now: int, journal: Callable[[Event], None]) -> None:
        """Run the strategy on bars that closed together (none at a timeout), and pass its targets to `journal`."""
        if self._host is None:
            return
        try:
            self._host.answer(closed, now, journal)
        except Exception as error:  # noqa: BLE001 - whatever the strategy raises
            journal(self._fail(error, now))
            return
        self.due = self._host.due
        if self.due == NEVER and self._desk.awaited_answers.bar_seq > self._saw:
            self._saw = self._desk.seq
            journal(self._event(TargetsStated, now, targets=(), saw=self._saw))

    def follow(self, entry: Event, events: Sequence[Event]) -> list[Event]:
        """Pass an input such as a fill to the user's code. Return its warnings and risk-check results, to be logged."""
        try:
            return [*self._host.follow(entry, events)] if self._host else []
        except Exception as error:  # noqa: BLE001 - whatever the risk file raises
            return [self._fail(error, entry.observed_at)]

    def snapshot(self) -> bytes:
        """Encode the state."""
        return self._host.snapshot() if self._host else b""

    def restore(self, data: bytes) -> None:
        """Continue from a snapshot."""
        if self._host:
            self._host.restore(data)

    def _fail(self, error: Exception, now: int) -> StrategyFailed:
        self._host = None
        self.due = NEVER
        return self._event(StrategyFailed, now, file="strategy", error=for_topic(error))

    def _event[E: Event](self, kind: type[E], now: int, **fields: Any) -> E:
        name = self._desk.book.name
        return kind(id=f"{name}/{kind.__name__}/{self._desk.seq}", key=name, occurred_at=now, observed_at=now, **fields)
