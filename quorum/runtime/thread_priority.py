"""Gives trading decisions priority over the web UI when both run in one process.

Two busy threads get less than half of the speed each, so the UI's long loops wait while the desk decides.
"""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from time import perf_counter

MAX_WAIT_S = 0.01
MAX_SHARE = 0.8
BURST_S = 0.1
"""Others wait for at most this share of the time, after a burst. So the UI can still stop an overloaded book."""


class Priority:
    """Lets one thread's urgent work, such as a decision, pause the threads that call `yield_to_urgent_threads`."""

    def __init__(self) -> None:
        self._free = threading.Event()
        self._paid_until_s = 0.0
        self._free.set()

    @contextmanager
    def urgent(self) -> Iterator[None]:
        """Mark a block as urgent, so that other threads pause in `yield_to_urgent_threads` until it ends."""
        self._free.clear()
        try:
            yield
        finally:
            self._free.set()

    def yield_to_urgent_threads(self) -> None:
        """Wait for the end of urgent work, if there is any, for up to `MAX_WAIT_S`."""
        if not self._free.is_set() and (began := perf_counter()) >= self._paid_until_s - BURST_S:
            self._free.wait(MAX_WAIT_S)
            self._paid_until_s = max(self._paid_until_s, began) + (perf_counter() - began) / MAX_SHARE


_process = Priority()
urgent = _process.urgent
yield_to_urgent_threads = _process.yield_to_urgent_threads
