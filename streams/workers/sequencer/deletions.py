"""Tells books that input records were deleted before their sequencer read them.

Nobody knows what those records were, so every book that could have had one among them is told.
"""

from quorum.schemas.alerts.catalog import Alert, Problem
from quorum.schemas.base import derived_event
from quorum.schemas.book.book import Book
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.placements import DifferenceFound
from quorum.schemas.topics import CONTROL, EXTERNAL_TARGETS, FILL_TOPICS, FILLS, PAPER_FILLS, TARGETS
from quorum.streams.transports.kafka.settings import partition_of

HALTING_TOPICS = (*FILL_TOPICS, CONTROL)
"""Topics after whose loss a book may be wrong about its positions, or may have missed a kill."""
_REMEDIES = {
    FILLS: Problem("compare_with_venue"),
    PAPER_FILLS: Problem("check_status"),
    CONTROL: Problem("repeat_commands"),
    TARGETS: Problem("check_positions"),
    EXTERNAL_TARGETS: Problem("send_targets_again"),
}
"""What to do for each topic whose loss is critical."""


def may_affect(book: Book | None, topic: str, partition: int) -> bool:
    """Return whether a partition of an input topic may have records for a book.

    `book` is None if its settings are unknown; the result is then True.
    """
    if book is None:
        return True

    # Quorum's executors write only to their book's partition. Other senders of fills may use any.
    is_books_partition = partition == partition_of(book.name)
    is_on_paper = not book.accounts
    if topic == FILLS:
        # The user's own executor is such a sender. A book without accounts may have one without declaring it.
        declares_own_executor = any(account.kind == "own" for account in book.accounts.values())
        return is_books_partition or declares_own_executor or is_on_paper
    if topic == PAPER_FILLS:
        return is_books_partition and is_on_paper
    if topic == EXTERNAL_TARGETS:
        return book.strategy.rule == "external"
    return True


def deletion_alert(topic: str, book: str, now: int) -> AlertRaised:
    """Build the alert that records of an input topic were deleted before the book's sequencer had read them.

    It is dated `now`, in ns. If the book is also halted, the desk raises a second alert. That one has the time of the
    book's last journal record, which may be long ago.
    """
    if topic in _REMEDIES:
        alert = Alert("vital_inputs_deleted", topic=topic, remedy=_REMEDIES[topic])
    else:
        alert = Alert("inputs_deleted", topic=topic)
    return derived_event(AlertRaised, book, f"deleted-{topic}", now, book=book, at=now, **alert.fields())


def deletion_halt(topic: str, book: str, seq: int, at: int) -> DifferenceFound:
    """Build the event that halts a book because records of an input topic were deleted before they were read.

    `seq` is the book's last journal record, and `at` is that record's time in ns.
    """
    about = "order" if topic == CONTROL else "trades"  # a lost command changes no position
    text = f"records of topic {topic} were deleted before they were read"
    fields = {"about": about, "text": text, "advice": str(_REMEDIES[topic])}
    return derived_event(DifferenceFound, book, f"deleted-{topic}", seq, book=book, at=at, **fields)
