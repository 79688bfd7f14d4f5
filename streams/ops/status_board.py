"""Shows the status of a process's one book on its health pages and in its metrics."""

from __future__ import annotations

from typing import get_args

import msgspec

from quorum.reports.state import State
from quorum.streams.monitoring.health import Health
from quorum.streams.monitoring.metrics import Gauge
from quorum.streams.ops.status import BookStatus

STATE = Gauge("quorum_book_state", "1 for the state that `quorum status` shows.", ["book", "state", "money"])
STOP = Gauge("quorum_book_stop", "Price of a position's widest stop.", ["book", "instrument", "kept"])


class StatusBoard:
    """The process is not ready while the status is alarming. A closed market or a pause leaves it ready."""

    def __init__(self, health: Health) -> None:
        self._status: BookStatus | None = None
        self._stops: dict[tuple[str, str, str], float] = {}
        health.show("book", lambda: msgspec.to_builtins(self._status))
        health.probe("book", self._why_not_ready)

    def update(self, status: BookStatus) -> None:
        """Show a newer status."""
        for state in get_args(State):
            STATE.labels(status.book, state, status.money).set(state == status.state)
        stops: dict[tuple[str, str, str], float] = {
            (status.book, each.instrument, each.stop_kept): float(each.stops[0 if each.quantity > 0 else -1])
            for each in status.holdings
            if each.stops
        }
        for labels, price in stops.items():
            STOP.labels(*labels).set(price)
        for labels in self._stops.keys() - stops.keys():
            STOP.remove(*labels)
        self._status, self._stops = status, stops

    def _why_not_ready(self) -> str:
        if (status := self._status) is None:
            return "its log is being read"
        return f"{status.state}: {status.reason}" if status.is_alarming else ""
