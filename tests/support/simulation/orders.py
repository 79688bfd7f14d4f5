"""The history of each order in a log: its approval, fills, cancel and end."""

from dataclasses import dataclass, field
from decimal import Decimal

from quorum.ledger.money import FINEST_TICK, UNLIMITED
from quorum.schemas.book.book import Instrument
from quorum.schemas.events.decisions import TradeApproved
from quorum.schemas.events.execution import OrderCanceled, OrderExpired, OrderFilled, OrderRejected, OrderRequested
from tests.support.simulation.accounts import ZERO

End = OrderCanceled | OrderExpired | OrderRejected


@dataclass(eq=False)
class Decision:
    """An approval, with the equity, prices and limits known at that time."""

    approval: TradeApproved
    equity: Decimal
    prices: dict[str, Decimal]
    limits: dict[str, Decimal | None]

    def most(self, limit: str) -> Decimal:
        """Return the amount of money for a limit in percent of equity."""
        return UNLIMITED if (pct := self.limits[limit]) is None else self.equity * pct / 100


@dataclass
class Order:
    """An order, from its request to its end."""

    request: OrderRequested
    decision: Decision | None
    held: Decimal
    """Position known at the request."""
    active_at: int
    """Time at which the order reaches the venue, in ns."""
    exits: list[Order]
    """Exits that were working at the request, or were requested with it."""
    fills: list[OrderFilled] = field(default_factory=list)
    filled: Decimal = ZERO
    covered: Decimal = ZERO
    """The part of `filled` that has closed a position on the other side, and so has opened nothing."""
    end: End | None = None
    cancel_at: int | None = None
    """Time at which the first cancel request was observed, in ns."""
    rungs: list[Order] = field(default_factory=list)
    """Entries on its side that have worked at the same time."""
    widest: Decimal | None = None
    """For an entry: the widest stop that risk has approved since its request, times `sign`; -Infinity for none."""
    may_short: bool = True
    """Whether the instrument was shortable at the request."""

    @property
    def sign(self) -> int:
        """1 for a buy order, -1 for a sell order."""
        return 1 if self.request.side == "buy" else -1

    @property
    def left(self) -> Decimal:
        """Quantity that may still fill, as far as the book knows."""
        return ZERO if self.end else max(self.request.quantity - self.filled, ZERO)

    @property
    def is_closing(self) -> bool:
        """Whether it is an exit, or a stop that has begun to fill and so goes on at the market."""
        return self.request.role == "exit" or (self.request.role == "stop" and bool(self.fills))

    @property
    def aim(self) -> Decimal:
        """Approved position on the order's side: the position held, less exits, plus the order and its rungs."""
        held = self.held
        for order in (each for each in self.exits if each.request.order_type == "market"):
            closed = min(order.request.quantity, abs(held)) if held * order.sign < 0 else ZERO
            held += order.sign * closed
        if self.request.is_stop_entry and held * self.sign < 0:  # it waits behind the position's stop
            held = ZERO
        return held * self.sign + sum(order.request.quantity for order in (self, *self.rungs))

    def trigger(self, entry: Order, instrument: Instrument) -> Decimal:
        """Return the trigger of a stop whose entry has filled."""
        request = self.request
        first = entry.fills[0]
        tick = instrument.at(first.occurred_at).tick_size or FINEST_TICK
        distance = (
            request.trigger_distance or max(round(first.price * (request.trigger_pct or 0) / 100 / tick), 1) * tick
        )
        return request.trigger_price or first.price + self.sign * distance
