"""How far each part has processed a book's journal: the records of topic `progress`.

Each part has its own keys. The desk's key is the name of the book, and only the desk counts orders and questions. The
executor's states use the same keys as its progress.
"""

from typing import Any

from quorum.agents.state.snapshot import NEVER
from quorum.schemas.events.operations import JournalProcessed


def part_key(book: str, part: str = "") -> str:
    """Return the record key for a component's progress or state on a book: `PART/BOOK`, or `BOOK` for the desk."""
    return f"{part}/{book}" if part else book


def processed(
    name: str, book: str, seq: int, at: int, *, part: str = "", due: int = NEVER, **more: object
) -> JournalProcessed:
    """Build the progress report that a component has processed a book's journal up to record `seq`.

    `name` is the event's id. `part` names the component, and is empty for the desk. `at` is the time that it has
    reached, and `due` is when it next has something to do, both in ns.
    """
    fields: Any = more
    key = part_key(book, part)
    due = 0 if due == NEVER else due
    return JournalProcessed(id=name, key=key, occurred_at=at, observed_at=at, book=book, seq=seq, due=due, **fields)
