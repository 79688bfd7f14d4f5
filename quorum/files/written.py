"""Remembers digests of the files that Quorum has written, to tell its own output from a user's edits.

They are in the user's cache, so that results stay the same byte for byte, and a folder from a stranger vouches for
nothing. A file that is not remembered counts neither as edited nor as Quorum's.
"""

import os
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from hashlib import sha256
from pathlib import Path

import msgspec

from quorum.files.atomic_writes import atomic_write
from quorum.files.user_folders import cache_folder

SAMPLED_BYTES = 1 << 20
"""A larger file is known by its size and by this much of each end, because a log may have gigabytes."""
PRUNED_FROM = 2_000
"""Number of remembered folders from which those that no longer exist are forgotten."""


class _Entry(msgspec.Struct, frozen=True, array_like=True):
    digest: str
    """Empty if the result has no file of this name."""
    recipe: str = ""


class _Folder(msgspec.Struct):
    path: bytes
    files: dict[str, _Entry] = {}


def remember(paths: Iterable[Path], recipe: str = "") -> None:
    """Note that these files are as Quorum has written them, or that it has written none of that name."""
    with suppress(OSError):
        _update({path: _Entry(_digest(path), _hashed(recipe)) for path in paths if path.parent.is_dir()})


def forget(paths: Iterable[Path]) -> None:
    """Forget files that are about to be replaced, lest an interrupt make them look edited."""
    with suppress(OSError):
        _update(dict.fromkeys(path for path in paths if path.parent.is_dir()))


def is_edited(path: Path) -> bool:
    """Return whether a file exists, and differs from what Quorum has left under its name."""
    entry = _entry(path)
    return entry is not None and entry.digest != _digest(path)


def is_written_for(path: Path, recipe: str) -> bool:
    """Return whether a file is as Quorum has made it by this recipe."""
    return _entry(path) == _Entry(_digest(path), _hashed(recipe))


@contextmanager
def amending(path: Path) -> Iterator[None]:
    """Let Quorum change a file of a result, which then counts as edited only if it did before."""
    is_ours = _entry(path) is not None and not is_edited(path)
    yield
    if is_ours:
        remember([path])


def _entry(path: Path) -> _Entry | None:
    return _read(_record_of(path.parent)).files.get(path.name) if path.is_file() else None


def _digest(path: Path) -> str:
    if not path.is_file():
        return ""
    size = path.stat().st_size
    with path.open("rb") as file:
        digest = sha256(file.read(SAMPLED_BYTES))
        file.seek(max(SAMPLED_BYTES, size - SAMPLED_BYTES))
        digest.update(file.read())
    return f"{size}-{digest.hexdigest()}"


def _hashed(recipe: str) -> str:
    return recipe and sha256(os.fsencode(recipe)).hexdigest()


def _record_of(folder: Path) -> Path:
    return cache_folder() / "written" / f"{_hashed(os.path.realpath(folder))}.msgpack"


def _read(record: Path) -> _Folder:
    try:
        return msgspec.msgpack.decode(record.read_bytes(), type=_Folder)
    except OSError, ValueError, msgspec.DecodeError:
        return _Folder(b"")


def _update(entries: Mapping[Path, _Entry | None]) -> None:
    by_folder = defaultdict[Path, dict[str, _Entry | None]](dict)
    for path, entry in entries.items():
        by_folder[path.parent][path.name.encode(errors="replace").decode()] = entry
    for folder, changed in by_folder.items():
        record = _record_of(folder)
        known = _read(record).files
        files = {name: entry for name, entry in (known | changed).items() if entry}
        if files == known:
            continue
        record.parent.mkdir(0o700, parents=True, exist_ok=True)
        with atomic_write(record) as part:
            part.write_bytes(msgspec.msgpack.encode(_Folder(os.fsencode(os.path.realpath(folder)), files)))
        if record.name.startswith("00"):  # one folder in 256, because listing the records takes longer than writing one
            _prune(record.parent)


def _prune(records: Path) -> None:
    listed = list(records.iterdir())
    for record in listed if len(listed) >= PRUNED_FROM else ():
        if not Path(os.fsdecode(_read(record).path or b"\0")).is_dir():
            record.unlink(missing_ok=True)
