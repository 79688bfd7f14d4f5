"""Decides how long each of a worker's sequencers gathers inputs before its next Kafka transaction."""

import threading
from collections import deque
from statistics import median_low

TRANSACTION_S = 0.005
"""Minimum time, in seconds, that each transaction reserves on the schedule that a worker's sequencers share."""
BOOK_S = 0.000_4
"""Extra seconds that a transaction reserves for each book that has new inputs."""
MIN_INTERVAL_S = 0.01
"""Minimum time from the start of one transaction to the sequencer's next read, in seconds."""
MAX_WAIT_S = 0.25
"""Maximum time from the start of one transaction to the sequencer's next read, in seconds."""
MAX_BUSY_WAIT_S = 0.1
"""Maximum wait, in seconds, that slow transactions can cause.

Slowness usually means a busy machine, but a distant broker is slow on an idle machine too.
"""
RECENT_TRANSACTIONS = 8
"""Number of recent transactions whose median duration is used to estimate how busy the machine is."""


class Pace:
    """The schedule of a worker's transactions. Any thread may use it.

    Broker, desk and executor pay for each transaction, and for each book in it, however few records it has. So each
    transaction reserves time on a schedule that the sequencers share, and its sequencer gathers inputs until that time
    is over. One busy book gets 100 transactions a second; 200 books in eight partitions get 8 each.
    """

    def __init__(self) -> None:
        """Start with nothing reserved."""
        self._reserved_until_s = 0.0
        self._recent_durations_s = deque[float](maxlen=RECENT_TRANSACTIONS)
        self._lock = threading.Lock()

    def reserve(self, began_s: float, duration_s: float, book_count: int) -> float:
        """Account for a Kafka transaction, and return the time before which its sequencer should not start the next.

        The transaction began at `began_s` on the monotonic clock, and had inputs for `book_count` books.
        """
        with self._lock:
            # A single slow transaction, as when the broker pauses, counts as no slower than the usual one.
            self._recent_durations_s.append(duration_s)
            usual_duration_s = min(duration_s, median_low(self._recent_durations_s))

            # The reservation follows those of the other sequencers. Normally it has a fixed length for each book.
            starts_s = max(self._reserved_until_s, began_s)
            normal_end_s = starts_s + TRANSACTION_S + BOOK_S * book_count

            # Slow transactions suggest a busy machine. Each then reserves its duration twice: for itself, and for a
            # pause that leaves time to the other roles. The pause is cut by the minimum interval between transactions,
            # so that one which fits into that interval gets none.
            busy_end_s = min(starts_s + 2 * usual_duration_s - MIN_INTERVAL_S, began_s + MAX_BUSY_WAIT_S)

            # The longer reservation applies, within the limit on how long inputs may wait.
            self._reserved_until_s = min(max(normal_end_s, busy_end_s), began_s + MAX_WAIT_S)
            return max(self._reserved_until_s, began_s + MIN_INTERVAL_S)
