"""The book's cash and totals. Arithmetic on these decimals needs `money.CONTEXT`, which `step` provides."""

from decimal import Decimal

from msgspec import Struct, field

from quorum.agents.state.recent_ids import RecentFills
from quorum.ledger.money import ZERO, add, divide, magnitude, subtract
from quorum.ledger.rates import converted


class Balance(Struct, frozen=True, gc=False):
    """The book's cash and realized PnL in one foreign currency. It starts at 0, and keeps what is not converted."""

    cash: Decimal = ZERO
    net_pnl: Decimal = field(default=ZERO, name="earned")
    """The realized PnL less fees that has stayed in this currency."""
    net_pnl_in_book_currency: Decimal = field(default=ZERO, name="booked")
    """`net_pnl` with each amount converted at the rate of its time."""


class Purchase(Struct, frozen=True, gc=False):
    """What an open position in a foreign currency has cost, in that currency and in the book's."""

    foreign_cost: Decimal = field(default=ZERO, name="cost")
    cost_in_book_currency: Decimal = field(default=ZERO, name="paid")

    def resized(self, foreign_cost: Decimal, rate: Decimal) -> tuple[Purchase, Decimal]:
        """Return the `Purchase` after its foreign cost has changed, and the exchange-rate gain that this realizes.

        `rate` is the current exchange rate. The gain is in the book's currency, and is 0 unless the position shrinks.
        """
        cash_spent = converted(subtract(foreign_cost, self.foreign_cost), rate)  # negative for a sale
        if magnitude(foreign_cost) >= magnitude(self.foreign_cost):
            return Purchase(foreign_cost, add(self.cost_in_book_currency, cash_spent)), ZERO

        # What remains keeps its average rate. The gain is what the sold share brings at today's rate, less its cost.
        average_rate = divide(self.cost_in_book_currency, self.foreign_cost)
        remaining_cost = converted(foreign_cost, average_rate)
        gain = subtract(subtract(remaining_cost, self.cost_in_book_currency), cash_spent)
        return Purchase(foreign_cost, remaining_cost), gain


class Accounts(Struct):
    """The book's cash and totals, in the book's currency."""

    cash: Decimal
    realised: Decimal = ZERO
    """The realized PnL so far, before fees."""
    fees: Decimal = ZERO
    balances: dict[str, Balance] = {}
    """The balance in each foreign currency."""
    purchases: dict[str, Purchase] = {}
    """The cost of each foreign position that was bought with exchanged cash, by instrument."""
    fills: RecentFills = field(default_factory=RecentFills)
    payments: RecentFills = field(default_factory=RecentFills)
    checksums: dict[str, int] = {}
    """The checksums of a real executor's newest fills and payments, by id. The sequencer forgets them sooner."""
    mark_at: int = 0
    """The earliest time at which equity is next marked to market; 0 before the first clock event."""
    is_mark_scheduled: bool = field(default=True, name="wants_mark")
    """Whether that mark needs no further timer: one is set, or the next clock event will begin the schedule."""
