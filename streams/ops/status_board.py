"""Shows the status of a process's one book on its health pages and in its metrics."""

import msgspec

from quorum.streams.ops.status import BookStatus
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.supervisor.monitoring.metrics import BookGauges, set_state_and_stop_price_gauges


class StatusBoard:
    """Publishes a book's status to the health pages and the metrics.

    The process reports "not ready" while something is broken. A closed market or a pause leaves it ready.
    """

    def __init__(self, health: Health) -> None:
        self._status: BookStatus | None = None
        health.show("book", lambda: msgspec.to_builtins(self._status))
        health.probe("book", self._why_not_ready)

    def update(self, status: BookStatus) -> None:
        """Show a newer status on the health pages and in the metrics."""
        # The metrics show one stop per position: the farthest, which is a long's lowest and a short's highest.
        stop_levels: dict[tuple[str, str], float] = {}
        for position in status.holdings:
            if position.stops:
                farthest_level = min(position.stops) if position.quantity > 0 else max(position.stops)
                stop_location = position.stop_kept  # such as `venue`, or `executor` if no order rests at the venue
                stop_levels[position.instrument, stop_location] = float(farthest_level)

        set_state_and_stop_price_gauges(status.book, BookGauges(status.state, status.money, stop_levels))
        self._status = status

    def _why_not_ready(self) -> str:
        """Return why the health page should report the book as not ready, or an empty string if it is ready."""
        status = self._status
        if status is None:
            return "its log is being read"
        return f"{status.state}: {status.reason}" if status.is_alarming else ""
