"""Checks, without a broker, that the current code reads and continues what a release has written.

msgspec ignores unknown fields in a state and fills in missing ones, so a renamed field loses its value without an
error. That is why these checks compare states, and do not just load them.
"""

import zlib
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from unittest.mock import patch

import msgspec

from quorum.agents.ingestion import text_window
from quorum.agents.running import RunningBook
from quorum.agents.state.consensus import OutcomesState
from quorum.books.files import load_book
from quorum.lake.format.kafka_record import KafkaRecord
from quorum.replay.audit.run import audit
from quorum.runs.rundir import BOOK
from quorum.schemas.base import Event
from quorum.schemas.book.book import book_of
from quorum.schemas.codec import decode, encode
from quorum.schemas.errors import QuorumError
from quorum.schemas.events.operations import JournalProcessed, StateSaved
from quorum.schemas.events.targets import StrategyFailed
from quorum.schemas.migrations.states import lifted_exchange
from quorum.schemas.topics import ACCOUNTS, JOURNAL, PROGRESS, SNAPSHOTS, STRATEGY_STATES
from quorum.strategies.host.follower import StrategyRunner
from quorum.streams.transports.kafka.wire import unpack
from quorum.streams.workers.desk.book_runner import BookRunner
from quorum.streams.workers.paper.account import PaperBook
from quorum.streams.workers.sequencer.registry import file_of
from quorum.streams.workers.strategy.worker import BookStrategy
from tests.support.upgrades.recordings import Recording


def incompatibilities(recording: Recording) -> Iterator[str]:
    """Yield a sentence for each way in which the current code fails a release's recording."""
    events: dict[str, list[Event]] = {}
    for topic, records in recording.records().items():
        try:
            events[topic] = list(_decoded(records))
        except QuorumError as error:
            yield f"topic {topic}: {error}"
            return
    for run in recording.runs:
        book = run.name
        if load_book(recording.folder / f"{book}.yaml") != file_of((run / BOOK).read_text("utf-8")):
            yield f"{book}: its unchanged file now has other settings, so `quorum live` would change the running book"
        with texts_read_as_by(recording.version):
            try:
                audit(run)
            except QuorumError as error:
                yield f"{book}: the audit fails: {error}"
            yield from _desk(book, events, is_first_release=recording.version == "0.4.0")
        yield from _continued(book, events)
        yield from _strategy(book, events)
        yield from _paper_account(book, _of(book, events[ACCOUNTS], StateSaved))


def texts_read_as_by(version: str) -> AbstractContextManager[object]:
    """Put back the one decision that is meant to differ from these releases, so that all others can be compared.

    They gave a text about another company to every instrument.
    """
    if version not in ("0.4.0", "0.5.0"):
        return nullcontext()
    return patch.object(text_window, "subjects_of", lambda key, _book, by_key, every: by_key.get(key) or every)


def _continued(book: str, events: Mapping[str, list[Event]]) -> Iterator[str]:
    """Continue from every snapshot with today's decisions, although it may hold texts that are now left out."""
    journal = _of(book, events[JOURNAL], Event)
    for saved in _of(book, events[SNAPSHOTS], StateSaved):
        host = BookRunner(book)
        if host.restore(saved):
            host.feed(journal)
        if host.failure:
            yield f"{book}: the desk fails after its snapshot at entry {saved.seq}: {host.failure}"


def _decoded(records: Sequence[KafkaRecord]) -> Iterator[Event]:
    for line in (line for record in records for line in unpack(record.value or b"")):
        event = decode(line)
        if encode(event) != line:
            raise QuorumError(f"{type(event).__name__} is now written differently, which changes the log's hash")
        yield event


def _of[E: Event](book: str, events: Sequence[Event], kind: type[E]) -> list[E]:
    return [event for event in events if isinstance(event, kind) and event.book == book]


def _desk(book: str, events: Mapping[str, list[Event]], *, is_first_release: bool) -> Iterator[str]:
    """Continue from every snapshot, as after a crash: orders that the release has sent must come out again."""
    last = [each for each in _of(book, events[PROGRESS], JournalProcessed) if each.key == book][-1]
    journal = [entry for entry in _of(book, events[JOURNAL], Event) if entry.seq <= last.seq]
    rebuilt = BookRunner(book)
    for saved in _of(book, events[SNAPSHOTS], StateSaved):
        host = BookRunner(book)
        where = f"{book}: the desk's snapshot at entry {saved.seq}"
        if not host.restore(saved):
            yield f"{where} cannot be read"
            continue
        rebuilt.feed(journal[: saved.seq])
        if _state(host, is_first_release=is_first_release) != _state(rebuilt, is_first_release=is_first_release):
            yield f"{where} is not the state that the journal leads to"
        host.feed(journal)
        if host.failure or host.progress_report().id != last.id:
            yield f"{where} leads to other events than the release emitted: {host.failure}"


def _state(host: BookRunner, *, is_first_release: bool) -> bytes:
    """Return a desk's state.

    The calls that 0.4.0 has saved follow its own rule, and have a test of their own. It saved nothing about who
    executes the orders, or about the contents of fills.
    """
    copy = RunningBook(host.name)
    copy.restore(host.running.snapshot())
    if copy.desk and is_first_release:
        copy.desk.voting.outcomes = OutcomesState()
        copy.desk.has_seen_real_executor = False
        copy.desk.accounts.checksums = {}
    return copy.snapshot()


def _strategy(book: str, events: Mapping[str, list[Event]]) -> Iterator[str]:
    """Continue from every state: the strategy must arrive at the targets that the journal has."""
    journal = _of(book, events[JOURNAL], Event)
    for saved in _of(book, events[STRATEGY_STATES], StateSaved):
        follower = StrategyRunner(book)
        where = f"{book}: the strategy's state at entry {saved.seq}"
        if not BookStrategy(book, follower).restore(saved):
            yield f"{where} cannot be read"
            continue
        follower.feed(journal)
        for failure in _of(book, follower.answers(journal[-1].observed_at), StrategyFailed):
            yield f"{where} fails: {failure.error}"


def _paper_account(book: str, snapshots: Sequence[StateSaved]) -> Iterator[str]:
    for saved in snapshots:
        account = PaperBook(book, is_live=True)
        where = f"{book}: the paper account at entry {saved.seq}"
        if not account.restore(saved):
            yield f"{where} cannot be read"
            continue
        before, after = (_plain(each) for each in (saved, account.saved(account.offsets)))
        yield from (f"{where} loses {path}" for path in _lost(before, after, "state"))


def _plain(saved: StateSaved) -> object:
    """Return a paper account as plain values. Its settings are left out, because a release may add to them."""
    state = msgspec.msgpack.decode(zlib.decompress(saved.state))
    exchange = lifted_exchange(state["exchange"], book_of(state["settings"]).currency)
    return state | {"settings": "", "exchange": msgspec.msgpack.decode(exchange)}


def _lost(before: object, after: object, path: str) -> Iterator[str]:
    """Yield the path of each value in `before` that `after` lacks. `after` may have more."""
    if isinstance(before, list) and isinstance(after, list):
        before = dict(enumerate(before))
        after = dict(enumerate(after))
    if isinstance(before, dict) and isinstance(after, dict):
        for key, value in before.items():
            yield from _lost(value, after[key], f"{path}.{key}") if key in after else [f"{path}.{key}"]
    elif before != after:
        yield path
