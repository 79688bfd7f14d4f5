"""Explains what kept a book from trading at one moment: halts first, then data, signals, and the last refusal."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Literal

import msgspec

from quorum.agents.common.calendar import Calendar
from quorum.agents.common.sizing import RETRY_S, When, proposed_again
from quorum.formats import moment, span
from quorum.reports.explain.describe import describe
from quorum.reports.explain.misses import Miss, misses
from quorum.reports.measures.caveats import setting_of
from quorum.reports.state import BookState, InstrumentState
from quorum.reports.timeline.timeline import Timeline
from quorum.schemas.base import NS_PER_DAY, NS_PER_S, Event, venue_of
from quorum.schemas.book.book import Book, Instrument
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.decisions import TradeApproved, TradeRejected
from quorum.schemas.events.execution import OrderRejected, OrderRequested

Stage = Literal["halt", "breaker", "data", "position", "confirmation", "vote", "rule", "risk", "venue"]
_SIDE = {"BUY": 1, "SELL": -1, "HOLD": 0}
RECENT_ORDERS = 500
RECENT_BARS = 30


class Obstacle(msgspec.Struct, frozen=True):
    """One reason why no position was opened."""

    stage: Stage
    sentence: str
    event: str = ""
    """Id of the event that shows it, if there is one."""
    setting: str = ""
    """The setting of the book that decides it, if there is one."""


class WhyNot(msgspec.Struct, frozen=True, kw_only=True):
    """The obstacles after journal entry `seq`, by instrument, and the misses between `since` and then."""

    seq: int
    at: int
    instruments: dict[str, list[Obstacle]]
    since: int
    misses: list[Miss]
    caveats: list[str]


def why_not(timeline: Timeline, seq: int, since: int | None = None, *, each: bool = False) -> WhyNot:
    """Return what kept a book from opening a position after a journal entry.

    Misses go back to `since`, by default a day or `RECENT_BARS`, whichever is longer. `each` leaves them ungrouped.
    """
    state, book = timeline.state_at(seq), timeline.book_at(seq)
    found = {}
    for instrument, held, listings in zip(book.instruments, state.instruments, book.listings, strict=True):
        obstacles = [*_halts(book, state, instrument), *_data(timeline, state, held)]
        if busy := [trade for k in listings for trade in _busy(timeline, state, state.instruments[k])]:
            obstacles += busy
        elif (lead := book.instruments[listings[0]].id) != instrument.id:
            obstacles.append(Obstacle("venue", f"It is traded on the signal of {lead}.", setting="execution.route"))
        else:
            obstacles += [*_signals(timeline, book, instrument, held), *_setbacks(timeline, book, state, held)]
        found[instrument.id] = obstacles or [_waiting_for_rule(book, instrument, held)]
    if since is None:
        since = state.at - max(NS_PER_DAY, RECENT_BARS * book.features.bar_s * NS_PER_S)
    before = timeline.seq_at(since - 1)
    first = before + (timeline.time_at(before) < since)
    missed = misses(timeline, first, seq, each=each) if first <= seq else []
    since = max(since, timeline.time_at(timeline.first_seq))
    return WhyNot(seq=seq, at=state.at, instruments=found, since=since, misses=missed, caveats=timeline.caveats)


def _shown_by(stage: Stage, event: Event, then: str = "", setting: str = "") -> Obstacle:
    sentence = f"{describe(event).rstrip('.')} ({moment(event.observed_at)} UTC). {then}"
    return Obstacle(stage, sentence.rstrip(), event.id, setting)


def _halts(book: Book, state: BookState, instrument: Instrument) -> Iterator[Obstacle]:
    if state.status == "retired":
        yield Obstacle("halt", "The book is retired.")
    if state.failure:
        yield Obstacle("halt", f"The book has stopped: {state.failure}.")
    if state.halt:
        yield _shown_by("halt", state.halt, "Nothing opens until the book is resumed.")
    if instrument.closing:
        yield Obstacle("halt", "The instrument is leaving the book.", setting="instruments.closing")
    if instrument.expiry and not book.is_current(instrument, state.at):
        yield Obstacle(
            "halt", "The contract is about to expire, or its turn has not come.", setting="instruments.expiry"
        )
    if instrument.is_among(book.risk.restricted):
        yield Obstacle("risk", "The instrument is on the restricted list.", setting="risk.restricted")
    hours = book.risk.hours.get(venue_of(instrument.id))
    if hours and not (calendar := Calendar(hours)).closes_at(state.at):
        opens = moment(calendar.next_open(state.at))
        yield Obstacle("risk", f"The venue is closed until {opens} UTC.", setting="risk.hours")
    for breaker in state.breakers:
        if breaker.key in (state.book, instrument.id) and breaker.action != "alert":
            yield Obstacle("breaker", f"{describe(breaker)}.", breaker.id, setting_of(breaker.rule) or "breakers")


def _data(timeline: Timeline, state: BookState, held: InstrumentState) -> Iterator[Obstacle]:
    if timeline.is_sampled:
        return
    max_age_ns = state.max_price_age_ns
    if held.priced_at is None:
        yield Obstacle("data", "No price has arrived.")
    elif (age_ns := state.at - held.priced_at) > max_age_ns:
        sentence = f"The last price is {span(age_ns)} old, and the limit is {span(max_age_ns)}."
        yield Obstacle("data", sentence, setting="risk.max_price_age_s")
    elif state.at < timeline.warm_at:
        yield Obstacle("data", f"The indicators are warming up until {moment(timeline.warm_at)} UTC.", "", "features")


def _busy(timeline: Timeline, state: BookState, held: InstrumentState) -> Iterator[Obstacle]:
    """Yield the trades that the book is already in, or on its way into."""
    for asked in state.confirmations:
        if asked.instrument == held.instrument:
            yield Obstacle(
                "confirmation", f"{describe(asked)}.", asked.id, "" if asked.request else "risk.confirm_above_notional"
            )
    for approval in state.schedules:
        if approval.instrument == held.instrument:
            yield _shown_by("venue", approval, "It is being sent step by step.", "execution.style")
    for working in state.orders:
        if working.order.instrument == held.instrument and working.order.role in ("entry", "exit"):
            then = "It waits for a fill." if working.is_accepted else "The venue has not accepted it yet."
            yield _shown_by("venue", working.order, then)
    if held.quantity:
        side = "long" if held.quantity > 0 else "short"
        exits = timeline.book_at(state.seq).exits
        adds = "adds only as `exits` says" if exits.add_every_atr or exits.follow_rule else "does not add to a position"
        sentence = f"The book is already {side} {abs(held.quantity):f}, and it {adds}."
        if _is_manual(timeline, timeline.get(held.position_event)):
            sentence += " This is a manual trade, so the strategy waits until it is closed."
        yield Obstacle("position", sentence, held.position_event)


def _is_manual(timeline: Timeline, change: Event | None) -> bool:
    order = timeline.get(change.order) if isinstance(change, PositionChanged | OrderRejected) else None
    approval = timeline.get(order.approval) if isinstance(order, OrderRequested) else None
    return isinstance(approval, TradeApproved) and bool(approval.request)


def _signals(timeline: Timeline, book: Book, instrument: Instrument, held: InstrumentState) -> Iterator[Obstacle]:
    """Yield what the vote and the book's own rule lack for an entry."""
    if not timeline.has_votes:
        yield Obstacle("vote", "This run did not log its signals; replay it with --log full.")
        return
    strategy, signal, wanted = book.strategy, held.signal, held.wanted
    voted = _SIDE[signal.action] if signal else 0
    ruled = (wanted.position > 0) - (wanted.position < 0) if wanted else 0
    if strategy.mode != "advisory" and not voted:
        yield _no_vote(book, held)
    overrides = strategy.mode == "override" and signal and voted and signal.confidence >= strategy.override_confidence
    if not isinstance(strategy.rule, str) and not overrides:
        if wanted is None:
            yield Obstacle("rule", "The rule has not answered yet, or is still warming up.", setting="strategy.rule")
        elif not ruled:
            yield _shown_by("rule", wanted, setting="strategy.rule")
        elif signal and voted == -ruled:
            yield _shown_by("vote", signal, "The rule wants the other side.", "strategy.mode")
    source = wanted if strategy.mode == "advisory" else signal
    if source and (ruled if source is wanted else voted) < 0 and not instrument.shortable:
        yield _shown_by("risk", source, "The instrument cannot be sold short.", "instruments.shortable")


def _no_vote(book: Book, held: InstrumentState) -> Obstacle:
    last = held.signal or held.last_vote
    if last is None:
        return Obstacle("vote", "The models have not voted yet.", setting="analysts.every_min")
    if held.signal is None and hasattr(last, "action"):
        then = f"That vote expired after {book.strategy.bias_ttl_min} minutes."
        return _shown_by("vote", last, then, "strategy.bias_ttl_min")
    return _shown_by("vote", last, "An entry needs a vote for BUY or SELL.", "consensus")


def _setbacks(timeline: Timeline, book: Book, state: BookState, held: InstrumentState) -> Iterator[Obstacle]:
    """Yield what became of the last attempt to trade."""
    is_advisory = book.strategy.mode == "advisory"
    grounds = held.wanted if is_advisory else held.signal
    retried_by = state.at - (RETRY_S + book.features.bar_s) * NS_PER_S
    if held.refusal and not held.refusal.adds and _still_counts(held.refusal, grounds, retried_by):
        yield _shown_by("risk", held.refusal, "That was the last attempt to enter.", setting_of(held.refusal.limit))
        return
    recent: list[PositionChanged | OrderRejected] = timeline.up_to(
        state.seq, RECENT_ORDERS, (PositionChanged, OrderRejected)
    )
    last = next((event for event in reversed(recent) if event.key == held.instrument), None)
    order = timeline.get(last.order, ("orders",)) if last else None
    if last is None or not isinstance(order, OrderRequested):
        return
    if isinstance(last, OrderRejected):
        if order.role == "entry" and last.observed_at > retried_by:
            manual = "A manual trade is not tried again. " if _is_manual(timeline, last) else ""
            yield _shown_by("venue", last, f"{manual}The strategy may wait up to an hour before its next entry.")
    elif (_ends_signal(order) or _is_manual(timeline, last)) and (last.seq > grounds.seq if grounds else is_advisory):
        until = "the rule turns" if is_advisory else "the next vote"
        closed = f"The {order.purpose} closed the last position at {moment(last.observed_at)} UTC."
        yield Obstacle("position", f"{closed} The book stays off that side until {until}.", last.id)


def _ends_signal(order: OrderRequested) -> bool:
    return bool(order.protects) or order.exit_kind == "time_exit"


def _still_counts(refusal: TradeRejected, grounds: Event | None, retried_by: int) -> bool:
    """Return whether a rejection still holds the book back. One that was due to a halt is explained by that halt."""
    when = proposed_again(refusal.reason)
    if when is When.NEW_SIGNAL:
        return grounds is None or grounds.seq <= refusal.seq
    return when not in (When.EVENT, When.OPEN) and refusal.observed_at > retried_by


def _waiting_for_rule(book: Book, instrument: Instrument, held: InstrumentState) -> Obstacle:
    """Return the condition that is left. The log has no events of the EMA cross, so this states what it requires."""
    signal = held.signal
    if book.strategy.rule != "ema_cross":
        return Obstacle("rule", "Nothing in the log blocks an entry. The book decides again when the next bar closes.")
    fast, slow = f"EMA {book.features.ema_fast}", f"EMA {book.features.ema_slow}"
    if signal and signal.action != "HOLD":
        needs = (
            f"The book enters at the next bar that closes with {fast} {'above' if signal.action == 'BUY' else 'below'}"
        )
        veto = "That vetoes the other side. " if book.strategy.mode == "advisory" else ""
        return _shown_by("rule", signal, f"{veto}{needs} {slow}.", "features.ema_slow")
    needs = f"{fast} {'above or below' if instrument.shortable else 'above'} {slow}"
    return Obstacle("rule", f"The book enters at the next bar that closes with {needs}.", setting="features.ema_slow")
