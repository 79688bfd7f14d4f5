"""The limits on size. Each is a sum over instruments that grows in proportion to an entry's notional.

That one form serves to cut an entry, to divide headroom among many, to scale weights, and to check resting entries
again. Working entries count as filled, at the last price or theirs if that is higher, and exits as not filled.

A limit's *usage* and *capacity* are in its own unit, such as notional, margin or quantity.
"""

from collections.abc import Callable, Container, Iterator
from decimal import Decimal

from msgspec import Struct

from quorum.agents import valuation
from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.ledger.money import ONE, ZERO, exact, figure
from quorum.ledger.rates import converted
from quorum.schemas.book.book import Instrument

Weight = Callable[[Instrument], Decimal]
"""Returns how much of a limit one unit of an instrument's notional uses."""


class Exposure(Struct, gc=False):
    """The largest long and short position in an instrument if its working entries fill."""

    instrument: InstrumentState
    price: Decimal
    """The last price."""
    unit_value: Decimal
    """The notional of one unit in the book's currency, at the last price or at a higher one that an entry waits for."""
    long_quantity: Decimal
    short_quantity: Decimal

    @property
    def larger_side(self) -> int:
        """1 if the largest long position exceeds the largest short one, and otherwise -1."""
        return 1 if self.long_quantity > self.short_quantity else -1

    def notional_on(self, side: int) -> Decimal:
        """Return the long (`side` 1) or short (-1) notional, including working entries, in the book's currency."""
        return (self.long_quantity if side > 0 else self.short_quantity) * self.unit_value


def exposure_of(desk: Desk, instrument: InstrumentState, entry_price: Decimal = ZERO) -> Exposure:
    """Return an instrument's position plus its working entries, for the risk limits.

    It is valued at the highest of the last price, the entries' prices, and the `entry_price` of a proposed one.
    """
    position = instrument.position.quantity
    long_quantity = max(ZERO, position)
    short_quantity = ZERO if position > ZERO else -position
    highest_price = entry_price
    for order in instrument.orders.working.values():
        params = order.params
        if params.role != "entry":
            continue
        if params.side > 0:
            long_quantity += order.open_quantity
        else:
            short_quantity += order.open_quantity
        highest_price = max(highest_price, params.trigger or params.limit or ZERO)

    last_price = exact(instrument.market.price)
    unit_value = valuation.unit_value(desk, instrument, max(highest_price, abs(last_price)))
    return Exposure(instrument, last_price, unit_value, long_quantity, short_quantity)


class Limit:
    """A limit on the gross notional of all instruments, in percent of equity, and the base class of all others."""

    is_shared = True
    """Whether the limit adds up several instruments."""
    is_temporary = False
    """Whether the headroom comes back as orders fill, so that a rebalance enters the rest later."""
    depends_on_fill_price = True
    """Whether a higher price at the fill could break the limit."""

    def __init__(self, desk: Desk, name: str, value: Decimal) -> None:
        """`name` and `value` are those of the risk setting that this limit enforces."""
        self.desk = desk
        self.name = name
        self.value = value
        """The value of the limit's setting."""
        self.value_text = figure(value)

    def capacity(self, equity: Decimal) -> Decimal:
        """Return the total usage that this risk limit allows at the given equity."""
        return equity * self.value / 100

    def usage_per_notional(self, exposure: Exposure, side: int) -> Decimal:
        """Return how much of this risk limit one unit of long or short notional uses."""
        return ONE

    def usage(self, exposure: Exposure) -> Decimal:
        """Return how much of this risk limit an instrument's position and working entries use."""
        return self.usage_before_entry(exposure, exposure.larger_side)

    def usage_before_entry(self, exposure: Exposure, side: int) -> Decimal:
        """Return how much of this risk limit an instrument already uses on a new entry's side.

        An opposite position does not count, because it is closed first.
        """
        return self.usage_per_notional(exposure, side) * exposure.notional_on(side)

    def in_setting_unit(self, usage: Decimal, equity: Decimal) -> Decimal | None:
        """Convert this limit's usage to the unit of its setting, for the log; None if that is impossible."""
        return usage * 100 / equity if equity else None


class PositionLimit(Limit):
    """A risk limit on the notional of each single instrument."""

    is_shared = False


class WeightedLimit(Limit):
    """A risk limit on a weighted sum of notionals, such as the exposure of a group of instruments or their margin."""

    def __init__(self, desk: Desk, name: str, value: Decimal, weight: Weight) -> None:
        """`weight` returns how much of this risk limit one unit of an instrument's notional uses."""
        super().__init__(desk, name, value)
        self._weights = [weight(instrument.spec) for instrument in desk.instrument_list]

    def usage_per_notional(self, exposure: Exposure, side: int) -> Decimal:
        """Return the instrument's weight in this risk limit, which is the same for longs and shorts."""
        return self._weights[exposure.instrument.index]


class QuantityLimit(WeightedLimit):
    """A risk limit on the quantity of one symbol, summed over its listings."""

    depends_on_fill_price = False

    def capacity(self, equity: Decimal) -> Decimal:
        """Return the maximum quantity of the symbol, which does not depend on equity."""
        return self.value

    def usage_per_notional(self, exposure: Exposure, side: int) -> Decimal:
        """Return the quantity of this symbol that one unit of notional buys; 0 while it has no price."""
        if exposure.unit_value == 0:
            return exposure.unit_value
        return super().usage_per_notional(exposure, side) / exposure.unit_value

    def in_setting_unit(self, usage: Decimal, equity: Decimal) -> Decimal:
        """Return this limit's usage unchanged, because its setting is a quantity too."""
        return usage


class OrderSizeLimit(Limit):
    """A risk limit on the notional of a single order."""

    is_shared = False
    is_temporary = True

    def capacity(self, equity: Decimal) -> Decimal:
        """Return the maximum notional of one order, which does not depend on equity."""
        return self.value

    def usage_before_entry(self, exposure: Exposure, side: int) -> Decimal:
        """Return 0, because a limit on the size of one order ignores the position and other orders."""
        return ZERO

    def in_setting_unit(self, usage: Decimal, equity: Decimal) -> Decimal:
        """Return this limit's usage unchanged, because its setting is a notional too."""
        return usage


class NetExposureLimit(Limit):
    """A risk limit on the net long or the net short exposure.

    An opposite position offsets it only once filled, and not while it is being closed.
    """

    is_temporary = True

    def __init__(self, desk: Desk, name: str, value: Decimal, side: int) -> None:
        """`side` is 1 to limit the net long exposure, and -1 to limit the net short exposure."""
        super().__init__(desk, name, value)
        self._limited_side = side

    def usage_per_notional(self, exposure: Exposure, side: int) -> Decimal:
        """Return 1 for notional on the side whose net exposure is limited, and -1 for notional that offsets it."""
        return Decimal(side * self._limited_side)

    def usage(self, exposure: Exposure) -> Decimal:
        """Return an instrument's notional on the limited side, less that of a position which hedges it."""
        instrument = exposure.instrument

        # What the working exits will close is no longer a hedge.
        orders = instrument.orders.working.values()
        exit_quantity = sum((order.open_quantity for order in orders if order.params.role == "exit"), ZERO)
        hedge_quantity = max(instrument.position_on(-self._limited_side) - exit_quantity, ZERO)
        hedge_notional = hedge_quantity * valuation.unit_value(self.desk, instrument, abs(exposure.price))
        return exposure.notional_on(self._limited_side) - hedge_notional


class CashLimit(Limit):
    """A risk limit on the equity that is tied up in purchases, initial margin and fees.

    Its value is the percentage of equity that must stay free. A spot short ties up its notional.
    """

    def capacity(self, equity: Decimal) -> Decimal:
        """Return how much equity positions may tie up: all of it, less the percentage that must stay free."""
        return equity - super().capacity(equity)

    def usage_per_notional(self, exposure: Exposure, side: int) -> Decimal:
        """Return the equity that one unit of a new position's notional ties up: its initial margin and its fee."""
        instrument = exposure.instrument
        return _initial_margin_rate(instrument.spec) + valuation.fee_rate(self.desk.book, instrument, side)

    def usage(self, exposure: Exposure) -> Decimal:
        """Return the equity that an instrument's position and working entries tie up."""
        instrument = exposure.instrument
        side = exposure.larger_side

        # The margin of a cross position is a share of its value. That of any other is a share of its cost, and its
        # unrealized gain is tied up too: it counts as equity, but cannot be spent.
        value = valuation.position_value(self.desk, instrument)
        if _is_cross_margined(instrument.spec):
            margined_value = value
        else:
            margined_value = converted(instrument.position.cost, valuation.exchange_rate(self.desk, instrument))
        position_usage = value - margined_value + abs(margined_value) * _initial_margin_rate(instrument.spec)

        unfilled_notional = exposure.notional_on(side) - abs(instrument.position.quantity) * exposure.unit_value
        if unfilled_notional == 0:
            return position_usage + unfilled_notional  # adding this zero keeps its decimal places

        # Working entries will tie up their margin and their fees. A subclass adds its own share separately.
        margin_and_fees = unfilled_notional * CashLimit.usage_per_notional(self, exposure, side)
        entries_usage = margin_and_fees + self._min_fee(instrument)
        return position_usage + entries_usage

    def usage_before_entry(self, exposure: Exposure, side: int) -> Decimal:
        """Return the equity that an instrument ties up on a new entry's side, with the fees that the entry causes."""
        instrument = exposure.instrument
        min_fee = self._min_fee(instrument)

        # The new order may cost the venue's minimum fee, however small it is.
        if exposure.notional_on(side) != 0:
            return self.usage(exposure) + min_fee

        # A reversal frees what the old position ties up, but pays a fee to close it.
        closed_notional = abs(valuation.position_value(self.desk, instrument))
        if closed_notional == 0:
            return min_fee + closed_notional  # adding this zero keeps its decimal places
        closing_fee = closed_notional * valuation.fee_rate(self.desk.book, instrument, side) + min_fee
        return min_fee + closing_fee

    def in_setting_unit(self, usage: Decimal, equity: Decimal) -> Decimal | None:
        """Return the equity that stays free when `usage` is tied up, in percent; None if there is no equity."""
        return super().in_setting_unit(equity - usage, equity)

    def _min_fee(self, instrument: InstrumentState) -> Decimal:
        """Return the venue's minimum fee for an order, in the book's currency."""
        return self.desk.book.venue.at(instrument.name).min_fee * valuation.exchange_rate(self.desk, instrument)


class LiquidationLimit(CashLimit):
    """A risk limit that keeps enough equity for cross-margined positions to survive an adverse move of `value` %."""

    def capacity(self, equity: Decimal) -> Decimal:
        """Return the whole equity, since all of it stands between cross-margined positions and their liquidation."""
        return equity

    def usage_per_notional(self, exposure: Exposure, side: int) -> Decimal:
        """Return the equity that one unit of notional needs: margin, fee, and a reserve for an adverse move."""
        return super().usage_per_notional(exposure, side) + self._reserve_rate(exposure.instrument.spec, side)

    def usage(self, exposure: Exposure) -> Decimal:
        """Return the equity that an instrument ties up, plus the reserve that lets it survive an adverse move."""
        side = exposure.larger_side
        return super().usage(exposure) + exposure.notional_on(side) * self._reserve_rate(exposure.instrument.spec, side)

    def in_setting_unit(self, usage: Decimal, equity: Decimal) -> None:
        """Return None, because the equity that is tied up cannot be shown as a distance to liquidation."""
        return

    def _reserve_rate(self, spec: Instrument, side: int) -> Decimal:
        """Return the equity that a position needs beyond its initial margin, per unit of notional.

        With that reserve it is not liquidated if the price moves against it by this limit's percentage.
        """
        if not _is_cross_margined(spec):
            return ZERO

        # Equity must cover the loss, and then the maintenance margin. That margin follows the price, so the move
        # lowers it for a long and raises it for a short.
        maintenance_rate = _maintenance_margin_rate(spec)
        adverse_move_pct = self.value
        cost_of_move = (1 - side * maintenance_rate) * adverse_move_pct / 100
        return maintenance_rate - _initial_margin_rate(spec) + cost_of_move


def _is_cross_margined(spec: Instrument) -> bool:
    """Return whether an instrument is a derivative whose positions are backed by the whole account's equity."""
    return spec.kind != "spot" and spec.margin_mode == "cross"


def _initial_margin_rate(spec: Instrument) -> Decimal:
    """Return the share of its notional that a new position needs as margin; 1 without leverage."""
    return ONE / spec.leverage


def _maintenance_margin_rate(spec: Instrument) -> Decimal:
    """Return the share of its notional that a position must keep as margin, or else be liquidated."""
    return exact(spec.maintenance_margin_pct) / 100


def _for_derivatives(weight: Weight) -> Weight:
    """Return this weight for futures and perpetuals, and 0 for spot instruments."""
    return lambda spec: ZERO if spec.kind == "spot" else weight(spec)


def _membership_in(names: Container[str]) -> Weight:
    """Return a weight of 1 for the instruments with these names, and 0 for all others."""
    return lambda spec: Decimal(spec.is_among(names))


def limits_of(desk: Desk) -> list[Limit]:
    """Return the book's enabled limits on position size and exposure, in the order in which they are applied."""
    return desk.cached(_build_limits)


def _build_limits(desk: Desk) -> list[Limit]:
    """Build a limit for each risk setting that is on. To add a limit on size, add its line here."""
    settings = desk.decimal_limits  # the numeric limits that are set, as decimals
    limits: list[Limit] = []

    # Positions and exposure
    for symbol, max_quantity in desk.limits.max_quantity.items():
        limits.append(QuantityLimit(desk, "max_quantity", max_quantity, _membership_in([symbol])))
    if "max_position_pct" in settings:
        limits.append(PositionLimit(desk, "max_position_pct", settings["max_position_pct"]))
    if "max_exposure_pct" in settings:
        limits.append(Limit(desk, "max_exposure_pct", settings["max_exposure_pct"]))
    if "max_net_exposure_pct" in settings:
        limits += [
            NetExposureLimit(desk, "max_net_exposure_pct", settings["max_net_exposure_pct"], side) for side in (1, -1)
        ]
    for label, group in desk.limits.groups.items():
        weight = _membership_in(group.instruments)
        limits.append(WeightedLimit(desk, f"groups.{label}", exact(group.max_exposure_pct), weight))

    limits += _build_margin_limits(desk)
    if "max_order_notional" in settings:
        limits.append(OrderSizeLimit(desk, "max_order_notional", settings["max_order_notional"]))
    return limits


def _build_margin_limits(desk: Desk) -> Iterator[Limit]:
    """Yield a limit for each setting on cash and margin that is on."""
    settings = desk.decimal_limits  # the numeric limits that are set, as decimals
    if "min_cash_pct" in settings:
        yield CashLimit(desk, "min_cash_pct", settings["min_cash_pct"])
    elif desk.book.has_derivatives:  # even without a setting, their initial margin must not exceed the equity
        yield CashLimit(desk, "leverage", ZERO)

    margin_rates = {
        "max_initial_margin_pct": _initial_margin_rate,
        "max_maintenance_margin_pct": _maintenance_margin_rate,
    }
    for name, margin_rate in margin_rates.items():
        if name in settings:
            yield WeightedLimit(desk, name, settings[name], _for_derivatives(margin_rate))
    if "min_liquidation_distance_pct" in settings and desk.book.has_derivatives:
        yield LiquidationLimit(desk, "min_liquidation_distance_pct", settings["min_liquidation_distance_pct"])


def withdrawable(desk: Desk) -> Decimal:
    """Return how much cash can be withdrawn from the book, leaving the initial margin and meeting its margin limits."""
    equity = valuation.equity(desk)
    exposures = [exposure_of(desk, desk.instruments[name]) for name in desk.active_instruments]

    # Without derivatives there is no margin to leave. Cash from short sales is not equity, so it stays.
    if all(exposure.instrument.spec.kind == "spot" for exposure in exposures):
        return min(valuation.cash(desk), equity)

    margin_limits = [
        limit for limit in limits_of(desk) if isinstance(limit, LiquidationLimit) or limit.name.endswith("margin_pct")
    ]
    leverage_limit = CashLimit(desk, "leverage", ZERO)

    # Each limit allows some usage per unit of equity, so the present usage requires a minimum of equity.
    required_equity = ZERO
    for limit in leverage_limit, *margin_limits:
        usage = sum((limit.usage(exposure) for exposure in exposures), ZERO)
        required_equity = max(required_equity, usage / limit.capacity(equity=ONE))
    return equity - required_equity
