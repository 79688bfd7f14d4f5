"""The steps by which a desk on Kafka recovers its books. `recover` in `streams/agents/decide_orders.py` orders them.

`published` is always the newest progress report of each book, from the desk that had the partition before. All events
that a report covers have been delivered, so a book is *muted* while it computes them again.
"""

import time
from collections.abc import Collection, Container, Iterable, Mapping, Sequence
from datetime import UTC, datetime
from logging import getLogger
from typing import cast

from msgspec.structs import replace

from quorum.replay.code_version import Software, this_software
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.events.lifecycle import SoftwareChanged
from quorum.schemas.events.operations import JournalProcessed
from quorum.schemas.topics import BOOKS, JOURNAL
from quorum.streams.transports.kafka.reading import read_events, read_partition
from quorum.streams.transports.kafka.records import journal_records_of
from quorum.streams.workers.desk.batches import group_by_book
from quorum.streams.workers.desk.book_runner import BookRunner
from quorum.streams.workers.desk.partition import DeskPartition
from quorum.streams.workers.desk.snapshots import UPGRADE, restore

log = getLogger("quorum.desk")


def load_snapshots(partition: DeskPartition, books: Iterable[str]) -> None:
    """Give each of these books a new runner, restored from its newest sound snapshot if it has one."""
    runners = {book: BookRunner(book, partition.books_with_supplied_settings.get(book)) for book in books}
    partition.resume_offsets |= restore(partition.kafka, partition.number, runners)
    partition.runners |= runners


def restore_software_versions(partition: DeskPartition, books: Collection[str]) -> None:
    """Set the `software` of these books' runners if the topic `books` shows that another Quorum version has decided.

    The books have no snapshot to say so. The desk would otherwise assume that it made the past decisions itself,
    and send the orders that it would have placed instead.
    """
    if not books:
        return
    for change in read_events(partition.kafka, BOOKS, partition.number, SoftwareChanged):
        software = Software(change.version, change.code_sha256)
        if change.book in books and software != this_software():
            partition.runners[change.book].software = software


def replay_journal(
    partition: DeskPartition, books: Sequence[str], end_offset: int, published: Mapping[str, JournalProcessed]
) -> list[BookRunner]:
    """Apply the journal to books until they have reached both `end_offset` and their `published` progress reports.

    Events that a report covers are not sent again. Return the runners that disagree with their report; they have sent
    nothing.
    """
    if not books:
        return []
    runners = partition.runners

    # A book is muted until it has reached its report, because the events up to there have been delivered.
    muted = {book for book in books if book in published and runners[book].seq < published[book].seq}
    for book in books:
        if book not in muted:
            _resume_sending(partition, runners[book])

    replaying = set(books)
    start_offset = min(partition.resume_offsets[book] for book in books)
    message_count = 0
    for message in read_partition(partition.kafka, JOURNAL, partition.number, start_offset):
        offset = cast("int", message.offset())
        # A report may lie beyond `end_offset`, so the replay goes on while a book is muted.
        have_all_caught_up = offset >= end_offset and not muted
        if have_all_caught_up or not replaying:
            break
        records = (record for record in journal_records_of(message) if record.book in replaying)
        _replay_records(partition, records, offset, muted)
        message_count += 1

        # A book that has reached its report may send from now on if it agrees, and is left behind if not.
        caught_up = sorted(book for book in muted if runners[book].seq >= published[book].seq)
        for book in caught_up:
            muted.remove(book)
            if runners[book].agrees_with(published[book]):
                _resume_sending(partition, runners[book])
            else:
                replaying.remove(book)

    if message_count:
        partition.publisher.confirm()
        log.info("caught up", extra={"partition": partition.number, "records": message_count, "offset": end_offset})

    # The report of a book that is still muted covers records that this journal does not contain.
    return [runners[book] for book in books if book in muted or book not in replaying]


def _replay_records(partition: DeskPartition, records: Iterable[Event], offset: int, muted: Container[str]) -> None:
    """Apply the journal records at one Kafka offset to their books. The events of `muted` books are not sent."""
    for book, book_records in group_by_book(records).items():
        runner = partition.runners[book]
        if book in muted:
            events = runner.feed(book_records)
        else:
            # A new book names its Quorum version first, and a kill or a resume needs the executor to know all orders.
            partition.send_software_version_and_resend_unanswered(runner, book_records)
            events = runner.feed(book_records)
            partition.outbox.send(events)
        partition.count_and_log(runner, events)

        # The book's snapshot may be from a later offset, since all books are replayed from the earliest one.
        partition.resume_offsets[book] = max(offset + 1, partition.resume_offsets[book])
    partition.publisher.poll()


def _resume_sending(partition: DeskPartition, runner: BookRunner) -> None:
    """Repeat a recovered book's unanswered requests. If other software has decided so far, record the upgrade."""
    partition.repeat_unanswered(runner)

    software = this_software()
    has_decided = runner.seq > 0
    is_upgrade = has_decided and runner.software != software
    if not is_upgrade or runner.failure is not None:  # a stopped book decides nothing with either version
        return

    log.warning(
        "another software version has taken over",
        extra={"book": runner.name, "seq": runner.seq, "version": software.version},
    )
    for event in runner.switch_software():
        partition.publisher.send(event)
    partition.publisher.confirm()

    # This version cannot repeat the earlier decisions, so the snapshot gets a key that no later one replaces.
    upgrade_snapshot = replace(runner.to_snapshot(), key=runner.name + UPGRADE)
    partition.snapshots.save(upgrade_snapshot, partition.resume_offsets[runner.name])


def rewind_books_or_stop_if_other_version(
    partition: DeskPartition, disagreeing: Sequence[BookRunner], published: Mapping[str, JournalProcessed]
) -> list[str]:
    """Rewind the books that disagree with their `published` progress to their snapshots. Return those that may go on.

    Their events since the snapshot must be sent again. But if another version of Quorum produced the published ones,
    this version might send different orders for the same records. Such a book is stopped instead.
    """
    books = [runner.name for runner in disagreeing]
    load_snapshots(partition, books)

    for runner in disagreeing:
        progress = published[runner.name]
        rewound = partition.runners[runner.name]
        rewound.seq_reported_by_other_desk = progress.seq
        if runner.software != this_software():
            failure = rewound.stop(runner.takeover_error(progress), rewound.now or time.time_ns())
            partition.publisher.send(failure)
        else:
            log.warning(
                "events differ from those published before; publishing those since the snapshot again",
                extra={"book": runner.name, "seq": progress.seq, "snapshot": rewound.seq},
            )
    return [book for book in books if partition.runners[book].failure is None]


def finish(partition: DeskPartition, published: Mapping[str, JournalProcessed]) -> None:
    """End a recovery: prepare the books' progress reports, set their metrics, and schedule their next snapshots."""
    # A book gets a new report only if it has passed the `seq` given here. A stopped book is given its present one, so
    # that it reports nothing: the next desk must find the published report that this one disagrees with.
    reported_seqs = {book: progress.seq for book, progress in published.items()}
    stopped_seqs = {book: runner.seq for book, runner in partition.runners.items() if runner.failure}
    partition.prepare_progress(reported_seqs | stopped_seqs)

    partition.meter.caught_up(partition.runners.values())
    _log_books_that_warm_up(partition.runners)
    partition.schedule_snapshot_round()


def _log_books_that_warm_up(runners: Mapping[str, BookRunner]) -> None:
    """Tell the operator which books do not trade yet because they lack bars, and when they are expected to."""
    for book, runner in runners.items():
        bars_needed = runner.bars_needed
        if bars_needed:
            until = datetime.fromtimestamp(runner.warm_at(bars_needed) // NS_PER_S, UTC).isoformat()
            log.info("needs more bars before it trades", extra={"book": book, "bars": bars_needed, "until": until})
