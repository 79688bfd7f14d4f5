"""Finds the archive that still has the rows of a stored run or sweep, for whatever repeats it."""

from pathlib import Path

import msgspec

from quorum.archive.reader.archive import open_archive
from quorum.archive.reader.row_tally import ChangedRowsError, change_between, rows_now
from quorum.archive.rows_read import RowsRead
from quorum.connectors.store.protocol import S3_PREFIX
from quorum.replay.warm_up import Past
from quorum.runs.replay_inputs import Replayed, WarmUp, local_places
from quorum.schemas.book.book import Book
from quorum.schemas.errors import ArchiveError, QuorumError


class StoredData(RowsRead, frozen=True):
    """What a run's summary says about its data."""

    warm_up: WarmUp | None = None

    @classmethod
    def of(cls, facts: dict[str, object], folder: Path) -> StoredData:
        """Read the facts of the run in a folder. Raises ArchiveError if they are damaged."""
        try:
            return msgspec.convert(facts, cls)
        except msgspec.ValidationError as error:
            raise ArchiveError(f"{folder}: its summary does not describe its data: {error}") from None


def own_archive(folder: Path, book: Book, replayed: Replayed, stored: StoredData, command: str) -> Path:
    """Return the local archive in which the rows of the run or sweep in `folder` are unchanged. Raises ArchiveError.

    `command` is the one that repeats it, and takes `--archive`. The folder may be a stranger's, so no bucket is opened,
    and the error quotes nothing from a place that it names.
    """
    places = local_places(replayed.archive, folder)
    change = None
    for place in places:
        try:
            _require_unchanged(place, book, replayed, stored)
        except ChangedRowsError as error:
            change = change or error
        except QuorumError:  # its message could quote a file that is no archive
            continue
        else:
            return place

    remedy = f"`{command} --archive PLACE`"
    if places:
        what = f": {change}" if change else ""
        problem = f"has changed since the run{what}; replay the book again, or accept other data with {remedy}"
        refusal: ArchiveError = ChangedRowsError(changed=change.facts["changed"] if change else [])
    elif replayed.archive.startswith(S3_PREFIX):
        problem = f"is in a bucket, which is read only if you name it; use {remedy}"
        refusal = ArchiveError(code="archive_in_bucket")
    else:
        problem = f"was not found; start Quorum in the directory where the run was made, or use {remedy}"
        refusal = ArchiveError(code="archive_not_found")
    refusal.add_note(f"the run read {replayed.archive}")  # the command line prints notes, and the API does not
    raise refusal.reworded(f"{folder}: its archive {problem}")


def _require_unchanged(place: Path, book: Book, replayed: Replayed, stored: StoredData) -> None:
    archive = open_archive(place, book, replayed.start_ns, replayed.end_ns, covered=stored.covered)
    if change := change_between(stored, rows_now(archive, stored)):
        raise change

    # A sweep has no digest of its warm-up, which differs from row to row. Each row's result is compared instead.
    if stored.warm_up or not stored.covered:
        warm_from = stored.covered.warm_from if stored.covered else 0
        text_keys = stored.warm_up.text_keys if stored.warm_up else None
        if not Past(place, book, replayed.start_ns, warm_from, text_keys=text_keys).equals(stored.warm_up):
            raise ChangedRowsError("it warmed up on other prices or texts", changed=[("warm_up", "")])
