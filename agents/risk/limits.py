"""The limits on size. Each is a sum over instruments that grows in proportion to an entry's notional.

That one form serves to cut an entry, to share headroom among many, to scale weights, and to check resting entries
again. Working entries count as filled, at the last price or their own if that is higher, and exits as not filled.
"""

from collections.abc import Callable, Container, Iterator
from decimal import Decimal

from msgspec import Struct

from quorum.agents import valuation
from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.ledger.money import ONE, ZERO, exact, figure
from quorum.ledger.rates import converted


class Exposure(Struct, gc=False):
    """The largest long and short position in an instrument if its open entries fill.

    Amounts are in the book's currency.
    """

    instrument: InstrumentState
    price: Decimal
    unit: Decimal
    """Notional of one unit, at the last price or at a higher one that an entry waits for."""
    long: Decimal
    """The quantity if every entry on that side fills. `short` is that of the other side."""
    short: Decimal

    @property
    def larger_side(self) -> int:
        """1 if the largest long position exceeds the largest short one, and otherwise -1."""
        return 1 if self.long > self.short else -1

    def on(self, side: int) -> Decimal:
        """Return the long (`side` 1) or short (-1) notional, including open entry orders, in the book's currency."""
        return (self.long if side > 0 else self.short) * self.unit


def exposure_of(desk: Desk, instrument: InstrumentState, highest: Decimal = ZERO) -> Exposure:
    """Return an instrument's position plus its open entries, for the risk limits.

    `highest` is a proposed entry's price.
    """
    position = instrument.position.quantity
    long = max(ZERO, position)
    short = ZERO if position > ZERO else -position
    for order in instrument.orders.working.values():
        params = order.params
        if params.role != "entry":
            continue
        if params.side > 0:
            long += order.open_quantity
        else:
            short += order.open_quantity
        highest = max(highest, params.trigger or params.limit or ZERO)

    price = exact(instrument.market.price)
    return Exposure(instrument, price, valuation.unit_value(desk, instrument, max(highest, abs(price))), long, short)


class Limit:
    """A limit on the gross notional of all instruments, in percent of equity.

    It is the base class of all limits on size.
    """

    is_shared = True
    """Whether it adds up several instruments."""
    is_temporary = False
    """Whether the headroom comes back as orders fill, so that a rebalance enters the rest later."""
    bounds_fill = True
    """Whether a higher price at the fill could break it."""

    def __init__(self, desk: Desk, name: str, value: Decimal) -> None:
        self.desk = desk
        self.name = name
        self.value = value
        self.text = figure(value)

    def most(self, equity: Decimal) -> Decimal:
        """Return the total usage that this risk limit allows at the given equity."""
        return equity * self.value / 100

    def rate(self, exposure: Exposure, side: int) -> Decimal:
        """Return how much of this risk limit one unit of long or short notional uses."""
        return ONE

    def uses(self, exposure: Exposure) -> Decimal:
        """Return how much of this risk limit an instrument's position and open entries use."""
        return self.uses_towards(exposure, exposure.larger_side)

    def uses_towards(self, exposure: Exposure, side: int) -> Decimal:
        """Return how much of this risk limit an instrument already uses in a new entry's direction.

        An opposite position does not count, because it is closed first.
        """
        return self.rate(exposure, side) * exposure.on(side)

    def shown(self, total: Decimal, equity: Decimal) -> Decimal | None:
        """Convert this limit's usage to the unit of its setting, for the log; None if that is impossible."""
        return total * 100 / equity if equity else None


class PositionLimit(Limit):
    """A risk limit on the notional of each single instrument."""

    is_shared = False


class Weighted(Limit):
    """A risk limit on a weighted sum of notionals, such as the exposure of a group of instruments or their margin."""

    def __init__(self, desk: Desk, name: str, value: Decimal, weight: Callable[[InstrumentState], Decimal]) -> None:
        super().__init__(desk, name, value)
        self._rates = [weight(each) for each in desk.instrument_list]

    def rate(self, exposure: Exposure, side: int) -> Decimal:
        return self._rates[exposure.instrument.index]


class Quantity(Weighted):
    """A risk limit on the quantity held of one symbol, summed over the venues at which it is listed."""

    bounds_fill = False

    def most(self, equity: Decimal) -> Decimal:
        return self.value

    def rate(self, exposure: Exposure, side: int) -> Decimal:
        # One unit of notional is 1 / `unit` of quantity. Without a price, the rate is 0.
        return exposure.unit and super().rate(exposure, side) / exposure.unit

    def shown(self, total: Decimal, equity: Decimal) -> Decimal:
        return total


class OrderSize(Limit):
    """A risk limit on the notional of a single order."""

    is_shared = False
    is_temporary = True

    def most(self, equity: Decimal) -> Decimal:
        return self.value

    def uses_towards(self, exposure: Exposure, side: int) -> Decimal:
        return ZERO

    def shown(self, total: Decimal, equity: Decimal) -> Decimal:
        return total


class Net(Limit):
    """A risk limit on net exposure.

    An opposite position offsets it only once filled, and not while it is being closed.
    """

    is_temporary = True

    def __init__(self, desk: Desk, name: str, value: Decimal, side: int) -> None:
        super().__init__(desk, name, value)
        self._side = side

    def rate(self, exposure: Exposure, side: int) -> Decimal:
        return Decimal(side * self._side)

    def uses(self, exposure: Exposure) -> Decimal:
        instrument = exposure.instrument

        # The hedge is the opposite position, less what its working exits will close.
        exits = (x.open_quantity for x in instrument.orders.working.values() if x.params.role == "exit")
        hedge = max(instrument.position_on(-self._side) - sum(exits, ZERO), ZERO)
        return exposure.on(self._side) - hedge * valuation.unit_value(self.desk, instrument, abs(exposure.price))


class Cash(Limit):
    """A risk limit on the equity that is tied up in purchases, initial margin and fees.

    A spot short ties up its notional.
    """

    def most(self, equity: Decimal) -> Decimal:
        return equity - super().most(equity)

    def rate(self, exposure: Exposure, side: int) -> Decimal:
        return _initial(exposure.instrument) + valuation.fee_rate(self.desk, exposure.instrument, side)

    def uses(self, exposure: Exposure) -> Decimal:
        instrument = exposure.instrument
        side = exposure.larger_side

        # The margin of a cross position follows its value. Any other position ties up a share of its cost, and its
        # unrealized gain, which is part of equity but cannot be spent.
        value = valuation.position_value(self.desk, instrument)
        base = (
            value
            if _is_cross(instrument)
            else converted(instrument.position.cost, valuation.exchange_rate(self.desk, instrument))
        )
        position = value - base + abs(base) * _initial(instrument)

        # Working entries will tie up their margin and their fees, too.
        unfilled = exposure.on(side) - abs(instrument.position.quantity) * exposure.unit
        entries = unfilled and unfilled * Cash.rate(self, exposure, side) + self._min_fee(instrument)
        return position + entries

    def uses_towards(self, exposure: Exposure, side: int) -> Decimal:
        instrument = exposure.instrument
        min_fee = self._min_fee(instrument)

        # The new order may cost the venue's minimum fee, however small it is.
        if exposure.on(side):
            return self.uses(exposure) + min_fee

        # A reversal frees what the old position ties up, but pays a fee to close it.
        closed = abs(valuation.position_value(self.desk, instrument))
        closing_fee = closed and closed * valuation.fee_rate(self.desk, instrument, side) + min_fee
        return min_fee + closing_fee

    def shown(self, total: Decimal, equity: Decimal) -> Decimal | None:
        return super().shown(equity - total, equity)

    def _min_fee(self, instrument: InstrumentState) -> Decimal:
        return self.desk.book.venue.at(instrument.name).min_fee * valuation.exchange_rate(self.desk, instrument)


class Liquidation(Cash):
    """A risk limit that keeps enough equity for cross-margined positions to survive an adverse move of a
    given percent.
    """

    def most(self, equity: Decimal) -> Decimal:
        return equity

    def rate(self, exposure: Exposure, side: int) -> Decimal:
        return super().rate(exposure, side) + self._extra(exposure.instrument, side)

    def uses(self, exposure: Exposure) -> Decimal:
        side = exposure.larger_side
        return super().uses(exposure) + exposure.on(side) * self._extra(exposure.instrument, side)

    def shown(self, total: Decimal, equity: Decimal) -> None:
        return None

    def _extra(self, instrument: InstrumentState, side: int) -> Decimal:
        """Return the loss in the move plus the maintenance margin after it, less the initial margin, per notional."""
        margin = _maintenance(instrument)
        return margin - _initial(instrument) + (1 - side * margin) * self.value / 100 if _is_cross(instrument) else ZERO


def _is_cross(instrument: InstrumentState) -> bool:
    return instrument.spec.kind != "spot" and instrument.spec.margin_mode == "cross"


def _initial(instrument: InstrumentState) -> Decimal:
    return ONE / instrument.spec.leverage


def _maintenance(instrument: InstrumentState) -> Decimal:
    return exact(instrument.spec.maintenance_margin_pct) / 100


def _of_contracts(rate: Callable[[InstrumentState], Decimal]) -> Callable[[InstrumentState], Decimal]:
    return lambda instrument: ZERO if instrument.spec.kind == "spot" else rate(instrument)


def _among(names: Container[str]) -> Callable[[InstrumentState], Decimal]:
    return lambda instrument: Decimal(instrument.spec.is_among(names))


def limits_of(desk: Desk) -> list[Limit]:
    """Return the book's enabled limits on position size and exposure, in the order in which they are applied."""
    return desk.derived(_limits)


def _limits(desk: Desk) -> list[Limit]:
    """Build a limit for each setting that is on. To add a limit on size, add its line here."""
    values = desk.exact
    limits: list[Limit] = []

    # Positions and exposure
    for symbol, most in desk.limits.max_quantity.items():
        limits.append(Quantity(desk, "max_quantity", most, _among([symbol])))
    if "max_position_pct" in values:
        limits.append(PositionLimit(desk, "max_position_pct", values["max_position_pct"]))
    if "max_exposure_pct" in values:
        limits.append(Limit(desk, "max_exposure_pct", values["max_exposure_pct"]))
    if "max_net_exposure_pct" in values:
        limits += [Net(desk, "max_net_exposure_pct", values["max_net_exposure_pct"], side) for side in (1, -1)]
    for label, group in desk.limits.groups.items():
        limits.append(Weighted(desk, f"groups.{label}", exact(group.max_exposure_pct), _among(group.instruments)))

    limits += _limits_on_margin(desk)
    if "max_order_notional" in values:
        limits.append(OrderSize(desk, "max_order_notional", values["max_order_notional"]))
    return limits


def _limits_on_margin(desk: Desk) -> Iterator[Limit]:
    """Yield the limits on cash and margin. A book with derivatives is always bound by their leverage."""
    values = desk.exact
    if "min_cash_pct" in values:
        yield Cash(desk, "min_cash_pct", values["min_cash_pct"])
    elif desk.book.has_derivatives:
        yield Cash(desk, "leverage", ZERO)
    for name, rate in ("max_initial_margin_pct", _initial), ("max_maintenance_margin_pct", _maintenance):
        if name in values:
            yield Weighted(desk, name, values[name], _of_contracts(rate))
    if "min_liquidation_distance_pct" in values and desk.book.has_derivatives:
        yield Liquidation(desk, "min_liquidation_distance_pct", values["min_liquidation_distance_pct"])


def withdrawable(desk: Desk) -> Decimal:
    """Return how much cash can be withdrawn from the book, leaving the initial margin and meeting its margin limits."""
    equity = valuation.equity(desk)
    exposures = [exposure_of(desk, desk.instruments[name]) for name in desk.active]

    # Without derivatives there is no margin to leave. Cash from short sales is not equity, so it stays.
    if all(each.instrument.spec.kind == "spot" for each in exposures):
        return min(valuation.cash(desk), equity)

    # Each limit allows some usage per unit of equity, so the present usage needs a least equity.
    on_margin = [x for x in limits_of(desk) if isinstance(x, Liquidation) or x.name.endswith("margin_pct")]
    needed = ZERO
    for limit in Cash(desk, "leverage", ZERO), *on_margin:
        used = sum((limit.uses(each) for each in exposures), ZERO)
        needed = max(needed, used / limit.most(ONE))
    return equity - needed
