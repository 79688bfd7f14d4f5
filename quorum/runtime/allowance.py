"""What a command may pay outside of a budget that the user has agreed to: $1, or the amount that they have confirmed.

Every such call takes its worst-case cost from `COMMAND` before it is made. That holds nothing until a command opens it,
so child processes, cluster workers and a server's jobs add nothing to the sum.
"""

import threading
from decimal import Decimal

from quorum.runtime.environment import is_job
from quorum.schemas.errors import QuorumError

UNASKED_USD = Decimal(1)
THREE_WAYS = (
    "confirm it in a terminal, add --yes, or write a budget in the book, as in budget: {per_day_usd: 5}, and agree to"
    " it with `quorum strategy trust BOOK.yaml`"
)
NEEDS_CONSENT = "paying more needs your consent"
"""Begins the reason of each call that an allowance refuses."""


class NoConsentError(QuorumError):
    """The remaining calls could cost more than the user has agreed to. What was paid for is kept."""

    exit_code = 1


class Allowance:
    """An amount in USD that may be spent, at first none. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._limit = Decimal(0)
        self._taken = Decimal(0)

    @property
    def left(self) -> Decimal:
        """What may still be spent, with open calls at their worst case."""
        with self._lock:
            return self._limit - self._taken

    def open(self) -> None:
        """Allow what needs no consent. Opening again adds nothing, so a script's calls share one amount."""
        with self._lock:
            if not is_job():  # a server could start any number of them
                self._limit = max(self._limit, UNASKED_USD)

    def reset(self) -> None:
        """Forget what an earlier command of this process has spent or confirmed."""
        with self._lock:
            self._limit = self._taken = Decimal(0)

    def confirm(self, most_usd: Decimal) -> None:
        """Allow `most_usd` from now on, because the user has agreed to it."""
        with self._lock:
            self._limit = max(self._limit, self._taken + most_usd)

    def take(self, worst_usd: Decimal) -> bool:
        """Reserve the worst-case cost of a call, and return whether it fits. A free call always does."""
        with self._lock:
            if worst_usd and self._taken + worst_usd > self._limit:
                return False
            self._taken += worst_usd
            return True

    def settle(self, worst_usd: Decimal, actual_usd: Decimal) -> None:
        """Replace a reserved cost by the actual one."""
        with self._lock:
            self._taken += actual_usd - worst_usd


COMMAND = Allowance()
"""The allowance of this process, shared by all its threads and books."""
NO_ALLOWANCE = Allowance()
"""For a live book, which spends indefinitely, so that even its first paid call needs consent. It is never opened."""
