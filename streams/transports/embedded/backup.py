"""Copies an embedded log, as of one commit, while its book runs. The copy is a book's folder that needs no other."""

import sqlite3
from contextlib import closing
from pathlib import Path

from quorum.files.atomic_writes import atomic_write, sync
from quorum.files.locks import lock_file
from quorum.schemas.errors import LogError, QuorumError
from quorum.streams.transports.embedded.database import FILE
from quorum.streams.transports.embedded.parquet_tier import Lake, PartFile
from quorum.streams.transports.embedded.store import LOCK, SqliteStore

MARK = "backup-of"
"""File that names the log of which a folder is a backup."""


def back_up(store: SqliteStore, out: Path) -> None:
    """Write a backup into a new folder, or update an earlier one, which stays usable until this one is complete.

    Raises QuorumError if `out` has anything else or cannot be written, and LogError if a part is missing or changed.
    """
    source = store.lake_id.encode()
    try:
        out.mkdir(0o700, parents=True, exist_ok=True)
        is_earlier = (out / MARK).is_file() and (out / MARK).read_bytes() in (source, b"")
        if (out / LOCK).exists() or (any(out.iterdir()) and not is_earlier):
            raise QuorumError(f"{out} is neither empty nor a backup of this log; choose another folder")

        with (out / MARK).open("ab", buffering=0) as mark:
            lock_file(mark, wait=True)
            mark.truncate(0)
            mark.write(source)
            with atomic_write(out / FILE) as copy:
                store.database.copy_to(copy)
                _complete(store, copy)
                sync(copy)
            sync(out)
    except (OSError, sqlite3.Error) as error:
        raise LogError(f"{out}: the backup cannot be written: {error}; check the space and the permissions") from None


def _complete(store: SqliteStore, copy: Path) -> None:
    """Put the archived files that a copied log lists beside it, and have it choose a new `lake_id` at its start."""
    lake = Lake(copy.parent)
    with closing(sqlite3.connect(copy, isolation_level=None)) as connection:
        connection.execute("PRAGMA journal_mode = OFF")
        if connection.execute("SELECT 1 FROM facts WHERE name = 'archived'").fetchall():
            for file in map(PartFile._make, connection.execute("SELECT * FROM parts")):
                if not lake.has(file):
                    lake.write(file.name, store.archived.content_of(file))
            connection.execute("UPDATE parts SET place = ''")
        connection.execute("INSERT OR REPLACE INTO facts VALUES ('lake_id', '')")
        connection.execute("PRAGMA journal_mode = WAL")
