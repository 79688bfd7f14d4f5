"""What a pre-trade check is given, and what it answers. Optional agents add checks of their own."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from decimal import Decimal
from typing import NamedTuple

import msgspec

from quorum.agents.common.money import ZERO, multiply
from quorum.agents.common.order import Order
from quorum.agents.common.rejections import WAITING_FOR_EXITS, Reason
from quorum.agents.common.sizing import Sizing
from quorum.agents.state.view import View
from quorum.schemas.book.book import Book, Instrument
from quorum.schemas.events.decisions import Checked, TradeProposed


class Entry(msgspec.Struct):
    """An entry that is being checked."""

    view: View
    is_trial: bool
    """Whether routing only compares listings. Checks that cannot tell listings apart wait for its choice."""
    terms: TradeProposed | Sizing
    """The proposal, or the sized entry if a person has just confirmed it."""
    now: int
    index: int
    instrument: Instrument
    side: int
    price: Decimal
    unit: Decimal
    """Notional of one unit in the book's currency, at that price or at a higher one that an entry waits for."""
    equity: Decimal
    """What percentages refer to: the portfolio's equity, but at least zero."""
    adds_to: Decimal = ZERO
    """Quantity that is held or in flight on this side of the instrument. `open_notional` is its worth."""
    open_notional: Decimal = ZERO
    passed: list[Checked] = []

    @property
    def is_roll(self) -> bool:
        """Whether it continues a trade of the contract before."""
        return not self.terms.request and self.view.strategy.signals[self.index].carried_on(self.side) is not None

    @property
    def min_notional(self) -> Decimal:
        """The venue's smallest order, in the book's currency."""
        return multiply(self.instrument.min_notional, self.view.rate(self.index))


class Bound(msgspec.Struct, frozen=True):
    """The largest notional that a limit allows for a new position."""

    limit: str
    value: Decimal
    most: Decimal
    reason: str = ""
    after: Callable[[Decimal], Decimal | None] | None = None
    """Returns what the limit measures once an entry of some notional has filled; None if that is infinite."""
    is_notional: bool = True
    """False for a limit on the quantity, which no fill price can break."""
    is_eased_by: Callable[[Order], bool] | None = None
    """For a limit that instruments share: returns whether an exit in another instrument makes room."""


class Reading(msgspec.Struct, frozen=True, gc=False):
    """What a check that rejects has found. It is turned into text only if it is logged."""

    passed: bool
    limit_value: object = ""
    value: object = ""
    limit: str = ""
    """Name of the limit, if that is not the row's setting."""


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


def awaits_vote(entry: Entry) -> bool:
    """Return whether an entry waits for this bar's vote. Resting entries, manual trades and rolls do not."""
    terms, view = entry.terms, entry.view
    if isinstance(terms, Sizing) or terms.request or terms.limit_price or terms.trigger_price:
        return False
    if not view.vote_due(entry.index, entry.now) or entry.is_roll:
        return False
    lead = view.instruments[view.leads[entry.index]]
    return not view.risk.wait_after(lead, WAITING_FOR_EXITS)  # another wait would begin that one anew
