"""Lifts saved states. Each function takes and returns MessagePack, and raises msgspec.DecodeError if it is damaged."""

from quorum.schemas.migrations.v0_4 import states as v0_4
from quorum.schemas.migrations.v0_5 import states as v0_5
from quorum.schemas.migrations.v0_6 import states as v0_6


def lifted_desk(saved: bytes) -> bytes:
    """Return the state of a desk in today's form."""
    return v0_4.with_times_of_calls(saved)


def lifted_book_runner(saved: bytes) -> bytes:
    """Return the snapshot of a live book in today's form. The desk within it still needs `lifted_desk`."""
    return v0_5.with_executor_facts_in_desk(v0_4.with_executor_watch(saved))


def lifted_exchange(saved: bytes, currency: str) -> bytes:
    """Return the state of a simulated exchange in today's form. `currency` is that of its book."""
    return v0_6.without_exits_at_late_prices(v0_5.with_late_trades(saved, currency))
