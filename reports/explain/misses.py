"""Lists the entries that risk refused and the votes that fell short, with what each lacked, the nearest miss first."""

from __future__ import annotations

from collections.abc import Iterator
from math import inf, isfinite

import msgspec
from msgspec.structs import replace

from quorum.agents.common.sizing import When, proposed_again
from quorum.reports.explain.describe import describe, describe_neighbour
from quorum.reports.measures.caveats import setting_of
from quorum.reports.timeline.timeline import Timeline
from quorum.reports.timeline.valuation import decoded_book
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.decisions import BreakerTripped, Checked, ConsensusFailed, ConsensusReached, TradeRejected
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.trades import TradesRecalled
from quorum.schemas.events.verdicts import VerdictGiven

NEEDS = {
    "breaker": "the breaker to reset",
    "paused": "an operator to resume the book",
    "kill switch": "an operator to resume the book",
    "stale price": "a newer price",
    "volatility is not measured yet": "more bars",
    "the price stands still": "a price that moves",
    "waiting for the other venues' bars": "the same bar from every venue",
    "the old position is still closing": "the earlier orders to end",
    "the position has changed since": "a confirmation before the position changed",
    "new settings": "a confirmation before the settings changed",
    "the instrument is closing": "an instrument without `closing: true`",
    "price below one tick": "a higher price",
    "too many orders": "fewer entries that day",
    "too many open orders": "fewer open orders",
    "too small": "a size of at least one lot and `min_notional`",
    "risk rule": "your risk check in `risk.code` to allow it",
    "risk rule failed": "a fix of `risk.code`",
    "not shortable": "an instrument with `shortable: true`",
    "not the current contract": "the current contract",
    "the price has passed the stop": "a price that had not reached the stop",
    "the price has passed the target": "a price that had not reached the target",
    "declined": "a person's consent",
    "not confirmed in time": "a person's consent within `risk.confirm_within_s`",
    "restricted": "an instrument that is not on the restricted list",
    "the venue is closed": "a signal within trading hours",
    "outside the price collar": "a price nearer to a fresh market price",
    "too close to liquidation": "less leverage",
    "too little reward for the risk": "a farther target or a nearer stop",
    "similar trades lost": "more wins among similar trades",
    "losing pattern": "a situation that this lesson does not cover",
}
"""What a refused entry would have needed, other than a looser limit. Every reason for a refusal has an entry."""
_COUNTED_BEFORE = ("max_orders_per_day", "max_open_orders")
"""Limits whose logged value leaves out the refused entry."""
_RECENT_TRIPS = 500


class Shortfall(msgspec.Struct, frozen=True):
    """One condition that was not met. `limit` is the path of a setting if there is one."""

    needed: str
    limit: str = ""
    limit_value: str = ""
    value: str = ""
    off_pct: float | None = None
    """Distance of the value from the limit, in percent of the limit; null if they cannot be compared."""


class Miss(msgspec.Struct, frozen=True):
    """A trade that was not made. Meeting its shortfalls is necessary; a later stage may still have refused it."""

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
    """Return the misses between two journal entries, both included: the nearest of each kind, or `each` one."""
    kinds: dict[object, list[tuple[float, Event, list[Shortfall]]]] = {}
    for event, lacks in _shortfalls(timeline, first, last):
        if lacks:
            reason = event.reason if isinstance(event, TradeRejected) else ""
            kind = event.id if each else (event.key, reason, *(lack.limit for lack in lacks))
            off = max(inf if lack.off_pct is None else lack.off_pct for lack in lacks)
            kinds.setdefault(kind, []).append((off, event, lacks))
    nearest = [(min(alike, key=_nearness), len(alike)) for alike in kinds.values()]
    return [
        Miss(
            event.key,
            event.id,
            event.observed_at,
            describe(event),
            lacks,
            None if off == inf else off,
            count,
            _similar(timeline, event),
        )
        for (off, event, lacks), count in sorted(nearest, key=lambda pair: _nearness(pair[0]))
    ]


def _similar(timeline: Timeline, event: Event) -> tuple[str, ...]:
    if not isinstance(event, TradeRejected) or event.reason != "similar trades lost":
        return ()
    recalls = timeline.between(event.seq, event.seq, TradesRecalled)
    return tuple(
        describe_neighbour(near) for each in recalls if each.cause == event.proposal for near in each.neighbours
    )


def _nearness(miss: tuple[float, Event, list[Shortfall]]) -> tuple[float, int]:
    off, event, _ = miss
    return off, -event.seq


def _shortfalls(timeline: Timeline, first: int, last: int) -> Iterator[tuple[Event, list[Shortfall]]]:
    """Yield each refusal, and each vote without a direction while the book was flat and needed one."""
    book = timeline.book_at(first)
    held = {each.instrument: each.quantity for each in timeline.state_at(first).instruments}
    for event in timeline.between(first, last, Event):
        if isinstance(event, BookChanged):
            book = decoded_book(event.settings)
        elif isinstance(event, PositionChanged):
            held[event.instrument] = event.quantity
        elif isinstance(event, TradeRejected) and proposed_again(event.reason) is not When.NOT_REFUSED:
            yield event, _of_refusal(timeline, event)
        elif isinstance(event, ConsensusFailed) or (isinstance(event, ConsensusReached) and event.action == "HOLD"):
            is_needed = book.strategy.mode != "advisory" and not held.get(event.instrument)
            yield event, _of_vote(timeline, book, event) if is_needed else []


def _of_refusal(timeline: Timeline, event: TradeRejected) -> list[Shortfall]:
    only = Checked(limit=event.limit, limit_value=event.limit_value, value=event.value, reason=event.reason)
    if not event.checks and event.reason == "too small" and event.limit != "min_notional":
        return [replace(_as_logged(only), value="")]  # the log has the notional that was left, which is another unit
    found: dict[str, Shortfall] = {}
    for check in event.checks or (only,):
        lack = _of_breaker(timeline, event, check) if check.reason == "breaker" else _compared(check)
        found.setdefault(lack.limit or lack.needed, lack)
    return list(found.values())


def _as_logged(check: Checked) -> Shortfall:
    needed = NEEDS.get(check.reason, f"no “{check.reason}”")
    return Shortfall(needed, setting_of(check.limit) or check.limit, check.limit_value, check.value)


def _compared(check: Checked) -> Shortfall:
    """Return a failed check with its distance from the limit, and the limit that it would have passed."""
    lack = _as_logged(check)
    try:
        limit, value = float(check.limit_value), float(check.value) + (check.limit in _COUNTED_BEFORE)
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
            reset, value = lack.needed if trip.until else NEEDS["paused"], max([trip.value, *measured])
            needed = f"{reset}, or a limit above {value:g}, which may have tripped later"
            return Shortfall(needed, lack.limit, f"{trip.limit:g}", f"{value:g}", _off_pct(trip.limit, value))
    return lack


def _of_vote(timeline: Timeline, book: Book, event: ConsensusFailed | ConsensusReached) -> list[Shortfall]:
    """Return what the side with the most support lacked; nothing if no model wanted a trade that the book may make."""
    agree, least = book.consensus.agree, book.consensus.min_confidence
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
        return [Shortfall(needed, "consensus.min_confidence", f"{least:g}", f"{weakest:g}", _off_pct(least, weakest))]
    count = sum(vote.action == action for vote in event.votes)
    if count >= agree:
        return [Shortfall(f"models with more weight to vote {action}", "consensus.weights", book.consensus.weights)]
    needed = f"{agree - count} more of the models to vote {action}"
    return [Shortfall(needed, "consensus.agree", str(agree), str(count), _off_pct(agree, count))] if count else []


def _off_pct(limit: float, value: float) -> float | None:
    off = 100.0 * abs(value - limit) / abs(limit) if limit else inf
    return off if isfinite(off) else None
