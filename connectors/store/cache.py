"""A local cache of objects in a bucket: only the ranges that are read are fetched, and each of them only once.

An object is cached as a sparse file of its full size. A sidecar file lists the ranges that have been fetched and is
removed once the object is complete. A range is listed only after its bytes are synced to disk, so a crash never leaves
a range listed that is missing.
"""

import os
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import lru_cache
from hashlib import sha256
from pathlib import Path
from threading import Condition
from typing import TYPE_CHECKING, NamedTuple, Protocol

import msgspec

from quorum.connectors.store.ranges import Ranges, merged, missing_ranges
from quorum.files.locks import lock_file
from quorum.files.user_folders import cache_folder
from quorum.schemas.errors import StoreError

if TYPE_CHECKING:
    from quorum.connectors.store.protocol import ListedObject
    from quorum.connectors.store.s3 import S3Store

SMALL_BYTES = 1 << 20
"""Objects up to this size are fetched whole when opened, because a second request takes longer."""
PIECE_BYTES = 8 << 20
"""Bytes per request; several requests run in parallel."""
THREADS = 16
BOUND_GB = 10.0
FILL_SHARE = 7 / 8
"""Share of the size limit that one process fills, so that several processes together stay below it."""
MEASURE_SHARE = 1 / 32
"""Share of the size limit that a process writes before it measures the cache again."""


class CachedFile(Protocol):
    """A file open for reading. `path` stays valid while the file is open, even if the file is renamed or deleted."""

    @property
    def path(self) -> Path:
        """Path under which the file can be opened again."""

    def fetch(self, ranges: Ranges) -> None:
        """Block until the bytes of these ranges are available. Raises StoreError."""

    def prefetch(self, ranges: Ranges) -> None:
        """Start to fetch ranges that `fetch` will request."""


class Local(NamedTuple):
    """A local file, which is always complete. See `CachedFile`."""

    path: Path

    def fetch(self, ranges: Ranges) -> None:
        pass

    def prefetch(self, ranges: Ranges) -> None:
        pass


class _Sidecar(msgspec.Struct):
    inode: int
    """Inode of the data file that this sidecar describes."""
    ranges: list[tuple[int, int]]
    sha256: str = ""
    """Digest of the whole object as the store reports it; empty if unknown or not yet requested."""


class Mirror:
    """The cached objects of one store. All stores share the user's cache folder.

    Once the size limit is reached, the least recently used objects are removed. Any number of processes may share the
    folder.
    """

    def __init__(self, store: S3Store, folder: Path | None = None, bound_bytes: int | None = None) -> None:
        """`folder` and `bound_bytes` default to QUORUM_CACHE_DIR and QUORUM_CACHE_GB, then to the user's cache folder
        and 10 GiB.
        """
        self.store = store
        self.folder = folder or cache_folder()
        self.space = _SpaceLimit(self.folder, bound_bytes or _bound_bytes())

    def object(self, listed: ListedObject) -> Mirrored:
        """Return the cached object. Reads nothing yet."""
        return Mirrored(self, listed)

    def fetch(self, listed: ListedObject, lo: int, hi: int) -> bytes:
        data = self.store.read(listed.key, lo, hi - lo, listed.tag)
        if len(data) != hi - lo:
            raise StoreError(f"{self.store.where}/{listed.key}: is shorter than listed; run this again")
        return data


class Mirrored:
    """An object and its cached copy."""

    def __init__(self, mirror: Mirror, listed: ListedObject) -> None:
        self.size = listed.size
        self.place = f"{mirror.store.where}/{listed.key}"
        """The object's address as users write it."""
        name = sha256(f"{mirror.store.endpoint}\0{self.place}\0{listed.tag}".encode()).hexdigest()[:40]
        self._mirror = mirror
        self._listed = listed
        self._whole = mirror.folder / "objects" / name[:2] / name
        self._part = self._whole.with_suffix(".part")
        self._sidecar = self._whole.with_suffix(".ranges")

    @property
    def is_whole(self) -> bool:
        """Whether the whole object is cached."""
        return self._whole.exists()

    @contextmanager
    def opened(self) -> Iterator[_Mirroring]:
        """Open the cached copy, which may still be empty unless the object is small.

        Raises StoreError if a small object cannot be fetched, or if the cache cannot be written.
        """
        try:
            opened = self._open()
        except OSError as error:
            raise self._failed(error) from None
        try:
            yield opened
        finally:
            opened.close()

    def sha256(self) -> str | None:
        """Return the digest that the store keeps of the object, or None if it has none. The store is asked once."""
        with self._locked():
            sidecar = self._read_sidecar()
        if sidecar is not None and sidecar.sha256:
            return sidecar.sha256
        found = self._mirror.store.sha256(self._listed.key, self._listed.tag)
        with self._locked():
            sidecar = self._read_sidecar()
            if found and sidecar is not None:
                sidecar.sha256 = found
                self._write_sidecar(sidecar)
        return found

    def fill(self, fd: int, ranges: Ranges, available: list[tuple[int, int]]) -> list[tuple[int, int]]:
        """Fetch the missing ranges into the open file and return the ranges that are now available.

        `available` contains the ranges that this reader knows to be in its file. The file may have been evicted from
        the cache.
        """
        try:
            with self._locked():
                inode = os.fstat(fd).st_ino
                with suppress(FileNotFoundError):
                    if self._whole.stat().st_ino == inode:  # another reader has completed it
                        return [(0, self.size)]
                sidecar = self._read_sidecar(inode)
                available = merged([*available, *(sidecar.ranges if sidecar else ())])
                if missing := missing_ranges(ranges, available):
                    self._download(fd, missing)
                    available = merged([*available, *missing])
                    if sidecar is not None:
                        sidecar.ranges = available
                        self._write_sidecar(sidecar)
                return available
        except OSError as error:
            raise self._failed(error) from None

    def _download(self, fd: int, missing: Ranges) -> None:
        pieces = [(at, min(at + PIECE_BYTES, hi)) for lo, hi in missing for at in range(lo, hi, PIECE_BYTES)]

        def fetch_piece(piece: tuple[int, int]) -> None:
            self._put(fd, self._mirror.fetch(self._listed, *piece), piece[0])

        with self._mirror.space.reserved(sum(hi - lo for lo, hi in pieces)):
            if len(pieces) == 1:
                fetch_piece(pieces[0])
            else:
                list(_pool("piece").map(fetch_piece, pieces))
            os.fsync(fd)

    @staticmethod
    def _put(fd: int, data: bytes, at: int) -> None:
        left = memoryview(data)
        while left:
            written = os.pwrite(fd, left, at)
            left = left[written:]
            at = at + written

    def _open(self) -> _Mirroring:
        with suppress(FileNotFoundError):
            return _Mirroring(self, self._whole, [(0, self.size)])
        with self._locked():
            with suppress(FileNotFoundError):
                return _Mirroring(self, self._whole, [(0, self.size)])
            if self.size <= SMALL_BYTES:
                self._fetch_whole()
                return _Mirroring(self, self._whole, [(0, self.size)])
            sidecar = self._read_sidecar()
            if sidecar is None:
                self._create_part()
            return _Mirroring(self, self._part, sidecar.ranges if sidecar else [])

    def _fetch_whole(self) -> None:
        """Fetch the whole object at once, under the lock. A file that appears complete needs no sidecar."""
        self._clear()
        with self._mirror.space.reserved(self.size):
            data = self._mirror.fetch(self._listed, 0, self.size) if self.size else b""
            with self._part.open("xb", buffering=0) as file:
                self._put(file.fileno(), data, 0)
                os.fsync(file.fileno())
            self._part.replace(self._whole)

    def _create_part(self) -> None:
        """Create an empty file of the full size, then its sidecar."""
        self._clear()
        with self._part.open("xb") as file:
            file.truncate(self.size)
            self._write_sidecar(_Sidecar(os.fstat(file.fileno()).st_ino, []))

    def _clear(self) -> None:
        self._sidecar.unlink(missing_ok=True)
        self._part.unlink(missing_ok=True)
        self._part.parent.mkdir(parents=True, exist_ok=True, mode=0o700)

    def _read_sidecar(self, inode: int = 0) -> _Sidecar | None:
        """Read the sidecar, under the lock. Returns None unless it matches the data file and `inode`."""
        try:
            sidecar = msgspec.json.decode(self._sidecar.read_bytes(), type=_Sidecar)
            state = self._part.stat()
        except FileNotFoundError, msgspec.MsgspecError:
            return None
        fits = (sidecar.inode, self.size) == (state.st_ino, state.st_size) and inode in {0, sidecar.inode}
        return sidecar if fits else None

    def _write_sidecar(self, sidecar: _Sidecar) -> None:
        """Write the sidecar, under the lock. If the object is complete, rename the data file and remove the sidecar
        instead.
        """
        if sidecar.ranges == [(0, self.size)]:
            self._part.replace(self._whole)
            self._sidecar.unlink(missing_ok=True)
            return
        new = self._sidecar.with_suffix(".new")
        new.write_bytes(msgspec.json.encode(sidecar))
        new.replace(self._sidecar)

    @contextmanager
    def _locked(self) -> Iterator[None]:
        """Lock the object against other threads and processes. There are 256 lock files, shared by all objects."""
        path = self._mirror.folder / "locks" / self._whole.name[:2]
        path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        with path.open("wb") as lock:
            lock_file(lock, wait=True)
            yield

    def _failed(self, error: OSError) -> StoreError:
        reason = error.strerror or error
        return StoreError(
            f"{self._mirror.folder}: the cache cannot be used: {reason}; fix this, or set another QUORUM_CACHE_DIR"
        )


class _Mirroring:
    """See `CachedFile`."""

    def __init__(self, mirrored: Mirrored, path: Path, available: list[tuple[int, int]]) -> None:
        is_complete = available == [(0, mirrored.size)]
        self._fd = os.open(path, os.O_RDONLY if is_complete else os.O_RDWR)
        os.utime(self._fd)
        self.path = Path(f"/dev/fd/{self._fd}")
        self._mirrored = mirrored
        self._available = available
        self._pending: list[Future[None]] = []

    def fetch(self, ranges: Ranges) -> None:
        if missing_ranges(ranges, self._available):
            self._available = self._mirrored.fill(self._fd, ranges, self._available)

    def prefetch(self, ranges: Ranges) -> None:
        if missing_ranges(ranges, self._available):
            self._pending.append(in_background(self.fetch, ranges))

    def close(self) -> None:
        """Close the file after all background writes to it have ended."""
        for future in self._pending:
            if not future.cancel():
                future.exception()  # a reader that needs the range requests it again and gets the error
        os.close(self._fd)


class _SpaceLimit:
    """Keeps the cache below its size limit."""

    def __init__(self, folder: Path, bound_bytes: int) -> None:
        self._folder = folder
        self._bound = bound_bytes
        self._changed = Condition()
        self._reserved = 0
        """Bytes being written now."""
        self._written = bound_bytes
        """Bytes written since the cache was last measured; initially high enough to trigger a measurement."""

    @contextmanager
    def reserved(self, size: int) -> Iterator[None]:
        """Reserve space for bytes that are written within the block."""
        limit = int(self._bound * FILL_SHARE)
        if size > limit:
            raise StoreError(
                f"{self._folder}: {size:,} bytes are needed at once, but the cache is limited to {self._bound:,};"
                " raise QUORUM_CACHE_GB"
            )
        with self._changed:
            while self._reserved and self._reserved + size > limit:
                self._changed.wait()
            self._reserved += size
            if self._written + self._reserved > self._bound * MEASURE_SHARE:
                self._evict(limit - self._reserved)
                self._written = 0
        try:
            yield
        finally:
            with self._changed:
                self._reserved -= size
                self._written += size
                self._changed.notify_all()

    def _evict(self, limit: int) -> None:
        """Remove the least recently used objects until at most `limit` bytes remain."""
        found = []
        for path in (self._folder / "objects").glob("??/*"):
            if path.suffix in {"", ".part"}:
                with suppress(FileNotFoundError):
                    state = path.stat()
                    found.append((state.st_mtime_ns, state.st_blocks * 512, path))
        total = sum(size for _, size, _ in found)
        for _, size, path in sorted(found):
            if total <= limit:
                return
            if self._remove(path):
                total -= size

    def _remove(self, path: Path) -> bool:
        """Remove an object's files unless the object is locked. Readers keep the files that they have open."""
        with (self._folder / "locks" / path.name[:2]).open("wb") as lock:
            try:
                lock_file(lock)
            except BlockingIOError:
                return False
            path.with_suffix(".ranges").unlink(missing_ok=True)  # first: a data file without one counts as empty
            path.unlink(missing_ok=True)
        return True


def in_background[Argument](call: Callable[[Argument], None], argument: Argument) -> Future[None]:
    """Run a fetch on the read-ahead threads."""
    return _pool("ahead").submit(call, argument)


@lru_cache
def _pool(name: str) -> ThreadPoolExecutor:
    """Return a thread pool for network requests. Pieces and the readers waiting for them use separate pools."""
    return ThreadPoolExecutor(THREADS, f"mirror-{name}")


def _bound_bytes() -> int:
    setting = os.environ.get("QUORUM_CACHE_GB") or str(BOUND_GB)
    try:
        bound = float(setting)
    except ValueError:
        bound = 0.0
    if not 0 < bound < float("inf"):
        raise StoreError(f"QUORUM_CACHE_GB is {setting!r}: write the cache's maximum size in GiB, such as 10")
    return int(bound * 2**30)
