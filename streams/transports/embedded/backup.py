"""Copies an embedded log, as of one commit, while its book runs. The copy is a book's folder that needs no other."""

import sqlite3
from contextlib import closing
from pathlib import Path

from quorum.files.atomic_writes import atomic_write, sync
from quorum.files.locks import lock_file
from quorum.files.overwriting import check_new_folder
from quorum.schemas.errors import LogError, QuorumError
from quorum.streams.transports.embedded.database import FILE
from quorum.streams.transports.embedded.parquet_tier import ArchivedFile, Lake
from quorum.streams.transports.embedded.store import LOCK, SqliteStore

SOURCE_FILE = "backup-of"
"""File that names the log of which a folder is a backup."""


def back_up(store: SqliteStore, destination: Path) -> None:
    """Copy a book's log into a new folder, or update an earlier backup, which stays usable until this one is complete.

    Raises QuorumError if `destination` has anything else or cannot be written, and LogError if an archived file is
    missing or changed.
    """
    log_id = store.lake_id.encode()
    source_path = destination / SOURCE_FILE
    try:
        destination.mkdir(0o700, parents=True, exist_ok=True)

        # An interrupted backup may have left an empty id. A lock file shows that a book has run in the folder.
        is_earlier_backup = source_path.is_file() and source_path.read_bytes() in (log_id, b"")
        if (destination / LOCK).exists() or not is_earlier_backup:
            check_new_folder(destination, QuorumError, lacks="unused backup of this log")

        with source_path.open("ab", buffering=0) as source_file:
            lock_file(source_file, wait=True)  # one backup into this folder at a time
            source_file.truncate(0)
            source_file.write(log_id)
            with atomic_write(destination / FILE) as copy:
                store.database.copy_to(copy)
                _make_self_contained(store, copy)
                sync(copy)
            sync(destination)
    except (OSError, sqlite3.Error) as error:
        raise LogError(
            f"{destination}: the backup cannot be written: {error}; check the space and the permissions"
        ) from None


def _make_self_contained(store: SqliteStore, copy: Path) -> None:
    """Make the SQLite file `copy` independent of the original log in `store`, and of that log's archive."""
    lake = Lake(copy.parent)
    with closing(sqlite3.connect(copy, isolation_level=None)) as connection:
        connection.execute("PRAGMA journal_mode = OFF")

        # Old events may be archived in Parquet files, which the table `parts` lists. These are copied into the backup's
        # folder. The column `place` says where a file is, and an empty one means the log's own folder.
        if connection.execute("SELECT 1 FROM facts WHERE name = 'archived'").fetchall():
            for file in map(ArchivedFile._make, connection.execute("SELECT * FROM parts")):
                if not lake.has(file):
                    lake.write(file.name, store.archived.content_of(file))
            connection.execute("UPDATE parts SET place = ''")

        # A book started from the copy chooses a new id, so that it cannot overwrite the original's archive.
        connection.execute("INSERT OR REPLACE INTO facts VALUES ('lake_id', '')")
        connection.execute("PRAGMA journal_mode = WAL")
