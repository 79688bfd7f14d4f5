"""How a journal becomes orders, from top to bottom.

    market data    ─▶ on_market_data:  ingestion ─▶ breakers ─▶ consensus ─▶ (the strategy, outside the desk)
    other inputs   ─▶ on_event:        targets become goals, verdicts votes, fills positions, and commands restrictions
    a clock event  ─▶ decide:          consensus ─▶ breakers ─▶ goals ─▶ exits and stops ─▶ risk ─▶ entries

Inputs only change the state, and mark the instruments that they concern as dirty. A clock event ends their moment, and
only then are orders placed and canceled. So the bars of one moment are decided together, and after an outage the book
trades once, towards its newest goals. `desk.decision_due_at` says when the caller must journal the next clock event.

This module calls each stage only through its `stage.py`. README.md lists the stages.
"""

from collections.abc import Sequence
from decimal import getcontext, setcontext

from quorum.agents import agenda, holdings, rolls, valuation
from quorum.agents.accounts import stage as accounts
from quorum.agents.breakers import stage as breakers
from quorum.agents.consensus import stage as consensus
from quorum.agents.delivery import deliver_all, deliver_to_stages
from quorum.agents.desk import Desk
from quorum.agents.goals import stage as goals
from quorum.agents.ingestion import stage as ingestion
from quorum.agents.instrument import InstrumentState
from quorum.agents.intents import OrderIntent
from quorum.agents.memory import stage as memory
from quorum.agents.orders import stage as orders
from quorum.agents.policy.rejections import NO_LONGER_FITS
from quorum.agents.risk import stage as risk
from quorum.agents.rollout import stage as rollout
from quorum.agents.state.goals import Trade
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.money import CONTEXT, ZERO
from quorum.ledger.position import sign
from quorum.market.bars import BAR_POLL_NS, Candle
from quorum.market.frame import BAR, Row, row_of
from quorum.schemas.base import Event
from quorum.schemas.errors import StoppedError
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.execution import Booking
from quorum.schemas.events.market import MARKET_EVENTS


def step(desk: Desk, event: Event) -> list[Event]:
    """Apply a journal record, and return the events that follow from it. One that was delivered before is ignored.

    Raises StoppedError if that fails. The state is then unusable, so the caller must stop the book and not skip
    the record.
    """
    desk.clear_output()
    callers_context = getcontext()
    setcontext(CONTEXT)  # no decimal setting of the calling program may change a cent
    try:
        if type(event) in MARKET_EVENTS:
            desk.seq = event.seq - 1  # `on_market_data` adds 1, since a backtest's rows have no `seq`
            desk.closed_bars = on_market_data(desk, row_of(event, desk.instruments[event.key].index))
        elif type(event) is ClockTicked:
            on_clock(desk, event)
        else:
            on_event(desk, event)
    except Exception as error:
        raise stop_error(event, error) from error
    finally:
        setcontext(callers_context)
    return desk.events


def stop_error(record: Event, error: Exception) -> StoppedError:
    """Return the error that stops a book whose desk has failed on a journal record."""
    return StoppedError("desk", f"{type(record).__name__} {record.id}", record.seq, f"{type(error).__name__}: {error}")


# The three kinds of input


def on_market_data(desk: Desk, row: Row) -> Sequence[Candle]:
    """Apply the next journal record, which is a bar, a trade or a quote, and return the bars that it closes.

    Most prices call for no decision. They stay in floats, and cause no event.
    """
    kind, index, _, occurred_at, observed_at, _, _ = row
    instrument = desk.instrument_list[index]
    desk.seq += 1
    desk.equity_changed_seq = desk.seq
    if observed_at > desk.now:
        advance_clock(desk, observed_at)
    if watermark := desk.breakers.watermark:  # a command or a fill is ahead of this price
        breakers.advance_watermark(desk, watermark, min(occurred_at, observed_at))

    # A tick that is older than the last price still counts, unless it belongs to an earlier bar.
    is_out_of_order = kind != BAR and occurred_at < instrument.market.priced_at
    if is_out_of_order and ingestion.is_late_tick(desk, instrument, occurred_at):
        return ()

    price_before = instrument.market.price
    close_before = instrument.market.close
    had_late_bars = desk.has_late_bars
    closed_bars = ingestion.on_market_data(desk, instrument, row)
    pass_price_to_stages(desk, instrument, row, closed_bars, price_before, close_before)

    # Ingestion sets `has_late_bars` at the first bar that arrives after its end, as live bars do. From then on, equity
    # marks and the end of the day wait for the bars of their moment, so they need timers.
    if desk.has_late_bars and not had_late_bars:
        accounts.request_mark(desk)
        if desk.breakers.day_end:
            agenda.set_timer(desk, desk.breakers.day_end)
    return closed_bars


def pass_price_to_stages(
    desk: Desk,
    instrument: InstrumentState,
    row: Row,
    closed_bars: Sequence[Candle],
    price_before: float,
    close_before: float,
) -> None:
    """Show an instrument's new price to the stages after ingestion, and ask for a decision if it needs one.

    `row` is the bar or tick that ingestion has just applied. `price_before` and `close_before` are the instrument's
    last price and last bar's close before that.
    """
    # Breakers measure losses and price moves. A new bar also starts the timeout for the strategy's reply to it.
    if desk.watches_losses or desk.has_price_breakers or desk.expects_strategy_reply_per_bar:
        breakers.on_market_data(desk, instrument, row, closed_bars, price_before, close_before)
    if desk.has_voters:
        consensus.on_market_data(desk, instrument, row, closed_bars)

    # The last decision has left a range of prices, and a number of bars, within which no order needs a review.
    market = instrument.market
    is_quiet = (
        market.bars < instrument.decide_at_bar_count
        and instrument.min_quiet_price <= market.price <= instrument.max_quiet_price
    )
    if not is_quiet:
        agenda.mark_symbol_dirty(desk, instrument)
    if instrument.trade and instrument.name in desk.dirty:
        goals.on_market_data(desk, instrument, instrument.trade)

    # Live bars arrive one by one, and a decision waits for all that have ended. It is due once the last has come.
    is_waiting_for_bars = desk.bars_due_at != 0
    if is_waiting_for_bars and closed_bars and not ingestion.is_any_bar_due(desk):
        agenda.decide_by(desk, desk.now)


def on_event(desk: Desk, event: Event) -> None:
    """Apply an input other than market data and the clock, such as a target, a verdict, a fill or a command."""
    advance_to(desk, event)

    # Kafka may deliver an input twice. A repeated fill is still checked against the first, since it may differ.
    is_new = desk.recent_inputs.add(event)
    if is_new:
        deliver_to_stages(desk, event)
    elif isinstance(event, Booking):
        breakers.on_repeat(desk, event)

    # The input may have left something that needs regular decisions. The timer of an equity mark causes them.
    if not desk.accounts.is_mark_scheduled:
        request_mark_as_heartbeat(desk)

    # The input may have set or ended a deadline. A decision that is due at once stays due.
    if desk.decision_due_at > desk.now:
        agenda.decide_at(desk, next_deadline(desk))


def on_clock(desk: Desk, event: ClockTicked) -> None:
    """Decide on everything that has happened since the last clock event, and say when the next one is needed."""
    advance_to(desk, event)
    decide(desk)

    if not desk.accounts.is_mark_scheduled:
        request_mark_as_heartbeat(desk)
    agenda.decide_at(desk, desk.now if desk.dirty else next_deadline(desk))


# Deciding


def decide(desk: Desk) -> None:
    """Run one decision cycle: process due votes, timers and breakers, and then update each dirty instrument's orders.

    Exits, stops and cancels come first. New entries are then sized, checked against the risk limits and placed.
    """
    # 1. Texts that prices refute are withdrawn. The voters are scored and asked, and their deadlines pass.
    if desk.texts.unchecked_price_claims:
        ingestion.recheck_price_claims(desk)
    if desk.has_voters:
        consensus.publish_outcomes(desk)
        deliver_all(desk, rollout.on_timer(desk))
        deliver_all(desk, consensus.on_timer(desk))

    # 2. Once all bars of the moment are in, the timers ring, equity is marked, and the breakers check the book.
    if desk.has_late_bars and ingestion.is_moment_incomplete(desk):
        desk.bars_due_at = desk.now + BAR_POLL_NS
    else:
        desk.bars_due_at = 0
        agenda.mark_expired_timers_dirty(desk)
        run_due_book_tasks(desk)
    if desk.now >= desk.awaited_answers.overdue_at:
        breakers.on_silent_strategy(desk)

    # 3. Each instrument gets its exits and stops, and loses the orders that it no longer wants.
    intents = decide_on_dirty(desk)

    # 4. An entry that rests at the venue must still fit the limits, once the prices are those of the present.
    if not (desk.bars_due_at or desk.breakers.watermark):
        for instrument in risk.review_working_entries(desk):
            orders.cancel_entries(desk, instrument, NO_LONGER_FITS)
            intents[instrument] = []

    # 5. The new entries share the headroom under the limits.
    if any(intents.values()):
        place_entries(desk, {instrument: entries for instrument, entries in intents.items() if entries})

    # 6. The risk file checks one entry at a time, so an answer that no entry has used would block all others.
    if desk.risk_state.current_check:
        risk.discard_unused_risk_file_answer(desk)


def run_due_book_tasks(desk: Desk) -> None:
    """Run the book-wide tasks that are due: record equity, search for lessons, and trip or reset circuit breakers."""
    # Behind the watermark, a mark would value the present positions at older prices.
    is_mark_due = desk.now >= desk.accounts.mark_at and not desk.breakers.watermark
    if is_mark_due and accounts.on_timer(desk):
        breakers.check_accounts(desk)
    if desk.now >= desk.memory.lessons.due:
        memory.on_timer(desk)
    breakers.on_timer(desk)


def decide_on_dirty(desk: Desk) -> dict[InstrumentState, list[OrderIntent]]:
    """Decide on each dirty or postponed instrument in the order of their names. Return the entries that each lacks."""
    if desk.postponed:
        agenda.retry_postponed(desk)

    # A roll, a halt or the choice of another venue makes other instruments dirty, which takes another pass.
    intents = {}
    while desk.dirty:
        for name in sorted(desk.dirty):
            instrument = desk.instruments[name]
            intents[instrument] = decide_on(desk, instrument)
    return intents


def decide_on(desk: Desk, instrument: InstrumentState) -> list[OrderIntent]:
    """Bring one instrument's goal, exits and stops up to date, and return the entries that need risk's approval."""
    is_up_to_date = is_goal_current(desk, instrument)
    update_goal(desk, instrument, is_up_to_date=is_up_to_date)
    agenda.mark_clean(desk, instrument)

    # While the goal may be out of date, only cancels, protective orders and forced exits are sent.
    if not is_up_to_date:
        try_again_later(desk, instrument)
    elif instrument.trade:
        move_stop(desk, instrument, instrument.trade)
    if desk.is_live:
        orders.cancel_stalled(desk, instrument)
    if is_up_to_date or may_exit_early(desk, instrument):
        for params, quantity in orders.reconcile_exits(desk, instrument).items():
            approval = risk.approve_exit(desk, instrument, params, quantity)
            orders.place_exit(desk, instrument, params, approval)

    if desk.book.holdings.managed and is_up_to_date:
        holdings.take_over_if_due(desk, instrument)
    intents = orders.reconcile_entries(desk, instrument)
    orders.reconcile_protection(desk, instrument)
    if instrument.deferral and not intents:
        risk.end_deferral(desk, instrument)
    if not (intents and is_up_to_date):
        return []
    return risk.route(desk, instrument, intents) if instrument.is_routed else intents


def update_goal(desk: Desk, instrument: InstrumentState, *, is_up_to_date: bool) -> None:
    """Update an instrument's restrictions, and then its wanted position, for the current time, prices and vote."""
    instrument.reset_decision_triggers()  # each stage says again which prices it needs to see
    if desk.auction_targets:
        goals.on_auction(desk, instrument)
    if instrument.name in desk.predecessors:
        rolls.advance_roll_into(desk, instrument)

    breakers.on_decision(desk, instrument)
    goals.on_restrictions(desk, instrument)
    if instrument.spec.roll_to:
        rolls.advance_roll(desk, instrument)

    goals.on_decision(desk, instrument, is_up_to_date=is_up_to_date)
    risk.on_decision(desk, instrument)


def move_stop(desk: Desk, instrument: InstrumentState, trade: Trade) -> None:
    """Move a position's stop to where it is now wanted. A tighter stop applies at once; a wider one needs approval."""
    # A position that is being closed or reversed keeps the stop that it has.
    if trade.ended_by or trade.side != instrument.goal.side:
        return
    stop = goals.wanted_stop(desk, instrument, trade)
    if stop == trade.stop:
        return

    outcome = "approved" if goals.is_tighter(trade, stop) else risk.review_wider_stop(desk, instrument, trade, stop)
    if outcome == "approved":
        goals.move_stop(instrument, trade, stop)
    elif outcome == "rejected":  # otherwise the user's risk file has yet to answer
        goals.keep_stop(trade)


def place_entries(desk: Desk, intents: dict[InstrumentState, list[OrderIntent]]) -> None:
    """Size the wanted entries at the present prices, have risk check them together, and place those it approves."""
    # The entries of a portfolio wait for each other's votes.
    if desk.postponed and desk.book.has_portfolio:
        for instrument in intents:
            agenda.postpone(desk, instrument)
        return

    equity = max(valuation.equity(desk), ZERO)
    risk.log_increases(desk, intents)

    checked_intents: list[OrderIntent] = []
    for instrument, entries in intents.items():
        # Only entries that pass the screening are sized. Sizing changes the goal, so its orders are derived again.
        screening = risk.screen(desk, instrument, entries[0])
        sized_entries = entries
        if screening.rejection is None and goals.needs_sizing(desk, instrument):
            screening.rejection = goals.size_entries(desk, instrument, equity)
            sized_entries = orders.reconcile_entries(desk, instrument)
        checked_intents += risk.check_entries(desk, instrument, sized_entries, screening)

    # Each order is placed before the next entry is approved, because it uses up headroom.
    for intent, approval in risk.approve_entries(desk, checked_intents, equity):
        orders.place_entry(desk, intent, approval)


# Waiting for what is missing


def is_goal_current(desk: Desk, instrument: InstrumentState) -> bool:
    """Return whether an instrument's goal is up to date: no backlog, late bar or answer of the strategy is pending."""
    if desk.now < desk.breakers.catching_up_until or desk.bars_due_at:
        return False
    return not (desk.awaited_answers.unanswered and breakers.is_answer_awaited(desk, instrument))


def try_again_later(desk: Desk, instrument: InstrumentState) -> None:
    """Have an instrument whose goal is not up to date decided again, at the latest with its next bar."""
    agenda.postpone(desk, instrument)
    instrument.watch_next_close()
    if desk.now < desk.breakers.catching_up_until:
        agenda.set_timer(desk, desk.breakers.catching_up_until, instrument)


def may_exit_early(desk: Desk, instrument: InstrumentState) -> bool:
    """Return whether an exit may be sent although the book still waits for a backlog, a bar or an answer."""
    if goals.is_exit_final(desk, instrument):
        return True

    # A portfolio's weights, a vote, or the rest of a backlog may still change the goal.
    is_catching_up = desk.now < desk.breakers.catching_up_until
    if desk.book.has_portfolio or desk.has_voters or is_catching_up:
        return False

    # Only a strategy's exit from the whole position may go ahead. It needs no sizing, so it waits only for this
    # instrument's bar and the answer to it, and not for the other bars, which the book's equity depends on.
    is_full_exit = instrument.goal.side != sign(instrument.position.quantity)
    if not is_full_exit or breakers.is_answer_awaited(desk, instrument):
        return False
    return not ingestion.are_bars_due(desk, [instrument.primary.name])


# The clock


def advance_to(desk: Desk, record: Event) -> None:
    """Advance the book's clock and sequence number to the next input, for any input other than market data."""
    desk.seq = record.seq
    desk.cause = record.id
    if record.observed_at > desk.now:
        advance_clock(desk, record.observed_at)


def advance_clock(desk: Desk, now: int) -> None:
    """Move the book's clock forward to a later time, in ns."""
    if desk.watches_losses or desk.breakers.watermark:
        breakers.before_clock_moves(desk, now)
    desk.now = now


def request_mark_as_heartbeat(desk: Desk) -> None:
    """Schedule the next equity mark if the book needs regular decisions, for example to review working entries.

    A mark's timer causes a clock event, so the marks also serve as the book's heartbeat.
    """
    if desk.open_entries or desk.needs_regular_decisions:
        accounts.request_mark(desk)


def next_deadline(desk: Desk) -> int:
    """Return the time of the book's earliest timer, at which it must decide again even if no input arrives."""
    first_timer_at, _ = desk.timers[0] if desk.timers else (NEVER, "")
    # While late bars are awaited, the timers cannot ring. The book then wakes at `bars_due_at` to check for the bars.
    deadline = desk.bars_due_at or min(first_timer_at, desk.memory.lessons.due)
    if desk.has_voters:
        deadline = min(deadline, desk.voting.due, desk.rollout.due)
    return max(min(deadline, desk.awaited_answers.overdue_at), desk.now)
