"""Spaces the transactions of a worker's sequencers, so that their fixed costs leave time for the events.

Broker, desk and executor pay for each transaction, and for each book in it, however few entries it has. So each
transaction reserves time on a schedule that the sequencers share, and its sequencer gathers inputs until that time is
over. One busy book gets 200 transactions a second; 200 books in eight partitions get 11 each.
"""

from __future__ import annotations

import threading
from collections import deque
from statistics import median_low

TRANSACTION_S = 0.005
"""Seconds that a transaction reserves at least."""
BOOK_S = 0.000_25
"""Seconds that it reserves for each book with new inputs."""
MAX_WAIT_S = 0.25
"""Maximum time from the start of one transaction to the sequencer's next turn, in seconds."""
RECENT = 8
"""Number of transactions that show how busy the machine is."""


class Pace:
    """The schedule of a worker's transactions. Any thread may use it."""

    def __init__(self) -> None:
        """Start with nothing reserved."""
        self._free_at_s = 0.0
        self._took_s = deque[float](maxlen=RECENT)
        self._lock = threading.Lock()

    def reserve(self, began_s: float, took_s: float, books: int) -> float:
        """Reserve time for a transaction with inputs of `books` books, and return when that time is over.

        If it is as slow as most recent ones, it reserves nearly twice what they took, so a busy machine gets fewer and
        larger ones. A single slow one, as when the broker pauses, reserves no more than usual.
        """
        with self._lock:
            self._took_s.append(took_s)
            usual_s = min(took_s, median_low(self._took_s))
            cost_s = max(2 * usual_s - TRANSACTION_S, TRANSACTION_S + BOOK_S * books)
            self._free_at_s = min(max(self._free_at_s, began_s) + cost_s, began_s + MAX_WAIT_S)
            return self._free_at_s
