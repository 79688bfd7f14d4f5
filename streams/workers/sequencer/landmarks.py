"""Landmarks are records that `fills` must have before Quorum's executor may use it as a book's history.

The length of a topic does not show a loss, because a recreated one grows again. So the journal's checkpoint has the ids
of a book's first record and of its newest one, and of the newest one before each time that the topic shrank.
A hole in the middle goes unnoticed only if the topic regains its length before any sequencer looks, and with no record
that is newer than the journal.
"""

from quorum.schemas.alerts.catalog import Alert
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
    """Return whether an event is a record on `fills` for an account that Quorum's executor trades.

    It is False for paper trading, for accounts with the user's own executor (`kind: own`), and if `book` is None.
    """
    if TOPIC_OF[type(event)] != FILLS or book is None or not uses_executor(book):
        return False

    # An event whose key is no instrument of a known venue is about the whole book, and counts as the executor's.
    _, _, venue = event.key.partition("@")
    account = book.accounts.get(venue)
    return account is None or account.kind != "own"


def with_newest(landmarks: Landmarks, newest_id: str) -> Landmarks:
    """Return a book's landmarks with the last one replaced by `newest_id`, the id of its latest record on `fills`.

    Landmarks are the ids of records that `fills` must still have; a missing one shows that records were lost.
    """
    if not landmarks:  # the first record stays a landmark for good, so it also gets a copy that is replaced
        return newest_id, newest_id
    return *landmarks[:-1], newest_id


def with_newest_pinned(landmarks: Landmarks) -> Landmarks:
    """Return a book's landmarks with the newest one made permanent.

    Landmarks are the ids of records that `fills` must still have; a missing one shows that records were lost.
    """
    # Each new record overwrites the last id of the tuple, and all ids before that stay. So the newest id is given
    # twice: once to stay, and once to be overwritten.
    permanent_ids = dict.fromkeys(landmarks)
    return *permanent_ids, *landmarks[-1:]


_LOSS_CODES = {FILLS: "fills_lost", CONTROL: "commands_lost"}


def loss_alert(topic: str, book: str, now: int) -> AlertRaised:
    """Return the alert for a book whose partition of `fills` or `control` has shrunk. Only sequencers notice that."""
    alert = Alert(_LOSS_CODES[topic])
    return derived_event(AlertRaised, book, f"lost-{topic}", now, book=book, at=now, **alert.fields())
