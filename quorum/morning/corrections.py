"""Finds what the archive of `quorum ask` now says otherwise than the book's journal, and mends the record with it."""

from bisect import bisect_right
from hashlib import sha256
from operator import attrgetter
from typing import cast

from msgspec.structs import replace

from quorum.agents.desk import Desk
from quorum.agents.ingestion.bars import is_valid_revision
from quorum.agents.instrument import InstrumentState
from quorum.agents.policy.ways_of_asking import horizon_min
from quorum.morning.inputs import ArchiveInputs
from quorum.morning.session import AskSession
from quorum.replay.warm_up_events import WarmUpBuilder
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, Event
from quorum.schemas.book.book import Book, book_of
from quorum.schemas.codec import encode_lines
from quorum.schemas.events.accounting import OutcomeMeasured
from quorum.schemas.events.control import HistoryGiven, PastCall
from quorum.schemas.events.decisions import ConsensusFailed, ConsensusReached
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.market import BarClosed
from quorum.schemas.events.verdicts import VerdictGiven
from quorum.schemas.fields import MAX_PAST_CALLS
from quorum.schemas.migrations import scores
from quorum.schemas.topics import BOOKS, TOPIC_OF

LOOK_BACK_NS = 45 * NS_PER_DAY
"""How far before a book's last bar its prices are compared with the source's."""
SAME_PRICE = 1e-6
"""A price that changes by a smaller fraction is the same. A source rounds anew when it adjusts for a split."""


def catch_up(session: AskSession, inputs: ArchiveInputs) -> None:
    """Journal the prices since the last visit. Where earlier ones have changed, have the calls scored again."""
    desk = session.desk
    priced = [each for each in desk.instrument_list if each.market.closed_at] if desk else []
    if not (desk and priced):
        return
    closed_at = {each.name: each.market.closed_at for each in priced}
    prices = inputs.prices_since(desk.book, min(closed_at.values()) - LOOK_BACK_NS)

    # A late bar cannot be traded any more, so it only enters the corrected history. A late action is booked.
    differences = {name: list[Event]() for name in closed_at}
    new = []
    for event in (each for each in prices if each.key in closed_at):
        market = desk.instruments[event.key].market
        is_new = event.occurred_at > market.closed_at
        if event.occurred_at <= max(market.adjusted_until, market.closed_at - LOOK_BACK_NS):
            continue
        if is_new or not isinstance(event, BarClosed):
            new.append(event)
        if not is_new and _differs(event, session.journaled(event.id)):
            differences[event.key].append(event)
    session.catch_up(new)

    # A correction's id ends with a digest of the differences that it has mended, so that each is made once.
    histories = (each for each in session.journal if type(each) is HistoryGiven and not each.calls)
    revisions = (each for each in histories if each.id.startswith(f"{desk.book.name}/corrected/"))
    corrected = {each.instrument: each.id.rpartition("/")[2] for each in revisions}
    old_calls = _calls_to_score_anew(session)
    for each in priced:
        id_ = f"{desk.book.name}/corrected/{each.name}"
        digest = _digest(differences[each.name])
        if digest != corrected.get(each.name, _digest([])):
            session.take(replace(x, id=f"{id_}/{session.seq}/{digest}") for x in _corrected(desk, inputs, each))

        calls = old_calls.get(each.name, [])
        for first in range(0, len(calls), MAX_PAST_CALLS):
            given = tuple(calls[first : first + MAX_PAST_CALLS])
            session.take(replace(x, id=f"{id_}/calls/{first}", calls=given) for x in _corrected(desk, inputs, each))


def extend_history(session: AskSession, inputs: ArchiveInputs, before: Book) -> None:
    """Journal earlier prices if the book's prompts or tools now look further back than under the settings `before`."""
    desk = cast("Desk", session.desk)
    if before == desk.book or WarmUpBuilder(desk.book).wanted <= WarmUpBuilder(before).wanted:
        return
    for each in [each for each in desk.instrument_list if each.market.closed_at]:
        id_ = f"{desk.book.name}/extended/{each.name}/{session.seq}"
        session.take(replace(x, id=id_) for x in _corrected(desk, inputs, each))


def _digest(events: list[Event]) -> str:
    return sha256(encode_lines(events)).hexdigest()[:16]


def _corrected(desk: Desk, inputs: ArchiveInputs, instrument: InstrumentState) -> list[HistoryGiven]:
    """Return an instrument's history as the archive has it now; none while the archive lacks the book's last bar."""
    days = (desk.now - desk.began_at) // NS_PER_DAY + 1
    found = inputs.history_of(desk.book, instrument.name, candles=days)
    return [each for each in (replace(x, revises=True) for x in found) if is_valid_revision(instrument.market, each)]


def _differs(event: Event, journaled: Event | None) -> bool:
    """Return whether the book lacks a bar or an action, has other prices for it, or has taken the action late."""
    if not (isinstance(event, BarClosed) and isinstance(journaled, BarClosed)):
        return journaled is None or journaled.observed_at > event.observed_at + NS_PER_DAY
    pairs = (event.open, journaled.open), (event.close, journaled.close)
    return any(abs(new - old) > SAME_PRICE * abs(old) for new, old in pairs)


def _calls_to_score_anew(session: AskSession) -> dict[str, list[PastCall]]:
    """Return the answers that were scored by another rule than today's, by instrument."""
    changes = session.since(0, BOOKS, BookChanged)
    if not scores.were_scored_by_another_rule(changes[-1].settings):  # the settings are renewed after a catch-up
        return {}

    verdicts = [each for each in session.journal if isinstance(each, VerdictGiven)]
    reached = session.since(0, TOPIC_OF[ConsensusReached], ConsensusReached)
    failed = session.since(0, TOPIC_OF[ConsensusFailed], ConsensusFailed)
    outcomes = session.since(0, TOPIC_OF[OutcomeMeasured], OutcomeMeasured)
    horizons_ns = [horizon_min(book_of(each.settings)) * NS_PER_MIN for each in changes]

    def horizon_ns_at(seq: int) -> int:
        return horizons_ns[bisect_right(changes, seq, key=attrgetter("seq")) - 1]

    return scores.calls_to_score_anew([*verdicts, *reached, *failed], outcomes, horizon_ns_at)
