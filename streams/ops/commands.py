"""Sends an operator's command to `control` and follows it: into the journal, to the desk, and until it takes effect."""

import time
from collections.abc import Iterator
from decimal import Decimal
from itertools import islice

import msgspec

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

POLL_S = 0.2
VENUE_S = 3.0
"""Seconds to wait for the executor's answer to a manual trade."""
MAX_ANSWER_BLOCKS = 4
"""Number of blocks, about 8,800 records, searched for the answer to a command."""
MAX_NAMED_ORDERS = 3
ALERTS = TOPIC_OF[AlertRaised]
DECISIONS = TOPIC_OF[TradeRejected]
FOLLOWED = {topic: NEWEST[topic] for topic in (BOOKS, PROGRESS, EXECUTORS, ORDERS, *FILL_TOPICS, ALERTS)}


def command(event_log: EventLog, unsigned: Command, wait_s: float, *, sign: bool = True) -> CommandOutcome:
    """Sign a command for the book `unsigned.key`, send it, and wait up to `wait_s` seconds for its effect.

    A sent command remains valid after the wait: a sequencer that starts later reads it. With `sign=False`, no key on
    this machine is used.

    Raises RefusedError for an invalid command, and LogError if the log does not accept it.
    """
    event = signed(unsigned, event_log) if sign else unsigned
    check(event, event.observed_at)
    until = time.monotonic() + wait_s
    outcome = event_log.submit(event, until)
    return wait_for_effect(event_log, event, outcome.seq, until) if outcome.seq else outcome


def wait_for_effect(event_log: EventLog, event: Command, seq: int, until: float) -> CommandOutcome:
    """Follow the book until the command, its journal record `seq`, has taken effect or the time is up."""
    try:
        return _follow(event_log, event, seq, until)
    except event_log.errors as error:  # to the caller, that would mean that nothing was sent
        return CommandOutcome(seq=seq, unknown=str(error))


def _follow(event_log: EventLog, event: Command, seq: int, until: float) -> CommandOutcome:
    with event_log.watcher(FOLLOWED) as watcher:
        while True:
            view = watcher.overview.books.get(event.key) or BookView(book=event.key)
            outcome = CommandOutcome(seq=seq, taken_seq=view.seq or 0, stopped=view.stopped)
            if outcome.is_processed and isinstance(event, KillSwitchPulled):
                outcome = _after_kill(event_log, view, event, outcome)
            elif outcome.is_processed and isinstance(event, WriteOffRequested):
                held = () if _desk_refusal(event_log, event, seq) else _held(event_log, view, event.instrument)
                outcome = msgspec.structs.replace(outcome, left=held)
            if outcome.is_processed:
                outcome = _answered(event_log, event, outcome)
            if outcome.is_final or time.monotonic() >= until:
                break
            watcher.follow(POLL_S)
        if outcome.decided and view.reporting:
            return _with_rejection(event_log, watcher, event, outcome, min(until, time.monotonic() + VENUE_S))
        obstacles = tuple(view.venue_problems(time.time_ns()))
        return msgspec.structs.replace(outcome, obstacles=obstacles if outcome.left else ())


def _with_rejection(
    event_log: EventLog, watcher: Watcher, event: Command, outcome: CommandOutcome, until: float
) -> CommandOutcome:
    """Wait for the answers to a trade's orders, and add a rejection. It refuses a trade that has no other order."""
    view = watcher.overview.books[event.key]
    approvals = {each.id for each in _decisions(event_log, event, outcome)}
    emitted = emitted_at(event_log, ORDERS, view.book, outcome.seq, outcome.taken_seq)
    orders = {x.id for x in emitted if type(x) is OrderRequested and x.approval in approvals and not x.protects}
    while not all(watcher.overview.is_answered(view, each) for each in orders) and time.monotonic() < until:
        watcher.follow(POLL_S)
    if view.rejected is None or view.rejected.order not in orders:
        return outcome
    text = f"{outcome.decided}, but the executor reports a rejection: {view.rejected.reason}"
    return msgspec.structs.replace(outcome, decided=text, refused=text if len(orders) == 1 else "")


def _answered(event_log: EventLog, event: Command, outcome: CommandOutcome) -> CommandOutcome:
    """Add the desk's answer to the outcome of a command that it has processed."""
    refused = _desk_refusal(event_log, event, outcome.seq)
    if isinstance(event, BookResumed) and not refused:
        alerts = list(_answers(event_log, AlertRaised, event, outcome.seq))
        still_open = "" if not alerts or has_lifted_all(event, alerts) else alerts[0].text
        return msgspec.structs.replace(outcome, decided=still_open)
    if refused or not isinstance(event, TradeRequested | TradeConfirmed):
        return msgspec.structs.replace(outcome, refused=refused)
    if alert := next(_answers(event_log, AlertRaised, event, outcome.seq), None):
        return msgspec.structs.replace(outcome, decided=alert.text)
    return outcome.with_decisions(event, _decisions(event_log, event, outcome))


def _decisions(event_log: EventLog, event: Command, outcome: CommandOutcome) -> list[Event]:
    """Return risk's decisions so far on the trade that a command has requested or confirmed."""
    since = list(emitted_at(event_log, DECISIONS, event.key, outcome.seq, outcome.taken_seq))
    if not isinstance(event, TradeConfirmed):
        return [each for each in since if getattr(each, "request", "") == event.id]
    before = emitted_at(event_log, DECISIONS, event.key, 1, outcome.seq)
    asked = next((x for x in before if isinstance(x, ConfirmationRequested) and x.id == event.confirmation), None)
    return [x for x in since if asked and isinstance(x, TradeApproved | TradeRejected) and asked.is_about(x)]


def _desk_refusal(event_log: EventLog, event: Command, seq: int) -> str:
    """Return why a command that the desk has processed had no effect; empty if it had."""
    for alert in _answers(event_log, AlertRaised, event, seq):
        if alert.refuses or isinstance(event, TextAccepted | TextRejected):  # these alert only if they come too late
            return alert.text
    if isinstance(event, TradeDeclined) and not any(emitted_at(event_log, DECISIONS, event.key, seq)):
        return f"confirmation {event.confirmation} is not open: it was answered, has lapsed, or is unknown"
    return next((answer.reason for answer in _answers(event_log, BookChangeRefused, event, seq)), "")


def _answers[E: Event](event_log: EventLog, kind: type[E], event: Command, seq: int) -> Iterator[E]:
    """Yield the events of a type that a command has caused. `seq` is its journal record."""
    emitted = emitted_at(event_log, TOPIC_OF[kind], event.key, seq)
    return (each for each in emitted if isinstance(each, kind) and each.cause == event.id)


def emitted_at(event_log: EventLog, topic: str, book: str, seq: int, last: int = 0) -> Iterator[Event]:
    """Yield the events on a topic that followed from a book's journal record `seq`, or from there to `last`."""
    for own in islice(event_log.newest(topic, book), MAX_ANSWER_BLOCKS):
        yield from (each for each in own if seq <= each.seq <= max(seq, last))
        if any(0 < each.seq < seq for each in own):
            return


def _remaining(event_log: EventLog, view: BookView) -> tuple[str, ...]:
    """Return the book's remaining positions and working orders as text. An executor in doubt rules none out."""
    held = _held(event_log, view)
    orders = view.working_orders
    if not (held or orders) and view.reporting and any(view.venue_problems(time.time_ns(), bans=False)):
        return ("possibly orders or positions that only the venue knows",)
    known = (each.order for each in islice(view.projection.orders.values(), MAX_NAMED_ORDERS))
    named = [
        f"the {role_name(each.role)} to {each.side} {each.quantity:f} {each.instrument} (order {each.id})"
        for each in known
    ]
    if rest := orders - len(named):
        named.append(f"{rest} {'more' if named else 'working'} order{'s' if rest > 1 else ''}")
    return (*held, *named)


def _after_kill(event_log: EventLog, view: BookView, kill: KillSwitchPulled, outcome: CommandOutcome) -> CommandOutcome:
    """Add what a kill has left in the book and at its venues. Only a look at a venue since then rules anything out."""
    alerts = _answers(event_log, AlertRaised, kill, outcome.seq)  # a repeat of the command has a later time
    killed_at = min(each.occurred_at for each in (kill, *alerts))
    in_book = _remaining(event_log, view)
    left = list(in_book)
    others = []
    for report in filter(None, map(view.executors.get, view.reporting)):
        is_fresh = report.counted_at >= killed_at
        if report.left:
            left.append(f"{report.venue} {'shows' if is_fresh else 'last showed'} {report.left}")
        elif not (is_fresh or in_book):
            left.append(f"possibly something at {report.venue}, which has not been read since the kill")
        if report.others:
            others.append(report.others)
    return msgspec.structs.replace(outcome, left=tuple(left), doubts=tuple(view.doubts), others=tuple(others))


def _held(event_log: EventLog, view: BookView, instrument: str = "") -> tuple[str, ...]:
    """Return the book's positions as text, in one instrument or in all."""
    positions = positions_of(event_log, view.book) if view.desk_positions is None else view.desk_positions
    held = tuple(f"{quantity:f} {name}" for name, quantity in sorted(positions.items()) if instrument in ("", name))
    return held if view.adds_up(positions.values()) else (*held, f"unknown positions (`{PORTFOLIO}` lacks records)")


def positions_of(event_log: EventLog, book: str) -> dict[str, Decimal]:
    """Return the quantity of each instrument that a book holds, regardless of when the position last changed."""
    flat_at = 0
    newest = dict[str, PositionChanged]()
    for block in event_log.newest(PORTFOLIO, book):
        for event in block:
            if isinstance(event, EquityMarked) and not event.gross_exposure:
                flat_at = max(flat_at, event.seq)
            elif isinstance(event, PositionChanged) and (
                event.instrument not in newest or event.seq >= newest[event.instrument].seq
            ):
                newest[event.instrument] = event
        if flat_at:
            break  # the book was flat, so older positions are closed
    return {name: event.quantity for name, event in newest.items() if event.quantity and event.seq > flat_at}
