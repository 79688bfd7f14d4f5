"""Shows the status of a process's one book on its health pages and in its metrics."""

import msgspec

from quorum.streams.ops.status import BookStatus
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.supervisor.monitoring.metrics import BookGauges, show_standing


class StatusBoard:
    """Publishes a book's status to the health pages and the metrics.

    The process reports "not ready" while something is broken. A closed market or a pause leaves it ready.
    """

    def __init__(self, health: Health) -> None:
        self._status: BookStatus | None = None
        health.show("book", lambda: msgspec.to_builtins(self._status))
        health.probe("book", self._why_not_ready)

    def update(self, status: BookStatus) -> None:
        """Show a newer status."""
        stops: dict[tuple[str, str], float] = {
            (each.instrument, each.stop_kept): float(each.stops[0 if each.quantity > 0 else -1])
            for each in status.holdings
            if each.stops
        }
        show_standing(status.book, BookGauges(status.state, status.money, stops))
        self._status = status

    def _why_not_ready(self) -> str:
        if (status := self._status) is None:
            return "its log is being read"
        return f"{status.state}: {status.reason}" if status.is_alarming else ""
