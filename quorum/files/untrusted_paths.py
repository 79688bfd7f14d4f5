"""Checks files from untrusted sources: links lead outside, pipes never end, and contents change."""

import os
from hashlib import file_digest
from pathlib import Path

from quorum.schemas.errors import ArchiveError, QuorumError

MAX_JSON_BYTES = 256 << 20
"""A JSON file is read in one piece, and a sparse file of any size costs its sender nothing."""


def check_plain(folder: Path) -> None:
    """Raise ArchiveError if a folder or its direct subfolders contain a link, a pipe, a device or a huge JSON file.

    The folder may be missing. Hidden entries are neither checked nor read.
    """
    if not folder.is_dir():
        return
    found = _entries(folder)
    found += [inner for entry in found if entry.is_dir(follow_symlinks=False) for inner in _entries(entry)]
    for entry in found:
        if not (entry.is_file(follow_symlinks=False) or entry.is_dir(follow_symlinks=False)):
            raise ArchiveError(f"{entry.path}: is a link, a pipe or a device; replace it with a regular file")
        if entry.name.endswith(".json") and entry.stat().st_size > MAX_JSON_BYTES:
            raise ArchiveError(f"{entry.path}: is larger than {MAX_JSON_BYTES >> 20} MiB; move it out of this folder")


def _entries(folder: Path | os.DirEntry[str]) -> list[os.DirEntry[str]]:
    with os.scandir(folder) as found:
        return [entry for entry in found if not entry.name.startswith(".")]


def file_sha256(path: Path, failure: type[QuorumError] | None = None) -> str:
    """Return the SHA-256 of a file in hex. Raises `failure`, by default OSError, if it cannot be read."""
    try:
        with path.open("rb") as file:
            return file_digest(file, "sha256").hexdigest()
    except OSError as error:
        if failure is None:
            raise
        raise failure(f"{path}: cannot be read: {error.strerror or error}") from None


def is_inside(root: Path, path: Path) -> bool:
    """Return whether a path is inside a folder after all links are resolved, including those to the folder itself."""
    return Path(os.path.realpath(path)).is_relative_to(os.path.realpath(root))
