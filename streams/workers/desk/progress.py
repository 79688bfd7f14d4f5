"""How far each role has processed a book's journal: the records of topic `progress`.

Each role has separate keys. The desk's key is the name of the book, and only the desk counts orders and questions. The
executor's states use the same keys as its progress.
"""

from typing import Any

from quorum.agents.state.snapshot import NEVER
from quorum.schemas.events.operations import JournalProcessed


def part_key(book: str, part: str = "") -> str:
    """Return the record key for a role's progress or state on a book: `ROLE/BOOK`, or just `BOOK` for the desk."""
    return f"{part}/{book}" if part else book


def processed(
    event_id: str, book: str, seq: int, at: int, *, part: str = "", due: int = NEVER, **more_fields: object
) -> JournalProcessed:
    """Build the progress report that a role has processed a book's journal up to record `seq`.

    `part` names the role, and is empty for the desk. `at` is the time that it has reached, and `due` is when it next
    has something to do.
    """
    fields: Any = more_fields
    key = part_key(book, part)
    due = 0 if due == NEVER else due  # in an event, 0 means never
    return JournalProcessed(id=event_id, key=key, occurred_at=at, observed_at=at, book=book, seq=seq, due=due, **fields)
