"""Looks in the log for proof that a price which looks like a split is a real move.

There are two proofs: a broker still counts the book's shares, or an operator has resumed the book since that price.
"""

import time
from collections.abc import Sequence
from logging import getLogger

from quorum.agents.executor.state import RECONCILE_NS
from quorum.agents.policy.resumes import has_lifted_all
from quorum.connectors.feeds.protocol import SplitFinding
from quorum.schemas.base import NS_PER_S, Event, venue_of
from quorum.schemas.book.book import Book
from quorum.schemas.errors import LogError
from quorum.schemas.events.control import BookResumed
from quorum.schemas.events.operations import ExecutorReported, JournalProcessed
from quorum.schemas.topics import CONTROL, EXECUTORS, PROGRESS
from quorum.streams.event_log import EventLog

CONFIRMED_NS = 15 * NS_PER_S
"""Age from which a count without a reported problem agrees. An executor counts again before it reports a difference."""
EVERY_S = 2.0
log = getLogger("quorum.feed")


class SplitEvidence:
    """Answers the feeds' questions about suspected splits. Feeds never wait: another thread calls `refresh`."""

    def __init__(self, event_log: EventLog) -> None:
        self._log = event_log
        self._asked: dict[str, int] = {}
        self._found: dict[str, tuple[int, SplitFinding]] = {}
        self._due_s = 0.0

    def finding(self, key: str, at: int) -> SplitFinding | None:
        """Return what is known of an instrument's price of the time `at`, in ns; None until the log has been read."""
        self._asked[key] = at
        found_for, finding = self._found.get(key, (0, None))
        return finding if found_for == at else None

    def refresh(self, books: Sequence[Book]) -> None:
        """Read the log for the questions that feeds have asked since the last time."""
        if not self._asked or time.monotonic() < self._due_s:
            return
        self._due_s = time.monotonic() + EVERY_S
        while self._asked:
            key, at = self._asked.popitem()
            trading = [book for book in books if any(each.id == key for each in book.instruments)]
            self._found[key] = at, self._find(trading, key, at)

    def _find(self, books: Sequence[Book], key: str, at: int) -> SplitFinding:
        try:
            if any(self._is_resumed(book, at) for book in books):
                return "no split"
            counted = [book for book in books if self._has_counted_shares(book, key)]
            if any(self._agrees(book, key, at) for book in counted):
                return "no split"
        except LogError as error:
            log.warning("a suspected split cannot be checked", extra={"error": str(error)})
            return "unconfirmed"
        return "unconfirmed" if counted else "no shares"

    def _newest(self, topic: str, book: str = "") -> list[Event]:
        """Return a topic's last few events, newest first."""
        return next(filter(None, self._log.newest(topic, book)), [])[::-1]

    def _is_resumed(self, book: Book, since: int) -> bool:
        """Return whether the desk has obeyed a resume since a time. Its alert tells that from one that it refused."""
        commands = (each for each in self._newest(CONTROL) if isinstance(each, BookResumed))
        resumes = [each for each in commands if each.key == book.name and each.observed_at > since]
        alerts = self._newest("alerts", book.name) if resumes else []
        return any(has_lifted_all(resume, alerts) for resume in resumes)

    def _has_counted_shares(self, book: Book, key: str) -> bool:
        """Return whether a book holds an instrument in an account whose shares Quorum's executor counts."""
        account = book.accounts.get(venue_of(key))
        if account is None or account.kind == "own":
            return False
        for progress in self._newest(PROGRESS, book.name):
            if isinstance(progress, JournalProcessed) and progress.key == book.name:
                return progress.positions is None or key in progress.positions
        return True

    def _agrees(self, book: Book, key: str, since: int) -> bool:
        for report in self._newest(EXECUTORS, book.name):
            if isinstance(report, ExecutorReported) and report.venue == venue_of(key):
                # Brokers book a split before the open, so the last regular count before the price is good enough.
                is_confirmed = since - RECONCILE_NS < report.counted_at <= report.observed_at - CONFIRMED_NS
                is_held = f" {key}" in report.left  # the desk lists no positions if it has many
                return is_confirmed and is_held and (report.only_bans_entries or not report.problem)
        return False
