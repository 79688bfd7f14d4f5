"""The pass-or-fail checks on an entry, which a smaller size could not satisfy. docs/risk.md explains each."""

from collections.abc import Callable
from decimal import Decimal
from functools import partial
from typing import NamedTuple, cast

from msgspec.structs import asdict

from quorum.agents.breakers.losses import loss_pct_of
from quorum.agents.desk import Desk
from quorum.agents.goals.levels import price_of
from quorum.agents.instrument import InstrumentState
from quorum.agents.intents import OrderIntent
from quorum.agents.policy.rejections import Reason, Rejection
from quorum.agents.risk import slots
from quorum.agents.state.orders import OrderParams
from quorum.ledger import margin
from quorum.ledger.money import FINEST_TICK, ZERO, exact, figure, level_on_tick, moved_by_bps, price_step
from quorum.ledger.rates import MAX_RATE_AGE_NS
from quorum.market.bars import LATE_BAR_S
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, venue_of
from quorum.schemas.book.risk import USUAL_PRICE_AGE_S
from quorum.schemas.events.decisions import Checked

Reading = tuple[bool, object, object]
"""Whether a check has passed, its limit, and what it has measured. A check with nothing to log returns None."""
FAILED: Reading = False, "", ""


class PreTradeCheck(NamedTuple):
    """A pass-or-fail check on an entry."""

    reason: Reason
    """The reason that its rejections give."""
    limit: str
    """The name of its limit. If that is a setting, an empty value turns the check off."""
    measure: Callable[[Desk, InstrumentState, OrderIntent], Reading | None]


def halted(desk: Desk, instrument: InstrumentState) -> Rejection | None:
    """Return a denial if a pause, a circuit breaker or the calendar currently forbids entries in an instrument."""
    if not (name := desk.restriction_on(instrument, "stop", "close")):
        return None
    own = (desk.breakers.restrictions | instrument.restrictions).get(name)

    # A name that is not found here is that of a breaker at another venue of a routed symbol.
    is_breaker = own is None or own.source == "breaker"
    return Rejection("breaker", name) if is_breaker else Rejection(cast("Reason", name))


def apply(
    table: list[PreTradeCheck], desk: Desk, instrument: InstrumentState, entry: OrderIntent, passed: list[Checked]
) -> Rejection | None:
    """Run pre-trade checks in order, and return a denial for the first that fails. Add the others to `passed`."""
    for check in table:
        reading = check.measure(desk, instrument, entry)
        if reading is None:
            continue
        is_passed, limit_value, value = reading
        if not is_passed:
            return Rejection(check.reason, check.limit, str(limit_value), str(value))
        passed.append(Checked(limit=check.limit, limit_value=str(limit_value), value=str(value)))
    return None


def failures(desk: Desk, instrument: InstrumentState, entry: OrderIntent, rejection: Rejection) -> tuple[Checked, ...]:
    """Return the check that rejected an entry (`denial`), followed by all other pre-trade checks that it would fail."""
    rejections = [rejection]
    if instrument.market.price > 0.0 and entry.leg.price > ZERO:  # the checks need prices
        for check in desk.derived(single_checks) + desk.derived(count_checks):
            other = apply([check], desk, instrument, entry, [])
            if other and other not in rejections:
                rejections.append(other)

    # A denial for too small a size has already listed the limits that are full.
    return rejection.checks + tuple(
        Checked(limit=each.limit, limit_value=each.limit_value, value=each.value, reason=each.reason)
        for each in rejections
        if not each.checks
    )


def _loss(name: str, desk: Desk, _: InstrumentState, __: OrderIntent) -> Reading:
    """Measure a loss. Whether it is too large is for its breaker to say, which sees every price."""
    opened = desk.breakers.restrictions.get(name)
    is_halted = opened is not None and opened.response in ("stop", "close")
    return not is_halted, f"{desk.book.breakers.limit(name):g}", f"{loss_pct_of(desk, name):.4f}"


def _restricted(desk: Desk, instrument: InstrumentState, _: OrderIntent) -> Reading | None:
    return FAILED if instrument.spec.is_among(desk.limits.restricted) else None


def _short_sale(_: Desk, instrument: InstrumentState, entry: OrderIntent) -> Reading | None:
    return FAILED if entry.params.side < 0 and not instrument.spec.shortable else None


def _hours(desk: Desk, instrument: InstrumentState, _: OrderIntent) -> Reading | None:
    hours = instrument.entry_hours
    if not hours or hours.is_open(desk.now):
        return None
    minutes = -((desk.now - hours.next_open(desk.now)) // NS_PER_MIN)  # rounded up
    return False, "", f"opens in {minutes} min"


def _tick(desk: Desk, instrument: InstrumentState, _: OrderIntent) -> Reading:
    least = instrument.spec.at(desk.now).tick_size or FINEST_TICK
    return instrument.market.price >= float(least), least, instrument.market.price


def _price_age(desk: Desk, instrument: InstrumentState, _: OrderIntent) -> Reading:
    """Check that the last price is recent enough, in seconds of trading time."""
    market = instrument.market
    clock = instrument.clock
    most_s = desk.limits.max_price_age_s

    # The limit allows for the wait between bars, but not for a bar that arrives late. That one gets `LATE_BAR_S`, and
    # whatever the book has added to the recommended limit for the sake of a delayed feed.
    if market.bar_delay:
        added_s = max(0, most_s - max(USUAL_PRICE_AGE_S, 2 * desk.bar_s))
        late_s = LATE_BAR_S + added_s
        if clock.age(market.priced_at, market.priced_at + market.bar_delay) > late_s * NS_PER_S:
            most_s = min(most_s, late_s)

    age_s = -(-clock.age(market.priced_at, desk.now) // NS_PER_S)  # rounded up
    return age_s <= most_s, most_s, age_s


def _exchange_rate(desk: Desk, instrument: InstrumentState, _: OrderIntent) -> Reading | None:
    oldest = desk.now - MAX_RATE_AGE_NS - desk.bar_s * NS_PER_S

    # The `legs` of a rate are the one or two currency pairs that convert to the book's currency.
    for index, _is_inverse in desk.rates.legs.get(desk.rates.currency(instrument.index), ()):
        if desk.instrument_list[index].market.priced_at < oldest:
            return False, "", desk.instrument_list[index].name
    return None


def _from_last(desk: Desk, instrument: InstrumentState, entry: OrderIntent) -> Reading:
    return _collar(desk, instrument, entry, exact(instrument.market.price), desk.exact["collar_last_bps"])


def _from_mid(desk: Desk, instrument: InstrumentState, entry: OrderIntent) -> Reading:
    return _collar(desk, instrument, entry, _mid(desk, instrument), desk.exact["collar_mid_bps"])


def _collar(
    desk: Desk, instrument: InstrumentState, entry: OrderIntent, reference: Decimal, most_bps: Decimal
) -> Reading:
    """Check that an order's price is within `most_bps` basis points of a reference price."""
    if not reference:
        return False, figure(most_bps), "no fresh quote"
    params = entry.params

    # A stop-limit entry is compared with its trigger, if the price has yet to reach that.
    if params.limit:
        reference = _when_traded(params, reference)

    # The order's price is its limit, else the quote that it would hit, else the last price.
    market_price = exact(instrument.market.price)
    if quote := _fresh_quote(desk, instrument):
        bid, ask = quote
        market_price = ask if params.side > 0 else bid
    price = params.limit or entry.limit or market_price

    bps = abs(price - reference) * 10_000 / reference
    return bps <= most_bps, figure(most_bps), figure(bps)


def _fresh_quote(desk: Desk, instrument: InstrumentState) -> list[Decimal]:
    """Return the last bid and ask, or an empty list if there are none or they are too old."""
    if instrument.market.quote is None:
        return []
    _, _, _, quoted_at, _, (bid, ask, *_), _ = instrument.market.quote
    is_fresh = instrument.clock.age(quoted_at, desk.now) <= desk.limits.max_price_age_s * NS_PER_S
    return [exact(bid), exact(ask)] if is_fresh else []


def _mid(desk: Desk, instrument: InstrumentState) -> Decimal:
    return sum(_fresh_quote(desk, instrument), ZERO) / 2


def _when_traded(params: OrderParams, reference: Decimal) -> Decimal:
    """Return a collar's reference as it will be when an entry trades. For a stop entry, that is its trigger."""
    if not params.trigger:
        return reference
    return max(reference, params.trigger) if params.side > 0 else min(reference, params.trigger)


def collar_price(desk: Desk, instrument: InstrumentState, params: OrderParams) -> Decimal | None:
    """Return the worst price that the price collars allow for an order; None without collars, or if the venue cannot
    apply them.
    """
    limits = desk.limits
    side = params.side
    if not (limits.collar_last_bps or limits.collar_mid_bps):
        return None
    account = desk.book.accounts.get(venue_of(instrument.name))
    if account and account.kind == "metatrader":  # it refuses a limit that would trade at once
        return None

    # Of two collars the narrower one counts, rounded to a tick inside it.
    collars = (exact(instrument.market.price), limits.collar_last_bps), (_mid(desk, instrument), limits.collar_mid_bps)
    edges = [moved_by_bps(_when_traded(params, reference), side * bps) for reference, bps in collars if bps]
    nearest = min(edges) if side > 0 else max(edges)
    return level_on_tick(nearest, instrument.spec.at(desk.now).tick_size, -side)


def _stop(_: Desk, __: InstrumentState, entry: OrderIntent) -> Reading | None:
    """Refuse an entry whose price is already at or beyond its stop."""
    stop = entry.stop and entry.stop.price
    price = entry.limit or entry.leg.price
    return (False, stop, price) if stop and entry.leg.side * (price - stop) <= ZERO else None


def _stop_distance(_: Desk, __: InstrumentState, entry: OrderIntent) -> Reading | None:
    """Refuse a long entry whose stop would lie at or below zero."""
    distance = entry.stop and entry.stop.distance
    leg = entry.leg
    return (False, figure(leg.price), figure(distance)) if distance and leg.side > 0 and distance >= leg.price else None


def _take_profit(_: Desk, __: InstrumentState, entry: OrderIntent) -> Reading | None:
    """Refuse an entry whose price is already beyond its take-profit."""
    profit = entry.take_profit and entry.take_profit.price
    leg = entry.leg
    return (False, profit, leg.price) if profit and leg.side * (profit - leg.price) < ZERO else None


def _reward(desk: Desk, instrument: InstrumentState, entry: OrderIntent) -> Reading | None:
    """Check an entry against `min_reward_to_risk`. A futures roll is exempt, since it passed when it opened."""
    if instrument.trade and instrument.trade.rolled:
        return None
    leg = entry.leg
    stop = price_of(entry.stop, leg.price, -leg.side)
    profit = price_of(entry.take_profit, leg.price, leg.side)
    is_passed, least, ratio = reward_to_risk(desk, instrument, leg.price, stop, profit)

    # Levels that are exactly the strategy's own were not rounded, so they get no allowance for rounding.
    stated = leg.levels
    if stop and profit and stated and (stated.stop, stated.take_profit) == (float(stop), float(profit)):
        is_passed = Decimal(str(ratio)) >= desk.exact["min_reward_to_risk"]
    return is_passed, least, ratio


def reward_to_risk(
    desk: Desk, instrument: InstrumentState, price: Decimal, stop: Decimal | None, profit: Decimal | None
) -> Reading:
    """Check an entry's reward-to-risk ratio: the distance to its take-profit divided by the distance to its stop.

    An entry does not fail merely because those prices were rounded to a tick.
    """
    least = desk.exact["min_reward_to_risk"]
    tick = price_step(price, instrument.spec.tick_size)

    # Without both levels there is no ratio, which passes only if the limit is 0.
    if stop is None or profit is None:
        return not least, figure(least), "no stop" if stop is None else "no take-profit"
    reward = abs(profit - price)
    risk = abs(price - stop)

    # Each distance gets the benefit of one tick.
    return reward + tick > least * (risk - tick), figure(least), figure(reward / (risk or tick))


def _isolated_distance(desk: Desk, instrument: InstrumentState, entry: OrderIntent) -> Reading | None:
    """Measure the move that liquidates an isolated position, in percent. Only its leverage matters, not its size."""
    spec = instrument.spec
    side = entry.params.side
    price = exact(instrument.market.price)
    if spec.kind == "spot" or spec.margin_mode == "cross":
        return None

    # Try one unit at the last price, and the position that it would add to. The nearer liquidation counts.
    parts = [margin.MarkedPosition(spec, Decimal(side), side * price * spec.multiplier, price)]
    if instrument.position_on(side):
        parts.append(margin.MarkedPosition(spec, instrument.position.quantity, instrument.position.cost, price))
    move = min(side * (price - margin.price_after(part, margin.cushion(part, ZERO, ()))) for part in parts)
    least = desk.exact["min_liquidation_distance_pct"]
    return move * 100 / price >= least, figure(least), figure(move * 100 / price)


def _orders_today(desk: Desk, _: InstrumentState, __: OrderIntent) -> Reading:
    count = desk.risk_state.entries_today if desk.now < desk.risk_state.day_end else 0
    most = desk.exact["max_orders_per_day"]
    return count < most, most, count


def _open_orders(desk: Desk, _: InstrumentState, __: OrderIntent) -> Reading:
    count = len(desk.open_entries)
    most = desk.exact["max_open_orders"]
    return count < most, most, count


def _positions(desk: Desk, instrument: InstrumentState, _: OrderIntent) -> Reading | None:
    if not slots.needs_slot(desk, instrument):
        return None
    count = len(slots.taken(desk))
    most = desk.exact["max_positions"]
    return count < most, most, count


CHECKS: tuple[PreTradeCheck, ...] = (
    PreTradeCheck("breaker", "max_daily_loss_pct", partial(_loss, "daily_loss")),
    PreTradeCheck("breaker", "max_drawdown_pct", partial(_loss, "drawdown")),
    PreTradeCheck("restricted", "restricted", _restricted),
    PreTradeCheck("not shortable", "", _short_sale),
    PreTradeCheck("the venue is closed", "hours", _hours),
    PreTradeCheck("stale price", "max_price_age_s", _price_age),
    PreTradeCheck("price below one tick", "tick_size", _tick),
    PreTradeCheck("no exchange rate", "", _exchange_rate),
    PreTradeCheck("outside the price collar", "collar_last_bps", _from_last),
    PreTradeCheck("outside the price collar", "collar_mid_bps", _from_mid),
    PreTradeCheck("the price has passed the stop", "stop_price", _stop),
    PreTradeCheck("the stop is too wide", "stop_distance", _stop_distance),
    PreTradeCheck("the price has passed the take-profit", "take_profit_price", _take_profit),
    PreTradeCheck("too little reward for the risk", "min_reward_to_risk", _reward),
    PreTradeCheck("too close to liquidation", "min_liquidation_distance_pct", _isolated_distance),
)
"""The checks of one entry on its own, in order. An entry that fails one asks for no headroom."""
COUNTS: tuple[PreTradeCheck, ...] = (
    PreTradeCheck("too many orders", "max_orders_per_day", _orders_today),
    PreTradeCheck("too many open orders", "max_open_orders", _open_orders),
    PreTradeCheck("too many positions", "max_positions", _positions),
)
"""The checks that count entries. They are applied last, as each is approved."""


def single_checks(desk: Desk) -> list[PreTradeCheck]:
    """Return the rows of `CHECKS` that the book's settings turn on."""
    return _turned_on(desk, CHECKS)


def count_checks(desk: Desk) -> list[PreTradeCheck]:
    """Return the rows of `COUNTS` that the book's settings turn on."""
    return _turned_on(desk, COUNTS)


def _turned_on(desk: Desk, table: tuple[PreTradeCheck, ...]) -> list[PreTradeCheck]:
    """Leave out the checks whose setting is empty. A check without a setting is always on."""
    settings = asdict(desk.book.breakers) | asdict(desk.limits)
    return [check for check in table if settings.get(check.limit, True) not in (None, (), {})]
