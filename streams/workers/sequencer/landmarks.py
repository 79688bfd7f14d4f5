"""Landmarks are records that `fills` must have before Quorum's executor may use it as a book's history.

The length of a topic does not show a loss, because a recreated one grows again. So the journal's position has the ids
of a book's first record and of its newest one, and of the newest one before each time that the topic shrank.
A hole in the middle goes unnoticed only if the topic regains its length before any sequencer looks, and with no record
that is newer than the journal.
"""

from quorum.schemas.base import Event, derived_event
from quorum.schemas.book.book import Book
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.topics import CONTROL, FILLS, TOPIC_OF

Landmarks = tuple[str, ...]
"""A book's landmarks, oldest first. Only the last is ever replaced."""


def uses_executor(book: Book) -> bool:
    """Return whether Quorum's venue executor trades one of a book's accounts."""
    return any(account.kind != "own" for account in book.accounts.values())


def is_from_executor(event: Event, book: Book | None) -> bool:
    """Return whether an event is a record on `fills` for an account that Quorum's own executor trades.

    It is False for paper trading, for accounts with a user's executor, and if `book` is None.
    """
    if TOPIC_OF[type(event)] != FILLS or book is None or not uses_executor(book):
        return False
    _, _, venue = event.key.partition("@")
    account = book.accounts.get(venue)
    return account is None or account.kind != "own"


def advanced(landmarks: Landmarks, newest: str) -> Landmarks:
    """Return a book's landmarks with the last one replaced by `newest`, the id of its latest record on `fills`.

    Landmarks are the ids of records that `fills` must still have; a missing one shows that records were lost. The
    book's first record stays a landmark for good.
    """
    return (*landmarks[:-1], newest) if landmarks else (newest, newest)


def pinned(landmarks: Landmarks) -> Landmarks:
    """Return a book's landmarks with the newest one made permanent, so that `advanced` does not replace it.

    Landmarks are the ids of records that `fills` must still have; a missing one shows that records were lost.
    """
    return (*dict.fromkeys(landmarks), *landmarks[-1:])


_AFTER_LOSS = {
    FILLS: "the executor may refuse its next start; leave the stops at the venue, and restore the topic now",
    CONTROL: "the book's status may be shown wrongly; repeat the last pause, kill or resume",
}


def loss_alert(topic: str, book: str, now: int) -> AlertRaised:
    """Return the alert for a book whose partition of `fills` or `control` has shrunk. Only sequencers notice that."""
    text = f"topic {topic} has lost records, so {_AFTER_LOSS[topic]} (docs/runbook.md#lost-topic)"
    return derived_event(AlertRaised, book, f"lost-{topic}", now, book=book, at=now, severity="critical", text=text)
