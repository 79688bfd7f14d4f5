"""A book that has closed some trades."""

from collections.abc import Callable

from quorum.agents.state.memory import Memory
from quorum.agents.state.snapshot import pack, unpack
from tests.support.agents.lessons import book_of, month, restored


def experienced() -> Callable[[], Memory]:
    """Return a function that builds a memory with a month of trades, for which no test can wait."""
    saved = pack(restored(book_of(), month()).desk.memory)
    return lambda: unpack(saved, Memory)
