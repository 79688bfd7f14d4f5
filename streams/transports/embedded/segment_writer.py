"""Writes the files of a segment, a range of the log's positions that is archived together, in a process of its own.

Arrow and its buffers take 90 MB that a process never gives back, and the desk would have to share its interpreter.
The writer only reads the log, and a repeat writes the same files, so one that outlives its parent does no harm.
"""

import subprocess
import sys
from collections import defaultdict
from pathlib import Path

import msgspec

from quorum.lake.format.chain_elements import File, digest_of, file_of
from quorum.lake.format.embedded import MANIFESTS, PartManifest, StoredEvent, manifest_name, parquet_of, rows_of
from quorum.schemas.codec import UNREADABLE, encode
from quorum.schemas.errors import LogError, QuorumError
from quorum.streams.transports.embedded.parquet_tier import ArchivedFile
from quorum.streams.transports.embedded.store import SqliteStore


def write_in_child(store: SqliteStore, first: int, last: int) -> list[ArchivedFile]:
    """Archive the log's rows from position `first` through `last` in a child process, and return the files written.

    Raises LogError or OSError.
    """
    command = [sys.executable, "-P", "-m", __name__, str(store.folder), str(first), str(last)]
    child = subprocess.run(command, capture_output=True, text=True, check=False, start_new_session=True)  # noqa: S603
    if child.returncode != 0:
        _, _, last_error_line = child.stderr.strip().rpartition("\n")
        raise LogError(last_error_line or f"their writer ended with status {child.returncode}")
    return msgspec.json.decode(child.stdout, type=list[ArchivedFile])


def write_segment(store: SqliteStore, first: int, last: int) -> list[ArchivedFile]:
    """Write the log's rows from position `first` through `last` to Parquet files, and then a manifest of those.

    Return all files, the manifest last. They are on the disk by then. Raises LogError, StoreError or OSError.
    """
    rows_by_source: dict[tuple[str, str], list[StoredEvent]] = defaultdict(list)
    for row, stream in store.archived.rows_between(first, last):
        rows_by_source[row.topic, stream].append(row)

    # If this process has outlived its parent, a successor may have archived and deleted some of those rows. So this
    # check comes after reading them.
    previous_manifest = store.archived.newest_manifest()
    if previous_manifest and previous_manifest.last >= first:
        raise LogError(f"{store.folder}: the events from {first:,} on have already been archived")

    files = []
    manifest_items = []
    for (topic, stream), rows in sorted(rows_by_source.items()):
        file, manifest_item = _write_file(store, first, topic, stream, rows)
        files.append(file)
        manifest_items.append(manifest_item)

    # Each manifest has the digest of the one before, so that a missing or changed segment shows.
    previous_digest = previous_manifest.sha256 if previous_manifest else ""
    manifest = encode(
        PartManifest(book=store.folder.name, first=first, next=last + 1, files=manifest_items, previous=previous_digest)
    )
    name = manifest_name(first)
    store.archived.lake.write(name, manifest)
    return [*files, ArchivedFile(name, digest_of(manifest), MANIFESTS, "", first, last)]


def _write_file(
    store: SqliteStore, segment_start: int, topic: str, stream: str, rows: list[StoredEvent]
) -> tuple[ArchivedFile, File]:
    """Write a segment's rows of one topic and stream to a Parquet file, and check that it reads back.

    Return the file's description in two forms: for the SQLite log, and for the segment's manifest.
    """
    suffix = f"-{stream}" if stream else ""
    name = f"{topic}/{segment_start:020d}{suffix}.parquet"
    try:
        data = parquet_of(rows)
    except UNREADABLE:
        raise LogError(f"{store.folder}: an event for {name} is damaged; restore a backup") from None
    store.archived.lake.write(name, data)
    file = ArchivedFile(name, digest_of(data), topic, stream, segment_start, rows[-1].position)

    # The rows will be deleted from SQLite, so the file must give them back exactly.
    if rows_of(store.archived.lake.read(file), topic) != rows:
        raise LogError(f"{store.folder}: {name} does not give back its events; please report this")
    return file, file_of(name, data, len(rows))


if __name__ == "__main__":
    try:
        written = write_segment(SqliteStore(Path(sys.argv[1])), int(sys.argv[2]), int(sys.argv[3]))
    except (QuorumError, OSError) as error:
        sys.exit(str(error))
    sys.stdout.buffer.write(msgspec.json.encode(written))
