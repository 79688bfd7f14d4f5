"""What a sweep, an experiment and an arena have in common, stored in their folders for the list of runs."""

from __future__ import annotations

from pathlib import Path
from typing import Literal

import msgspec

from quorum.connectors.files.atomic_writes import atomic_write
from quorum.connectors.files.untrusted_paths import check_plain
from quorum.schemas.book.parse import Scalar
from quorum.schemas.codec import UNREADABLE
from quorum.schemas.errors import ArchiveError
from quorum.storage.swept_books import SWEPT

STUDY = "study.json"
_LUCK = "daily_returns.parquet", "chosen.json"
_TABLES = "results.parquet", "row_returns.parquet", "finished.sqlite"
STUDY_FILES = {
    "sweep": (STUDY, "sweep.csv", "sweep.html", SWEPT, *_LUCK),
    "experiment": (STUDY, "experiment.html", "experiment_summary.json", *_TABLES, *_LUCK),
    "arena": (STUDY, "arena.html", "arena.json"),
}
"""The results that each kind of study writes into its folder. A cassette in that folder is not among them."""


class StudyRow(msgspec.Struct, frozen=True):
    """One configuration in a sweep, an experiment or an arena.

    `note` says why it is excluded from winning, or is empty.
    """

    setting: dict[str, Scalar | None]
    metrics: dict[str, float | None]
    note: str = ""
    cells: dict[str, str] = {}
    """By heading: what a table shows instead, such as figures with their intervals."""


class Study(msgspec.Struct, frozen=True):
    """The ranked results of a sweep, an experiment or an arena, with the verdict on whether the best could be luck."""

    kind: Literal["sweep", "experiment", "arena"]
    verdict: str
    caveats: list[str]
    rows: list[StudyRow]
    is_replayable: bool = False
    """Whether a row can be replayed as a full run. That takes a sweep whose strategy was no function in a notebook."""

    @classmethod
    def read(cls, folder: Path) -> Study:
        """Read the study in a folder. Raises ArchiveError."""
        try:
            check_plain(folder)
            return msgspec.json.decode((folder / STUDY).read_bytes(), type=cls)
        except (OSError, *UNREADABLE) as error:
            raise ArchiveError(f"{folder / STUDY}: cannot be read: {error}") from None

    def write(self, folder: Path) -> None:
        """Write the study into a folder."""
        with atomic_write(folder / STUDY) as part:
            part.write_bytes(msgspec.json.encode(self))
