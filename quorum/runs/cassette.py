"""The files of a cassette: an append-only log of model calls, their costs and the answers.

Entries are written unbuffered, so that a killed process loses none. Each line contains the digest of its event and of
all earlier ones in its file, so damage raises an error with its position and is never mistaken for a missing answer.
"""

import json  # orjson has no raw_decode
import os
import threading
import time
from collections.abc import Iterator
from hashlib import blake2b
from pathlib import Path
from types import TracebackType
from typing import BinaryIO, NamedTuple, Self

import msgspec

from quorum.files.locks import lock_file
from quorum.files.size_limits import lines
from quorum.files.untrusted_paths import check_plain
from quorum.schemas.base import Event
from quorum.schemas.checks import check
from quorum.schemas.codec import UNREADABLE, decode, encode
from quorum.schemas.errors import ArchiveError, FileAccess, RefusedError
from quorum.schemas.events.verdicts import ModelCallStarted

SUFFIX = ".cassette"
SYNC_EVERY_S = 1.0
"""Seconds of entries that a power cut may lose."""


class RunMark(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """A line in a cassette that says which recording session the following model calls belong to, or that it ended."""

    run: str
    ended: bool = False
    servers: dict[str, str] = {}
    """Digest of the address at which each model is asked, by its name. The address itself may be private."""


class _Line(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """One line: an event or a mark, as written, and the digest."""

    sum: str
    event: msgspec.Raw = msgspec.Raw()
    mark: msgspec.Raw = msgspec.Raw()


class CassetteLine(NamedTuple):
    """One line of a cassette, which is an event or a `RunMark`, with its position and its recording session."""

    place: str
    """File and line number."""
    run: str
    """Recording to which the entry belongs."""
    what: Event | RunMark


_line = msgspec.json.Decoder(_Line)
_mark = msgspec.json.Decoder(RunMark)


def is_cassette(root: Path) -> bool:
    """Return whether a folder contains cassette files."""
    return any(root.glob(f"*{SUFFIX}"))


def read_cassette(root: Path) -> Iterator[tuple[str, Event]]:
    """Yield all events of a cassette with their positions, in the order in which they were written.

    Raises ArchiveError, with the position, for a damaged entry. An incomplete last line of a file is ignored: its
    process was killed while writing it.
    """
    for entry in read_entries(root):
        if isinstance(entry.what, Event):
            yield entry.place, entry.what


def read_entries(root: Path, since: int = 0) -> Iterator[CassetteLine]:
    """Yield the entries of a cassette, or none if the folder does not exist yet.

    With `since`, in ns, they begin with the last file that was complete before that time.
    """
    check_plain(root)
    paths = sorted(root.glob(f"*{SUFFIX}"))
    if since:
        old = (number for number in reversed(range(len(paths))) if _ends_before(paths[number], since))
        del paths[: next(old, 0)]
    for path in paths:
        yield from _entries(path)


def _ends_before(path: Path, at: int) -> bool:
    times = [each.what.observed_at for each in _entries(path) if isinstance(each.what, ModelCallStarted)]
    return max(times, default=at) < at


def _entries(path: Path) -> Iterator[CassetteLine]:
    before = ""
    run = ""
    with FileAccess(path, "read"), path.open("rb") as file:
        for number, line in enumerate(lines(file, path), start=1):
            place = f"{path}, line {number}"
            if not line.endswith(b"\n") and _is_cut(line):
                return
            try:
                before, what = _entry(line, before)
            except (*UNREADABLE, RefusedError) as error:
                raise ArchiveError(f"{place}: invalid entry: {error}; restore the file from a backup") from None
            if isinstance(what, RunMark):
                run = what.run
            yield CassetteLine(place, run, what)


def _is_cut(line: bytes) -> bool:
    """Return whether a line is an incomplete entry, as opposed to an entry with a damaged line end."""
    try:
        json.JSONDecoder().raw_decode(line.decode("utf-8", "replace"))
    except ValueError:
        return True
    return False


def _entry(line: bytes, before: str) -> tuple[str, Event | RunMark]:
    """Read a line and return its digest and content. `before` is the digest of the previous line."""
    if line.endswith((b" ", b"\t", b"\r")):
        raise RefusedError("entry", "", "whitespace follows the entry")
    read = _line.decode(line)
    event = bytes(read.event)
    mark = bytes(read.mark)
    if read.sum != _sum(before, event or mark):
        raise RefusedError("entry", "sum", "the checksum does not match this line and those before it")
    return read.sum, decode(event) if event else _mark.decode(mark)


def _sum(before: str, payload: bytes) -> str:
    return blake2b(before.encode() + payload, digest_size=16).hexdigest()


class CassetteWriter:
    """Appends to a cassette. Only one process may do so at a time, because its budget cannot see what others spend."""

    def __init__(self, root: Path, run: str, servers: dict[str, str] | None = None) -> None:
        """Lock the folder, creating it if necessary. Entries belong to recording `run`; the first one creates a file.

        Raises ArchiveError if another process is recording into the cassette, or if it cannot be written.
        """
        self.root = root
        self._run = run
        self._servers = servers or {}
        self._writing = threading.Lock()
        self._file: BinaryIO | None = None
        self._before = ""
        self._failed = ""
        self._synced = time.monotonic()
        with FileAccess(root, "written"):
            root.mkdir(parents=True, exist_ok=True)
            self._lock = (root / "lock").open("wb")
        try:
            lock_file(self._lock)
        except OSError:
            self._lock.close()
            raise ArchiveError(
                f"{root}: another process is recording into this cassette; wait until it has finished"
            ) from None

    def append(self, event: Event) -> None:
        """Write an event. Raises RefusedError if the event could not be read back, and ArchiveError if writing fails.

        After a failed write all later ones fail, so that no entry follows a gap.
        """
        check(event)
        with self._writing:
            self._begin()
            self._write("event", encode(event))

    def end_run(self) -> None:
        """Mark the recording as complete. The next one with the same id starts with its full budget."""
        with self._writing:
            self._begin()
            self._write("mark", msgspec.json.encode(RunMark(run=self._run, ended=True)))

    def close(self) -> None:
        """Sync the file to disk, and unlock the cassette for other processes."""
        with self._writing:
            if self._file is not None:
                os.fsync(self._file.fileno())
                self._file.close()
            self._lock.close()

    def __enter__(self) -> Self:
        """Return the writer; leaving the context closes it."""
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self.close()

    def _begin(self) -> None:
        """Create a new file. Files of other processes are never changed."""
        if self._file is not None or self._failed:
            return
        last = max((int(path.stem) for path in self.root.glob(f"*{SUFFIX}") if path.stem.isdecimal()), default=0)
        path = self.root / f"{last + 1:08d}{SUFFIX}"
        with FileAccess(path, "written"):
            self._file = path.open("xb", buffering=0)
        self._write("mark", msgspec.json.encode(RunMark(run=self._run, servers=self._servers)))

    def _write(self, name: str, payload: bytes) -> None:
        if self._failed or self._file is None:
            raise ArchiveError(self._failed)
        digest = _sum(self._before, payload)
        left = memoryview(b'{"sum":"%b","%b":%b}\n' % (digest.encode(), name.encode(), payload))
        try:
            while left:
                left = left[self._file.write(left) :]
            if time.monotonic() >= self._synced + SYNC_EVERY_S:
                os.fsync(self._file.fileno())
                self._synced = time.monotonic()
        except OSError as error:
            self._failed = f"{self._file.name}: cannot be written: {error.strerror or error}"
            raise ArchiveError(self._failed) from None
        self._before = digest
