"""How far each role has processed a book's journal: the records of topic `progress`.

Each role has separate keys. The desk's key is the name of the book, and only the desk counts orders and questions. The
executor's states use the same keys as its progress.
"""

from typing import Any

from quorum.agents.state.snapshot import NEVER
from quorum.schemas.events.operations import JournalProcessed


def role_key(book: str, role: str = "") -> str:
    """Return the record key for a role's progress or state on a book: `ROLE/BOOK`, or just `BOOK` for the desk."""
    return f"{role}/{book}" if role else book


def build_progress_report(
    event_id: str, book: str, seq: int, at: int, *, role: str = "", due: int = NEVER, **more_fields: object
) -> JournalProcessed:
    """Build the progress report that a role has processed a book's journal up to record `seq`.

    `role` is empty for the desk. `at` is the time that the role has reached, and `due` is when it next has something
    to do. `more_fields` are further fields of the event.
    """
    fields: Any = more_fields
    key = role_key(book, role)
    due = 0 if due == NEVER else due  # in an event, 0 means never
    return JournalProcessed(id=event_id, key=key, occurred_at=at, observed_at=at, book=book, seq=seq, due=due, **fields)
