"""Atomic writing of files."""

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def atomic_write(path: Path) -> Iterator[Path]:
    """Yield a temporary path whose file replaces `path` once it is complete. On an error the existing file is kept.

    A device or a pipe is written directly. A link is replaced, since a stranger's could lead to any file. To edit
    a file that the user has named, resolve its path first.
    """
    if path.is_char_device() or path.is_fifo():
        yield path
        return
    part = path.with_name(f".{path.name}.part")
    part.unlink(missing_ok=True)
    try:
        yield part
        part.replace(path)
    finally:
        part.unlink(missing_ok=True)


def sync(path: Path) -> None:
    """Bring a file's content, or a folder's list of names, to the disk. Windows cannot open a folder for that."""
    if sys.platform != "win32" or path.is_file():
        descriptor = os.open(path, os.O_RDWR if path.is_file() else os.O_RDONLY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
