"""Decides what enters the journal: each input record is accepted for the books that it concerns, or refused.

A refused record is not lost: its bytes, its position and the reason go to the dead letters. Market data and texts that
no book reads are skipped, not refused, because nothing is wrong with them.
"""

from collections import deque
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from itertools import filterfalse

import msgspec

from quorum.agents.policy.setting_changes import settings_sha256, sharing_refusal
from quorum.agents.settings import new_desk
from quorum.schemas import base
from quorum.schemas.base import NS_PER_MS, NS_PER_S, Event, derived_id
from quorum.schemas.book.book import Book, book_of
from quorum.schemas.book.parse import check_book
from quorum.schemas.book.real_money import refusal_for, unstated_settings
from quorum.schemas.checks import MAX_CLOCK_SKEW_NS
from quorum.schemas.codec import UNREADABLE, checksum_of, decode, plain_json
from quorum.schemas.errors import QuorumError, RefusedError
from quorum.schemas.events.control import BookChangeRequested, BookPaused, Command, KillSwitchPulled
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.market import BarClosed, QuoteTicked, TradeTicked
from quorum.schemas.events.operations import AlertRaised, RecordRefused
from quorum.schemas.events.targets import HOST_PREFIX
from quorum.schemas.refusals import DUPLICATE, reason_class
from quorum.schemas.topics import (
    CONTROL,
    EXTERNAL_TARGETS,
    FILL_TOPICS,
    FILLS,
    PAPER_FILLS,
    TARGET_TOPICS,
    TARGETS,
    TOPIC_OF,
    TOPICS,
    TOPICS_OF,
)
from quorum.strategies.library import built_in_name
from quorum.strategies.runtime import UntrustedError
from quorum.streams.transports.raw_records import RawRecord, refusal
from quorum.user_code.trust import may_run_live

REMEMBERED_IDS = 100_000
"""Minimum number of recent events that are remembered to detect duplicates."""
STALE_NS = 900 * NS_PER_S
"""Maximum time in ns between an event's observation and its record. Older events say nothing about the present."""
OVERTAKEN_NS = 60 * NS_PER_S
"""Maximum time in ns by which a trade or a quote may precede the newest one. It would pass for the present price."""
TARGETS_PER_S = 50
TARGETS_AT_ONCE = 1_000
"""Rate limit on the position targets sent to one book: the number per second, and the size of a burst.

A flood would delay the other books of the same partition.
"""
TIMELESS = frozenset(FILL_TOPICS)
"""Topics whose events are never refused for their time: a trade counts, however late or misdated its report is."""
MARKET = frozenset({"ticks", "bars", "funding", "actions"})
PUBLIC = MARKET | {"series", "tweets", "news"}
"""Topics whose records go to every book that reads their key. Records of all other topics name one book."""
ADDRESSED = tuple(topic.name for topic in TOPICS if topic.is_input and topic.name not in PUBLIC)
"""Input topics whose records name one book: fills, commands, verdicts and targets."""
_LOWEST_PRICE: dict[type[Event], str] = {
    BarClosed: "low",
    TradeTicked: "price",
    QuoteTicked: "bid",
    OrderFilled: "price",
}
_HALTS = KillSwitchPulled, BookPaused
"""Accepted even from a sender whose clock is fast, because a book that cannot be stopped is worse."""
_NO_BOOKS: Sequence[str] = ()
_PUBLIC_TYPES = {kind.__name__: topic for kind, topic in TOPIC_OF.items() if topic in PUBLIC}


class RecordHead(msgspec.Struct, frozen=True, gc=False):
    """The identifying fields of a record, decoded without the rest. All are empty if the record cannot be decoded."""

    type: str = ""
    key: str = ""
    book: str = ""
    observed_at: int = 0

    @property
    def name(self) -> str:
        """The book that a command, a verdict or a fill names."""
        return self.book or self.key

    def is_public_on(self, topic: str) -> bool:
        """Return whether this is market data or a text on its proper topic, which concerns only its key's readers."""
        return _PUBLIC_TYPES.get(self.type) == topic and self.key != ""

    def is_market_data_on(self, topic: str) -> bool:
        """Return whether this is market data on its proper topic, which concerns only its instrument's books."""
        return topic in MARKET and self.is_public_on(topic)


_read_head = msgspec.json.Decoder(RecordHead).decode


def head_of(value: bytes | None) -> RecordHead:
    """Decode only the identifying fields of a record's value. All are empty if it cannot be decoded."""
    try:
        return _read_head(value or b"")
    except UNREADABLE:
        with suppress(*UNREADABLE, RefusedError):
            return _read_head(plain_json(value or b""))
        return RecordHead()


def is_in_the_future(topic: str, observed_at: int, now: int) -> bool:
    """Return whether a record's time is too late to accept. No other refusal depends on this machine's clock."""
    return observed_at > now + MAX_CLOCK_SKEW_NS and topic not in TIMELESS


def identity_of(topic: str, book: str, event_id: str) -> str:
    """Return the key for detecting duplicates, so that nobody can block an event by using its id first.

    Ids are separate for each topic. Those of fills and targets are separate for each book instead, because a journal
    does not tell which of their two topics they came from.
    """
    if topic in TARGET_TOPICS:
        return f"{TARGETS}/{book}/{event_id}"
    if topic in FILL_TOPICS:
        return f"{FILLS}/{book}/{event_id}"
    return f"{topic}/{event_id}"


class Intake:
    """Assigns records to books. It remembers accepted ids, so that duplicates count only once."""

    def __init__(self, books: Sequence[Book], *, is_live: bool = True) -> None:
        """Accept records for these books. Unless they are live, no event is refused for its age."""
        self._is_live = is_live
        self._ticked_at: dict[type[Event], dict[str, int]] = {TradeTicked: {}, QuoteTicked: {}} if is_live else {}
        """When the newest accepted tick occurred, by type and instrument."""
        self.deployment = ""
        """Cluster and namespace of these topics. Signed commands for others are refused; empty accepts all commands."""
        self._accepted: dict[str, int] = {}
        """Identities of accepted events, each with a checksum of its content, or 0 if that is unknown."""
        self._order = deque[str]()
        """The keys of `_accepted`, oldest first."""
        self._recalled = dict[str, int]()
        """The same of the events that were read from the journal."""
        self._since_recalled = 0
        """Number of events that have followed those."""
        self.running: Sequence[Book] = ()
        """All running books, also those of other partitions. No further book may use their accounts."""
        self._bursts: dict[tuple[str, str], tuple[int, float]] = {}
        """By topic and book: when the last answer was written, and how many were ahead of the allowed rate then."""
        self.set_books(books)

    def set_books(self, books: Sequence[Book], begun: Iterable[str] = (), retired: Collection[str] = ()) -> None:
        """Accept records for these books from now on.

        `begun` are books that have a journal but no settings yet; they have no prices, and so no paper fills.
        """
        self._names = {*begun, *(book.name for book in books)}
        self._retired = retired
        self._on_paper = {book.name for book in books if not book.accounts}
        self._external = {book.name for book in books if book.strategy.rule == "external"}
        self._never_negative = {
            instrument.id
            for book in books
            for instrument in book.instruments
            if instrument.kind != "future" or book.accounts
        }

        # A book that lists no keys for its texts reads all of them.
        self._by_instrument: dict[str, list[str]] = {}
        self._by_text: dict[str, list[str]] = {}
        self._all = [book.name for book in books]
        self._all_texts = [book.name for book in books if not book.text.keys]
        for book in books:
            for instrument in book.instruments:
                self._by_instrument.setdefault(instrument.id, []).append(book.name)
            for key in book.text.keys:
                self._by_text.setdefault(key, list(self._all_texts)).append(book.name)

    def remember(self, checksums: Mapping[str, int]) -> None:
        """Register the events that are already in the journal, so that repeats of them are refused as duplicates.

        The keys of `checksums` are from `identity_of`. They replace those of an earlier call.
        """
        self._recalled = dict(checksums)
        self._since_recalled = 0

    def _note(self, identity: str, content: int) -> None:
        """Remember an event in place of the oldest, so that memory stays level."""
        if identity in self._accepted:
            return
        self._accepted[identity] = content
        self._order.append(identity)
        self._since_recalled += 1

        if len(self._order) > REMEMBERED_IDS:
            del self._accepted[self._order.popleft()]
        if self._since_recalled == REMEMBERED_IDS:
            self._recalled.clear()

    def is_unread(self, topic: str, head: RecordHead) -> bool:
        """Return whether a record is market data or a text that no book reads."""
        return not self.readers(topic, head.key) and head.is_public_on(topic)

    def readers(self, topic: str, key: str) -> Sequence[str]:
        """Return the books that read market data, series or texts with this key."""
        if topic == "series":
            return self._all if key == base.MARKET else self._by_instrument.get(key, _NO_BOOKS)
        if topic in MARKET:
            return self._by_instrument.get(key, _NO_BOOKS)
        return self._by_text.get(key, self._all_texts)

    def knows(self, name: str) -> bool:
        """Return whether a book accepts commands, verdicts and fills."""
        return name in self._names and name not in self._retired

    def concerned(self, topic: str, name: str) -> str:
        """Return `name` if that book should be alerted about a refused record on `topic`, or else an empty string.

        A book that trades real accounts is never alerted about `paper-fills`.
        """
        return name if self.knows(name) and (topic != PAPER_FILLS or name in self._on_paper) else ""

    def accept(self, record: RawRecord, now: int, latest: int = 0) -> tuple[Event, Sequence[str]] | RecordRefused:
        """Validate an input record. Return its event with the names of the books that get it, or else a dead letter.

        There may be no such book. Times are in ns. If this machine's clock may be wrong, `latest` is the latest time
        that could be true. Events dated up to then are accepted, and their time is set back to `now`.
        """
        try:
            event = self._decode(record, latest if latest > now else now)  # noqa: FURB136 - `max` is slow
            identity = identity_of(record.topic, event.book or event.key, event.id)
            if identity in self._accepted or identity in self._recalled:
                raise self._duplicate(identity, event)

            books = self.readers(record.topic, event.key) if record.topic in PUBLIC else [self._book_of(event, record)]
            if books and type(event) in self._ticked_at:
                self._keep_in_order(event, record.timestamp_ms * NS_PER_MS)
            elif type(event) is BarClosed:
                self._allow_answer(books)
            elif record.topic in TARGET_TOPICS:
                self._admit_targets(event, record.topic, books[0], min(record.timestamp_ms * NS_PER_MS, now))
        except RefusedError as error:
            return refusal(record, error.event_id or record.topic, str(error), now)
        self._note(identity, checksum_of(event))

        # Times that show a wrong clock are corrected.
        if event.observed_at < event.occurred_at and type(event) is BarClosed:  # its sender's clock is behind
            event = msgspec.structs.replace(event, observed_at=event.occurred_at)
        limit = now + MAX_CLOCK_SKEW_NS
        if event.observed_at > limit:
            # Earlier events have kept times up to the limit. The operator's signature covers the time of a command.
            occurred_at = event.occurred_at if isinstance(event, Command) else min(event.occurred_at, limit)
            event = msgspec.structs.replace(event, occurred_at=occurred_at, observed_at=now)
        return event, books

    def _decode(self, record: RawRecord, now: int) -> Event:
        """Return a record's event. Raises RefusedError if it is malformed, misdirected, misdated or a false price."""
        if record.value is None:
            raise RefusedError("record", "", "is empty")
        event = record.event
        if event is None:
            event = decode(record.value)
            record.event = event  # other sequencers share the record

        topic = record.topic
        kind = type(event)
        if topic not in TOPICS_OF[kind]:
            raise _refused(event, "type", f"belongs on topic {TOPIC_OF[kind]}")
        field = _LOWEST_PRICE.get(kind)
        if field and getattr(event, field) < 0 and event.key in self._never_negative:
            raise _refused(event, field, "is not a price: only a future on paper may be below zero")

        signed = event if topic not in MARKET and isinstance(event, Command) and event.signature else None
        is_from_the_future = event.observed_at > now and is_in_the_future(topic, event.observed_at, now)
        if is_from_the_future and kind not in _HALTS:
            if signed:  # its id counts as used, or anyone could replay the command once its time has come
                self._note(identity_of(topic, "", event.id), 0)
            raise _refused(event, "observed_at", "lies in the future")
        if signed and self.deployment not in ("", signed.deployment):
            raise _refused(event, "deployment", "is another cluster or namespace than this one")

        age_ns = record.timestamp_ms * NS_PER_MS - event.observed_at
        if age_ns > STALE_NS and self._is_live and topic not in TIMELESS:
            raise _refused(event, "observed_at", f"is stale: written {age_ns / NS_PER_S:,.0f} s after it was observed")
        return event

    def _keep_in_order(self, tick: Event, written_at: int) -> None:
        """Note a tick's time. Raises RefusedError if a much newer one has overtaken it.

        One that was fresh when it was written passes, because then its sender's clock has been set back.
        """
        times = self._ticked_at[type(tick)]
        newest = times.get(tick.key, 0)
        if tick.occurred_at >= newest:
            times[tick.key] = tick.occurred_at
            return

        late_ns = min(newest, written_at) - tick.occurred_at
        if late_ns > OVERTAKEN_NS:
            raise _refused(tick, "occurred_at", f"is stale: {late_ns / NS_PER_S:,.0f} s before the newest tick")

    def _admit_targets(self, event: Event, topic: str, book: str, written_at: int) -> None:
        """Raise RefusedError if a strategy's answer is not its sender's to give, or is part of a flood."""
        if topic == EXTERNAL_TARGETS and book not in self._external:
            raise _refused(event, "book", f"{book} takes no other program's targets; set `strategy.rule: external`")
        if topic == EXTERNAL_TARGETS and event.id.startswith(HOST_PREFIX):
            raise _refused(event, "id", f"must not begin with {HOST_PREFIX}")

        # Each answer adds one to the burst, which drains at the allowed rate.
        last_at, burst = self._bursts.get((topic, book), (written_at, 0.0))
        burst = max(burst - TARGETS_PER_S * abs(written_at - last_at) / NS_PER_S, 0.0)  # records can be out of order
        if self._is_live and burst >= TARGETS_AT_ONCE:
            raise _refused(event, "book", f"{book} gets over {TARGETS_PER_S} answers a second; send one for each bar")
        self._bursts[topic, book] = written_at, burst + 1

    def _allow_answer(self, books: Iterable[str]) -> None:
        """Let the books' hosts give one more answer. Each must answer every bar, however many instruments it has."""
        for book in books:
            if found := self._bursts.get((TARGETS, book)):
                last_at, burst = found
                self._bursts[TARGETS, book] = last_at, burst - 1

    def _duplicate(self, identity: str, event: Event) -> RefusedError:
        """Return the refusal of an event whose id was accepted before, for the same event or another one."""
        known = self._accepted.get(identity) or self._recalled.get(identity, 0)
        is_same = known in (0, checksum_of(event))
        reason = "is a duplicate of an event taken before" if is_same else "is that of another event taken before"
        return _refused(event, "id", reason)

    def _book_of(self, event: Event, record: RawRecord) -> str:
        """Return the book that an event names. The instrument is not checked, so that no fill is refused for it."""
        kind = type(event).__name__
        name = event.book or event.key
        if name in self._retired:
            raise RefusedError(kind, "book", f"{name} has been retired", event.id)

        # Settings may begin a new book. Everything else needs one that exists.
        if isinstance(event, BookChangeRequested):
            _check_settings(event, name, self.running)
            self._names.add(name)
        elif name not in self._names:
            raise RefusedError(kind, "book", f"there is no book {name}", event.id)

        if record.topic == PAPER_FILLS and name not in self._on_paper:
            raise RefusedError(kind, "book", f"{name} does not trade on paper, so it reads only {FILLS}", event.id)
        return name


def _refused(event: Event, field: str, reason: str) -> RefusedError:
    return RefusedError(type(event).__name__, field, reason, event.id)


def _check_settings(event: BookChangeRequested, name: str, running: Sequence[Book]) -> None:
    """Raise RefusedError if no book can run with the settings, their code is not trusted, or their account is taken.

    A desk cannot refuse them for that, because its answer must be the same on every machine.
    """
    before = next((each for each in running if each.name == name), None)
    try:
        book = book_of(event.settings)
        if event.replaces_sha256 == settings_sha256(event.settings):  # it changes nothing, but `books` may have lost it
            before = before or book
        check_book(book, before)
        new_desk(book)
        # Having been backtested here is not enough: anyone who can write to the topic could then start an old draft.
        for code in filterfalse(may_run_live, book.hosted_code):
            if not built_in_name(code):
                raise UntrustedError(code)
    except (QuorumError, msgspec.DecodeError) as error:
        raise RefusedError("BookChangeRequested", "settings", f"no book can run with them: {error}", event.id) from None

    if book.name != name:
        raise RefusedError("BookChangeRequested", "settings", f"are those of {book.name}, not of {name}", event.id)
    if book.execution.at == "same_close":
        raise _refused(event, "settings", "only a backtest can trade at `same_close`; set execution.at to `close`")
    if book.has_real_money and (unstated := unstated_settings(msgspec.json.decode(event.settings), book, before)):
        raise _refused(event, "settings", f"{refusal_for(unstated)}; null turns a limit off")

    keeps_its_accounts = any(each.name == name and each.accounts == book.accounts for each in running)
    if not keeps_its_accounts and (reason := sharing_refusal(book, running)):
        raise RefusedError("BookChangeRequested", "settings", reason, event.id)


def alert_about(letter: RecordRefused, book: str) -> AlertRaised | None:
    """Return the alert for a refused fill, because money may have moved, or for refused settings; else None."""
    topic, _, _ = letter.position.partition("/")
    is_duplicate = reason_class(letter.reason) == DUPLICATE
    if topic == FILLS and not is_duplicate:
        text = f"a fill was not booked: {letter.reason}; compare the position with the venue's, then see"
    elif topic == PAPER_FILLS and not is_duplicate:
        text = f"a paper fill was not booked: {letter.reason}; check who can write to {PAPER_FILLS}, and see"
    elif topic == CONTROL and letter.reason.startswith("BookChangeRequested.settings"):
        text = f"settings were not applied: {letter.reason}. If no operator sent them, see"
    else:
        return None

    return AlertRaised(
        id=derived_id(letter.id, "alert", 0),
        key=book or topic,  # the sender chose the letter's key, and could make it the name of any book
        occurred_at=letter.observed_at,
        observed_at=letter.observed_at,
        book=book,
        severity="critical",
        text=f"{text} `quorum ops letters`",
    )
