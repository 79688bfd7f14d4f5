"""How far each part has processed a book's journal: the records of topic `progress`.

Each part has its own keys. The desk's key is the name of the book, and only the desk counts orders and questions. The
executor's states use the same keys as its progress.
"""

from __future__ import annotations

from quorum.agents.common.snapshot import NEVER
from quorum.schemas.events.operations import JournalProcessed


def part_key(book: str, part: str = "") -> str:
    """Return the key of a part's records about a book; without `part`, the desk's key."""
    return f"{part}/{book}" if part else book


def processed(
    name: str,
    book: str,
    seq: int,
    at: int,
    *,
    part: str = "",
    cause: str = "",
    due: int = NEVER,
    orders: int = 0,
    requests: int = 0,
    bars_needed: int = 0,
    warm_at: int = 0,
) -> JournalProcessed:
    """Return the progress record with id `name`: a part has processed entry `seq` and reached the time `at`, in ns."""
    return JournalProcessed(
        id=name,
        key=part_key(book, part),
        occurred_at=at,
        observed_at=at,
        book=book,
        seq=seq,
        cause=cause,
        due=0 if due == NEVER else due,
        orders=orders,
        requests=requests,
        bars_needed=bars_needed,
        warm_at=warm_at,
    )
