"""Writes the files of a segment, in a process of its own.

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
from quorum.streams.transports.embedded.parquet_tier import PartFile
from quorum.streams.transports.embedded.store import SqliteStore


def write_in_child(store: SqliteStore, first: int, last: int) -> list[PartFile]:
    """Run `write_segment` in a new process. Raises LogError or OSError."""
    command = [sys.executable, "-P", "-m", __name__, str(store.folder), str(first), str(last)]
    done = subprocess.run(command, capture_output=True, text=True, check=False, start_new_session=True)  # noqa: S603
    if done.returncode:
        raise LogError(done.stderr.strip().rpartition("\n")[2] or f"their writer ended with status {done.returncode}")
    return msgspec.json.decode(done.stdout, type=list[PartFile])


def write_segment(store: SqliteStore, first: int, last: int) -> list[PartFile]:
    """Write the rows between two positions and their manifest, durably. Raises LogError, StoreError or OSError."""
    groups: dict[tuple[str, str], list[StoredEvent]] = defaultdict(list)
    for row, stream in store.archived.rows_between(first, last):
        groups[row.topic, stream].append(row)

    previous = store.archived.newest_manifest()  # after the rows, of which a successor may have deleted some
    if previous and previous.last >= first:
        raise LogError(f"{store.folder}: the events from {first:,} on have already been archived")

    files = dict(_write_file(store, first, topic, stream, rows) for (topic, stream), rows in sorted(groups.items()))
    digest = previous.sha256 if previous else ""
    data = encode(
        PartManifest(book=store.folder.name, first=first, next=last + 1, files=[*files.values()], previous=digest)
    )
    name = manifest_name(first)
    store.archived.lake.write(name, data)
    return [*files, PartFile(name, digest_of(data), MANIFESTS, "", first, last)]


def _write_file(
    store: SqliteStore, first: int, topic: str, stream: str, rows: list[StoredEvent]
) -> tuple[PartFile, File]:
    """Write rows to a Parquet file and check that it reads back. Return its listing for the log and the manifest."""
    name = f"{topic}/{first:020d}{stream and '-'}{stream}.parquet"
    try:
        data = parquet_of(rows)
    except UNREADABLE:
        raise LogError(f"{store.folder}: an event for {name} is damaged; restore a backup") from None
    store.archived.lake.write(name, data)
    file = PartFile(name, digest_of(data), topic, stream, first, rows[-1].position)
    if rows_of(store.archived.lake.read(file), topic) != rows:
        raise LogError(f"{store.folder}: {name} does not give back its events; please report this")
    return file, file_of(name, data, len(rows))


if __name__ == "__main__":
    try:
        written = write_segment(SqliteStore(Path(sys.argv[1])), int(sys.argv[2]), int(sys.argv[3]))
    except (QuorumError, OSError) as error:
        sys.exit(str(error))
    sys.stdout.buffer.write(msgspec.json.encode(written))
