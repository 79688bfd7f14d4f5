"""The book's cash and totals. Arithmetic on these decimals needs `money.CONTEXT`, which `step` provides."""

from decimal import Decimal

from msgspec import Struct, field

from quorum.agents.state.seen import SeenFills
from quorum.ledger.money import ZERO, add, divide, magnitude, subtract
from quorum.ledger.rates import converted


class Balance(Struct, frozen=True, gc=False):
    """The book's cash and realized PnL in one foreign currency. It starts at 0, and keeps what is not converted."""

    cash: Decimal = ZERO
    earned: Decimal = ZERO
    """Realized PnL less fees that stayed in this currency."""
    booked: Decimal = ZERO
    """The same in the book's currency, each amount at the rate of its time."""


class Purchase(Struct, frozen=True, gc=False):
    """What an open position in a foreign currency has cost, in that currency and in the book's own."""

    cost: Decimal = ZERO
    """In the quote currency."""
    paid: Decimal = ZERO
    """In the book's currency."""

    def resized(self, cost: Decimal, rate: Decimal) -> tuple[Purchase, Decimal]:
        """Return the `Purchase` after its foreign cost changes to `cost`, and the exchange-rate gain that is realized.

        `rate` is the current exchange rate. The gain is in the book's currency, and is 0 unless the position shrinks.
        """
        exchanged = converted(subtract(cost, self.cost), rate)
        if magnitude(cost) >= magnitude(self.cost):
            return Purchase(cost, add(self.paid, exchanged)), ZERO
        # What remains keeps its average rate. The gain is the part sold at today's rate, less what it had cost.
        paid = converted(cost, divide(self.paid, self.cost))
        return Purchase(cost, paid), subtract(subtract(paid, self.paid), exchanged)


class Accounts(Struct):
    """The book's cash and totals, in its own currency."""

    cash: Decimal
    realised: Decimal = ZERO
    fees: Decimal = ZERO
    balances: dict[str, Balance] = {}
    """By foreign currency."""
    purchases: dict[str, Purchase] = {}
    """By instrument, for the foreign positions that were bought with exchanged cash."""
    fills: SeenFills = field(default_factory=SeenFills)
    payments: SeenFills = field(default_factory=SeenFills)
    checksums: dict[str, int] = {}
    """By id, the contents of an outside executor's newest fills and payments. The sequencer forgets them sooner."""
    mark_at: int = 0
    """Earliest time of the next equity mark; 0 before the first clock event."""
    wants_mark: bool = True
    """Whether a timer is set for that mark."""
