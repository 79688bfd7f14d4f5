"""How a journal becomes orders, from top to bottom.

    market data  ─▶ see:     prices and bars ─▶ (the strategy, outside the desk) ─▶ targets
    other inputs ─▶ record:  targets become goals, verdicts votes, fills positions, and commands constraints
    a clock event ─▶ decide:  consensus ─▶ breakers ─▶ goals ─▶ exits and stops ─▶ risk ─▶ entries

Inputs only change the state, and note which instruments they concern. A clock event ends their moment, and only then
are orders placed and canceled. So the bars of one moment are decided together, and after an outage
the book trades once, towards its newest goals. `desk.due` says when the host must journal the next tick.
"""

from __future__ import annotations

from collections.abc import Sequence
from decimal import getcontext, setcontext
from math import inf

from quorum.agents import accounts, timetable
from quorum.agents.breakers import board, faults, losses, markets, strategy
from quorum.agents.commands import manual_trades
from quorum.agents.consensus import voting
from quorum.agents.desk import Desk, Holding
from quorum.agents.goals import adoption, authors, exits, following, levels, progress
from quorum.agents.goals.rolls import end_if_over, roll
from quorum.agents.ingestion import texts
from quorum.agents.ingestion.late_bars import are_bars_due, are_fills_due
from quorum.agents.ingestion.prices import record_row
from quorum.agents.memory import lessons
from quorum.agents.orders import requests
from quorum.agents.orders.protection import reconcile_protection
from quorum.agents.orders.reconciliation import leave_auctions, reconcile_entries, reconcile_exits
from quorum.agents.policy.rejections import NO_LONGER_FITS
from quorum.agents.record import record, record_stages, record_votes
from quorum.agents.risk import decisions, entries, permits, reviews, routing
from quorum.agents.rollout import rounds
from quorum.agents.state.snapshot import NEVER
from quorum.agents.state.trading import Missing
from quorum.ledger.money import CONTEXT
from quorum.ledger.position import sign
from quorum.market.bars import BAR_POLL_NS, Candle
from quorum.market.frame import Row, row_of
from quorum.schemas.base import Event
from quorum.schemas.errors import StoppedError
from quorum.schemas.events.control import (
    ClockTicked,
)
from quorum.schemas.events.market import MARKET_EVENTS


def see(desk: Desk, row: Row) -> Sequence[Candle]:
    """Apply the next journal record, which is market data, and return the bars that it closes.

    Most prices call for no decision. They stay in floats, and cause no event.
    """
    holding = desk.listed[row[1]]
    market = holding.market
    price_before = market.price
    close_before = market.close
    had_late_bar = desk.live_bar[0]
    desk.seq = desk.priced_seq = desk.seq + 1
    if row[4] > desk.now:
        advance_clock(desk, row[4])

    closed = record_row(desk, holding, row)
    review_price(desk, holding, row, closed, price_before, close_before)

    # From the first late bar on, marks and the end of the day wait for such bars, so they need timers.
    if desk.live_bar[0] and not had_late_bar:
        accounts.request_mark(desk)
        desk.wake(desk.breakers.day_end or NEVER)
    return closed


def review_price(
    desk: Desk, holding: Holding, row: Row, closed: Sequence[Candle], price_before: float, close_before: float
) -> None:
    """Show an instrument's new price to the breakers and the voters, and ask for a decision if it needs one."""
    market = holding.market
    if desk.watches_losses:
        losses.follow_price(desk, holding, price_before)
    if desk.watches_prices:
        markets.measure_row(desk, holding, row, close_before)
    if desk.has_voters:
        voting.follow_row(desk, holding, row, closed)
    if desk.awaits_answers and closed:
        strategy.expect_answer(desk, holding)

    if market.bars >= holding.wake_bar or not holding.quiet_from <= market.price <= holding.quiet_to:
        desk.touch(holding)
        desk.touch(holding.trading)
    if holding.trade and holding.name in desk.changed:
        following.note_price(desk, holding, holding.trade)
    if desk.bars_due_at and closed and not are_bars_due(desk, desk.holdings):
        desk.due = min(desk.due, desk.now)  # the last late bar ends the wait


def step(desk: Desk, event: Event) -> list[Event]:
    """Apply a journal record, and return the events that follow from it. One that was delivered before is ignored.

    Raises StoppedError if that fails. The state is then unusable, so the host must stop the book, not skip the entry.
    """
    hosts_context, desk.events, desk.closed = getcontext(), [], ()
    setcontext(CONTEXT)  # no decimal setting of the host program may change a cent
    try:
        if type(event) in MARKET_EVENTS:
            desk.seq = event.seq - 1
            desk.closed = see(desk, row_of(event, desk.holdings[event.key].index))
        elif type(event) is ClockTicked:
            begin(desk, event)
            decide(desk)
            if not desk.accounts.wants_mark:
                keep_clock_running(desk)
            desk.due = desk.now if desk.changed else next_deadline(desk)
        else:
            begin(desk, event)
            if desk.seen.add(event):
                record(desk, event)
            if not desk.accounts.wants_mark:
                keep_clock_running(desk)
            if desk.due > desk.now:
                desk.due = next_deadline(desk)
    except Exception as error:
        raise stopped(event, error) from error
    finally:
        setcontext(hosts_context)
    return desk.events


def stopped(entry: Event, error: Exception) -> StoppedError:
    """Return the error that stops a book whose desk has failed on a journal record."""
    return StoppedError("desk", f"{type(entry).__name__} {entry.id}", entry.seq, f"{type(error).__name__}: {error}")


def begin(desk: Desk, entry: Event) -> None:
    """Advance the book's clock and sequence number to the next input, for any input other than market data."""
    desk.seq, desk.cause = entry.seq, entry.id
    if entry.observed_at > desk.now:
        advance_clock(desk, entry.observed_at)


def advance_clock(desk: Desk, now: int) -> None:
    """Move the book's clock forward to a later time, in ns."""
    if desk.watches_losses:
        losses.pass_time(desk, now)
    desk.now = now


# Deciding


def decide(desk: Desk) -> None:
    """Run one decision cycle: process due votes, timers and breakers, and then update each changed instrument's orders.

    Exits, stops and cancels come first. New entries are then sized, checked against the risk limits and placed.
    """
    # 1. Texts that prices refute are withdrawn. The voters are asked and measured, and their deadlines pass.
    texts.recheck(desk)
    if desk.has_voters:
        record_stages(desk, rounds.close_due(desk))
        record_votes(desk, voting.pass_time(desk))

    # 2. Once all bars of the moment are in, time passes and the breakers judge the book.
    is_early = are_bars_due(desk, desk.holdings) or (desk.watches_losses and are_fills_due(desk))
    desk.bars_due_at = desk.now + BAR_POLL_NS if is_early else 0
    if not desk.bars_due_at:
        desk.ring_timers()
        judge_book(desk)
    if desk.now >= desk.answers.overdue_at:
        strategy.give_up_waiting(desk)

    # 3. Each instrument gets its exits and stops, and loses the orders that it no longer wants.
    desk.touch_postponed()
    missing: dict[Holding, list[Missing]] = {}
    while desk.changed:  # more than once only after a roll, a halt, or the choice of another venue
        for holding in map(desk.holdings.__getitem__, sorted(desk.changed)):
            advance(desk, holding)
            del desk.changed[holding.name]
            missing[holding] = reconcile(desk, holding)
    for holding in () if desk.bars_due_at else reviews.oversized(desk):
        requests.cancel_entries(desk, holding, NO_LONGER_FITS)
        missing[holding] = []

    # 4. The entries that are missing share the room under the limits. Those of a portfolio wait for each other's votes.
    if desk.postponed and desk.book.has_portfolio:
        desk.postponed |= {holding.name: None for holding, own in missing.items() if own}
    elif any(missing.values()):
        for holding, entry, approval in entries.judge(desk, missing):
            requests.place_entry(desk, holding, entry, approval)
    permits.drop_unused_check(desk)


def is_current(desk: Desk, holding: Holding) -> bool:
    """Return whether an instrument can be traded on current information: no backlog, late bar or pending strategy
    response.
    """
    if desk.now < desk.breakers.catching_up_until or desk.bars_due_at:
        return False
    return not (desk.answers.unanswered and strategy.is_awaited(desk, holding))


def may_exit_early(desk: Desk, holding: Holding) -> bool:
    """Return whether a rule's exit may go ahead while only other instruments' bars are missing.

    Entries wait for those bars, because they are sized by the whole book's equity and share the room under its limits.
    """
    if desk.book.has_portfolio or desk.has_voters or desk.now < desk.breakers.catching_up_until:
        return False
    is_flat_wanted = holding.goal.side != sign(holding.position.quantity)
    return is_flat_wanted and not (strategy.is_awaited(desk, holding) or are_bars_due(desk, [holding.lead.name]))


def judge_book(desk: Desk) -> None:
    """Run the book-wide tasks that are due: record equity, search for lessons, and trip or reset circuit breakers."""
    if desk.now >= desk.accounts.mark_at and desk.now >= accounts.next_mark_at(desk):
        accounts.mark_equity(desk)
        if "invariant" not in desk.breakers.constraints and (problem := faults.unbalanced(desk)):
            board.halt(desk, desk.book.name, problem)
    if desk.now >= desk.memory.lessons.due:
        lessons.pass_time(desk)
    if desk.breakers.breaches:
        board.trip_breached(desk)
    if desk.watches_losses:
        losses.check_equity(desk)  # before the resets, or yesterday's loss would trip its breaker again
    if desk.breakers.constraints:
        board.reset_expired(desk)
        if desk.watches_losses:
            losses.check_equity(desk)  # a loss may have outlasted its cooldown


def advance(desk: Desk, holding: Holding) -> None:
    """Update an instrument's restrictions and its wanted position for the current time, prices and vote."""
    holding.quiet_from, holding.quiet_to, holding.wake_bar = -inf, inf, NEVER
    if desk.scheduled:
        authors.follow_schedule(desk, holding)
    constrain(desk, holding)
    progress.pass_time(desk, holding)
    if holding.trade and holding.trade.rolled:
        end_if_over(desk, holding, holding.trade)
    if holding.goal.author == "operator":
        manual_trades.end_if_done(desk, holding)
    if desk.has_voters:
        authors.follow_vote(desk, holding)
    if desk.exits and is_current(desk, holding):
        exits.follow(desk, holding)
    if holding.goal.unit == "weight":
        adoption.size_late_reduction(desk, holding)
    if holding.permits.confirmations or holding.permits.checks or holding.permits.manual:
        permits.pass_time(desk, holding)


def constrain(desk: Desk, holding: Holding) -> None:
    """Update the restrictions on one instrument: those of its calendar and expiry, and its own circuit breakers."""
    if before := desk.predecessors.get(holding.name):  # it hands on its goal first, whichever name sorts first
        timetable.follow_timetable(desk, before)
        roll(desk, before)
    timetable.follow_timetable(desk, holding)
    if not holding.instrument.shortable and holding.trade and holding.trade.side < 0:  # opened under earlier settings
        progress.give_up(desk, holding, -1, "long only")
    if holding.doubted_fills and (problem := faults.implausible_fill(holding)):
        board.halt(desk, holding.name, problem)
    if holding.doubted_fills:
        holding.quiet_from = inf  # the next price must be looked at
    if limit_s := desk.book.breakers.max_data_gap_s:
        markets.measure_silence(desk, holding, limit_s)
    if holding.breaches:
        board.trip_breached(desk, holding)
    if holding.constraints:
        board.reset_expired(desk, holding)
        if timetable.is_gone(holding):
            progress.give_up_all(desk, holding, "gone")
        roll(desk, holding)


def reconcile(desk: Desk, holding: Holding) -> list[Missing]:
    """Place an instrument's exits and stops, cancel unwanted orders, and return the entries that still need risk
    approval.

    While the wanted position may be out of date, only cancels, protective orders and forced exits are sent.
    """
    may_trade, trade = is_current(desk, holding), holding.trade
    if may_trade:
        move_stop(desk, holding)
    else:
        desk.postponed[holding.name] = None
        following.watch_next_close(holding)
        if desk.now < desk.breakers.catching_up_until:
            desk.wake(desk.breakers.catching_up_until, holding)
    is_forced = holding.goal.request or desk.constrained(holding, "close") or (trade and trade.ended_by)
    if may_trade or is_forced or may_exit_early(desk, holding):
        leave_auctions(desk, holding)
        for terms, quantity in reconcile_exits(desk, holding).items():
            requests.place_exit(desk, holding, terms, decisions.approve_exit(desk, holding, terms, quantity))
    missing = reconcile_entries(desk, holding)
    reconcile_protection(desk, holding)
    if not missing and holding.name not in desk.postponed:
        holding.wait = None
    if not (missing and may_trade):
        return []
    return routing.route(desk, holding, missing) if len(holding.listings) > 1 else missing


def move_stop(desk: Desk, holding: Holding) -> None:
    """Move a position's stop to where it is now wanted.

    A tighter stop applies at once, and a wider one needs risk approval.
    """
    trade = holding.trade
    if trade is None or trade.ended_by or trade.side != holding.goal.side:
        return
    stop = levels.wanted_stop(desk, holding, trade)
    if stop is None and (holding.goal.adds or holding.goal.trims):
        levels.point_out_waiting_stop(desk, holding, trade)
    if stop == trade.stop:
        return
    is_nearer = levels.tightest(trade.side, trade.stop, stop) == stop
    if is_allowed := is_nearer or reviews.allows_wider_stop(desk, holding, trade, stop):
        levels.move_stop(holding, trade, stop)
    elif is_allowed is not None:
        levels.keep_stop(trade)


def keep_clock_running(desk: Desk) -> None:
    """Ask for the next equity mark if something is reviewed at regular clock events, such as working entries."""
    if desk.open_entries or desk.needs_regular_ticks:
        accounts.request_mark(desk)


def next_deadline(desk: Desk) -> int:
    """Return the time of the book's earliest timer, at which it must decide again even if no input arrives."""
    first_timer = desk.timers[0][0] if desk.timers else NEVER
    due = desk.bars_due_at or min(first_timer, desk.memory.lessons.due)
    if desk.has_voters:
        due = min(due, desk.voting.due, desk.rollout.due)
    return max(min(due, desk.answers.overdue_at), desk.now)
