"""What the paper executor saves of a book."""

from __future__ import annotations

import msgspec


class Offsets(msgspec.Struct, frozen=True):
    """Where to continue reading, in the book's partition of each topic."""

    journal: int = 0
    orders: int = 0
    progress: int = 0
    books: int = 0
    fills: int = 0
    """Fills from this offset on may be generated again by reprocessing."""


class PaperState(msgspec.Struct, frozen=True):
    """Contents of a snapshot."""

    settings: str
    exchange: bytes
    orders: int
    told_seq: int
    told_orders: int
    held: list[bytes]
    produced: list[str]
    offsets: Offsets
    ended: list[str] = []
