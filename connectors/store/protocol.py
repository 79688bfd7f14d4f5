"""Object storage in a folder or in a bucket on S3 or a compatible service, behind one protocol.

Writes are atomic: an object appears whole or not at all. A read returns the bytes that were written, or raises
StoreError.
"""

import os
import secrets
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from io import FileIO
from pathlib import Path
from stat import S_ISREG
from typing import NamedTuple, Protocol

from quorum.files.untrusted_paths import is_inside
from quorum.schemas.errors import StoreError

S3_PREFIX = "s3://"
READERS = 8
"""Number of objects that `get_all` fetches at once."""
_NO_NAMES = frozenset({"", ".", ".."})


class ListedObject(NamedTuple):
    """An object in a store's listing."""

    key: str
    """Path relative to the store, separated by `/`."""
    size: int
    """Size in bytes."""
    tag: str
    """Changes with the content: S3's ETag, or a file's modification time and size."""


type Names = list[str]
type Level = tuple[Names, list[ListedObject]]
"""Names of the folders and the objects at one level, each sorted."""


class Store(Protocol):
    """Objects by key. Every method raises StoreError if the store cannot be reached or refuses the request."""

    where: str
    """The store's address as users write it: a folder or `s3://BUCKET/PREFIX`. Never contains a secret."""

    def get(self, key: str) -> bytes | None:
        """Return an object's content, or None if it does not exist."""

    def read(self, key: str, start: int, size: int) -> bytes:
        """Return `size` bytes from `start`, or fewer at the object's end. Raises StoreError if the object does not
        exist.
        """

    def put(self, key: str, data: bytes) -> None:
        """Write an object, replacing an existing one."""

    def create(self, key: str, data: bytes) -> bool:
        """Write an object unless it exists. Returns False, and changes nothing, if it does."""

    def list(self, prefix: str, after: str = "") -> Iterator[ListedObject]:
        """Yield the objects whose keys start with `prefix` and sort after `after`, ordered by key as bytes."""

    def folders(self, prefix: str) -> Names:
        """Return the sorted names of the folders directly below `prefix`, which ends with `/`."""

    def level(self, prefix: str) -> Level:
        """Return the folders and objects directly below `prefix`, which ends with `/` or is empty."""

    def delete(self, key: str) -> None:
        """Delete an object. Does nothing if it does not exist."""


def checked(where: str, key: str) -> str:
    """Return an object's key unchanged.

    Raises StoreError, which names the store `where`, unless it is valid in every store.
    """
    if "\0" in key or not _NO_NAMES.isdisjoint(key.split("/")):
        raise StoreError(f"{where}: {key!r} is not a valid object key")
    return key


def place_of(given: str) -> Path | str:
    """Return an S3 address as a string and anything else as a Path. A Path would collapse the two slashes of `s3://`."""
    return given if given.startswith(S3_PREFIX) else Path(given)


def get_all(store: Store, keys: Sequence[str]) -> list[bytes | None]:
    """Return the content of several objects, or None for those that do not exist.

    Requests run in parallel, except in a folder: there, threads would spend longer on Python's lock than on reading.
    """
    if isinstance(store, FolderStore):
        return [*map(store.get, keys)]
    with ThreadPoolExecutor(READERS) as pool:
        return [*pool.map(store.get, keys)]


def put_all(store: Store, objects: Sequence[tuple[str, bytes]]) -> None:
    """Write several objects. A folder gets all of them or, on an error or interrupt, none; other stores get them one by
    one.

    In a folder the writes are not synced to disk, so files may be missing after a power failure.
    """
    if isinstance(store, FolderStore):
        store.put_all(objects)
    else:
        for key, data in objects:
            store.put(key, bytes(data))


class FolderStore:
    """Objects as files below a folder. Each file is written under a temporary name and then renamed."""

    def __init__(self, root: Path) -> None:
        """`root` is created with the first object."""
        self.where = str(root)
        self._root = root

    def get(self, key: str) -> bytes | None:
        with self._failing(key, "read"), suppress(FileNotFoundError), self._opened(key) as file:
            return file.read()
        return None

    def read(self, key: str, start: int, size: int) -> bytes:
        with self._failing(key, "read"), self._opened(key) as file:
            file.seek(start)
            return file.read(size)

    def put(self, key: str, data: bytes) -> None:
        with self._staged(key, data) as part:
            part.replace(self._path(key))

    def put_all(self, objects: Sequence[tuple[str, bytes]]) -> None:
        """Write several objects. None appears before all are written."""
        with ExitStack() as stack:
            parts = [(stack.enter_context(self._staged(key, data, synced=False)), key) for key, data in objects]
            for part, key in parts:
                with self._failing(key, "written"):
                    part.replace(self._path(key))

    def create(self, key: str, data: bytes) -> bool:
        with self._staged(key, data) as part, suppress(FileExistsError):
            self._path(key).hardlink_to(part)  # fails if the object exists, unlike a rename
            return True
        return False

    def list(self, prefix: str, after: str = "") -> Iterator[ListedObject]:
        found = self._below(prefix[: prefix.rfind("/") + 1])
        wanted = (listed for listed in found if listed.key.startswith(prefix) and listed.key > after)
        yield from sorted(wanted, key=lambda each: os.fsencode(each.key))

    def folders(self, prefix: str) -> Names:
        return self.level(prefix)[0]

    def level(self, prefix: str) -> Level:
        below = sorted(self._entries(prefix), key=lambda entry: os.fsencode(entry.name))
        folders = [entry for entry in below if entry.is_dir()]
        names = [(self._inside(Path(entry)) if entry.is_symlink() else entry).name for entry in folders]
        return names, [listed for entry in below if (listed := self._listed(prefix, entry))]

    def delete(self, key: str) -> None:
        with self._failing(key, "removed"):
            self._path(key).unlink(missing_ok=True)

    def _path(self, key: str) -> Path:
        """Return an object's path. Raises StoreError if a link leads out of the store."""
        return Path(self._place(key))

    def _place(self, key: str) -> str:
        """Return `_path` as a string, which is much faster. A path is resolved only if it has a link below the root."""
        place = self.where
        has_link = False
        for name in checked(self.where, key).split("/"):
            place = f"{place}/{name}"
            has_link = has_link or os.path.islink(place)  # noqa: PTH114
        return str(self._inside(Path(place))) if has_link else place

    def _opened(self, key: str) -> FileIO:
        """Open an object to read. Raises StoreError if it is not a regular file: reading a pipe would never end."""
        place = self._place(key)
        if not S_ISREG(os.stat(place).st_mode):  # noqa: PTH116
            raise StoreError(f"{Path(place)}: is not a regular file")
        return FileIO(place)

    def _inside(self, path: Path) -> Path:
        if not is_inside(self._root, path):
            raise StoreError(f"{path}: is a link to a place outside {self.where}; use that place itself")
        return path

    def _entries(self, folder: str) -> Sequence[os.DirEntry[str]]:
        """Return what is in a folder, whose name ends with `/` or is empty; nothing if it does not exist."""
        absent = suppress(FileNotFoundError, NotADirectoryError)
        with self._failing(folder, "listed"), absent, os.scandir(f"{self.where}/{folder}") as entries:
            return [*entries]
        return []

    def _below(self, folder: str) -> Iterator[ListedObject]:
        """Yield the objects at any depth below a folder. Links to folders are not followed."""
        for entry in self._entries(folder):
            if entry.is_dir(follow_symlinks=False):
                yield from self._below(f"{folder}{entry.name}/")
            elif listed := self._listed(folder, entry):
                yield listed

    def _listed(self, folder: str, entry: os.DirEntry[str]) -> ListedObject | None:
        """Return a file's listing, or None if it is not an object or has been deleted since its folder was read."""
        try:
            state = (self._inside(Path(entry)) if entry.is_symlink() else entry).stat()
        except FileNotFoundError:
            return None
        if entry.name.startswith(".") or not S_ISREG(state.st_mode):
            return None
        return ListedObject(folder + entry.name, state.st_size, f"{state.st_mtime_ns}-{state.st_size}")

    @contextmanager
    def _staged(self, key: str, data: bytes, *, synced: bool = True) -> Iterator[Path]:
        """Write an object's content under a temporary name, which is gone when the block ends."""
        path = self._path(key)
        part = path.with_name(f".{path.name}.{secrets.token_hex(4)}.part")
        try:
            with self._failing(key, "written"):
                part.parent.mkdir(parents=True, exist_ok=True)
                with part.open("wb") as file:
                    file.write(data)
                    if synced:
                        file.flush()
                        os.fsync(file.fileno())
                yield part
        finally:
            with suppress(OSError):
                part.unlink()

    @contextmanager
    def _failing(self, key: str, what: str) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise StoreError(f"{self.where}/{key}: cannot be {what}: {error.strerror or error}") from None
