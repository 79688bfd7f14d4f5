"""Deletes a finished run or study. Only files that Quorum wrote as its result go, so any others stay, at any depth.

The log of trials is outside these folders, so the significance test still counts what was deleted.
"""

from pathlib import Path

from quorum.files.overwriting import overwriting
from quorum.files.untrusted_paths import check_plain
from quorum.runs.atomic_folder import NewFolder, other_files
from quorum.runs.label import LABEL
from quorum.runs.replacing import irreplaceable
from quorum.runs.rundir import BOOK, RUN_FILES, SUMMARY
from quorum.runs.study import BACKTESTS, STUDY_FILES, Study, check_not_running
from quorum.schemas.errors import ArchiveError


def delete_result(folder: Path) -> list[str]:
    """Delete the run or the study in a folder, and return what else is in it. An empty folder is deleted too.

    Raises ArchiveError, and deletes nothing, if it is unfinished or irreplaceable, or if a command is writing to it.
    """
    check_plain(folder)
    if (folder / BOOK).exists():
        _check_replaceable(folder)
        names: tuple[str, ...] = RUN_FILES
    else:
        check_not_running(folder)
        names = (*STUDY_FILES[Study.read(folder).kind], BACKTESTS)
    with overwriting(force=True), NewFolder(folder, (*names, LABEL)) as nothing:  # the page has asked
        nothing.publish()
    return other_files(folder, names)


def _check_replaceable(run: Path) -> None:
    """Raise ArchiveError unless a run is a finished backtest whose paid answers are also kept elsewhere."""
    if loss := irreplaceable(run):
        raise ArchiveError(f"{run}: {loss}, which a page never deletes; remove its folder in a terminal")
    if not (run / SUMMARY).is_file():
        raise ArchiveError(f"{run}: has not finished; if it failed, remove its folder in a terminal")
