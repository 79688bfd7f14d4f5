"""Explains why a book did not trade.

The obstacles at one moment are halts first, then data, signals, and the last refusal. The misses before it are the
entries that risk refused and the votes that fell short, with what each lacked, the nearest first.
"""

from collections.abc import Iterator
from math import inf, isfinite
from operator import itemgetter
from typing import Literal

import msgspec
from msgspec.structs import replace

from quorum.agents.policy.rejections import RETRY_S
from quorum.display.formats import moment, span
from quorum.market.calendar import calendar_of
from quorum.projection.state import BookState, InstrumentStatus
from quorum.projection.timeline.timeline import Timeline
from quorum.projection.timeline.valuation import decoded_book
from quorum.projection.wording.checks import checks_of, findings, is_remainder
from quorum.projection.wording.describe import describe, describe_neighbour, setting_of
from quorum.schemas.base import NS_PER_DAY, NS_PER_S, Event, venue_of
from quorum.schemas.book.book import Book, Instrument
from quorum.schemas.book.check_row import When
from quorum.schemas.book.pre_trade import CHECKS, reason_of, when_retried
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.decisions import (
    BreakerTripped,
    Checked,
    ConsensusFailed,
    ConsensusReached,
    TradeApproved,
    TradeRejected,
)
from quorum.schemas.events.execution import OrderExpired, OrderRejected, OrderRequested
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.parts import SIDES
from quorum.schemas.events.targets import TargetsStated
from quorum.schemas.events.trades import TradesRecalled
from quorum.schemas.events.verdicts import VerdictGiven
from quorum.schemas.events.weights import PortfolioScaled, WeightsWanted

Stage = Literal["halt", "breaker", "data", "position", "confirmation", "vote", "rule", "risk", "venue"]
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
    """Why a book did not trade: what blocked each instrument after input `seq`, and the near misses since `since`."""

    seq: int
    at: int
    instruments: dict[str, list[Obstacle]]
    since: int
    misses: list[Miss]
    caveats: list[str]


def why_not(timeline: Timeline, seq: int, since: int | None = None, *, each: bool = False, only: str = "") -> WhyNot:
    """Return what kept a book from opening a position after the journal record `seq`, and the trades that it missed.

    Rejected entries and failed votes are listed from `since`, in ns, by default for a day or `RECENT_BARS` bars,
    whichever is longer. `each` lists them all, and not just the nearest miss for each reason. `only` limits the
    obstacles to one instrument.
    """
    state = timeline.state_at(seq)
    book = timeline.book_at(seq)
    found = {}
    for instrument, held, listings in zip(book.instruments, state.instruments, book.listings, strict=True):
        if only and instrument.id != only:
            continue
        if not instrument.traded:  # such as a benchmark, for which halts and votes do not matter
            found[instrument.id] = [Obstacle("rule", "The book only reads its prices.", setting="instruments.traded")]
            continue
        obstacles = [*_halts(book, state, instrument, held), *_data(timeline, state, held)]
        if _has_weights(timeline, seq):
            obstacles += [*_busy(timeline, state, held), *_weights(timeline, book, state, held)]
        elif busy := [trade for k in listings for trade in _busy(timeline, state, state.instruments[k])]:
            obstacles += busy
        elif (lead := book.instruments[listings[0]].id) != instrument.id:
            obstacles.append(Obstacle("venue", f"It is traded on the signal of {lead}.", setting="execution.route"))
        else:
            obstacles += [*_signals(timeline, book, instrument, held), *_setbacks(timeline, book, state, held)]
        obstacles += _waits(timeline, book, state, held)
        if seq == timeline.last_seq and instrument.id in timeline.locked:
            unlock = f"quorum control trade {book.name} {instrument.id} auto"
            obstacles.append(Obstacle("position", f"A side is locked until a new signal, or until `{unlock}`."))
        found[instrument.id] = obstacles or [Obstacle("rule", NOTHING_BLOCKS)]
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


def _halts(book: Book, state: BookState, instrument: Instrument, held: InstrumentStatus) -> Iterator[Obstacle]:
    if state.status == "retired":
        yield Obstacle("halt", "The book is retired.")
    if state.failure:
        yield Obstacle("halt", f"The book has stopped: {state.failure}.")
    if state.halt:
        yield _shown_by("halt", state.halt, "Nothing opens until the book is resumed.")
    if state.catching_up_until:
        until = moment(state.catching_up_until)
        yield Obstacle("halt", f"The book has a backlog up to {until} UTC, and opens nothing until it has caught up.")
    if held.is_delisted:
        yield Obstacle("halt", "The instrument is delisted.")
    yield from _of_instrument(book, state, instrument)


def _of_instrument(book: Book, state: BookState, instrument: Instrument) -> Iterator[Obstacle]:
    if instrument.closing:
        yield Obstacle("halt", "The instrument is leaving the book.", setting="instruments.closing")
    if not instrument.is_member(state.at):
        yield Obstacle("halt", "The instrument is not in the universe.", setting="instruments.member")
    if instrument.expiry and not book.is_current(instrument, state.at):
        yield Obstacle(
            "halt", "The contract is about to expire, or its turn has not come.", setting="instruments.expiry"
        )
    if instrument.is_among(book.risk.restricted):
        yield Obstacle("risk", "The instrument is on the restricted list.", setting="risk.restricted")
    hours = book.risk.hours.get(venue_of(instrument.id))
    if hours and not (calendar := calendar_of(hours)).is_open(state.at):
        opens = moment(calendar.next_open(state.at))
        yield Obstacle("risk", f"The venue is closed until {opens} UTC.", setting="risk.hours")
    for breaker in state.breakers:
        if breaker.key in (state.book, instrument.id) and breaker.response != "alert":
            yield Obstacle("breaker", f"{describe(breaker)}.", breaker.id, setting_of(breaker.rule) or "breakers")


def _data(timeline: Timeline, state: BookState, held: InstrumentStatus) -> Iterator[Obstacle]:
    if timeline.is_sampled:
        return
    max_age_ns = state.max_price_age_ns
    if held.priced_at is None:
        yield Obstacle("data", "No price has arrived.")
    elif state.at >= held.stale_from:
        sentence = f"The last price is {span(state.at - held.priced_at)} old, and the limit is {span(max_age_ns)}."
        yield Obstacle("data", sentence, setting="risk.max_price_age_s")
    elif state.at < timeline.warm_at:
        yield Obstacle("data", f"The indicators are warming up until {moment(timeline.warm_at)} UTC.", "", "features")


def _busy(timeline: Timeline, state: BookState, held: InstrumentStatus) -> Iterator[Obstacle]:
    """Yield the trades that the book is already in, or on its way into."""
    for asked in state.confirmations:
        if asked.instrument == held.instrument:
            yield Obstacle(
                "confirmation", f"{describe(asked)}.", asked.id, "" if asked.request else "risk.confirm_above_notional"
            )
    for working in state.orders:
        if working.order.instrument == held.instrument and working.order.role in ("entry", "exit"):
            then = "It waits for a fill." if working.is_accepted else "The venue has not accepted it yet."
            yield _shown_by("venue", working.order, then)
    if held.quantity and not _has_weights(timeline, state.seq):
        side = "long" if held.quantity > 0 else "short"
        book = timeline.book_at(state.seq)
        adds = "adds only if its rule wants more" if _has_rule(book) else "does not add to a position"
        sentence = f"The book is already {side} {abs(held.quantity):f}, and it {adds}."
        if _is_manual(timeline, timeline.get(held.position_event)):
            sentence += " This is a manual trade, so the strategy waits until it is closed."
        yield Obstacle("position", sentence, held.position_event)


def _has_rule(book: Book) -> bool:
    return book.strategy.is_hosted or book.strategy.rule == "external"


def _has_weights(timeline: Timeline, seq: int) -> bool:
    """Return whether the strategy is a portfolio. Another program shows that only by its targets."""
    book = timeline.book_at(seq)
    stated = timeline.up_to(seq, 1, (TargetsStated,)) if book.strategy.rule == "external" else ()
    return book.has_portfolio or any(each.unit == "weight" for each in stated)


def _is_manual(timeline: Timeline, change: Event | None) -> bool:
    order = timeline.get(change.order) if isinstance(change, PositionChanged | OrderRejected | OrderExpired) else None
    approval = timeline.get(order.approval) if isinstance(order, OrderRequested) else None
    return isinstance(approval, TradeApproved) and bool(approval.request)


def _signals(timeline: Timeline, book: Book, instrument: Instrument, held: InstrumentStatus) -> Iterator[Obstacle]:
    """Yield what the vote and the book's rule lack for an entry."""
    if not timeline.has_votes:
        yield Obstacle("vote", "This run did not log its signals; replay it with --log full.")
        return
    strategy = book.strategy
    signal = held.signal
    wanted = held.wanted
    voted = SIDES[signal.action] if signal else 0
    ruled = (wanted.position > 0) - (wanted.position < 0) if wanted else 0
    if strategy.mode != "advisory" and not voted:
        yield _no_vote(book, held)
    overrides = strategy.mode == "override" and signal and voted and signal.confidence >= strategy.override_confidence
    if _has_rule(book) and not overrides:
        if wanted is None:
            yield Obstacle("rule", "The rule has not answered yet, or is still warming up.", setting="strategy.rule")
        elif not ruled:
            yield _shown_by("rule", wanted, setting="strategy.rule")
        elif signal and voted == -ruled:
            yield _shown_by("vote", signal, "The rule wants the other side.", "strategy.mode")
    source = wanted if strategy.mode == "advisory" else signal
    if source and (ruled if source is wanted else voted) < 0 and not instrument.shortable:
        yield _shown_by("risk", source, "The instrument cannot be sold short.", "instruments.shortable")


def _weights(timeline: Timeline, book: Book, state: BookState, held: InstrumentStatus) -> Iterator[Obstacle]:
    """Yield an instrument's weight, and what has stood in its way since the portfolio asked for it."""
    calls = timeline.up_to(state.seq, 1, (WeightsWanted,))
    if book.votes_on_weights and isinstance(held.last_vote, ConsensusFailed):
        yield _shown_by("vote", held.last_vote, "A failed vote trades nothing.", "consensus")
    if not calls:
        yield Obstacle("rule", "The portfolio has returned no weights yet, or is warming up.", setting="strategy.rule")
        return
    call = calls[0]
    weight = calls[0].weights.get(held.instrument, 0.0)
    sentence = (
        f"The portfolio gave it {100 * weight:.4g} % of equity at {moment(call.observed_at)} UTC, and the book holds"
        f" {held.quantity:f}. It trades towards a weight once, in whole lots, and not within its tolerance."
    )
    yield Obstacle("rule", sentence, call.id, "strategy.rule")
    if _is_manual(timeline, timeline.get(held.position_event)):
        yield Obstacle("position", "This is a manual trade, which the portfolio leaves alone.", held.position_event)
    elif weight and not held.quantity and (closed := timeline.get(held.position_event)) and closed.seq > call.seq:
        yield Obstacle(
            "position", "It was closed since. After a stop or a `flat`, it waits for new weights.", closed.id
        )
    if not weight:
        return
    scaled = timeline.after(call.seq - 1, 1, (PortfolioScaled,)) + timeline.up_to(state.seq, 1, (PortfolioScaled,))
    yield from (_shown_by("risk", each, setting=setting_of(each.limit)) for each in dict.fromkeys(scaled) if each.limit)
    voted = SIDES[held.signal.action] if held.signal else 0
    if held.signal and voted * weight < 0:
        yield _shown_by("vote", held.signal, "That vetoes an increase.", "strategy.mode")
    elif not voted and book.strategy.mode != "advisory" and timeline.has_votes and not book.votes_on_weights:
        yield _no_vote(book, held)
    if held.refusal and held.refusal.seq >= call.seq:
        yield _shown_by("risk", held.refusal, "That was the last attempt.", setting_of(held.refusal.limit))


def _waits(timeline: Timeline, book: Book, state: BookState, held: InstrumentStatus) -> Iterator[Obstacle]:
    """Yield what holds an entry back without a rejection: targets that were refused, or an open question."""
    for stated in filter(timeline.is_refused, timeline.up_to(state.seq, 1, (TargetsStated,))):
        yield from (_shown_by("rule", each) for each in timeline.between(stated.seq, stated.seq, AlertRaised))
    if book.waits_for_votes and held.wanted and held.wanted.position and not held.quantity:
        for asked in (each for each in state.questions if each.instrument == held.instrument):
            yield Obstacle("vote", "An entry at the market waits for the vote on this bar.", asked.request)


def _no_vote(book: Book, held: InstrumentStatus) -> Obstacle:
    last = held.signal or held.last_vote
    if last is None:
        return Obstacle("vote", "The models have not voted yet.", setting="analysts.every_min")
    if held.signal is None and hasattr(last, "action"):
        then = f"That vote expired after {book.strategy.bias_ttl_min} minutes."
        return _shown_by("vote", last, then, "strategy.bias_ttl_min")
    return _shown_by("vote", last, "An entry needs a vote for BUY or SELL.", "consensus")


def _setbacks(timeline: Timeline, book: Book, state: BookState, held: InstrumentStatus) -> Iterator[Obstacle]:
    """Yield what became of the last attempt to trade."""
    is_advisory = book.strategy.mode == "advisory"
    grounds = held.wanted if is_advisory else held.signal
    retried_by = state.at - (RETRY_S + book.features.bar_s) * NS_PER_S
    if held.refusal and not held.refusal.adds and _still_counts(held.refusal, grounds, retried_by):
        yield _shown_by("risk", held.refusal, "That was the latest attempt to enter.", setting_of(held.refusal.limit))
        return
    kinds: list[type[PositionChanged | OrderRejected | OrderExpired]] = [PositionChanged, OrderRejected]
    if book.execution.entries_rest:
        kinds.append(OrderExpired)
    recent = timeline.up_to(state.seq, RECENT_ORDERS, kinds)
    last = next((event for event in reversed(recent) if event.key == held.instrument), None)
    order = timeline.get(last.order, ("orders",)) if last else None
    if last is None or not isinstance(order, OrderRequested):
        return
    if not isinstance(last, PositionChanged):
        if order.role == "entry" and last.observed_at > retried_by:
            yield _shown_by("venue", last, _next_attempt(timeline, order, last))
    elif (_ends_signal(order) or _is_manual(timeline, last)) and (last.seq >= grounds.seq if grounds else is_advisory):
        until = "the rule turns" if is_advisory else "the next vote"
        closed = f"The {order.purpose} closed the last position at {moment(last.observed_at)} UTC."
        yield Obstacle("position", f"{closed} The book stays off that side until {until}.", last.id)


def _next_attempt(timeline: Timeline, entry: OrderRequested, end: OrderRejected | OrderExpired) -> str:
    """Return when an entry that the venue has ended is sent again, in words."""
    if _is_manual(timeline, end):
        return "A manual trade is not tried again."
    approval = timeline.get(entry.approval)
    if isinstance(approval, TradeApproved) and approval.style:
        return "If nothing has filled and the strategy still wants it, the next bar places a new order."
    return "The strategy may wait up to an hour before its next entry."


def _ends_signal(order: OrderRequested) -> bool:
    return bool(order.protects) or order.exit_kind in ("time_exit", "early_exit")


def _still_counts(refusal: TradeRejected, grounds: Event | None, retried_by: int) -> bool:
    """Return whether a rejection still holds the book back. One that was due to a halt is explained by that halt."""
    when = when_retried(refusal.reason)
    if when is When.NEW_SIGNAL:
        return grounds is None or grounds.seq <= refusal.seq
    return when not in (When.EVENT, When.OPEN) and refusal.observed_at > retried_by


NOTHING_BLOCKS = "Nothing in the log blocks an entry. The book decides again when the next bar closes."
_COUNTED_BEFORE = frozenset(check.limit for check in CHECKS if check.counts)
"""Limits whose logged value leaves out the refused entry."""
_RECENT_TRIPS = 500


class Shortfall(msgspec.Struct, frozen=True):
    """A condition that a missed trade did not meet. `limit` is the path of the setting behind it, if there is one."""

    needed: str
    limit: str = ""
    limit_value: str = ""
    value: str = ""
    off_pct: float | None = None
    """Distance of the value from the limit, in percent of the limit; null if they cannot be compared."""
    found: str = ""
    """The limit and the value, in words."""


class Miss(msgspec.Struct, frozen=True):
    """A trade that was not made, with the conditions that it failed.

    Had it met them, a later check might still have failed.
    """

    instrument: str
    event: str
    at: int
    sentence: str
    shortfalls: list[Shortfall]
    off_pct: float | None
    """That of the largest shortfall; null if one has none."""
    count: int = 1
    """Number of misses of the same kind that this one, the nearest, stands for."""
    similar: tuple[str, ...] = ()
    """The similar trades that held the entry back."""


def misses(timeline: Timeline, first: int, last: int, *, each: bool = False) -> list[Miss]:
    """Return the refused entries and failed votes between two journal records, both included.

    Of several with the same reason, only the one closest to passing is returned, unless `each` is set.
    """
    kinds: dict[object, list[tuple[float, int, Event, list[Shortfall]]]] = {}
    for event, lacks in _shortfalls(timeline, first, last):
        if lacks:
            reason = event.reason if isinstance(event, TradeRejected) else ""
            kind = event.id if each else (event.key, reason, *(lack.limit for lack in lacks))
            off = max(inf if lack.off_pct is None else lack.off_pct for lack in lacks)
            kinds.setdefault(kind, []).append((off, -event.seq, event, lacks))
    nearness = itemgetter(0, 1)  # of equal misses, the latest
    nearest = sorted(((*min(alike, key=nearness), len(alike)) for alike in kinds.values()), key=nearness)
    return [
        Miss(e.key, e.id, e.observed_at, describe(e), lacks, None if off == inf else off, count, _similar(timeline, e))
        for off, _, e, lacks, count in nearest
    ]


def _similar(timeline: Timeline, event: Event) -> tuple[str, ...]:
    if not isinstance(event, TradeRejected) or event.reason != "similar trades lost":
        return ()
    recalls = timeline.between(event.seq, event.seq, TradesRecalled)
    return tuple(
        describe_neighbour(near) for each in recalls if each.cause == event.proposal for near in each.neighbours
    )


def _shortfalls(timeline: Timeline, first: int, last: int) -> Iterator[tuple[Event, list[Shortfall]]]:
    """Yield each refusal, and each vote without a direction while the book was flat and needed one."""
    book = timeline.book_at(first)
    held = timeline.held_at(first)
    for event in timeline.between(first, last, Event):
        if isinstance(event, BookChanged):
            book = decoded_book(event.settings)
        elif isinstance(event, PositionChanged):
            held[event.instrument] = event.quantity
        elif isinstance(event, TradeRejected) and when_retried(event.reason) is not When.NOT_REFUSED:
            yield event, _of_refusal(timeline, event)
        elif isinstance(event, ConsensusFailed) and event.reason == "superseded":
            continue
        elif isinstance(event, ConsensusFailed) or (isinstance(event, ConsensusReached) and event.action == "HOLD"):
            is_needed = book.strategy.mode != "advisory" and not held.get(event.instrument)
            yield event, _of_vote(timeline, book, event) if is_needed else []


def _of_refusal(timeline: Timeline, event: TradeRejected) -> list[Shortfall]:
    found: dict[str, Shortfall] = {}
    for check in checks_of(event):
        lack = _of_breaker(timeline, event, check) if check.reason == "breaker" else _compared(check)
        if is_remainder(check, event):
            lack = lack if check.limit == "min_notional" else replace(_as_logged(check), value="")
            lack = replace(lack, found=findings(check, lack.limit, event))
        found.setdefault(lack.limit or lack.needed, lack)
    return list(found.values())


def _as_logged(check: Checked) -> Shortfall:
    needed = reason_of(check.reason).needs
    if check.limit == "backlog":
        needed = "the book to catch up with its backlog"
    limit = setting_of(check.limit) or check.limit
    return Shortfall(needed, limit, check.limit_value, check.value, found=findings(check, limit))


def _short_of(needed: str, setting: str, limit: float, value: float) -> Shortfall:
    """Return the shortfall of a number against a setting."""
    check = Checked(limit=setting, limit_value=f"{limit:g}", value=f"{value:g}")
    return Shortfall(needed, setting, check.limit_value, check.value, _off_pct(limit, value), findings(check, setting))


def _compared(check: Checked) -> Shortfall:
    """Return a failed check with its distance from the limit, and the limit that it would have passed."""
    lack = _as_logged(check)
    try:
        limit = float(check.limit_value)
        value = float(check.value) + (check.limit in _COUNTED_BEFORE)
    except ValueError:
        return lack
    if not setting_of(check.limit).startswith(("risk.", "rag.")):  # the others are facts, not choices
        return replace(lack, off_pct=_off_pct(limit, value))
    needed = "room for the smallest order" if check.reason == "too small" else lack.needed
    if value != limit and value >= 0.0:
        needed += f", or a limit of {value:.10g} or {'more' if value > limit else 'less'}"
    return replace(lack, needed=needed, off_pct=_off_pct(limit, value))


def _of_breaker(timeline: Timeline, event: TradeRejected, check: Checked) -> Shortfall:
    """Return the breaker's limit and the value at which it had tripped, or the loss at the refusal if that is more."""
    lack = _as_logged(check)
    measured = [float(each.value) for each in event.checks if each.value and setting_of(each.limit) == lack.limit]
    for trip in reversed(timeline.up_to(event.seq, _RECENT_TRIPS, (BreakerTripped,))):
        if setting_of(trip.rule) == lack.limit and trip.key in (event.book, event.instrument) and not trip.reason:
            reset = lack.needed if trip.until else reason_of("paused").needs
            value = max([trip.value, *measured])
            needed = f"{reset}, or a limit above {value:g}, which may have tripped later"
            return _short_of(needed, lack.limit, trip.limit, value)
    return lack


def _of_vote(timeline: Timeline, book: Book, event: ConsensusFailed | ConsensusReached) -> list[Shortfall]:
    """Return what the side with the most support lacked; nothing if no model wanted a trade that the book may make."""
    agree = book.consensus.agree
    least = book.consensus.min_confidence
    may_short = any(each.shortable for each in book.instruments if each.id == event.instrument)
    backers: dict[str, list[float]] = {"BUY": [], "SELL": []} if may_short else {"BUY": []}
    for vote in event.votes:
        verdict = timeline.get(vote.verdict, ("verdicts",))  # a vote below `min_confidence` is logged as HOLD
        said = verdict.action if isinstance(verdict, VerdictGiven) else vote.action
        if said in backers and not vote.failure:
            backers[said].append(vote.confidence)
    action, confidences = max(backers.items(), key=lambda item: len(item[1]))
    if len(confidences) >= agree and (weakest := sorted(confidences)[-agree]) < least:
        needed = f"more confidence in {action}, or a limit of {weakest:g} or less"
        return [_short_of(needed, "consensus.min_confidence", least, weakest)]
    count = sum(vote.action == action for vote in event.votes)
    if count >= agree:
        needed = f"models with more weight to vote {action}"
        weights = book.consensus.weights
        return [Shortfall(needed, "consensus.weights", weights, found=f"consensus.weights is {weights}")]
    needed = f"{agree - count} more of the models to vote {action}"
    return [_short_of(needed, "consensus.agree", agree, count)] if count else []


def _off_pct(limit: float, value: float) -> float | None:
    off = 100.0 * abs(value - limit) / abs(limit) if limit else inf
    return off if isfinite(off) else None
