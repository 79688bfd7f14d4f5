"""Closes one position of a live book at an operator's request, and waits until it is closed."""

import time
from collections.abc import Awaitable, Callable
from decimal import Decimal

from msgspec.structs import replace

from quorum.agents.commands.manual_trades import position_in_words, why_position_changed
from quorum.api.idempotent_commands import Receipt
from quorum.api.served_books import ServedBooks
from quorum.projection.timeline.timeline import Timeline
from quorum.schemas.events.accounting import PositionChanged


async def close_position(
    sources: ServedBooks,
    book: str,
    instrument: str,
    meant: Decimal,
    wait_s: float,
    send: Callable[..., Awaitable[Receipt]],
) -> Receipt:
    """Send a request to go flat with `send`, which is `Commander.send` with its arguments, and follow it for `wait_s`.

    `meant` is the position that the operator saw; negative if short. The receipt is `done` only once the position is
    closed. Raises HTTPException, and sends nothing, if the position has since been closed, reversed or enlarged. The
    desk checks that again, because the position may change while the request is on its way.
    """
    until = time.monotonic() + wait_s
    timeline = await sources.open(book)
    changed = why_position_changed(instrument, meant, _held(timeline, instrument))
    receipt = await send(objection=f"{changed}; nothing was sent" if changed else "")
    if receipt.status != "done":  # so far, that only means that risk has approved the order
        return receipt

    def is_closed() -> bool:
        """The strategy may have entered again since, so the present position does not tell."""
        if timeline.last_seq < receipt.seq:
            return False
        since = timeline.between(receipt.seq, timeline.last_seq, PositionChanged)
        return not _held(timeline, instrument) or any(x.instrument == instrument and not x.quantity for x in since)

    await sources.until(is_closed, until - time.monotonic())
    if is_closed():
        again = (
            f". The book has entered again, and is {position_in_words(now)}"
            if (now := _held(timeline, instrument))
            else ""
        )
        return replace(receipt, detail=f"The position in {instrument} is closed{again}")
    left = position_in_words(_held(timeline, instrument))
    detail = f"the position in {instrument} is still {left}; watch the book's orders, or if urgent, act at the venue"
    return replace(receipt, status="closing", detail=detail)


def _held(timeline: Timeline, instrument: str) -> Decimal:
    held = timeline.state_at(timeline.last_seq).instruments
    return next((each.quantity for each in held if each.instrument == instrument), Decimal(0))
