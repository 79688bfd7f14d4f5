"""Sends an operator's command to `control` and follows it: into the journal, to the desk, and until it takes effect."""

import time
from collections.abc import Callable, Iterator
from decimal import Decimal
from itertools import islice

from msgspec.structs import replace

from quorum.agents.policy.resumes import has_lifted_all
from quorum.schemas.base import Event
from quorum.schemas.checks import check
from quorum.schemas.events.accounting import EquityMarked, PositionChanged
from quorum.schemas.events.control import (
    BookResumed,
    Command,
    KillSwitchPulled,
    TextAccepted,
    TextRejected,
    TradeConfirmed,
    TradeDeclined,
    TradeRequested,
    WriteOffRequested,
)
from quorum.schemas.events.decisions import ConfirmationRequested, TradeApproved, TradeRejected
from quorum.schemas.events.execution import OrderRequested, role_name
from quorum.schemas.events.lifecycle import BookChangeRefused
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.topics import BOOKS, EXECUTORS, FILL_TOPICS, ORDERS, PROGRESS, TOPIC_OF
from quorum.streams.event_log import EventLog
from quorum.streams.ops.book_view import BookView
from quorum.streams.ops.command_outcome import CommandOutcome
from quorum.streams.ops.command_signing import signed
from quorum.streams.ops.overview import NEWEST, PORTFOLIO, Watcher
from quorum.streams.ops.unbooked_fills import with_unbooked_fills

POLL_S = 0.2
VENUE_ANSWER_WAIT_S = 3.0
"""How long to wait for the executor's answer to a manual trade."""
MAX_SEARCHED_BLOCKS = 4
"""The number of blocks, about 8,800 records, that are searched for the answer to a command."""
MAX_NAMED_ORDERS = 3
ALERTS = TOPIC_OF[AlertRaised]
DECISIONS = TOPIC_OF[TradeRejected]
WATCHED_TOPICS = {topic: NEWEST[topic] for topic in (BOOKS, PROGRESS, EXECUTORS, ORDERS, *FILL_TOPICS, ALERTS)}


def command(event_log: EventLog, unsigned: Command, wait_s: float, *, sign: bool = True) -> CommandOutcome:
    """Sign a command for the book `unsigned.key`, send it, and wait up to `wait_s` seconds for its effect.

    A sent command remains valid after the wait: a sequencer that starts later reads it. With `sign=False`, no key on
    this machine is used.

    Raises RefusedError for an invalid command, and LogError if the log does not accept it.
    """
    deadline_s = time.monotonic() + wait_s
    await_effect = send_command(event_log, unsigned, sign=sign)
    return await_effect(deadline_s)


def send_command(event_log: EventLog, unsigned: Command, *, sign: bool = True) -> Callable[[float], CommandOutcome]:
    """Sign and send a command. Return the function that waits for its effect until a monotonic time.

    Raises as `command` does.
    """
    event = signed(unsigned, event_log) if sign else unsigned
    check(event, event.observed_at)
    await_journal = event_log.submit(event)

    def await_effect(deadline_s: float) -> CommandOutcome:
        outcome = await_journal(deadline_s)
        is_journaled = outcome.seq > 0
        return wait_for_effect(event_log, event, outcome.seq, deadline_s) if is_journaled else outcome

    return await_effect


def wait_for_effect(event_log: EventLog, command: Command, seq: int, deadline_s: float) -> CommandOutcome:
    """Wait until the command in journal record `seq` has taken effect, or `time.monotonic()` reaches the deadline."""
    try:
        return _watch_until_final(event_log, command, seq, deadline_s)
    except event_log.errors as error:  # an exception would tell the caller that nothing was sent
        return CommandOutcome(seq=seq, watch_error=str(error))


def _watch_until_final(event_log: EventLog, command: Command, seq: int, deadline_s: float) -> CommandOutcome:
    """Poll the book until the outcome of the command in journal record `seq` is final or the time is up."""
    book = command.key
    with event_log.watcher(WATCHED_TOPICS) as watcher:
        while True:
            view = watcher.overview.books.get(book) or BookView(book=book)
            outcome = _current_outcome(event_log, view, command, seq)
            if outcome.is_final or time.monotonic() >= deadline_s:
                break
            watcher.follow(POLL_S)

        # A book that has stopped may be unable to take the kill. The operator must then close it by hand.
        if outcome.stop_reason and not outcome.is_processed and isinstance(command, KillSwitchPulled):
            outcome = _with_exposure_after_kill(event_log, view, command, outcome)

        # The venue may still reject a trade that risk has approved, so wait briefly for its answer.
        if outcome.decision_text and view.quorum_executor_venues:
            venue_deadline_s = min(deadline_s, time.monotonic() + VENUE_ANSWER_WAIT_S)
            return _wait_for_venue_answers(event_log, watcher, command, outcome, venue_deadline_s)

        # If something is still open, a broken executor may be the reason.
        venue_problems = tuple(view.venue_problems(time.time_ns()))
        return replace(outcome, venue_problems=venue_problems if outcome.still_open else ())


def _current_outcome(event_log: EventLog, view: BookView, command: Command, seq: int) -> CommandOutcome:
    """Return how far the command in journal record `seq` has come, according to the book's view and its log."""
    outcome = CommandOutcome(seq=seq, processed_seq=view.seq or 0, stop_reason=view.stop_reason)
    if not outcome.is_processed:
        return outcome

    # A kill and a write-off are complete only once their positions are gone.
    if isinstance(command, KillSwitchPulled):
        outcome = _with_exposure_after_kill(event_log, view, command, outcome)
    elif isinstance(command, WriteOffRequested) and not _desk_refusal(event_log, command, seq):
        outcome = replace(outcome, still_open=_describe_positions(event_log, view, command.instrument))
    return _with_desk_answer(event_log, command, outcome)


def _wait_for_venue_answers(
    event_log: EventLog, watcher: Watcher, command: Command, outcome: CommandOutcome, deadline_s: float
) -> CommandOutcome:
    """Wait for the venue's answers to the orders of a manual trade. Return the outcome, with any rejection added."""
    view = watcher.overview.books[command.key]
    approval_ids = {decision.id for decision in _risk_decisions(event_log, command, outcome)}
    order_ids = set()
    for event in emitted_at(event_log, ORDERS, view.book, outcome.seq, outcome.processed_seq):
        if type(event) is OrderRequested and event.approval in approval_ids and not event.protects:
            order_ids.add(event.id)

    while time.monotonic() < deadline_s:
        if all(watcher.overview.is_answered(view, order_id) for order_id in order_ids):
            break
        watcher.follow(POLL_S)

    rejection = view.last_rejection
    if rejection is None or rejection.order not in order_ids:
        return outcome

    # A reversal sends two orders, and the other one may have traded. So only a single order's rejection is a refusal.
    text = f"{outcome.decision_text}, but the executor reports a rejection: {rejection.reason}"
    return replace(outcome, decision_text=text, refusal=text if len(order_ids) == 1 else "")


def _with_desk_answer(event_log: EventLog, command: Command, outcome: CommandOutcome) -> CommandOutcome:
    """Return the outcome of a processed command with the desk's answer added: a refusal, a remark or a decision."""
    refusal = _desk_refusal(event_log, command, outcome.seq)
    if refusal:
        return replace(outcome, refusal=refusal)

    # A resume may leave some breakers open, and its alert then says so.
    if isinstance(command, BookResumed):
        alerts = list(_events_caused_by(event_log, AlertRaised, command, outcome.seq))
        is_partly_resumed = bool(alerts) and not has_lifted_all(command, alerts)
        return replace(outcome, decision_text=alerts[0].text if is_partly_resumed else "")

    if not isinstance(command, TradeRequested | TradeConfirmed):
        return outcome

    # The desk answers a trade either with an alert, as when it needs no order, or with risk's decisions.
    alert = next(_events_caused_by(event_log, AlertRaised, command, outcome.seq), None)
    if alert is not None:
        return replace(outcome, decision_text=alert.text)
    return outcome.with_decisions(command, _risk_decisions(event_log, command, outcome))


def _risk_decisions(event_log: EventLog, command: Command, outcome: CommandOutcome) -> list[Event]:
    """Return risk's decisions so far on the trade that a command has requested or confirmed."""
    book = command.key
    later_decisions = list(emitted_at(event_log, DECISIONS, book, outcome.seq, outcome.processed_seq))
    if not isinstance(command, TradeConfirmed):
        return [decision for decision in later_decisions if getattr(decision, "request", "") == command.id]

    # A decision does not name the confirmation, so it is matched with the earlier request for that confirmation.
    for request in emitted_at(event_log, DECISIONS, book, 1, outcome.seq):
        if isinstance(request, ConfirmationRequested) and request.id == command.confirmation:
            return [
                decision
                for decision in later_decisions
                if isinstance(decision, TradeApproved | TradeRejected) and request.is_about(decision)
            ]
    return []


def _desk_refusal(event_log: EventLog, command: Command, seq: int) -> str:
    """Return why the processed command in journal record `seq` had no effect; empty if it had one."""
    # The review of a text raises an alert only if it comes too late.
    is_text_review = isinstance(command, TextAccepted | TextRejected)
    for alert in _events_caused_by(event_log, AlertRaised, command, seq):
        if alert.refuses or is_text_review:
            return alert.text

    # Declining an open confirmation always leads to a risk decision.
    if isinstance(command, TradeDeclined) and not any(emitted_at(event_log, DECISIONS, command.key, seq)):
        return f"confirmation {command.confirmation} is not open: it was answered, has lapsed, or is unknown"

    refused_change = next(_events_caused_by(event_log, BookChangeRefused, command, seq), None)
    return refused_change.reason if refused_change else ""


def _events_caused_by[E: Event](event_log: EventLog, event_type: type[E], command: Command, seq: int) -> Iterator[E]:
    """Yield the events of a type that the command in journal record `seq` has caused."""
    events = emitted_at(event_log, TOPIC_OF[event_type], command.key, seq)
    return (event for event in events if isinstance(event, event_type) and event.cause == command.id)


def emitted_at(event_log: EventLog, topic: str, book: str, seq: int, last_seq: int = 0) -> Iterator[Event]:
    """Yield the events that a book's desk has written to a topic while it processed the records `seq` to `last_seq`.

    Without `last_seq`, only the journal record `seq` counts. The topic is read backwards in blocks of events, and only
    its newest `MAX_SEARCHED_BLOCKS` are searched.
    """
    last_seq = max(seq, last_seq)
    for block in islice(event_log.newest(topic, book), MAX_SEARCHED_BLOCKS):
        yield from (event for event in block if seq <= event.seq <= last_seq)

        # Blocks come newest first, so an earlier record ends the search. A `seq` of 0 does not come from the desk.
        if any(0 < event.seq < seq for event in block):
            return


def _with_exposure_after_kill(
    event_log: EventLog, view: BookView, kill: KillSwitchPulled, outcome: CommandOutcome
) -> CommandOutcome:
    """Return the outcome of a kill with what is still open, in the book and at its venues."""
    # A command that is sent again has a later time, so the desk's alert shows when the kill first took effect.
    alerts = _events_caused_by(event_log, AlertRaised, kill, outcome.seq)
    killed_at = min(event.occurred_at for event in (kill, *alerts))

    open_in_book = _describe_positions_and_orders(event_log, view)
    still_open = list(open_in_book)
    owner_holdings = []
    for venue in view.quorum_executor_venues:
        report = view.executors.get(venue)
        if report is None:
            continue

        # The executor reports when it last read the account, and describes in words what it saw there.
        was_read_since_kill = report.counted_at >= killed_at
        books_remainder = report.left
        owners_holding = report.others

        # Only a reading since the kill can show that nothing of the book's remains at the venue.
        if books_remainder:
            still_open.append(f"{report.venue} {'shows' if was_read_since_kill else 'last showed'} {books_remainder}")
        elif not was_read_since_kill and not open_in_book:
            still_open.append(f"possibly something at {report.venue}, which has not been read since the kill")

        # What the account's owner holds outside the book is only mentioned, as a kill does not close it.
        if owners_holding:
            owner_holdings.append(owners_holding)

    return replace(
        outcome,
        still_open=tuple(still_open),
        unbooked_positions=tuple(view.unbooked_positions),
        owner_holdings=tuple(owner_holdings),
    )


def _describe_positions_and_orders(event_log: EventLog, view: BookView) -> tuple[str, ...]:
    """Return a phrase for each of a book's open positions and working orders. Only the first orders are named."""
    position_phrases = _describe_positions(event_log, view)

    # The desk of a stopped book may not know that an order has ended. All are named, to be canceled by hand.
    knows_better = view.stop_reason and not view.may_lack_old_records
    order_count = len(view.projection.orders) if knows_better else view.working_order_count

    # While its executor has a problem, a book that looks flat may not know of everything at the venue.
    looks_flat = not position_phrases and order_count == 0
    if looks_flat and view.quorum_executor_venues and any(view.venue_problems(time.time_ns(), with_entry_bans=False)):
        return ("possibly orders or positions that only the venue knows",)

    order_phrases = []
    for working in islice(view.projection.orders.values(), None if view.stop_reason else MAX_NAMED_ORDERS):
        order = working.order
        order_phrases.append(
            f"the {role_name(order.role)} to {order.side} {order.quantity:f} {order.instrument} (order {order.id})"
        )

    unnamed_count = order_count - len(order_phrases)
    if unnamed_count > 0:
        adjective = "more" if order_phrases else "working"
        order_phrases.append(f"{unnamed_count} {adjective} order{'s' if unnamed_count > 1 else ''}")
    return (*position_phrases, *order_phrases)


def _describe_positions(event_log: EventLog, view: BookView, only_instrument: str = "") -> tuple[str, ...]:
    """Return a phrase for each of a book's open positions, in one instrument or in all."""
    positions = view.reported_positions
    if positions is None:  # the desk has too many to list, or has not reported yet
        positions = positions_of(event_log, view.book)

    # Positions that were rebuilt from the topic `portfolio` miss the desk's total if that topic has lost records.
    are_all_known = view.matches_reported_gross_quantity(positions.values())
    if view.stop_reason:
        positions = with_unbooked_fills(event_log, view, positions)

    phrases = []
    for instrument, position in sorted(positions.items()):
        if not only_instrument or instrument == only_instrument:
            phrases.append(f"{position:f} {instrument}")
    if not are_all_known:
        phrases.append(f"unknown positions (`{PORTFOLIO}` lacks records)")
    return tuple(phrases)


def positions_of(event_log: EventLog, book: str) -> dict[str, Decimal]:
    """Return a book's open positions by instrument, by reading `portfolio` back to when the book was last flat."""
    last_flat_seq = 0
    last_changes: dict[str, PositionChanged] = {}
    for block in event_log.newest(PORTFOLIO, book):
        for event in block:
            if isinstance(event, EquityMarked) and not event.gross_exposure:
                last_flat_seq = max(last_flat_seq, event.seq)
            elif isinstance(event, PositionChanged):
                last_change = last_changes.get(event.instrument)
                if last_change is None or event.seq >= last_change.seq:
                    last_changes[event.instrument] = event
        if last_flat_seq > 0:
            break  # all positions in older blocks are closed

    return {
        instrument: change.quantity
        for instrument, change in last_changes.items()
        if change.quantity != 0 and change.seq > last_flat_seq
    }
