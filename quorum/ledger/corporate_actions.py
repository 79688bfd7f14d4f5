"""What a corporate action does to positions, orders and prices. The book and its executors all follow these rules."""

from collections.abc import Collection, Iterable
from decimal import Decimal

import numpy as np
from msgspec.structs import replace

from quorum.ledger.money import ZERO, add, divide, floor_to_step, multiply, negative, plain, subtract, to_tick
from quorum.ledger.position import BookedPosition, change_position
from quorum.market.frame import BAR, QUOTE, TRADE, Floats, Frame, index_of
from quorum.schemas.events.corporate_actions import CorporateActionApplied, CorporateActionTaken
from quorum.schemas.events.decisions import ConsensusReached
from quorum.schemas.events.execution import OrderRequested

DELISTED = "the instrument is delisted"
NO_LOT_LEFT = "a split has left less than a lot"
_COLUMNS = {BAR: (slice(4), slice(4, 5)), TRADE: (slice(1), slice(1, 2)), QUOTE: (slice(2), slice(2, 4))}
"""Prices and sizes among the values of each kind of row."""
Splits = Collection[tuple[str, int, float]]
"""Instrument, time in ns, and new shares per old one."""


def in_new_shares(quantity: Decimal, split: CorporateActionApplied) -> Decimal:
    """Convert a quantity to post-split shares, keeping fractions."""
    return divide(multiply(quantity, split.new_shares), split.old_shares)


def per_new_share(price: Decimal, split: CorporateActionApplied) -> Decimal:
    """Convert a price or a price distance to post-split terms, without rounding."""
    return divide(multiply(price, split.old_shares), split.new_shares)


def price_after_split(price: Decimal | None, split: CorporateActionApplied) -> Decimal | None:
    """Convert an order's price or price distance to post-split terms, rounded to the nearest tick."""
    return price and plain(to_tick(per_new_share(price, split), split.tick_size))


def quantity_after_split(quantity: Decimal, split: CorporateActionApplied, *, opens: bool = False) -> Decimal:
    """Convert a quantity to whole lots after a split.

    Entries round down; exits round up, so that they cover the position.
    """
    shares = in_new_shares(quantity, split)
    whole = floor_to_step(shares, split.lot_size)
    return plain(whole if opens or whole == shares else add(whole, split.lot_size))


def new_progress(
    quantity: Decimal, filled: Decimal, split: CorporateActionApplied, *, opens: bool
) -> tuple[Decimal, Decimal]:
    """Convert an order's total and filled quantity to post-split shares.

    Rounding may leave an entry nothing to fill.
    """
    done = quantity_after_split(filled, split)
    return add(done, quantity_after_split(max(subtract(quantity, filled), ZERO), split, opens=opens)), done


def restated(order: OrderRequested, filled: Decimal, split: CorporateActionApplied) -> tuple[OrderRequested, Decimal]:
    """Return an order and its filled quantity, with prices and sizes adjusted for a split."""
    quantity, filled = new_progress(order.quantity, filled, split, opens=not order.reduce_only)
    levels = {
        x: price_after_split(getattr(order, x), split) for x in ("limit_price", "trigger_price", "trigger_distance")
    }
    trails = tuple(
        replace(
            x,
            distance=x.distance if x.in_percent else price_after_split(x.distance, split),
            after_gain=price_after_split(x.after_gain, split),
        )
        for x in order.trails
    )
    return replace(order, quantity=quantity, trails=trails, **levels), filled


def with_levels(vote: ConsensusReached, factor: float) -> ConsensusReached:
    """Return the models' consensus with its stop-loss and take-profit prices multiplied by `factor`, as for a split."""
    stop, target = (price and price * factor for price in (vote.stop_price, vote.target_price))
    return replace(vote, stop_price=stop, target_price=target)


def book_action(position: BookedPosition, action: CorporateActionApplied) -> Decimal:
    """Apply a split, a dividend or a delisting to a position, and return the realized PnL."""
    shares = in_new_shares(action.held, action)
    position.quantity = add(subtract(position.quantity, action.held), shares)
    if shares == action.quantity:
        return action.cash
    return change_position(position, subtract(action.quantity, shares), negative(action.cash))


def splits_among(events: Iterable[object]) -> list[tuple[str, int, float]]:
    """Return the instrument, time and ratio of each stock split among some events."""
    return [
        (e.key, e.occurred_at, e.per_share) for e in events if type(e) is CorporateActionTaken and e.action == "split"
    ]


def without_splits(frame: Frame, splits: Splits, *, in_latest_shares: bool = False) -> Frame:
    """Return market data with the jumps of splits removed, in pre-split shares or, if asked, in the latest shares.

    Pre-split shares need no knowledge of later splits, so whatever was computed from earlier rows stays valid.
    """
    if not splits:
        return frame
    shares = np.ones(len(frame))
    places = index_of(frame.instruments)
    for key, at, ratio in splits:
        is_affected = (frame.instrument == places.get(key, -1)) & ((frame.occurred_at > at) != in_latest_shares)
        shares[is_affected] *= 1 / ratio if in_latest_shares else ratio
    return per_shares(frame, shares)


def per_shares(frame: Frame, shares: Floats) -> Frame:
    """Return market data with each row's prices multiplied, and its sizes divided, by that row's factor in `shares`.

    The quotes' depth is left out.
    """
    values = frame.values.copy()
    for kind, (prices, sizes) in _COLUMNS.items():
        rows = np.flatnonzero((frame.kind == kind) & (shares != 1.0))
        values[rows, prices] *= shares[rows, None]
        values[rows, sizes] /= shares[rows, None]
    spreads = None if frame.spreads is None else frame.spreads * shares[:, None]
    return Frame(frame.instruments, *frame.columns[:-1], values, frame.ids, frame.series, spreads=spreads)
