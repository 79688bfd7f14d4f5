"""What a sweep, an experiment and an arena have in common, stored in their folders for the list of runs."""

import sqlite3
from collections.abc import Collection
from contextlib import closing, suppress
from pathlib import Path
from typing import Literal, get_args

import msgspec
from msgspec.structs import replace

from quorum.files.overwriting import check_overwrite, loss_of_edits
from quorum.files.untrusted_paths import check_plain
from quorum.runs.atomic_folder import PARTIAL, NewFolder, with_subfolders
from quorum.runs.swept_books import SWEPT
from quorum.schemas.book.parse import Scalar
from quorum.schemas.codec import UNREADABLE
from quorum.schemas.errors import ArchiveError
from quorum.schemas.migrations.studies import was_interrupted

STUDY = "study.json"
ARENA = "arena.json"
LEAGUE = "league.json"
"""An arena's league as it is drawn, with the calls of its rows."""
SCREENING_TOLERANCE = 1e-5
"""Share of its equity by which a screened result may differ from that of the full engine, on any day."""
_OF_SWEEPS = with_subfolders(
    (
        *(STUDY, SWEPT, "sweep.csv", "sweep.html", "experiment.html", "experiment_summary.json"),
        *("results.parquet", "row_returns.parquet", "daily_returns.parquet", "chosen.json"),
    ),
    PARTIAL,
)
STUDY_FILES = {
    "sweep": _OF_SWEEPS,
    "experiment": _OF_SWEEPS,
    "arena": with_subfolders((STUDY, "arena.html", ARENA, LEAGUE, SWEPT), PARTIAL),
}
"""The results that each kind of study writes into its folder. A cassette in that folder is not among them."""
BACKTESTS = "finished.sqlite"
"""The finished backtests from which a study resumes."""
NO_VERDICT = "This sweep has not finished, so it has no winner and no verdict on luck."
Ending = Literal["unfinished", "some failed", "complete"]
"""How a study ended, from worst to best. It is unfinished if it was interrupted, or if no row has a result."""


def ending_of(have_failed: Collection[bool]) -> Ending:
    """Return how a study ended that was not interrupted, given for each row whether it failed."""
    if all(have_failed):
        return "unfinished"
    return "some failed" if any(have_failed) else "complete"


class Resumption(msgspec.Struct, frozen=True, kw_only=True):
    """The request with which a page starts an interrupted sweep again. The server checks it like any other."""

    base: str
    name: str
    vary: dict[str, str]
    start: str = ""
    end: str = ""
    rank_by: str = ""
    constraints: tuple[str, ...] = ()
    max_usd: float | None = None


class StudyRow(msgspec.Struct, frozen=True):
    """One configuration in a sweep, an experiment or an arena.

    `note` says why it is excluded from winning, or is empty.
    """

    setting: dict[str, Scalar | None]
    metrics: dict[str, float | None]
    note: str = ""
    cells: dict[str, str] = {}
    """By heading: what a table shows instead, such as figures with their intervals."""
    is_proved: bool = True
    """Whether the figures come from the full engine, and not from screening."""


class Study(msgspec.Struct, frozen=True):
    """The ranked results of a sweep, an experiment or an arena, with the significance on whether the best could be
    luck.
    """

    kind: Literal["sweep", "experiment", "arena"]
    significance: str
    caveats: list[str]
    rows: list[StudyRow]
    is_replayable: bool = False
    """Whether a row can be replayed as a full run. That takes a sweep whose strategy was no function in a notebook."""
    ending: Ending = "complete"
    has_league: bool = False
    """Whether it is an arena with the file `league.json`. Those of earlier releases have only their rows' cells."""
    assumed: str = ""
    """What Quorum chose in the user's place, in one sentence."""
    rank_by: str = ""
    """The measure of the rows by which they are ranked."""
    planned: int = 0
    """For a sweep that has not finished, the number of its combinations; otherwise 0."""
    resumption: Resumption | None = None
    """Set for such a sweep, if a page can say all its options."""

    @classmethod
    def interrupted(cls, kind: Literal["sweep", "experiment"], planned: int, resumption: Resumption | None) -> Study:
        """Return what a sweep's folder says from its start until it has results."""
        caveat = "It is still running, or was killed; run it again to resume it from its finished backtests."
        return cls(kind, NO_VERDICT, [caveat], [], ending="unfinished", planned=planned, resumption=resumption)

    @property
    def is_interrupted(self) -> bool:
        """Whether it is a sweep that has not run all its backtests."""
        return self.planned > 0

    @classmethod
    def read(cls, folder: Path) -> Study:
        """Read the study in a folder. Raises ArchiveError."""
        try:
            check_plain(folder)
            study = _decoded(folder)
        except (OSError, *UNREADABLE) as error:
            raise ArchiveError(f"{folder / STUDY}: cannot be read: {error}") from None

        has_figures = any(row.metrics for row in study.rows)
        if not study.planned and was_interrupted(study.kind, study.ending, has_figures=has_figures):
            return replace(study, significance=NO_VERDICT, planned=len(study.rows))
        return study

    def write(self, folder: Path) -> None:
        """Write the study into a folder."""
        (folder / STUDY).write_bytes(msgspec.json.encode(self))


def _decoded(folder: Path) -> Study:
    return msgspec.json.decode((folder / STUDY).read_bytes(), type=Study)


def check_study_folder(folder: Path, kind: str, loss: str = "") -> None:
    """Raise ArchiveError if a study of a kind would overwrite other files than those of its like, or cause a `loss`.

    The user may agree to that. Called before the backtests, which may take hours.
    """
    names = STUDY_FILES[kind]
    earlier = ""
    with suppress(OSError, *UNREADABLE):
        earlier = _decoded(folder).kind
    if earlier and earlier != kind:
        loss = f"contains the results of another kind of study ({earlier})"
    elif not earlier and (taken := [name for name in names if (folder / name).is_file()]):
        loss = f"has no study, but files named {', '.join(taken)}"
    check_overwrite(folder, loss or loss_of_edits(folder, names))


def check_not_running(folder: Path) -> None:
    """Raise ArchiveError if a process is running the study in a folder. SQLite tidies up after a killed one."""
    if not (folder / f"{BACKTESTS}-wal").exists():
        return
    try:
        with closing(sqlite3.connect(folder / BACKTESTS, timeout=0)) as database:
            database.execute("PRAGMA wal_checkpoint")
    except sqlite3.DatabaseError as error:
        if error.sqlite_errorcode == sqlite3.SQLITE_BUSY:
            raise ArchiveError(f"{folder}: its backtests have not ended; wait for them", code="running") from None


def publish_study(new: NewFolder) -> None:
    """Replace the study in a folder by the one in `new`. If that one ended worse, put it in `partial` instead."""
    rank = get_args(Ending).index
    is_worse = False
    with suppress(FileNotFoundError, *UNREADABLE):  # there is no earlier study, or it is damaged
        is_worse = rank(_decoded(new.path).ending) < rank(_decoded(new.out).ending)
    new.publish(PARTIAL if is_worse else "")


def newest_study(out: Path) -> Path:
    """Return the folder of the study that `publish_study` has just written for `out`: that one, or `out/partial`."""
    return out / PARTIAL if (out / PARTIAL / STUDY).is_file() else out
