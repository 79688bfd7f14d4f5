"""Every pre-trade check, in the order in which it is applied. Exits are never checked. docs/risk.md explains each.

A row is off, and costs nothing, if its setting under `risk` is empty or if `only` is false for the book.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import NamedTuple

from quorum.agents.risk.checks import conditions as c
from quorum.agents.risk.checks import room
from quorum.agents.risk.checks.entry import Entry, Reading
from quorum.agents.rules.sizing import Bound, Reason
from quorum.schemas.book.book import Book


class Rejects(NamedTuple):
    """A check that no smaller size would pass. Its name is the reason of the rejection."""

    name: Reason
    setting: str
    measure: Callable[[Entry], Reading | None]
    only: Callable[[Book], object] | None = None


class Reduces(NamedTuple):
    """A check that cuts the size. If less than a lot or `min_notional` is left, the entry is "too small"."""

    name: str
    setting: str
    measure: Callable[[Entry, str], Iterable[Bound]]
    only: Callable[[Book], object] | None = None


def _margined(book: Book) -> bool:
    return book.has_derivatives


def _routed(book: Book) -> bool:
    return book.execution.route


CHECKS: tuple[Rejects | Reduces, ...] = (
    Rejects("kill switch", "", c.killed),
    Rejects("paused", "", c.paused),
    Rejects("breaker", "", c.breaker),
    Rejects("not the current contract", "expiry", c.contract, _margined),
    Rejects("not shortable", "", c.short_sale),
    Rejects("the old position is still closing", "", c.old_position),
    Rejects("price below one tick", "tick_size", c.tick),
    Rejects("stale price", "max_price_age_s", c.price_age),
    Rejects("breaker", "", c.halt_elsewhere, _routed),
    Rejects("the old position is still closing", "", c.held_elsewhere, _routed),
    Rejects("too many orders", "max_orders_per_day", c.orders_today),
    Rejects("the price has passed the stop", "stop_price", c.stop),
    Rejects("the price has passed the target", "target_price", c.target),
    Reduces("exposure per instrument", "max_position_pct", room.position),
    Reduces("gross exposure", "max_exposure_pct", room.gross),
    Reduces("leverage", "leverage", room.leverage, _margined),
    Reduces("order notional", "max_order_notional", room.order),
)
