"""The circuit-breaker stage restricts trading after losses, faults, unusual markets and failures of the models.

Receives:  prices, the venue's reports, the strategy's answers and failures, verdicts, and the results of votes.
Owns:      `state/breakers.py`: what the breakers have measured, and all restrictions, also of operators and calendars.
Emits:     `BreakerTripped`, `BreakerReset` and `AlertRaised`.

A breaker is measured in the function that learns its value. `board` then compares it with its limit and trips it.
"""

from collections.abc import Sequence
from decimal import Decimal

from quorum.agents import agenda
from quorum.agents.breakers import board, doubts, faults, losses, market_time, markets, strategy, timetable, voters
from quorum.agents.breakers.market_time import advance_watermark, before_clock_moves
from quorum.agents.breakers.strategy import is_answer_awaited, on_silent_strategy
from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.orders.execution_reports import is_needed
from quorum.agents.state.orders import Order
from quorum.ledger.corporate_actions import DELISTED
from quorum.ledger.money import ZERO
from quorum.ledger.order_states import NOT_RESTING, TRIGGERED_LOT_TOO_SMALL
from quorum.market.bars import Candle
from quorum.market.frame import Row
from quorum.schemas.alerts.catalog import Problem
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.codec import checksum_of
from quorum.schemas.events.control import BacklogFound
from quorum.schemas.events.corporate_actions import CorporateActionApplied, CorporateActionTaken
from quorum.schemas.events.decisions import ConsensusFailed, ConsensusReached
from quorum.schemas.events.execution import (
    Booking,
    OrderAccepted,
    OrderCanceled,
    OrderEnd,
    OrderExpired,
    OrderFilled,
    OrderRejected,
)
from quorum.schemas.events.placements import DifferenceFound, OtherHoldingChanged
from quorum.schemas.events.targets import HaltRequested, StrategyFailed, StrategyWarned, TargetsStated
from quorum.schemas.events.verdicts import VerdictFailed, VerdictGiven

__all__ = [
    "advance_watermark",
    "allows_booking",
    "before_clock_moves",
    "check_accounts",
    "is_answer_awaited",
    "on_decision",
    "on_event",
    "on_fill",
    "on_instrument_settings",
    "on_market_data",
    "on_order_end",
    "on_position",
    "on_repeat",
    "on_round_trip",
    "on_settings",
    "on_silent_strategy",
    "on_split",
    "on_timer",
]


def on_market_data(
    desk: Desk,
    instrument: InstrumentState,
    row: Row,
    closed_bars: Sequence[Candle],
    price_before: float,
    close_before: float,
) -> None:
    """Measure the loss and the price move that a market event brings, and expect the strategy's answer to a new bar."""
    if desk.watches_losses:
        losses.apply_price(desk, instrument, price_before)
    if desk.has_price_breakers:
        markets.measure_row(desk, instrument, row, close_before)
    if desk.expects_strategy_reply_per_bar and closed_bars:
        strategy.expect_answer(desk, instrument)


def on_event(desk: Desk, event: Event) -> None:  # noqa: C901, PLR0912 - one case for each kind of event
    """Pass an event to the breaker that it concerns: one on the strategy, the models, the venue or prices."""
    instrument = desk.instruments.get(event.key)
    match event:
        # The strategy and the user's risk file
        case TargetsStated():
            strategy.record_answer(desk)
        case StrategyFailed():
            strategy.on_failure(desk, event)
        case StrategyWarned():
            desk.alert("strategy_warned", warning=event.text)
        case HaltRequested():
            strategy.on_halt_request(desk, event)
        case BacklogFound():
            strategy.on_backlog(desk, event)
            market_time.on_backlog(desk, event)

        # The models
        case VerdictGiven() | VerdictFailed() if desk.has_voters:
            voters.count_verdict(desk, event)
        case ConsensusReached() | ConsensusFailed():
            voters.count_vote(desk, event)

        # The venue. An order that has already ended should get no acceptance; any other acceptance is a success.
        case OrderAccepted() if instrument and event.order in instrument.orders.ended:
            ended_order, _ = instrument.orders.ended[event.order]
            if not ended_order.has_filled:  # a venue may send its acceptance after a fill
                faults.report_stray_answer(desk, event, event.order)
        case OrderAccepted() if instrument:
            board.count_rate(desk, "rejected_orders", is_bad=False)
        case DifferenceFound():  # the book's records do not match the venue's
            faults.report_difference(desk, event)
            doubts.record_position_mismatch(desk.book, desk.breakers, event)
        case OtherHoldingChanged() if instrument:
            faults.report_owners_trade(desk, instrument, event)

        # A split or a dividend shifts the price, which the breaker on fast moves must not take for a crash.
        case CorporateActionApplied() if instrument:
            markets.rescale_recent_prices(instrument, event.factor)
            if event.action == "delisting":
                timetable.keep_flat(instrument, DELISTED)


def on_timer(desk: Desk) -> None:
    """Trip the book-wide breakers whose limits were exceeded in this moment, and reset those whose time is up."""
    if desk.breakers.breaches:
        board.trip_breached(desk)

    # Behind the watermark, equity is that of the past. It is kept up to date, and judged once the prices have come.
    if desk.breakers.watermark:
        losses.recompute_equity(desk)
        return

    # A stop that the backlog's prices have passed has filled at that time. Until its fill is reported, the position
    # would be valued at a later price, with a loss that it never had.
    fills_due_at = desk.breakers.catching_up_until + market_time.LATE_FILL_NS
    if desk.now < fills_due_at and market_time.has_passed_stop(desk):
        losses.recompute_equity(desk)
        agenda.set_timer(desk, fills_due_at)
        return

    # At the end of a trading day, checking the equity also restarts the daily loss from zero. That must precede the
    # resets, or yesterday's loss would trip its breaker again.
    if desk.watches_losses:
        losses.check_equity(desk)

    if desk.breakers.restrictions:
        board.reset_expired(desk)

        # A loss that is still above its limit trips the breaker that has just been reset.
        if desk.watches_losses:
            losses.check_equity(desk)


def on_decision(desk: Desk, instrument: InstrumentState) -> None:
    """Update the restrictions on one instrument: those of its calendar and expiry, and its circuit breakers."""
    if instrument.has_timetable:
        timetable.apply_timetable(desk, instrument)

    # Behind the watermark, the prices that would explain a fill or close a gap are still to come.
    has_present_prices = desk.breakers.watermark is None
    if instrument.suspect_fills and has_present_prices:
        faults.check_suspect_fills(desk, instrument)
    max_gap_s = desk.book.breakers.max_data_gap_s
    if max_gap_s and has_present_prices:
        markets.measure_data_gap(desk, instrument, max_gap_s)

    if instrument.breaches:
        board.trip_breached(desk, instrument)
    if instrument.restrictions:
        board.reset_expired(desk, instrument)


# Fills and other reports of the venue


def allows_booking(desk: Desk, booking: Booking) -> bool:
    """Return whether a fill or a payment belongs in the accounts. If it does not, halt the book and say why."""
    instrument = desk.instruments.get(booking.key)
    problem = (
        faults.why_unbookable(desk.rates, desk.accounts, instrument, booking)
        if instrument
        else Problem("booking_of_unknown_instrument")
    )
    if problem:
        doubts.halt_for_unbooked(desk, booking, problem)
        return False

    # A refused fill leaves the true position in doubt. If this booking is its correction, that doubt is removed.
    if desk.breakers.position_doubts:
        doubts.resolve(desk.breakers.position_doubts, booking)
    return True


def on_repeat(desk: Desk, booking: Booking) -> None:
    """Halt the book if a fill or a payment that is ignored as a repeat differs from the first with its id."""
    first_checksum = desk.accounts.checksums.get(booking.id)
    if first_checksum is not None and first_checksum != checksum_of(booking):
        doubts.halt_for_unbooked(desk, booking, Problem("booking_id_taken"))


def on_fill(desk: Desk, instrument: InstrumentState, fill: OrderFilled, order: Order | None) -> None:
    """Compare a fill with its order and with the market, before it is booked. `order` is None if it is unknown."""
    problem = faults.why_unexpected(instrument, fill, order)
    if problem:
        board.halt(desk, instrument.name, problem)
    elif desk.is_live and fill.occurred_at < instrument.market.actions.get("split", 0):
        # The position has already been converted to new shares, so this quantity is in the wrong unit.
        board.halt(desk, instrument.name, Problem("fill_in_old_shares"))
    elif order:
        faults.flag_suspect_price(instrument, fill, order)
        if desk.book.breakers.max_slippage_bps:
            markets.measure_slippage(desk, instrument, order, fill)

    if fill.order in instrument.orders.ended:
        desk.alert("filled_after_end", instrument.name, instrument=instrument.name)


def on_position(desk: Desk, instrument: InstrumentState, booking: Booking, position_before: Decimal) -> None:
    """Tell the breakers that a fill or an adjustment has been booked, and has changed the position."""
    if isinstance(booking, OrderFilled):
        if desk.watches_losses or desk.breakers.watermark:
            market_time.on_fill(desk, instrument, booking)
        return

    # An adjustment, such as a fee in the traded coin, must not open or reverse a position.
    position = instrument.position.quantity
    if position and position * position_before <= ZERO:
        problem = Problem("adjustment_opened_position", position_before=position_before, position=position)
        board.halt(desk, instrument.name, problem)


def on_round_trip(desk: Desk, pnl: Decimal) -> None:
    """Count a closed trade towards the breaker on losing streaks."""
    board.count_streak(desk, "losing_streak", is_bad=pnl < ZERO)


def on_order_end(desk: Desk, instrument: InstrumentState, event: OrderEnd, order: Order | None) -> None:
    """Count a rejection, and alert if an entry was missed or a stop is lost. `order` is None if it had ended before."""
    if order is None:
        faults.report_stray_answer(desk, event, event.order)
        return

    # A post-only order is expected to be rejected whenever it would trade at once.
    is_rejection = isinstance(event, OrderRejected) and event.reason != NOT_RESTING and not order.is_post_only
    # The rejection of an exit or a stop that had nothing left to close is no fault either.
    if is_rejection and is_needed(instrument, order):
        board.count_rate(desk, "rejected_orders", is_bad=True)
    if instrument.orders.backoffs:  # some kind of order has failed lately
        faults.report_failed_order(desk, instrument, order, is_rejection=is_rejection)

    cancel_reason = event.reason if isinstance(event, OrderCanceled) else ""
    if order.params.role == "entry":
        has_expired = isinstance(event, OrderExpired)
        problem = faults.why_entry_missed(desk.book, instrument, order, cancel_reason, has_expired=has_expired)
        if problem:
            desk.alert("entry_unfilled", instrument.name, instrument=instrument.name, reason=problem)

    # The executor cancels a triggered stop whose lot is below the venue's minimum order. That is no lost stop, because
    # the desk then closes the whole position with one exit.
    if faults.has_lost_stop(instrument.orders, order) and cancel_reason != TRIGGERED_LOT_TOO_SMALL:
        board.halt(desk, instrument.name, Problem("stop_lost"))


def on_split(desk: Desk, instrument: InstrumentState, split: CorporateActionTaken) -> None:
    """Halt the book if it learns of a split only after a price in new shares, since it may have acted on that price."""
    if instrument.market.priced_at > split.occurred_at:
        board.halt(desk, instrument.name, Problem("split_reported_late"))


def check_accounts(desk: Desk) -> None:
    """Halt the book if its cash and positions do not add up to its fills."""
    if "invariant" in desk.breakers.restrictions:  # it is halted already, and each check would alert again
        return
    problem = faults.why_unbalanced(desk)
    if problem:
        board.halt(desk, desk.book.name, problem)


# New settings


def on_settings(desk: Desk, old_book: Book) -> None:
    """Forget the counts of breakers that are now off, and move the baselines of losses. An open breaker stays open."""
    state = desk.breakers
    settings = desk.book.breakers
    state.recent_outcomes = {name: outcomes for name, outcomes in state.recent_outcomes.items() if settings.limit(name)}
    state.streaks = {name: length for name, length in state.streaks.items() if settings.limit(name)}
    losses.adapt_baselines(desk, old_book)


def on_instrument_settings(desk: Desk, instrument: InstrumentState, old_book: Book) -> None:
    """Lift the restrictions of an instrument's old timetable, and restart its window of fast moves if that changes."""
    timetable.lift_old_timetable(instrument, has_predecessor=instrument.name in desk.predecessors)

    # The stored highs and lows are stale if the breaker was off, and in the wrong time slots if its window differs.
    old_settings = old_book.breakers
    if not old_settings.max_move_pct or old_settings.move_window_min != desk.book.breakers.move_window_min:
        markets.forget_moves(instrument)
