"""The pass-or-fail checks on an entry, which a smaller size could not satisfy.

Each is named by a `CheckRow`, which stands at its setting in `schemas.book.risk` or in `schemas.book.pre_trade`.
A *collar* is the largest distance, in basis points, between an order's price and the last price or the mid price.
"""

from collections.abc import Callable
from decimal import Decimal
from typing import NamedTuple

from msgspec import Struct

from quorum.agents.breakers.losses import loss_pct_of
from quorum.agents.breakers.markets import breaker_about_to_trip
from quorum.agents.desk import Desk
from quorum.agents.goals.levels import level_price
from quorum.agents.instrument import InstrumentState
from quorum.agents.intents import OrderIntent
from quorum.agents.policy.rejections import Rejection
from quorum.agents.risk import slots
from quorum.agents.state.orders import OrderParams
from quorum.ledger import margin
from quorum.ledger.money import FINEST_TICK, ZERO, exact, figure, level_on_tick, moved_by_bps, price_step
from quorum.ledger.rates import MAX_RATE_AGE_NS
from quorum.market.bars import LATE_BAR_S
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, venue_of
from quorum.schemas.book.risk import USUAL_PRICE_AGE_S, RiskSettings
from quorum.schemas.events.decisions import Checked


class CheckResult(Struct, frozen=True, gc=False):
    """Whether an entry has passed one check, with the limit and the measured value that the log shows."""

    is_passed: bool
    limit_value: object = ""
    value: object = ""


class PreTradeCheck(NamedTuple):
    """A check that a book has turned on."""

    reason: str
    """The reason that its rejections give."""
    limit: str
    """The name of its limit. If that is a setting, an empty value turns the check off."""
    measure: Callable[[Desk, OrderIntent], CheckResult | None]
    """Checks an entry. It returns None if the entry passes and there is nothing to log."""


class ChecksOutcome(Struct, frozen=True, gc=False):
    """What a list of checks says about an entry."""

    rejection: Rejection | None
    """The rejection by the first check that has failed, if any has."""
    passed_checks: list[Checked]


def restriction_on_entry(desk: Desk, instrument: InstrumentState, *responses: str) -> str:
    """Return the name of a restriction with one of these responses, or of a breaker that the last price would trip."""
    name = desk.restriction_on(instrument, *responses)
    if name or not desk.has_price_breakers:
        return name
    return breaker_about_to_trip(desk, instrument, *responses)


def restriction_rejection(desk: Desk, instrument: InstrumentState) -> Rejection | None:
    """Return a rejection if a pause, a circuit breaker or the calendar currently forbids entries in an instrument."""
    # Two kinds of restriction forbid entries: those that stop new ones, and those that also close positions.
    name = restriction_on_entry(desk, instrument, "stop", "close")
    if not name:
        return None
    restriction = (desk.breakers.restrictions | instrument.restrictions).get(name)

    # A restriction that is missing here is a breaker that is about to trip, or one at another venue of the symbol.
    if restriction is None or restriction.source == "breaker":
        return Rejection("breaker", name)

    # The name of any other restriction, such as "paused", is itself a reason for a rejection.
    return Rejection(name)


def run_checks(desk: Desk, entry: OrderIntent, checks: list[PreTradeCheck]) -> ChecksOutcome:
    """Run pre-trade checks on an entry in order, until one fails. Return its rejection, and the checks that passed."""
    passed_checks: list[Checked] = []
    for check in checks:
        result = check.measure(desk, entry)
        if result is None:
            continue
        limit_value = str(result.limit_value)
        value = str(result.value)
        if not result.is_passed:
            return ChecksOutcome(Rejection(check.reason, check.limit, limit_value, value), passed_checks)
        passed_checks.append(Checked(limit=check.limit, limit_value=limit_value, value=value))
    return ChecksOutcome(None, passed_checks)


def check_entry(desk: Desk, entry: OrderIntent, checks: list[PreTradeCheck]) -> Rejection | None:
    """Run pre-trade checks on an entry, and add those that it passes to its record. Return the first rejection."""
    outcome = run_checks(desk, entry, checks)
    entry.passed_checks += outcome.passed_checks
    return outcome.rejection


# Whether the instrument may be traded now


def check_daily_loss(desk: Desk, _: OrderIntent) -> CheckResult:
    """Check that the breaker on the daily loss allows entries."""
    return _check_loss_breaker(desk, "daily_loss")


def check_drawdown(desk: Desk, _: OrderIntent) -> CheckResult:
    """Check that the breaker on drawdown allows entries."""
    return _check_loss_breaker(desk, "drawdown")


def _check_loss_breaker(desk: Desk, breaker_name: str) -> CheckResult:
    """Measure a loss for the log. Whether it is too large is for its breaker to say, which sees every price."""
    restriction = desk.breakers.restrictions.get(breaker_name)
    blocks_entries = restriction is not None and restriction.response in ("stop", "close")
    max_loss_pct = desk.book.breakers.limit(breaker_name)
    return CheckResult(not blocks_entries, f"{max_loss_pct:g}", f"{loss_pct_of(desk.breakers, breaker_name):.4f}")


def check_restricted_list(desk: Desk, entry: OrderIntent) -> CheckResult | None:
    """Fail an entry in an instrument that the setting `risk.restricted` forbids."""
    return CheckResult(is_passed=False) if entry.instrument.spec.is_among(desk.limits.restricted) else None


def check_shortable(_: Desk, entry: OrderIntent) -> CheckResult | None:
    """Fail a short entry in an instrument that cannot be sold short."""
    return CheckResult(is_passed=False) if entry.params.side < 0 and not entry.instrument.spec.shortable else None


def check_trading_hours(desk: Desk, entry: OrderIntent) -> CheckResult | None:
    """Fail an entry outside the hours in which its instrument may be entered, and say when they begin."""
    hours = entry.instrument.entry_hours
    if not hours or hours.is_open(desk.now):
        return None
    minutes = -((desk.now - hours.next_open(desk.now)) // NS_PER_MIN)  # rounded up
    return CheckResult(is_passed=False, value=f"opens in {minutes} min")


def check_min_price(desk: Desk, entry: OrderIntent) -> CheckResult:
    """Check that the last price is at least one tick."""
    tick = entry.instrument.spec.at(desk.now).tick_size or FINEST_TICK
    last_price = entry.instrument.market.price
    return CheckResult(last_price >= float(tick), tick, last_price)


def check_price_age(desk: Desk, entry: OrderIntent) -> CheckResult:
    """Check that the last price is recent enough, in seconds of trading time."""
    market = entry.instrument.market
    clock = entry.instrument.clock
    max_age_s = desk.limits.max_price_age_s

    # `max_price_age_s` must cover the wait between bars, so alone it would pass a bar that arrives far too late.
    if market.bar_delay != 0:  # the last price is from a bar that arrived this long after its end
        # A user accepts a delayed feed by raising the setting. A bar may be later by as much as it was raised.
        recommended_age_s = max(USUAL_PRICE_AGE_S, 2 * desk.bar_s)
        accepted_feed_delay_s = max(0, max_age_s - recommended_age_s)
        max_delay_s = LATE_BAR_S + accepted_feed_delay_s

        # A bar that came later than that gets the allowed delay as its age limit, which it has already exceeded.
        delay_ns = clock.age(market.priced_at, market.priced_at + market.bar_delay)
        if delay_ns > max_delay_s * NS_PER_S:
            max_age_s = min(max_age_s, max_delay_s)

    age_s = -(-clock.age(market.priced_at, desk.now) // NS_PER_S)  # rounded up
    return CheckResult(age_s <= max_age_s, max_age_s, age_s)


def check_exchange_rate(desk: Desk, entry: OrderIntent) -> CheckResult | None:
    """Fail a foreign entry if a currency pair that converts it to the book's currency has no recent price."""
    oldest_allowed_at = desk.now - MAX_RATE_AGE_NS - desk.bar_s * NS_PER_S
    currency = desk.rates.currency(entry.instrument.index)

    # The `legs` of a rate are its one or two currency pairs.
    for pair_index, _is_inverse in desk.rates.legs.get(currency, ()):
        pair = desk.instrument_list[pair_index]
        if pair.market.priced_at < oldest_allowed_at:
            return CheckResult(is_passed=False, value=pair.name)
    return None


# Price collars


def check_last_price_collar(desk: Desk, entry: OrderIntent) -> CheckResult:
    """Check that an entry's price is within `collar_last_bps` basis points of the last price."""
    return _check_collar(
        desk.limits, entry, exact(entry.instrument.market.price), desk.decimal_limits["collar_last_bps"], desk.now
    )


def check_mid_price_collar(desk: Desk, entry: OrderIntent) -> CheckResult:
    """Check that an entry's price is within `collar_mid_bps` basis points of the middle between bid and ask."""
    return _check_collar(
        desk.limits,
        entry,
        _mid_price(desk.limits, entry.instrument, desk.now),
        desk.decimal_limits["collar_mid_bps"],
        desk.now,
    )


def _check_collar(
    limits: RiskSettings, entry: OrderIntent, reference_price: Decimal, max_bps: Decimal, now: int
) -> CheckResult:
    """Check that an order's price is within `max_bps` basis points of a reference price, which is 0 if unknown."""
    if reference_price == 0:
        return CheckResult(is_passed=False, limit_value=figure(max_bps), value="no fresh quote")
    params = entry.params

    # A stop-limit entry is compared with its trigger, if the price has yet to reach that.
    if params.limit:
        reference_price = _price_when_triggered(params, reference_price)

    # The order's price is its limit, else the quote that it would hit, else the last price.
    market_price = exact(entry.instrument.market.price)
    if quote := _fresh_quote(limits, entry.instrument, now):
        bid, ask = quote
        market_price = ask if params.side > 0 else bid
    order_price = params.limit or entry.execution_style_limit or market_price

    distance_bps = abs(order_price - reference_price) * 10_000 / reference_price
    return CheckResult(distance_bps <= max_bps, figure(max_bps), figure(distance_bps))


def _fresh_quote(limits: RiskSettings, instrument: InstrumentState, now: int) -> tuple[Decimal, Decimal] | None:
    """Return the last bid and ask, or None if there are none or they are older than `max_price_age_s`."""
    if instrument.market.quote is None:
        return None
    _, _, _, quoted_at, _, (bid, ask, *_), _ = instrument.market.quote
    is_fresh = instrument.clock.age(quoted_at, now) <= limits.max_price_age_s * NS_PER_S
    return (exact(bid), exact(ask)) if is_fresh else None


def _mid_price(limits: RiskSettings, instrument: InstrumentState, now: int) -> Decimal:
    """Return the middle between bid and ask, or 0 without a fresh quote."""
    return sum(_fresh_quote(limits, instrument, now) or (), ZERO) / 2


def _price_when_triggered(params: OrderParams, price: Decimal) -> Decimal:
    """Return a market price as it will be when an entry becomes active: a stop entry's trigger, unless it is passed."""
    if not params.trigger:
        return price
    return max(price, params.trigger) if params.side > 0 else min(price, params.trigger)


def collar_price(desk: Desk, instrument: InstrumentState, params: OrderParams) -> Decimal | None:
    """Return the worst price that the price collars allow an order; None if there are none that its venue can apply."""
    limits = desk.limits
    side = params.side
    if not (limits.collar_last_bps or limits.collar_mid_bps):
        return None
    account = desk.book.accounts.get(venue_of(instrument.name))
    if account and account.kind == "metatrader":  # it rejects a limit order that would trade at once
        return None

    collars = [
        (exact(instrument.market.price), limits.collar_last_bps),
        (_mid_price(desk.limits, instrument, desk.now), limits.collar_mid_bps),
    ]
    worst_prices = [
        moved_by_bps(_price_when_triggered(params, reference_price), side * max_bps)
        for reference_price, max_bps in collars
        if max_bps
    ]

    # Of two collars the narrower one counts, rounded to a tick inside it.
    worst_price = min(worst_prices) if side > 0 else max(worst_prices)
    return level_on_tick(worst_price, instrument.spec.at(desk.now).tick_size, -side)


# The stop and the take-profit


def check_stop_not_passed(_: Desk, entry: OrderIntent) -> CheckResult | None:
    """Fail an entry whose price is already at or beyond its stop."""
    stop_price = entry.stop.price if entry.stop else None
    entry_price = entry.execution_style_limit or entry.leg.price
    if stop_price and entry.leg.side * (entry_price - stop_price) <= ZERO:
        return CheckResult(is_passed=False, limit_value=stop_price, value=entry_price)
    return None


def check_stop_above_zero(_: Desk, entry: OrderIntent) -> CheckResult | None:
    """Fail a long entry whose stop would lie at or below zero, where it could never trigger."""
    stop_distance = entry.stop.distance if entry.stop else None
    leg = entry.leg
    if stop_distance and leg.side > 0 and stop_distance >= leg.price:
        return CheckResult(is_passed=False, limit_value=figure(leg.price), value=figure(stop_distance))
    return None


def check_take_profit_not_passed(_: Desk, entry: OrderIntent) -> CheckResult | None:
    """Fail an entry whose price is already beyond its take-profit."""
    take_profit_price = entry.take_profit.price if entry.take_profit else None
    leg = entry.leg
    if take_profit_price and leg.side * (take_profit_price - leg.price) < ZERO:
        return CheckResult(is_passed=False, limit_value=take_profit_price, value=leg.price)
    return None


def check_entry_reward(desk: Desk, entry: OrderIntent) -> CheckResult | None:
    """Check an entry against `min_reward_to_risk`. A futures roll is exempt, since it passed when it opened."""
    instrument = entry.instrument
    if instrument.trade and instrument.trade.pending_roll:
        return None
    leg = entry.leg
    stop = level_price(entry.stop, leg.price, -leg.side)
    take_profit = level_price(entry.take_profit, leg.price, leg.side)
    min_ratio = desk.decimal_limits["min_reward_to_risk"]
    result = check_reward_to_risk(min_ratio, leg.price, stop, take_profit, instrument.spec.tick_size)

    # Levels that are exactly those of the strategy were not rounded, so they get no allowance for rounding.
    requested = leg.levels
    if stop and take_profit and requested:
        is_unrounded = (requested.stop, requested.take_profit) == (float(stop), float(take_profit))
        if is_unrounded:
            ratio = Decimal(str(result.value))
            return CheckResult(ratio >= min_ratio, result.limit_value, result.value)
    return result


def check_reward_to_risk(
    min_ratio: Decimal, price: Decimal, stop: Decimal | None, take_profit: Decimal | None, tick_size: Decimal | None
) -> CheckResult:
    """Check an entry's reward-to-risk ratio: the distance to its take-profit divided by the distance to its stop."""
    tick = price_step(price, tick_size)

    # Without both levels there is no ratio, which passes only if the limit is 0.
    if stop is None or take_profit is None:
        return CheckResult(min_ratio == 0, figure(min_ratio), "no stop" if stop is None else "no take-profit")
    reward = abs(take_profit - price)
    risk = abs(price - stop)

    # Each distance gets the benefit of one tick, so that no entry fails merely because its levels were rounded.
    is_passed = reward + tick > min_ratio * (risk - tick)
    return CheckResult(is_passed, figure(min_ratio), figure(reward / (risk or tick)))


def check_liquidation_distance(desk: Desk, entry: OrderIntent) -> CheckResult | None:
    """Check that a position with isolated margin would be far enough from its liquidation price, in percent."""
    instrument = entry.instrument
    spec = instrument.spec
    side = entry.params.side
    price = exact(instrument.market.price)
    if spec.kind == "spot" or spec.margin_mode == "cross":
        return None

    # Only leverage matters, and not size. So one unit at the last price stands for the entry.
    unit_cost = side * price * spec.multiplier
    positions = [margin.MarkedPosition(spec, Decimal(side), unit_cost, price)]
    if instrument.position_on(side):
        positions.append(margin.MarkedPosition(spec, instrument.position.quantity, instrument.position.cost, price))

    # A position is liquidated once it has lost its cushion above the maintenance margin. With isolated margin, neither
    # the cash nor other positions add to that cushion. Of the entry and an existing position, the nearer price counts.
    liquidation_prices = [
        margin.price_after(position, margin.cushion(position, cash=ZERO, positions=())) for position in positions
    ]
    distance = min(side * (price - liquidation_price) for liquidation_price in liquidation_prices)
    distance_pct = distance * 100 / price
    min_distance_pct = desk.decimal_limits["min_liquidation_distance_pct"]
    return CheckResult(distance_pct >= min_distance_pct, figure(min_distance_pct), figure(distance_pct))


# Counts


def check_entries_today(desk: Desk, _: OrderIntent) -> CheckResult:
    """Check that today's approved entries leave room for one more."""
    is_same_day = desk.now < desk.risk_state.day_end
    count = desk.risk_state.entries_today if is_same_day else 0
    max_count = desk.decimal_limits["max_orders_per_day"]
    return CheckResult(count < max_count, max_count, count)


def check_working_entries(desk: Desk, _: OrderIntent) -> CheckResult:
    """Check that the book's working entries leave room for one more."""
    count = len(desk.open_entries)
    max_count = desk.decimal_limits["max_open_orders"]
    return CheckResult(count < max_count, max_count, count)


def check_position_count(desk: Desk, entry: OrderIntent) -> CheckResult | None:
    """Check that the book's positions leave room for one more, if this entry would open one."""
    if not slots.needs_slot(desk.limits, entry.instrument):
        return None
    count = len(slots.symbols_with_slot(desk))
    max_count = desk.decimal_limits["max_positions"]
    return CheckResult(count < max_count, max_count, count)
