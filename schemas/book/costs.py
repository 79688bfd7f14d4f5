"""What trading and holding cost. docs/fills.md has examples."""

from decimal import Decimal
from typing import Annotated

from quorum.schemas.book.instrument import Instrument
from quorum.schemas.book.settings import Amount, Costs, MakerFee, Section, within
from quorum.schemas.currencies import NATIONAL, pair_of

Yearly = Annotated[float, within(-1_000, 1_000)]
"""In percent a year of 365 days."""
YearlyCost = Annotated[float, within(0.0001, 1_000, or_zero=True)]
USUAL_BORROW_PCT = 3.0


class Fees(Section, frozen=True, kw_only=True):
    """The costs of trading and holding positions, at one venue or in one instrument."""

    maker_bps: MakerFee = 10.0
    """Fee of a resting limit order, in basis points of its notional. A negative fee is a rebate. The default is
    `taker_bps`."""
    taker_bps: Costs = 10.0
    """Fee of an order that takes liquidity, in basis points of its notional. The default becomes 0 if you set
    `fee_per_share` or `fee_per_contract`."""
    fee_per_share: Amount = Decimal(0)
    """Commission per share or other unit of a spot instrument, in its quote currency."""
    fee_per_contract: Amount = Decimal(0)
    """Commission per contract of a future or perpetual, in its quote currency."""
    min_fee: Amount = Decimal(0)
    """Minimum commission of an order, in the quote currency. An order with several fills pays the minimum once."""
    buy_tax_bps: Costs = 0.0
    """Tax on purchases, such as stamp duty, in basis points of the notional."""
    sell_tax_bps: Costs = 0.0
    """Tax on sales, in basis points of the notional."""
    spread_bps: Costs = 0.0
    """Bid-ask spread to assume if the data has no quotes, in basis points. An order that takes liquidity pays half of
    the spread, booked as part of its fee."""
    borrow_pct: YearlyCost | None = None
    """Borrowing fee of a short position in a spot instrument, in percent of its value per year. Null means 3, or 0 for
    a currency pair and for an instrument with swap rates."""
    funding_pct: YearlyCost = 10.95
    """What a long or short position in a perpetual costs on a day without a funding rate in the data, in percent of its
    value per year. The default is 0.01 % every eight hours. Swap rates replace it."""
    swap_long_pct: Yearly = 0.0
    """Overnight swap that a long position earns, in percent of its value per year. A negative rate is a cost."""
    swap_short_pct: Yearly = 0.0
    """Overnight swap that a short position earns, in percent of its value per year. A negative rate is a cost."""

    @property
    def has_swaps(self) -> bool:
        """Whether positions pay overnight swap rates instead of interest on the cash that they use."""
        return bool(self.swap_long_pct or self.swap_short_pct)

    def borrow_pct_of(self, instrument: Instrument) -> float:
        """Return the yearly fee of a short position in an instrument, in percent."""
        if instrument.kind != "spot":
            return 0.0
        if self.borrow_pct is not None:
            return self.borrow_pct
        return 0.0 if self.has_swaps or is_currency_pair(instrument) else USUAL_BORROW_PCT

    def per_unit(self, instrument: Instrument) -> Decimal:
        """Return the fee per share or per contract."""
        return self.fee_per_share if instrument.kind == "spot" else self.fee_per_contract

    def in_bps(self, instrument: Instrument, price: float, side: int, *, rests: bool = False) -> float:
        """Return the expected cost of a buy (`side` 1) or a sale (-1) at `price`, in basis points of its notional.

        It includes fees, tax and half the spread, but not `min_fee`. An order that `rests` in the order book pays the
        maker fee and no spread.
        """
        bps = self.maker_bps if rests else self.taker_bps + self.spread_bps / 2
        if (per_unit := self.per_unit(instrument)) and price:
            bps += 10_000 * float(per_unit) / abs(price * float(instrument.multiplier))
        return bps + (self.buy_tax_bps if side > 0 else self.sell_tax_bps)


class Interest(Section, frozen=True, kw_only=True):
    """Interest on the cash in one currency."""

    credit_pct: Yearly = 0.0
    """Interest earned on a positive cash balance, in percent per year."""
    debit_pct: Yearly | None = None
    """Interest paid on a negative cash balance, in percent per year. Null means `venue.debit_pct`."""


def is_currency_pair(instrument: Instrument) -> bool:
    """Return whether an instrument is a national currency, such as EUR/USD, whose overnight cost is a swap."""
    base, _ = pair_of(instrument.id)
    return base in NATIONAL
