"""What trading and holding cost. docs/reference/simulated-exchange.md has examples."""

from __future__ import annotations

from decimal import Decimal
from typing import Annotated

from quorum.schemas.book.instrument import Instrument
from quorum.schemas.book.settings import Amount, Costs, MakerFee, Section, within

Yearly = Annotated[float, within(-1_000, 1_000)]
"""In percent a year of 365 days."""


class Fees(Section, frozen=True, kw_only=True):
    """The costs of one venue or instrument."""

    maker_bps: MakerFee = 10.0
    """Fee of a resting order, in basis points; negative if the venue pays a rebate."""
    taker_bps: Costs = 10.0
    """Fee of an order that takes liquidity, in basis points. It is 0 by default beside a fee per unit."""
    fee_per_share: Amount = Decimal(0)
    """Fee per unit of a spot instrument, in its quote currency."""
    fee_per_contract: Amount = Decimal(0)
    """Fee per unit of a future or perpetual, in its quote currency."""
    min_fee: Amount = Decimal(0)
    """Minimum trading fee of an order, however many fills it takes, in the quote currency."""
    buy_tax_bps: Costs = 0.0
    """Tax on purchases, in basis points."""
    sell_tax_bps: Costs = 0.0
    """Tax on sales, in basis points."""
    spread_bps: Costs = 0.0
    """Spread of data without quotes, in basis points. An order that takes liquidity pays half of it with its fee."""
    borrow_pct: Annotated[float, within(0.0001, 1_000, or_zero=True)] = 0.0
    """Fee for a short position on spot, in percent of its value a year."""
    swap_long_pct: Yearly = 0.0
    """What a long position earns overnight, in percent of its value a year; negative if it pays."""
    swap_short_pct: Yearly = 0.0
    """What a short position earns overnight, in percent of its value a year; negative if it pays."""

    @property
    def has_swaps(self) -> bool:
        """Whether swaps finance a position, in place of interest on the cash that it takes."""
        return bool(self.swap_long_pct or self.swap_short_pct)

    def per_unit(self, instrument: Instrument) -> Decimal:
        """Return the fee per share or per contract."""
        return self.fee_per_share if instrument.kind == "spot" else self.fee_per_contract

    def in_bps(self, instrument: Instrument, price: float, side: int, *, rests: bool = False) -> float:
        """Return all that a buy (1) or a sale (-1) at a price is expected to pay, except for `min_fee`."""
        bps = self.maker_bps if rests else self.taker_bps + self.spread_bps / 2
        if (per_unit := self.per_unit(instrument)) and price:
            bps += 10_000 * float(per_unit) / abs(price * float(instrument.multiplier))
        return bps + (self.buy_tax_bps if side > 0 else self.sell_tax_bps)


class Interest(Section, frozen=True, kw_only=True):
    """Interest on the cash in one currency."""

    credit_pct: Yearly = 0.0
    """What a positive balance earns, in percent a year."""
    debit_pct: Yearly = 0.0
    """What a negative balance costs, in percent a year."""
