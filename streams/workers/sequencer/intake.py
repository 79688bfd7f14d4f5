"""Decides what enters the journal: each input record is accepted for the books that it concerns, or refused.

A refused record is not lost: its bytes, its position and the reason go to the dead letters. Market data and texts that
no book reads are skipped, not refused, because nothing is wrong with them.
"""

from collections import deque
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from contextlib import suppress
from operator import attrgetter
from typing import NamedTuple

import msgspec

from quorum.agents.policy.setting_changes import settings_sha256, sharing_refusal
from quorum.agents.settings import new_desk
from quorum.schemas import base
from quorum.schemas.alerts.catalog import Alert, Problem, stored_facts
from quorum.schemas.base import NS_PER_MS, NS_PER_S, Event, derived_id
from quorum.schemas.book.book import Book, book_of, with_traced_origins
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
from quorum.schemas.migrations.books import as_it_ran
from quorum.schemas.migrations.codes import code_of
from quorum.schemas.refusals import CONFLICT, DUPLICATE, INVALID, STALE, UNKNOWN_KEY, WRONG_TOPIC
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
from quorum.streams.transports.raw_records import RawRecord, dead_letter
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
MARKET_TOPICS = frozenset({"ticks", "bars", "funding", "actions"})
PUBLIC = MARKET_TOPICS | {"series", "tweets", "news"}
"""Topics whose records go to every book that reads their key. Records of all other topics name one book."""
ONE_BOOK_TOPICS = tuple(topic.name for topic in TOPICS if topic.is_input and topic.name not in PUBLIC)
"""Input topics whose records name one book: fills, commands, verdicts and targets."""
_LOWEST_PRICE_FIELD: dict[type[Event], str] = {
    BarClosed: "low",
    TradeTicked: "price",
    QuoteTicked: "bid",
    OrderFilled: "price",
}
PRICE_TYPES_BY_TOPIC: dict[str, tuple[type[Event], ...]] = {"ticks": (TradeTicked, QuoteTicked), "bars": (BarClosed,)}
_TICK_CONTENT = {
    tick_type: attrgetter(*(field for field in tick_type.__struct_fields__ if field != "observed_at"))
    for tick_type in PRICE_TYPES_BY_TOPIC["ticks"]
}
"""By type, a function that returns the values which a repeat shares with a tick."""
_STOP_COMMANDS = KillSwitchPulled, BookPaused
_UNKNOWN_CHECKSUM = 0
_NO_BOOKS: Sequence[str] = ()
_PUBLIC_TOPIC_BY_TYPE_NAME = {event_type.__name__: topic for event_type, topic in TOPIC_OF.items() if topic in PUBLIC}


class InputHead(msgspec.Struct, frozen=True, gc=False):
    """The identifying fields of a record, decoded without the rest. All are empty if the record cannot be decoded."""

    type: str = ""
    key: str = ""
    book: str = ""
    observed_at: int = 0

    @property
    def named_book(self) -> str:
        """The book that a command, a verdict or a fill names."""
        return self.book or self.key

    def is_public_on(self, topic: str) -> bool:
        """Return whether this is market data or a text on its proper topic, which concerns only its key's readers."""
        return _PUBLIC_TOPIC_BY_TYPE_NAME.get(self.type) == topic and self.key != ""

    def is_market_data_on(self, topic: str) -> bool:
        """Return whether this is market data on its proper topic, which concerns only its instrument's books."""
        return topic in MARKET_TOPICS and self.is_public_on(topic)


_decode_head = msgspec.json.Decoder(InputHead).decode


def head_of(value: bytes | None) -> InputHead:
    """Decode only the identifying fields of a record's value. All are empty if it cannot be decoded."""
    try:
        return _decode_head(value or b"")
    except UNREADABLE:
        # Schema Registry or Faust may have wrapped the JSON. Trying that second keeps the usual case fast.
        with suppress(*UNREADABLE, RefusedError):
            return _decode_head(plain_json(value or b""))
        return InputHead()


def is_in_the_future(topic: str, observed_at: int, now: int) -> bool:
    """Return whether a record's time is too late to accept. No other refusal depends on this machine's clock."""
    return observed_at > now + MAX_CLOCK_SKEW_NS and topic not in TIMELESS


def identity_of(topic: str, book: str, event_id: str) -> str:
    """Return an event's key for detecting duplicates: its id, within its topic.

    Ids are separate for each topic, so that no producer can block another's event by using its id first.
    """
    # Targets and fills each have two topics, and a journal does not tell which one they came from. So their ids are
    # separate for each book instead.
    if topic in TARGET_TOPICS:
        return f"{TARGETS}/{book}/{event_id}"
    if topic in FILL_TOPICS:
        return f"{FILLS}/{book}/{event_id}"
    return f"{topic}/{event_id}"


def _content_checksum(event: Event) -> int:
    """Return a number by which a repeat of an event can be told from another event with its id.

    For a tick it is a hash that holds only within this process. That is faster, and the journal stores none for ticks.
    """
    content_of = _TICK_CONTENT.get(type(event))
    return hash(content_of(event)) if content_of else checksum_of(event)


class OrdinaryTicks(NamedTuple):
    """Consecutive trades and quotes that were accepted together, by the books that read them."""

    by_book: Mapping[str, list[Event]]


class Intake:
    """Validates input records and assigns them to books. It remembers accepted ids, so that duplicates count once."""

    def __init__(self, books: Sequence[Book], *, is_live: bool = True) -> None:
        """Accept records for these books. Unless they are live, no event is refused for its age."""
        self._is_live = is_live
        self.deployment = ""
        """Cluster and namespace of these topics. Signed commands for others are refused; empty accepts all commands."""
        self.running_books: Sequence[Book] = ()
        """All running books, also those of other partitions. No further book may use their accounts."""

        self._accepted_checksums: dict[str, int] = {}
        """The checksum of each recently accepted event's content, by its identity; see `identity_of`."""
        self._accepted_identities = deque[str]()
        """The keys of `_accepted_checksums`, oldest first."""
        self._journaled_checksums = dict[str, int]()
        """The same for the events that were in the journal when it was opened."""
        self._accepted_since_opening = 0

        self._newest_ticks: dict[type[Event], dict[str, int]] = {TradeTicked: {}, QuoteTicked: {}} if is_live else {}
        """When the newest accepted tick occurred, by type and instrument."""
        self._answer_buckets: dict[tuple[str, str], tuple[int, float]] = {}
        """A leaky bucket for each topic and book: when the last answer was written, and how full it was then."""
        self.set_books(books)

    def set_books(self, books: Sequence[Book], begun: Iterable[str] = (), retired: Collection[str] = ()) -> None:
        """Accept records for these books from now on, and index which of them reads what.

        `begun` names books that have a journal but no settings yet. They get commands, but no prices or paper fills.
        """
        self._book_names = {*begun, *(book.name for book in books)}
        self._retired_books = retired
        self._paper_books = {book.name for book in books if not book.accounts}
        self._books_with_external_strategy = {book.name for book in books if book.strategy.rule == "external"}

        # Only a future on paper may have a price below zero.
        self._never_negative_instruments = {
            instrument.id
            for book in books
            for instrument in book.instruments
            if instrument.kind != "future" or book.accounts
        }

        # A book that lists no keys for its texts reads all of them.
        self._books_with_settings = [book.name for book in books]
        self._books_reading_all_texts = [book.name for book in books if not book.text.keys]
        self._books_by_instrument: dict[str, list[str]] = {}
        self._books_by_text_key: dict[str, list[str]] = {}
        for book in books:
            for instrument in book.instruments:
                self._books_by_instrument.setdefault(instrument.id, []).append(book.name)
            for key in book.text.keys:
                self._books_by_text_key.setdefault(key, list(self._books_reading_all_texts)).append(book.name)

    def remember(self, checksums: Mapping[str, int]) -> None:
        """Register the events that are already in the journal, so that repeats of them are refused as duplicates.

        The keys of `checksums` are from `identity_of`. They replace those of an earlier call.
        """
        self._journaled_checksums = dict(checksums)
        self._accepted_since_opening = 0

    def _remember_accepted(self, identity: str, checksum: int) -> None:
        """Remember an accepted event, so that a repeat of it is refused. The oldest is forgotten, to bound memory."""
        if identity not in self._accepted_checksums:
            self._accepted_checksums[identity] = checksum
            self._register_newly_accepted((identity,))

    def _register_newly_accepted(self, identities: Sequence[str]) -> None:
        """Queue identities that were just added to `_accepted_checksums`, and forget as many of the oldest."""
        self._accepted_identities += identities
        for _ in range(len(self._accepted_identities) - REMEMBERED_IDS):
            del self._accepted_checksums[self._accepted_identities.popleft()]

        # By now, all events that were read from the journal are older than the newest `REMEMBERED_IDS`.
        self._accepted_since_opening += len(identities)
        if self._accepted_since_opening >= REMEMBERED_IDS:
            self._journaled_checksums.clear()

    @property
    def instruments(self) -> AbstractSet[str]:
        """The instruments that any of the books reads."""
        return self._books_by_instrument.keys()

    def is_unread(self, topic: str, head: InputHead) -> bool:
        """Return whether a record is market data or a text that no book reads."""
        return not self.books_reading(topic, head.key) and head.is_public_on(topic)

    def books_reading(self, topic: str, key: str) -> Sequence[str]:
        """Return the names of the books that read market data, series or texts with this key."""
        if topic == "series":  # a series belongs to one instrument, or to the whole market
            return self._books_with_settings if key == base.MARKET else self._books_by_instrument.get(key, _NO_BOOKS)
        if topic in MARKET_TOPICS:
            return self._books_by_instrument.get(key, _NO_BOOKS)
        return self._books_by_text_key.get(key, self._books_reading_all_texts)

    def is_active_book(self, name: str) -> bool:
        """Return whether a book of this name accepts commands, verdicts and fills here."""
        return name in self._book_names and name not in self._retired_books

    def book_to_alert(self, topic: str, name: str) -> str:
        """Return `name` if that book should be alerted about a refused record on `topic`, or else an empty string.

        Only an active book that reads the topic is alerted, and one with real accounts does not read `paper-fills`.
        """
        reads_topic = topic != PAPER_FILLS or name in self._paper_books
        return name if self.is_active_book(name) and reads_topic else ""

    def accept_ordinary_ticks(self, records: Sequence[RawRecord], now: int) -> Iterator[OrdinaryTicks | RawRecord]:
        """Accept each run of ordinary ticks at once and yield it. Yield every other record, in order, for `accept`.

        The caller must pass such a record to `accept` before it resumes. The outcome is then the same as if `accept`
        had seen every record, but most inputs are ordinary ticks, and this takes them several times as fast.
        """
        next_index = 0
        while next_index < len(records):
            ticks = (
                self._accept_while_ordinary(records, next_index, now) if records[next_index].topic == "ticks" else []
            )
            if ticks:
                yield OrdinaryTicks(self._ticks_by_book(ticks))
                next_index += len(ticks)
            if next_index < len(records):
                yield records[next_index]
                next_index += 1

    def _accept_while_ordinary(self, records: Sequence[RawRecord], start: int, now: int) -> list[Event]:
        """Accept the records from index `start` on while they are ordinary ticks, and return those.

        A tick is ordinary if none of the special cases of `accept` can apply: it is valid, new, in order, read by a
        book, not below zero, and neither stale nor ahead of `now`. This refuses nothing, and only stops.
        """
        ticks: list[Event] = []
        identities: list[str] = []
        accepted_checksums = self._accepted_checksums
        for index in range(start, len(records)):
            record = records[index]
            if record.topic != "ticks" or not record.value:
                break
            try:
                tick = record.event or decode(record.value, record.parsed_price)
            except RefusedError:
                break
            record.event = tick  # other sequencers share the record, and need not decode it again

            newest_by_instrument = self._newest_ticks.get(type(tick))  # None unless it is a live book's tick
            if newest_by_instrument is None or tick.key not in self._books_by_instrument:
                break
            is_current = record.timestamp_ms * NS_PER_MS - STALE_NS <= tick.observed_at <= now
            is_in_order = tick.occurred_at >= newest_by_instrument.get(tick.key, 0)
            if not (is_current and is_in_order and getattr(tick, _LOWEST_PRICE_FIELD[type(tick)]) >= 0):
                break
            identity = identity_of("ticks", "", tick.id)
            if identity in accepted_checksums or identity in self._journaled_checksums:
                break

            newest_by_instrument[tick.key] = tick.occurred_at
            accepted_checksums[identity] = _content_checksum(tick)
            identities.append(identity)
            ticks.append(tick)
        self._register_newly_accepted(identities)
        return ticks

    def _ticks_by_book(self, ticks: list[Event]) -> dict[str, list[Event]]:
        """Return ticks by the books that read them, in their order. Each has at least one reader."""
        if len(self._books_with_settings) == 1:
            return dict.fromkeys(self._books_with_settings, ticks)

        by_book: dict[str, list[Event]] = {}
        for tick in ticks:
            for book in self._books_by_instrument[tick.key]:
                by_book.setdefault(book, []).append(tick)
        return by_book

    def accept(self, record: RawRecord, now: int, latest: int = 0) -> tuple[Event, Sequence[str]] | RecordRefused:
        """Validate an input record. Return its event with the names of the books that get it, or else a dead letter.

        The list of books may be empty. If this machine's clock may be behind, `latest` is the latest that the true time
        could be. Events dated up to then are accepted, and their time is set back to `now`.
        """
        topic = record.topic
        latest_true_time = latest if latest > now else now  # noqa: FURB136 - `max` is slow
        try:
            event = self._decode_and_check(record, latest_true_time)
            identity = identity_of(topic, event.book or event.key, event.id)
            if identity in self._accepted_checksums or identity in self._journaled_checksums:
                raise self._duplicate_error(identity, event)

            # Market data and texts go to every book that reads their key. Any other input names one book.
            books = self.books_reading(topic, event.key) if topic in PUBLIC else [self._admit_to_book(event, topic)]

            # A trade or a quote must come roughly in order. A strategy's answers have a rate limit, to which every
            # bar adds one answer.
            if books and type(event) in self._newest_ticks:
                self._admit_tick(event, record.timestamp_ms * NS_PER_MS)
            elif type(event) is BarClosed:
                self._allow_one_more_answer(books)
            elif topic in TARGET_TOPICS:
                self._admit_answer(event, topic, books[0], min(record.timestamp_ms * NS_PER_MS, now))
        except RefusedError as error:
            return dead_letter(record, error, now)
        self._remember_accepted(identity, _content_checksum(event))

        # A bar cannot be known before it has closed, so its sender's clock must be behind.
        if event.observed_at < event.occurred_at and type(event) is BarClosed:
            event = msgspec.structs.replace(event, observed_at=event.occurred_at)

        # An event from a fast clock must not move the book's time ahead.
        if event.observed_at > now + MAX_CLOCK_SKEW_NS:
            event = _dated_back(event, now)
        return event, books

    def _decode_and_check(self, record: RawRecord, latest_true_time: int) -> Event:
        """Return a record's event. Raises RefusedError if it is malformed, misdirected, misdated or a false price.

        `latest_true_time` is the latest that it could be now, given that this machine's clock may be behind.
        """
        if record.value is None:
            raise RefusedError("record", "", "is empty")
        event = record.event
        if event is None:
            event = decode(record.value, record.parsed_price)
            record.event = event  # other sequencers share the record, and need not decode it again

        topic = record.topic
        event_type = type(event)
        if topic not in TOPICS_OF[event_type]:
            raise _refusal(event, "type", Problem("other_topic", topic=TOPIC_OF[event_type]), WRONG_TOPIC)
        price_field = _LOWEST_PRICE_FIELD.get(event_type)
        if price_field and getattr(event, price_field) < 0 and event.key in self._never_negative_instruments:
            raise _refusal(event, price_field, Problem("negative_price"))

        # Market data is ruled out by its topic first, which is faster than `isinstance`.
        signed_command = None
        if topic not in MARKET_TOPICS and isinstance(event, Command) and event.signature:
            signed_command = event

        # A kill or a pause counts even from a fast clock, because a book that cannot be stopped is worse.
        is_ahead = event.observed_at > latest_true_time  # rarely true, so most records are spared the call below
        is_from_the_future = is_ahead and is_in_the_future(topic, event.observed_at, latest_true_time)
        if is_from_the_future and event_type not in _STOP_COMMANDS:
            if signed_command:  # its id counts as used, or anyone could replay it once its time has come
                self._remember_accepted(identity_of(topic, "", event.id), _UNKNOWN_CHECKSUM)
            raise _refusal(event, "observed_at", Problem("in_the_future"))

        # A command that was signed for another cluster must not be replayed in this one.
        if signed_command and self.deployment and signed_command.deployment != self.deployment:
            raise _refusal(event, "deployment", Problem("other_deployment"))

        # An old event says nothing about the present. Only a fill counts however late it is.
        age_ns = record.timestamp_ms * NS_PER_MS - event.observed_at
        if age_ns > STALE_NS and self._is_live and topic not in TIMELESS:
            raise _refusal(event, "observed_at", Problem("written_late", late_s=age_ns / NS_PER_S), STALE)
        return event

    def _admit_tick(self, tick: Event, written_at: int) -> None:
        """Record the time of a trade or a quote. Raises RefusedError if a much newer one has overtaken it.

        Such a tick would pass for the present price. `written_at` is the timestamp of its Kafka record.
        """
        newest_by_instrument = self._newest_ticks[type(tick)]
        newest_at = newest_by_instrument.get(tick.key, 0)
        if tick.occurred_at >= newest_at:
            newest_by_instrument[tick.key] = tick.occurred_at
            return

        # It is refused only if it is far older than both the newest tick and its own Kafka record. If it was fresh when
        # it was written, it is not late: its sender's clock has been set back since the newest tick.
        late_ns = min(newest_at, written_at) - tick.occurred_at
        if late_ns > OVERTAKEN_NS:
            raise _refusal(tick, "occurred_at", Problem("tick_overtaken", late_s=late_ns / NS_PER_S), STALE)

    def _admit_answer(self, answer: Event, topic: str, book: str, written_at: int) -> None:
        """Count a strategy's answer in its book's rate limit. Raises RefusedError for a flood or a wrong sender."""
        # Another program may steer only a book that asks for it, and may not use the ids of Quorum's strategies.
        if topic == EXTERNAL_TARGETS and book not in self._books_with_external_strategy:
            raise _refusal(answer, "book", Problem("targets_not_taken", book=book))
        if topic == EXTERNAL_TARGETS and answer.id.startswith(HOST_PREFIX):
            raise _refusal(answer, "id", Problem("id_reserved", prefix=HOST_PREFIX))

        # A flood would delay the partition's other books. Each answer adds one to a bucket, which drains steadily.
        previous_at, answers_in_bucket = self._answer_buckets.get((topic, book), (written_at, 0.0))
        elapsed_ns = abs(written_at - previous_at)  # records can be out of order
        answers_in_bucket = max(answers_in_bucket - TARGETS_PER_S * elapsed_ns / NS_PER_S, 0.0)
        if self._is_live and answers_in_bucket >= TARGETS_AT_ONCE:
            raise _refusal(answer, "book", Problem("too_many_answers", book=book, per_s=TARGETS_PER_S))
        self._answer_buckets[topic, book] = written_at, answers_in_bucket + 1

    def _allow_one_more_answer(self, books: Iterable[str]) -> None:
        """Let these books' strategies give one answer beyond their rate limit, after a bar.

        A strategy must answer every bar, however many instruments its book has. The limit is a leaky bucket that each
        answer fills by one, so draining it by one makes room for another.
        """
        for book in books:
            bucket = self._answer_buckets.get((TARGETS, book))
            if bucket:
                previous_at, answers_in_bucket = bucket
                self._answer_buckets[TARGETS, book] = previous_at, answers_in_bucket - 1

    def _duplicate_error(self, identity: str, event: Event) -> RefusedError:
        """Build the refusal of an event whose id was accepted before. It says whether the content was the same."""
        earlier_checksum = self._accepted_checksums.get(identity, _UNKNOWN_CHECKSUM)
        if earlier_checksum == _UNKNOWN_CHECKSUM:
            earlier_checksum = self._journaled_checksums.get(identity, _UNKNOWN_CHECKSUM)

        if earlier_checksum in (_UNKNOWN_CHECKSUM, _content_checksum(event)):
            return _refusal(event, "id", Problem("id_repeated"), DUPLICATE)
        return _refusal(event, "id", Problem("id_taken"), CONFLICT)

    def _admit_to_book(self, event: Event, topic: str) -> str:
        """Return the book that a command, a verdict, a target or a fill names. Valid settings may begin a new book.

        Raises RefusedError if that book cannot receive it. The instrument is not checked, so no fill is refused for it.
        """
        book = event.book or event.key
        if book in self._retired_books:
            raise _refusal(event, "book", Problem("book_retired", book=book), UNKNOWN_KEY)

        if isinstance(event, BookChangeRequested):
            _check_settings(event, book, self.running_books)
            self._book_names.add(book)
        elif book not in self._book_names:
            raise _refusal(event, "book", Problem("no_such_book", book=book), UNKNOWN_KEY)

        # Whoever may write paper fills must not be able to change a real account's positions.
        if topic == PAPER_FILLS and book not in self._paper_books:
            raise _refusal(event, "book", Problem("not_on_paper", book=book), WRONG_TOPIC)
        return book


def _dated_back(event: Event, now: int) -> Event:
    """Return a copy of an event from a clock that is ahead, as if it had been observed `now`."""
    if isinstance(event, Command):  # the operator's signature covers `occurred_at`
        return msgspec.structs.replace(event, observed_at=now)

    # Events up to the allowed skew ahead keep their times. Set back to `now`, this one would seem older than those.
    occurred_at = min(event.occurred_at, now + MAX_CLOCK_SKEW_NS)
    return msgspec.structs.replace(event, occurred_at=occurred_at, observed_at=now)


def _refusal(event: Event, field: str, problem: Problem, code: str = INVALID) -> RefusedError:
    """Build the error that refuses an event because of one of its fields."""
    facts = stored_facts({"reason": problem})
    return RefusedError(type(event).__name__, field, str(problem), event.id, code=code, facts=facts)


def _check_settings(request: BookChangeRequested, name: str, running_books: Sequence[Book]) -> None:
    """Raise RefusedError if the book `name` cannot run with these settings, or may not use their code or account.

    A desk cannot refuse them for that, because its answer must be the same on every machine.
    """
    previous = next((running for running in running_books if running.name == name), None)
    try:
        book = book_of(request.settings)

        # The request is read like a file: what it writes is stated, unless it has a section `origins`.
        book = with_traced_origins(book, msgspec.json.decode(as_it_ran(request.settings.encode())))

        # If the topic `books` has lost a running book's settings, they are sent again, and name themselves as the ones
        # that they replace. They are then checked as unchanged settings, and not as those of a new book.
        are_resent = previous is None and request.replaces_sha256 == settings_sha256(request.settings)
        if are_resent:
            previous = book

        check_book(book, previous)
        new_desk(book)  # raises for settings that no desk can start with

        _require_trusted_code(book)
    except (QuorumError, msgspec.DecodeError) as error:
        raise _refusal(request, "settings", Problem("settings_invalid", error=str(error))) from None

    if book.name != name:
        raise _refusal(request, "settings", Problem("settings_of_other_book", other_book=book.name, book=name))
    if book.execution.at == "same_close":
        raise _refusal(request, "settings", Problem("same_close_live"))

    # With real money, the user must write down the important settings, and not rely on their defaults.
    if book.has_real_money:
        unwritten_settings = unstated_settings(book, previous)
        if unwritten_settings:
            raise _refusal(request, "settings", Problem("limits_unstated", error=refusal_for(unwritten_settings)))

    # A venue keeps one balance for an account, so two books that shared it could not be reconciled.
    keeps_its_accounts = any(running.name == name and running.accounts == book.accounts for running in running_books)
    if not keeps_its_accounts:
        conflict = sharing_refusal(book, running_books)
        if conflict:
            raise _refusal(request, "settings", Problem("account_shared", error=conflict))


def _require_trusted_code(book: Book) -> None:
    """Raise UntrustedError unless each of a book's Python files is built in, or was trusted for live trading."""
    # Having been backtested here is not enough: anyone who can write to `control` could then start an old draft.
    for code in book.hosted_code:
        if not may_run_live(code) and not built_in_name(code):
            raise UntrustedError(code)


def alert_about(letter: RecordRefused, book: str) -> AlertRaised | None:
    """Build the alert for the dead letter of a fill, because money may have moved, or of settings; else return None.

    `book` is the book to alert, or empty if there is none.
    """
    topic, _, _ = letter.position.partition("/")
    is_duplicate = code_of(letter) == DUPLICATE  # harmless: the original has been booked
    is_about_settings = (letter.facts.get("event"), letter.facts.get("field")) == ("BookChangeRequested", "settings")
    if topic == FILLS and not is_duplicate:
        code = "fill_refused"
    elif topic == PAPER_FILLS and not is_duplicate:
        code = "paper_fill_refused"
    elif topic == CONTROL and is_about_settings:
        code = "settings_refused"
    else:
        return None

    return AlertRaised(
        id=derived_id(letter.id, "alert", 0),
        key=book or topic,  # the sender chose the letter's key, and could make it the name of any book
        occurred_at=letter.observed_at,
        observed_at=letter.observed_at,
        book=book,
        **Alert(code, refusal=code_of(letter), error=letter.reason).fields(),
    )
