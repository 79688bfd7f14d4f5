"""What one replay ordered and earned, and the orders in which two replays differ.

An order is worth the cash that it moved plus the quantity that it traded, at the session's last price. The worth of all
orders and payments is the profit, so their differences add up to the difference between two replays.
"""

from collections.abc import Iterable, Iterator, Mapping
from decimal import Decimal

import msgspec

from quorum.agents import valuation
from quorum.agents.desk import Desk
from quorum.ledger.money import ZERO, exact, plain
from quorum.research.gap.session import ORDER_KIND, Counterparts
from quorum.schemas.base import Event
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.execution import Booking, FundingPaid, OrderFilled, OrderRequested, forced_by
from quorum.schemas.events.lifecycle import BookChangeRefused
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.targets import StrategyFailed


class CombinedFills(msgspec.Struct):
    """The combined fills of one order, or an instrument's payments of one kind, such as funding."""

    order: str
    """The order's id in its replay, or empty."""
    at: int
    instrument: str
    what: str
    quantity: Decimal = ZERO
    """Negative if sold."""
    price: float | None = None
    """Average price."""
    notional: Decimal = ZERO
    """Negative if sold."""
    cost: Decimal = ZERO
    """Fees or funding paid."""


class Changed(msgspec.Struct, frozen=True):
    """One order as it traded in two consecutive replays. Either version is null if that replay did not trade it."""

    at: int
    instrument: str
    what: str
    amount: Decimal
    before: CombinedFills | None = None
    after: CombinedFills | None = None


class ReplayAccount:
    """The orders, payments and profit of one replay, in a comparison of live trading with its backtest."""

    def __init__(self) -> None:
        """Start empty."""
        self.orders: dict[str, OrderRequested] = {}
        self.traded: dict[str, CombinedFills] = {}
        self.positions: dict[str, PositionChanged] = {}
        self.refused: set[str] = set()
        """Ids of the commands that had no effect."""
        self.has_rule_failed = False
        self.units: dict[str, Decimal] = {}
        """Last value of one unit, by instrument."""
        self.profit = ZERO
        """Equity less the money paid in."""

    def note(self, events: Iterable[Event]) -> None:
        """Record the orders, positions, strategy failures and refused commands among a replay's events."""
        for event in events:
            if isinstance(event, OrderRequested):
                self.orders[event.id] = event
            elif isinstance(event, PositionChanged):
                self.positions[event.instrument] = event
            elif isinstance(event, StrategyFailed):
                self.has_rule_failed = True
            elif isinstance(event, BookChangeRefused):
                self.refused.add(event.cause)
            elif isinstance(event, AlertRaised) and event.refuses:
                self.refused.add(event.refuses)

    def book(self, entry: Event, emitted: list[Event], desk: Desk) -> None:
        """Add a fill, payment or corporate action to the totals of its order or instrument, if the desk applied it.

        `emitted` are the events that the desk produced from `entry`. Other inputs are ignored.
        """
        for action in (each for each in emitted if isinstance(each, CorporateActionApplied) and each.held):
            traded = CombinedFills("", entry.occurred_at, entry.key, action.action)
            traded = self.traded.setdefault(f"{entry.key} {action.action}", traded)
            traded.quantity += action.quantity - action.held
            traded.cost -= action.cash
        if not isinstance(entry, Booking) or not any(isinstance(each, PositionChanged) for each in emitted):
            return
        traded = self._traded(entry)
        if isinstance(entry, FundingPaid):
            traded.cost += entry.amount
            return
        quantity = entry.quantity
        multiplier = desk.instruments[entry.key].spec.multiplier
        if isinstance(entry, OrderFilled):
            quantity = quantity if entry.side == "buy" else -quantity
            traded.cost += entry.fee
        traded.quantity += quantity
        traded.notional += quantity * entry.price * multiplier
        traded.price = float(traded.notional / traded.quantity / multiplier) if traded.quantity else None

    def _traded(self, entry: Booking) -> CombinedFills:
        if not isinstance(entry, OrderFilled):
            what = entry.reason or "funding" if isinstance(entry, FundingPaid) else f"{entry.reason} in coins"
        elif order := self.orders.get(entry.order):
            traded = CombinedFills(order.id, entry.occurred_at, entry.key, f"{order.side} {order.purpose}")
            return self.traded.setdefault(order.id, traded)
        else:
            what = f"{entry.side} {forced_by(entry.order) or 'outside the book'}"
        return self.traded.setdefault(f"{entry.key} {what}", CombinedFills("", entry.occurred_at, entry.key, what))

    def mark(self, desk: Desk) -> None:
        """Record a desk's last prices and its profit."""
        self.units |= {
            each.name: valuation.unit_value(desk, each, exact(each.market.price)) for each in desk.instrument_list
        }
        self.profit = plain(valuation.equity(desk) - desk.book.cash)

    def filled(self) -> int:
        """Return the number of orders with a fill."""
        return len(self.traded.keys() & self.orders.keys())

    def revalued(self, instrument: str, unit: Decimal) -> Decimal:
        """Return how much higher the open position's value is at this replay's last price than at `unit` per unit."""
        position = self.positions.get(instrument)
        return position.quantity * (self.units[instrument] - unit) if position else ZERO


def changes(
    before: ReplayAccount, after: ReplayAccount, units: Mapping[str, Decimal], within_ns: int, end: int
) -> list[Changed]:
    """Return the orders and payments that contribute differently to the profit of two replays, in order of time.

    An order contributes its cash flow plus the quantity that it traded, valued at `units`, the final value of one unit
    of each instrument. Orders are paired by id, or else if they are alike and at most `within_ns` apart. A difference
    in the last price of an open position is listed too, at the time `end`.
    """

    def worth(traded: CombinedFills | None) -> Decimal:
        return traded.quantity * units[traded.instrument] - traded.notional - traded.cost if traded else ZERO

    found = [
        Changed(traded.at, traded.instrument, traded.what, plain(worth(new) - worth(old)), old, new)
        for old, new in _pairs(before, after, within_ns)
        if (traded := new or old)
    ]
    for name, unit in units.items():
        amount = plain(after.revalued(name, unit) - before.revalued(name, unit))
        found.append(Changed(end, name, "last price of the open position", amount))
    return sorted((each for each in found if each.amount), key=lambda each: each.at)


def _pairs(
    before: ReplayAccount, after: ReplayAccount, within_ns: int
) -> Iterator[tuple[CombinedFills | None, CombinedFills | None]]:
    left = dict(before.traded)
    others = Counterparts((order for order in before.orders.values() if order.id in left), *ORDER_KIND)
    for name, traded in sorted(after.traded.items(), key=lambda item: item[0] not in left):  # equal ids first
        if not traded.order:
            yield left.pop(name, None), traded
        else:
            twin = others.take(after.orders[name], within_ns)
            yield left.pop(twin.id) if twin else None, traded
    for traded in left.values():
        yield traded, None
