"""Writes a command's output into a folder completely or not at all, replacing earlier output.

Files are written to `.writing/` inside the folder, by one command at a time, and moved into place at the end. This
needs no permission for the parent folder, works on a mount point, and leaves other files in the folder alone.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Collection
from contextlib import ExitStack, suppress
from pathlib import Path
from shutil import rmtree
from types import TracebackType
from typing import BinaryIO, Self, TypeGuard

from quorum.connectors.files.locks import lock_file
from quorum.connectors.files.untrusted_paths import check_plain, is_inside
from quorum.schemas.errors import ArchiveError, QuorumError

WRITING = ".writing"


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

        `names` are all files and folders that this kind of command may create and replace there.
        """
        self.out, self._names = out, names
        self._aside = out / WRITING
        self.path = self._aside / "new"
        """Folder to write to."""
        self._old = self._aside / "old"
        self._written, self._cleared = self._aside / "written", self._aside / "cleared"
        """New names of `path`: first when all files are written, then when the old files have been moved away."""

    def __enter__(self) -> Self:
        """Create the folder if needed, and lock it.

        Raises ArchiveError if another command is writing there, or writing fails. It also does so if the folder is a
        link to existing files, because a link from a stranger could make the command replace any other result.
        """
        if self.out.is_symlink() and any(os.path.lexists(self.out / name) for name in self._names):
            raise ArchiveError(f"{self.out}: is a link to earlier results; to replace them, name their folder itself")
        try:
            self._lock = self._locked()
            self._move()
            self._tidy()
            self.path.mkdir()
        except OSError as error:
            raise self._failed(error) from None
        return self

    def publish(self, below: str = "") -> None:
        """Replace the old files by the new ones.

        With `below`, move the new files to that subfolder and keep the old ones.
        """
        if below:
            rmtree(self.out / below, ignore_errors=True)
            self.path.rename(self.out / below)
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
            error.args = (self._named(str(error)),)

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
        """Do the remaining renames of a `publish`."""
        if self._written.exists():
            self._old.mkdir(exist_ok=True)
            for name in self._names:
                with suppress(FileNotFoundError):
                    (self.out / name).rename(self._old / name)
            self._written.rename(self._cleared)
        if self._cleared.exists():
            for path in self._cleared.iterdir():
                path.rename(self.out / path.name)
            self._cleared.rmdir()

    def _tidy(self) -> None:
        for folder in (self.path, self._old):
            rmtree(folder, ignore_errors=True)

    def _failed(self, error: OSError) -> ArchiveError:
        where = self._named(os.fsdecode(error.filename or self.out))
        return ArchiveError(f"{where}: cannot be written: {error.strerror or error}")

    def _named(self, text: str) -> str:
        return text.replace(str(self.path), str(self.out))


def check_new(out: Path) -> None:
    """Raise ArchiveError unless a folder is new or empty."""
    if out.exists() and (not out.is_dir() or any(path.name != WRITING for path in out.iterdir())):
        raise ArchiveError(f"{out}: already exists and is not empty; choose another folder")
