"""Atomic writing of files."""

from __future__ import annotations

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
