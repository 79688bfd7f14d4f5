"""A book's log as a lake has it, read without a broker. There is one class for each layout of a lake.

Opening a log checks its files against their manifests, and fixes where it ends, so an archiver may go on writing.
"""

from abc import abstractmethod
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import accumulate, batched, groupby, product
from typing import Any, NamedTuple, NoReturn

import pyarrow as pa

from quorum.connectors.store.opening import open_store
from quorum.connectors.store.protocol import Store
from quorum.lake.format.chain_elements import File, SegmentManifest, digest_of, read_link
from quorum.lake.format.chains import Partition
from quorum.lake.format.embedded import MANIFESTS, PartManifest, StoredEvent, manifest_name
from quorum.lake.format.kafka_record import KafkaRecord, unpacked
from quorum.lake.format.layout import read_file, values_of
from quorum.lake.format.records import BATCH_ROWS, records_in, segments_of
from quorum.lake.format.verify import file_fault, verify_partitions
from quorum.replay.audit.extent import Point
from quorum.replay.audit.journal import BATCH_RECORDS
from quorum.runs.log import DERIVED_TOPICS, FileLog
from quorum.schemas.base import Event
from quorum.schemas.checks import check_bounds
from quorum.schemas.codec import UNREADABLE, decode, decode_trusted, encode
from quorum.schemas.errors import DivergedError, RefusedError, StoreError
from quorum.schemas.events.placements import DifferenceFound
from quorum.schemas.fields import BOOK_NAME
from quorum.schemas.topics import CONTROL, DEAD_LETTERS, FILLS, JOURNAL, PAPER_FILLS, PROGRESS, TOPIC_OF
from quorum.streams.event_log import BookLog
from quorum.streams.ops.input_check import input_digest
from quorum.streams.transports.embedded.store import record_of
from quorum.streams.transports.kafka.settings import partition_of
from quorum.streams.transports.kafka.wire import BY_BOOK, PartitionId, SequencerCheckpoint, read_frame
from quorum.streams.transports.raw_records import RawRecord
from quorum.streams.workers.sequencer.intake import ONE_BOOK_TOPICS

OnProgress = Callable[[str, int, int], None]
"""Receives the name of a step, the amount done and the total."""
CHECKING = "checking the lake's files"
READING = "reading the lake"
_CHECKED = JOURNAL, *DERIVED_TOPICS, PROGRESS, DEAD_LETTERS, *ONE_BOOK_TOPICS
_READ = *FileLog.topics, DEAD_LETTERS
"""The topics whose rows count for the progress."""
_ORIGINS = {CONTROL: (CONTROL,), FILLS: (FILLS, PAPER_FILLS)}
"""The topics that a journal's commands and fills come from."""
_WITH_ORIGINAL = frozenset(kind for kind, topic in TOPIC_OF.items() if topic in _ORIGINS) - {DifferenceFound}
"""The types of those records. A sequencer halts a book with a difference of its own, which was never on a topic."""


class Lacking(NamedTuple):
    """Commands or fills that the journal has, but the lake's copy of their own topics does not."""

    topics: tuple[str, ...]
    entries: list[Point]
    newest_found: Point

    def __str__(self) -> str:
        return (
            f"the originals of {len(self.entries):,} of the journal's records, from {self.entries[0]} on, because they"
            f" are not in the lake's copy of {' or '.join(f'`{topic}`' for topic in self.topics)}"
        )

    def ends_before(self, at: int) -> bool:
        """Return whether the lake's copy of these topics was cut off before the time `at`, in ns.

        That is the case if it lacks a journal record from before `at`, and has no later one.
        """
        return any(entry > self.newest_found and entry.at < at for entry in self.entries)


class LakeLog(BookLog):
    """The archived topics of one book. Raises DivergedError if the lake is damaged, or else StoreError."""

    is_archive: bool
    """Whether a replay can read its market data."""
    left_out: str
    """What this kind of lake cannot show, or is not read for a book."""

    def __init__(self, store: Store, book: str, on_progress: OnProgress) -> None:
        self.where = store.where
        self.book = book
        self._store = store
        self._on_progress = on_progress
        self.files = 0
        """Number of files that match their manifests."""
        self.skipped: Counter[str] = Counter()
        """Number of records that no worker can have written, by topic. The live system skips them too."""
        self.unfinished = ""
        """Names the files after the last manifest, if nothing shows whether they are still being written."""
        self._rows = self._rows_read = 0

    @abstractmethod
    def newest_progress(self) -> Event | None:
        """Return the desk's last report on how far it had come, if the lake has one."""

    def lacking_inputs(self) -> Iterator[Lacking]:
        """Yield the commands and fills that `journal` has returned, but that the lake's copies of their topics lack.

        The lake of a SQLite log yields nothing, because it archives all topics together.
        """
        yield from ()

    def _advance(self, rows: int) -> None:
        self._rows_read += rows
        self._on_progress(READING, self._rows_read, self._rows)

    def _decoded(self, topic: str, book: str, values: Iterable[bytes | None]) -> Iterator[Event]:
        for value in filter(None, values):
            try:
                event = decode_trusted(value)
                check_bounds(event)
            except (*UNREADABLE, RefusedError):
                self.skipped[topic] += 1
                continue
            if topic not in (JOURNAL, TOPIC_OF[type(event)]):
                self.skipped[topic] += 1
            elif event.book == book:
                yield event

    def _fail(self, fault: object, more: int = 0) -> NoReturn:
        others = f" (`quorum ops lake verify` lists {more:,} more)" if more else ""
        raise DivergedError(f"{self.where} is damaged: {fault}{others}; copy it back from a backup or an older version")


class ClusterLake(LakeLog):
    """What the archiver of a Kafka cluster has written: a chain of segments for each partition."""

    is_archive = True
    left_out = (
        "the lake's other files, such as those of feeds, and that nobody has replaced or shortened the whole lake;"
        " `quorum ops lake verify --deep --heads FILE` checks both"
    )

    def __init__(self, store: Store, book: str, on_progress: OnProgress) -> None:
        super().__init__(store, book, on_progress)
        wanted = {topic: partition_of(book) if topic in {JOURNAL, *BY_BOOK} else None for topic in _CHECKED}
        self._chains, faults = verify_partitions(store, wanted, lambda *counts: on_progress(CHECKING, *counts))
        if faults:
            self._fail(faults[0], len(faults) - 1)
        self.files = sum(len(chain.files) for chain in self._chains)
        self._rows = sum(link.manifest.rows for chain in self._of(*_READ) for link in chain.links)
        self._journaled: dict[str, dict[bytes, Point]] = {topic: {} for topic in _ORIGINS}
        """The commands and fills that a sequencer has read from Kafka, by their `input_digest`."""
        self._position = SequencerCheckpoint()
        """How far the inputs were read at the newest of the book's entries that `journal` has returned."""

    def events(self, topic: str, book: str) -> Iterator[Event]:
        return self._decoded(topic, book, (record.value for record in self._records(topic)))

    def journal(self, book: str) -> Iterator[list[Event]]:
        for record in self._records(JOURNAL):
            headers = self._headers(JOURNAL, record)
            if frame := read_frame(partition_of(book), record.value or b"", headers.items()):
                entries = [entry for entry in frame[1] if entry.book == book]
                for entry in entries:
                    if type(entry) in _WITH_ORIGINAL:
                        point = Point(entry.seq, entry.observed_at)
                        self._journaled[TOPIC_OF[type(entry)]][input_digest(entry)] = point
                # The records of one transaction share their position, and the lake may end between them.
                if entries and entries[-1].seq == frame[0].seqs[book]:
                    self._position = frame[0]
                yield entries
            else:
                self.skipped[JOURNAL] += 1

    def inputs(self) -> Iterator[RawRecord]:
        for chain in self._of(*ONE_BOOK_TOPICS):
            for record in (each for batch in records_in(self._store, chain) for each in batch):
                yield RawRecord(chain.topic, chain.partition, record.offset, record.timestamp_ms, record.value)

    def inputs_read(self, book: str) -> dict[PartitionId, int]:
        return self._position.by_partition()

    def lacking_inputs(self) -> Iterator[Lacking]:
        for name, topics in _ORIGINS.items():
            lacking = dict(self._journaled[name])
            newest = Point()
            batches = (batch for chain in self._of(*topics) for batch in records_in(self._store, chain))
            for record in (record for batch in batches for record in batch):
                with suppress(RefusedError):  # the sequencer has refused it too
                    event = decode(record.value or b"")
                    if (event.book or event.key) == self.book:
                        newest = max(newest, lacking.pop(input_digest(event), newest))
            if lacking:
                yield Lacking(topics, sorted(lacking.values()), newest)

    def newest_progress(self) -> Event | None:
        for chain in self._of(PROGRESS):
            for link in reversed(chain.links):
                (records,) = self._segments(chain, [link.manifest])
                for event in self._decoded(PROGRESS, self.book, (each.value for each in reversed(records))):
                    if event.key == self.book:
                        return event
        return None

    def _headers(self, topic: str, record: KafkaRecord) -> dict[str, Any]:
        try:
            return dict(unpacked(record.headers))
        except UNREADABLE:
            self._fail(f"the headers of record {record.offset:,} of `{topic}` cannot be read")

    def _of(self, *topics: str) -> list[Partition]:
        return [chain for chain in self._chains if chain.topic in topics]

    def _records(self, topic: str) -> Iterator[KafkaRecord]:
        for chain in self._of(topic):
            for records in self._segments(chain, [link.manifest for link in chain.links]):
                yield from records
                self._advance(len(records))

    def _segments(self, chain: Partition, manifests: Sequence[SegmentManifest]) -> Iterator[list[KafkaRecord]]:
        """Yield each segment's records. A journal's have many entries each, so rows limit what is read at once."""
        ends = accumulate(sum(file.rows for file in manifest.files) for manifest in manifests)
        for _, group in groupby(zip(manifests, ends, strict=True), lambda each: each[1] // BATCH_ROWS):
            for batch in segments_of(self._store, [manifest for manifest, _ in group], chain.moved):
                yield from (records for _, records in batch)


class EmbeddedLake(LakeLog):
    """What a book without Kafka has moved out of its SQLite file: one chain of segments for all topics."""

    is_archive = False
    left_out = (
        "that the lake was not replaced or cut off; an embedded log archives only old events, and the book's own folder"
        " has the rest: there, audit the result of `quorum books export`"
    )

    def __init__(self, store: Store, book: str, on_progress: OnProgress) -> None:
        super().__init__(store, book, on_progress)
        stored = {each.key for each in store.list("") if each.key.endswith(".parquet")}  # before their manifests
        self._manifests = list(self._chain())
        files = {file.name: file for manifest in self._manifests for file in manifest.files}
        following = self._manifests[-1].next if self._manifests else 1
        for name in sorted(stored - files.keys()):
            if f"/{following:020d}" not in name:
                self._fail(f"the manifest of {name} is missing")
            self.unfinished = f"the newest files, because {manifest_name(following)} is missing or on its way"
        for done, file in enumerate(files.values(), 1):
            self._read(file)
            on_progress(CHECKING, done, len(files))
        if self._manifests:
            self._check_newest(self._manifests[-1])
        self.files = len(files)
        self._rows = sum(file.rows for name, file in files.items() if name.partition("/")[0] in _READ)

    def events(self, topic: str, book: str) -> Iterator[Event]:
        for manifest in self._manifests:
            rows = self._rows_in(manifest, topic)
            yield from self._decoded(topic, book, (row.value for row in rows))
            self._advance(len(rows))

    def journal(self, book: str) -> Iterator[list[Event]]:
        return map(list, batched(self.events(JOURNAL, book), BATCH_RECORDS, strict=False))

    def inputs(self) -> Iterator[RawRecord]:
        for manifest, topic in product(self._manifests, ONE_BOOK_TOPICS):
            yield from map(record_of, self._rows_in(manifest, topic))

    def newest_progress(self) -> None:
        """Return None, because a SQLite log never archives the desk's progress reports."""

    def _rows_in(self, manifest: PartManifest, topic: str) -> list[StoredEvent]:
        """Return a topic's rows in a segment, in order."""
        rows: list[StoredEvent] = []
        for file in manifest.files:
            if file.name.startswith(f"{topic}/"):
                table = read_file(self._store, file.name, self._read(file), ("offset", "written_at", "event"))
                has_nulls = any(column.null_count for column in table.columns)
                if has_nulls or table.schema.types != [pa.int64(), pa.int64(), pa.binary()]:
                    self._fail(f"{file.name} was not written by Quorum")
                columns = zip(*map(values_of, table.columns), strict=True)
                rows += (StoredEvent(offset, topic, at, value) for offset, at, value in columns)
        return sorted(rows)

    def _chain(self) -> Iterator[PartManifest]:
        first = 1
        previous = ""
        previous_key = ""
        for key in [each.key for each in self._store.list(f"{MANIFESTS}/") if each.key.endswith(".json")]:
            data = self._store.get(key) or b""
            try:
                manifest = read_link(self._store, key, data, PartManifest)
            except StoreError as error:
                self._fail(error)
            if key != (expected := manifest_name(first)):
                self._fail(f"{expected} is missing")
            if (manifest.v, manifest.first, manifest.book, encode(manifest)) != (1, first, self.book, data):
                self._fail(f"{key} was changed")
            if manifest.previous != previous:
                self._fail(f"{previous_key or key} was changed")
            first = manifest.next
            previous = digest_of(data)
            previous_key = key
            yield manifest

    def _check_newest(self, manifest: PartManifest) -> None:
        """No later manifest has its digest, so compare it with its files."""
        found = {x: values_of(read_file(self._store, x.name, self._read(x), ["offset"])[0]) for x in manifest.files}
        last = max((x for positions in found.values() for x in positions if isinstance(x, int)), default=0)
        if last + 1 != manifest.next or any(file.rows != len(positions) for file, positions in found.items()):
            self._fail(f"{manifest_name(manifest.first)} was changed")

    def _read(self, file: File) -> bytes | None:
        data = self._store.get(file.name)
        if fault := file_fault(file, data):
            self._fail(fault)
        return data


def open_lake(where: str, book: str, on_progress: OnProgress) -> LakeLog:
    """Return a book's log in the lake at a folder or at `s3://BUCKET/PREFIX`. Without `book`, it must have only one.

    Raises StoreError if the book is not there or not unique, and DivergedError if its files are damaged.
    """
    store = open_store(where)
    is_cluster = bool(store.folders("raw/") or store.folders("manifests/"))
    logs = [(name, store) for name in store.folders(f"{JOURNAL}/")] if is_cluster else []
    logs += _embedded_logs(store, 2)
    chosen = [(name, place) for name, place in logs if book in ("", name)]
    if is_cluster and book and not chosen:
        ClusterLake(store, book, on_progress)  # names the journal's files, if they were removed
    if not logs:
        raise StoreError(
            f"{where}: has no journal of a book; name the place that was given as --lake, or try again in a minute if"
            " its archiver has just started"
        )
    if len({name for name, _ in chosen}) != 1:
        names = ", ".join(sorted({name for name, _ in logs}))
        raise StoreError(f"{where}: has {f'no book {book!r}' if book else 'several books'}; --book takes {names}")
    name, place = chosen[0]
    if not BOOK_NAME.fullmatch(name):
        raise DivergedError(f"{place.where} is damaged: {name!r} is not the name of a book")
    if is_cluster and place is store:  # a SQLite log of the same name has a folder of its own, which can be named
        return ClusterLake(store, name, on_progress)
    if len(chosen) > 1:
        raise StoreError(f"{where}: has several logs of {name}; name {' or '.join(each.where for _, each in chosen)}")
    return EmbeddedLake(place, name, on_progress)


def _embedded_logs(store: Store, depth: int) -> Iterator[tuple[str, Store]]:
    """Yield the book and the place of each embedded log, which archives to LAKE/BOOK/ID."""
    if manifests := [each.key for each in store.level(f"{MANIFESTS}/")[1] if each.key.endswith(".json")]:
        yield read_link(store, manifests[0], store.get(manifests[0]) or b"", PartManifest).book, store
    elif depth:
        for folder in store.level("")[0]:
            if folder not in ("raw", JOURNAL, MANIFESTS):
                yield from _embedded_logs(open_store(f"{store.where.rstrip('/')}/{folder}"), depth - 1)
