"""Projects the log in a run's folder. It needs no Kafka client."""

from __future__ import annotations

from itertools import islice
from pathlib import Path

import psycopg

from quorum.schemas.errors import ArchiveError
from quorum.storage.log import log_sha256_of, matches_sums
from quorum.storage.rundir import RunDir
from quorum.streams.postgres.tables import BATCH_SIZE, PROJECTED_TOPICS, READ_FROM, Tables


def project_run(connection: psycopg.Connection, folder: Path) -> str:
    """Replace the rows of a run in one transaction, and return a summary. Raises ArchiveError for an incomplete log.

    The source is named after the folder, because two runs of one book share their event ids.
    """
    run = RunDir(folder)
    if run.log_mode() != "full":
        raise ArchiveError(f"{folder}: not a run with a full log; replay it with --log full")
    if not matches_sums(folder):
        raise ArchiveError(f"{folder}: the log does not match log/SHA256SUMS; copy or replay the run again")
    tables = Tables(connection, f"run:{folder.resolve()}", log_sha256_of(folder))
    with tables.transaction(replace=True):
        for topic in PROJECTED_TOPICS:
            events = run.events(topic, *(kind for kind, name in READ_FROM.items() if name == topic))
            while batch := list(islice(events, BATCH_SIZE)):
                tables.insert(batch)
    return tables.summary()
