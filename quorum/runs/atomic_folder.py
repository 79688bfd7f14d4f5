"""Writes a command's output into a folder completely or not at all, replacing earlier output.

Files are written to `.writing/` inside the folder, by one command at a time, and moved into place at the end. This
needs no permission for the parent folder, works on a mount point, and leaves other files alone, at any depth.
"""

import os
import sys
from collections.abc import Collection, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from shutil import rmtree
from types import TracebackType
from typing import BinaryIO, Self, TypeGuard

from quorum.files.locks import lock_file
from quorum.files.overwriting import WRITING, check_overwrite, loss_of_edits
from quorum.files.untrusted_paths import check_plain, is_inside
from quorum.files.written import forget, remember
from quorum.schemas.errors import ArchiveError, QuorumError

PARTIAL = "partial"
"""Subfolder for an unfinished result that must not replace the earlier result in its folder."""


def is_failed_write(error: BaseException | None) -> TypeGuard[OSError]:
    """Return whether an error came from writing the output folder, and not from the user's own code."""
    return isinstance(error, OSError) and not hasattr(error, "__notes__")


class NewFolder:
    """The files that a command is writing for a folder. `publish` moves them into place.

    A command that is killed while writing changes nothing. If it is killed between the renames of `publish`, the next
    command completes them.
    """

    def __init__(self, out: Path, names: Collection[str]) -> None:
        """Prepare to write to `out`.

        `names` are the relative paths of all files that this kind of command may create and replace there.
        """
        self.out = out
        self._names = names
        self._aside = out / WRITING
        self.path = self._aside / "new"
        """Folder to write to."""
        self._written = self._aside / "written"
        self._cleared = self._aside / "cleared"
        """New names of `path`: first when all files are written, then when the old files have been deleted."""

    def __enter__(self) -> Self:
        """Create the folder if needed, and lock it.

        Raises ArchiveError if another command is writing there, if writing fails, or if the user has edited one of the
        files and does not agree to lose that. It also does so if the folder is a link to existing files, because a link
        from a stranger could make the command replace any other result.
        """
        if self.out.is_symlink() and any(os.path.lexists(self.out / name) for name in self._names):
            raise ArchiveError(f"{self.out}: is a link to earlier results; to replace them, name their folder itself")
        try:
            _check_places(self.out, self._names)
            check_overwrite(self.out, loss_of_edits(self.out, self._names))
            self._lock = self._locked()
            self._move()
            self._tidy()
            self.path.mkdir()
        except OSError as error:
            raise self._failed(error) from None
        return self

    def publish(self, below: str = "") -> None:
        """Replace the old files by the new ones.

        With `below`, replace only the old files in that subfolder, and move the new files there.
        """
        if below:
            names = [name.removeprefix(f"{below}/") for name in self._names if name.startswith(f"{below}/")]
            move_result(self.path, self.out / below, names)
        else:
            self.path.rename(self._written)
            self._move()

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        """Remove unpublished files. Errors are changed to name files by their final paths."""
        self._tidy()
        if sys.platform == "win32":  # where no open file can be removed, so another command's lock is safe
            self._lock.close()
        with suppress(OSError):
            (self._aside / "lock").unlink()  # last: after this, other commands may write
            self._aside.rmdir()
            self.out.rmdir()  # fails unless empty
        self._lock.close()
        if is_failed_write(error):
            raise self._failed(error) from None
        if isinstance(error, QuorumError) and len(error.args) == 1:
            error.reworded(self._named(str(error)))

    def _locked(self) -> BinaryIO:
        path = self._aside / "lock"
        while True:
            self._aside.mkdir(parents=True, exist_ok=True)
            if not is_inside(self.out, self._aside):
                raise ArchiveError(f"{self._aside}: must not be a symbolic link; remove it")
            check_plain(self._aside)
            with suppress(FileNotFoundError), ExitStack() as opened:  # the previous owner of the lock removes its file
                lock = opened.enter_context(path.open("wb"))
                try:
                    lock_file(lock)
                except BlockingIOError:
                    raise ArchiveError(
                        f"{self.out}: another command is writing to this folder; wait until it ends, or choose another"
                    ) from None
                if os.path.samestat(os.fstat(lock.fileno()), path.stat()):
                    opened.pop_all()
                    return lock

    def _move(self) -> None:
        """Do the remaining steps of a `publish`."""
        if self._written.exists():
            _check_places(self.out, self._names)
            forget(old := _in_present_folders(self.out, self._names))
            for path in old:
                path.unlink(missing_ok=True)
            for folder in _subfolders(self._names):
                with suppress(OSError):
                    (self.out / folder).rmdir()  # fails unless empty
            self._written.rename(self._cleared)
        if self._cleared.exists():
            _merge(self._cleared, self.out)
            remember(_in_present_folders(self.out, self._names))

    def _tidy(self) -> None:
        rmtree(self.path, ignore_errors=True)

    def _failed(self, error: OSError) -> ArchiveError:
        where = self._named(os.fsdecode(error.filename or self.out))
        return ArchiveError(f"cannot be written: {error.strerror or error}", code="unwritable").in_file(where)

    def _named(self, text: str) -> str:
        return text.replace(str(self.path), str(self.out))


def _subfolders(names: Collection[str]) -> list[Path]:
    """Return the folders on the way to these relative paths, each before the folder that contains it."""
    parents = map(Path, {name.rpartition("/")[0] for name in names} - {""})
    return sorted({folder for parent in parents for folder in (parent, *parent.parents[:-1])}, reverse=True)


def _in_present_folders(out: Path, names: Collection[str]) -> list[Path]:
    """Return the paths of those names whose folder exists. Most names of a run are in subfolders that it lacks."""
    present = {parent for parent in {name.rpartition("/")[0] for name in names} if (out / parent).is_dir()}
    return [out / name for name in names if name.rpartition("/")[0] in present]


def _check_places(out: Path, names: Collection[str]) -> None:
    """Raise ArchiveError if something else is where a file of `names`, or one of their subfolders, belongs."""
    for path in map(out.joinpath, _subfolders(names)):
        if path.is_symlink() or path.is_file():
            raise ArchiveError(f"{path}: is a link or a file, but the result needs a folder there; rename it")
    for path in _in_present_folders(out, names):
        if path.is_dir() and not path.is_symlink():
            raise ArchiveError(f"{path}: is a folder, but the result needs a file there; rename it")


def _merge(folder: Path, into: Path) -> None:
    """Move a folder's content into another folder, whose other files stay, and remove it."""
    for path in folder.iterdir():
        target = into / path.name
        if path.is_dir() and target.is_dir() and not (path.is_symlink() or target.is_symlink()):
            _merge(path, target)
        else:
            path.rename(target)
    folder.rmdir()


def move_result(folder: Path, out: Path, names: Collection[str]) -> None:
    """Move a folder's files to `out`, where they replace the files of `names`. Raises ArchiveError."""
    with NewFolder(out, names) as new:
        _merge(folder, new.path)
        new.publish()


def with_subfolders(names: Collection[str], *subfolders: str) -> tuple[str, ...]:
    """Return the names of a result's files, and the same names in each of the subfolders."""
    return (*names, *(f"{folder}/{name}" for folder in subfolders for name in names))


def other_files(out: Path, names: Collection[str]) -> list[str]:
    """Return the relative paths of all that is in a folder besides `names`. A subfolder stands for its content."""
    own_folders = _subfolders(names)

    def below(folder: Path) -> Iterator[str]:
        for path in sorted(folder.iterdir()):
            place = path.relative_to(out)
            if place in own_folders:
                yield from below(path)
            elif place.as_posix() not in (*names, WRITING):
                yield place.as_posix()

    return list(below(out)) if out.is_dir() else []
