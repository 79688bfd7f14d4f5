"""Checks that a crash at any moment of a run would have been safe.

A wrong snapshot or offset does harm only if its writer dies before the next one, and few seeds kill it just then. So
these checks read every one that was ever stored. They run once nothing is missing.
"""

from bisect import bisect_right
from typing import Any, cast

from confluent_kafka import Message

from quorum.agents.state.snapshot import NEVER
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.book.book import Book
from quorum.schemas.events.verdicts import ModelCallStarted
from quorum.schemas.topics import (
    ACCOUNTS,
    BOOKS,
    CALLS,
    JOURNAL,
    ORDERS,
    PAPER_FILLS,
    REQUESTS,
    SNAPSHOTS,
    STRATEGY_STATES,
    VERDICTS,
    identity,
)
from quorum.streams.transports.kafka.records import checkpoint_of, header_of
from quorum.streams.transports.kafka.settings import partition_of
from quorum.streams.transports.kafka.wire import OFFSET
from quorum.streams.workers.desk.progress import build_progress_report
from quorum.streams.workers.gateway.gateway import GROUP
from quorum.streams.workers.paper.account import PaperBook
from tests.support.system.checks import INPUTS, Topics
from tests.support.system.kernel import ViolationError
from tests.support.system.outside import Provider


def check_recovery(book: Book, topics: Topics, provider: Provider) -> None:
    """Raise ViolationError if a successor could ever have lost or repeated something."""
    _check_positions(book, topics)
    _check_snapshots(book, topics)
    _check_accounts(book, topics)
    _check_commits(book, topics)
    _check_calls(book, topics, provider)


def _check_positions(book: Book, topics: Topics) -> None:
    """Check that the journal's position passes no input before the journal has it."""
    partition = topics.broker.partition((JOURNAL, partition_of(book.name)))
    records = partition.read(0, partition.end())
    previous = dict(zip(map(_offset, records[1:]), map(checkpoint_of, records), strict=False))
    before = {identity(entry): previous.get(_offset(message)) for message, entry in topics.of(book, JOURNAL)}
    for topic in INPUTS:
        for message, event in topics.records[topic]:
            place = f"{topic}/{message.partition()}/{message.offset()}"
            if event is None or topics.is_misdated(message, event):  # then a later copy may be the journal's
                continue
            position = before.get(identity(event))
            if position and position.offsets.get(topic, {}).get(str(message.partition()), 0) > _offset(message):
                raise ViolationError("unsafe", f"the position of {book.name} passed {place} before it was journaled")


def _check_snapshots(book: Book, topics: Topics) -> None:
    """Check that each saved state resumes no later than at its next entry."""
    offsets = {entry.seq: _offset(message) for message, entry in topics.of(book, JOURNAL)}
    for message, saved in topics.of(book, SNAPSHOTS) + topics.of(book, STRATEGY_STATES) + topics.of(book, ACCOUNTS):
        if int(header_of(message, OFFSET) or b"") > offsets.get(saved.seq + 1, NEVER):
            raise ViolationError("unsafe", f"a snapshot of {saved.key} skips entry {saved.seq + 1}")


def _check_accounts(book: Book, topics: Topics) -> None:
    """Check that each saved paper account catches up with the journal of its time, and repeats no answer."""
    journal, orders, decisions, fills = (topics.of(book, each) for each in (JOURNAL, ORDERS, BOOKS, PAPER_FILLS))
    for message, saved in () if book.accounts else topics.of(book, ACCOUNTS):
        paper = PaperBook(book.name, is_live=True)
        what = f"the account of {book.name} saved at entry {saved.seq}"
        if not paper.restore(saved):
            raise ViolationError("unsafe", f"{what} cannot be restored")
        seq = bisect_right(journal, topics.written_at(message), key=lambda each: topics.written_at(each[0]))
        paper.mark_produced([answer for _, answer in _since(fills, paper.offsets.fills)])
        for _, entry in _since(journal[:seq], paper.offsets.journal):
            paper.add_records(0, [entry])
        for sent, order in _since(orders, paper.offsets.orders):
            paper.add_order(0, order, sent.timestamp()[1] * NS_PER_MS)
        for _, decision in _since(decisions, paper.offsets.books):
            paper.add_settings_answer(0, decision)
        count = len({order.id for _, order in orders if order.seq <= seq})
        paper.update_progress(build_progress_report("", book.name, seq, 0, orders=count))
        paper.advance()
        if paper.seq != seq:
            raise ViolationError("unsafe", f"{what} skips records that entry {paper.seq + 1} needs")
        if paper.has_diverged:
            raise ViolationError("unsafe", f"{what} would be rebuilt although nothing was lost")
        for answer in paper.release(NEVER - 1):
            raise ViolationError("unsafe", f"{what} would add {answer.id} to complete fills")


def _check_commits(book: Book, topics: Topics) -> None:
    """Check that the gateways commit past a question only once all its verdicts are written."""
    first = {(each.cause, each.model): topics.written_at(message) for message, each in topics.of(book, VERDICTS)[::-1]}
    for message, request in topics.of(book, REQUESTS):
        answered_at = max(at for (cause, _), at in first.items() if cause == request.id)
        for at, offsets in topics.broker.group(GROUP).commits:
            if at < answered_at and offsets.get((REQUESTS, partition_of(book.name)), 0) > _offset(message):
                raise ViolationError("unsafe", f"a gateway committed past the open request {request.id}")


def _check_calls(book: Book, topics: Topics, provider: Provider) -> None:
    """Check that each call was in the log before it cost money."""
    logged = [message for message, call in topics.of(book, CALLS) if isinstance(call, ModelCallStarted)]
    if any(paid_at < topics.written_at(message) for paid_at, message in zip(provider.paid_at, logged, strict=False)):
        raise ViolationError("unsafe", f"{book.name} paid for a call before it was logged")


def _since(records: list[tuple[Message, Any]], offset: int) -> list[tuple[Message, Any]]:
    return [each for each in records if _offset(each[0]) >= offset]


def _offset(message: Message) -> int:
    return cast("int", message.offset())
