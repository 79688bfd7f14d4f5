"""The test venue's records: orders, balances, positions, and a ledger with one entry for every change of a balance."""

from collections import defaultdict
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Literal, NamedTuple

from quorum.schemas.venue import Market, OrderReport, Placement

ZERO = Decimal(0)
UNIT = Decimal("1e-8")
"""Fees, funding and realized profit are rounded to this, as on Binance."""
MAINTENANCE = Decimal("0.004")
"""Share of a position's value that its margin must cover."""
Status = Literal["open", "filled", "canceled", "expired", "rejected"]
EntryKind = Literal["deposit", "trade", "fee", "pnl", "funding", "dividend"]


@dataclass(slots=True, eq=False)
class AcceptedOrder:
    """An order that the venue has accepted."""

    number: int
    placement: Placement
    at: int
    updated_at: int
    visible_at: int
    status: Status = "open"
    reason: str = ""
    filled: Decimal = ZERO
    cost: Decimal = ZERO
    """Sum of price times quantity over its fills."""
    triggered: bool = False
    forgotten: bool = False
    sibling: AcceptedOrder | None = field(default=None, repr=False)
    """The other half of an OCO pair."""
    is_for_the_day: bool = False
    expires_at: int | None = None
    replaces: int | None = None
    replaced_by: int | None = None
    """Numbers of the orders before and after a split."""

    @property
    def left(self) -> Decimal:
        return self.placement.quantity - self.filled

    @property
    def average_price(self) -> Decimal:
        return self.cost / (self.filled or 1)

    @property
    def awaits_trigger(self) -> bool:
        return self.placement.trigger_price is not None and not self.triggered

    def report(self) -> OrderReport:
        return OrderReport(
            id=self.placement.id,
            venue_order=str(self.number),
            instrument=self.placement.instrument,
            side=self.placement.side,
            quantity=self.placement.quantity,
            filled=self.filled,
            status=self.status,
            trigger_price=self.placement.trigger_price,
            reason=self.reason,
        )


@dataclass(slots=True)
class VenuePosition:
    """A position in a market that is not spot. `quantity` and `cost` are negative if it is short."""

    quantity: Decimal = ZERO
    cost: Decimal = ZERO
    leverage: Decimal = Decimal(20)
    margin_mode: str = "cross"

    @property
    def margin(self) -> Decimal:
        return (abs(self.cost) / self.leverage).quantize(UNIT)

    def trade(self, change: Decimal, unit_value: Decimal) -> Decimal:
        """Apply a fill of the signed quantity `change`, at a value of `unit_value` per unit.

        Return the realized profit.
        """
        profit = ZERO
        if change * self.quantity < 0:
            closed = min(abs(change), abs(self.quantity)).copy_sign(self.quantity)
            released = self.cost if closed == self.quantity else (self.cost * closed / self.quantity).quantize(UNIT)
            profit = closed * unit_value - released
        self.quantity += change
        self.cost += change * unit_value + profit
        return profit


class BalanceChange(NamedTuple):
    """A change of a balance; positive if the account received it."""

    number: int
    at: int
    kind: EntryKind
    currency: str
    amount: Decimal
    instrument: str
    trade: str


class VenueAccount:
    """Balances and positions. Balances change only through `post`, so they always equal the ledger's sums."""

    def __init__(self) -> None:
        self.balances: defaultdict[str, Decimal] = defaultdict(Decimal)
        self.positions: defaultdict[str, VenuePosition] = defaultdict(VenuePosition)
        self.ledger: list[BalanceChange] = []

    def post(
        self, at: int, kind: EntryKind, currency: str, amount: Decimal, instrument: str = "", trade: str = ""
    ) -> None:
        if amount:
            self.balances[currency] += amount
            self.ledger.append(BalanceChange(len(self.ledger) + 1, at, kind, currency, amount, instrument, trade))

    def liquidation_price(self, market: Market) -> Decimal | None:
        """Return the price at which a perpetual's margin is used up. Other positions are not taken into account."""
        position = self.positions[market.instrument]
        if market.kind != "perpetual" or not position.quantity:
            return None
        margin = position.margin if position.margin_mode == "isolated" else self.balances[market.quote]
        size = position.quantity * market.multiplier
        price = (position.cost - margin) / (size - abs(size) * MAINTENANCE)
        return price.quantize(UNIT) if price > 0 else None
