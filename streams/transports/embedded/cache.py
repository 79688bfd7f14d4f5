"""Saves what a reader has computed from the log, so that its next start reads only what is new.

A cache can always be deleted. It counts only for the same code and the same history, and is otherwise built again. It
is a pickle, because no other version reads it, and it is signed like a strategy's state, because a pickle can run code.
"""

import hmac
import pickle
import zlib
from collections.abc import Sequence
from contextlib import suppress
from importlib import import_module
from io import BytesIO
from logging import getLogger
from typing import Any

from quorum.files.atomic_writes import atomic_write
from quorum.projection.timeline.spilled_events import Shelf
from quorum.replay.code_version import software_of, this_software
from quorum.runtime.thread_priority import yield_to_urgent_threads
from quorum.schemas.topics import JOURNAL
from quorum.strategies.host.declared_state import SIGNATURE_BYTES, signature_of
from quorum.streams.transports.embedded.store import SqliteStore

CACHE = "cache"
_READER_PACKAGES = ("quorum.projection", "quorum.reports", "quorum.streams.ops", "quorum.streams.transports.embedded")
log = getLogger("quorum.cache")


class Cache:
    """A saved copy of what one reader has computed from the log. Only the process that owns the log may save it."""

    def __init__(self, store: SqliteStore, name: str, topics: Sequence[str] = (JOURNAL,)) -> None:
        """Create the cache `name` in the book's folder, for a state that is computed from `topics`."""
        self._store = store
        self._path = store.folder / CACHE / name
        self._topics = topics
        self._code_digest = (
            this_software().code_sha256 + software_of(*map(import_module, _READER_PACKAGES)).code_sha256
        ).encode()

    def load(self) -> Any:  # noqa: ANN401 - what was saved
        """Return the saved state, or None if it is missing, damaged, or from other code or another log history."""
        with suppress(Exception):  # unpickling can raise anything, as after the upgrade of a library
            with self._path.open("rb") as file:
                signature = file.read(SIGNATURE_BYTES)
                data = file.read()
            if hmac.compare_digest(signature, signature_of(self._code_digest + data)):
                newest_row, state = self._unpickle(zlib.decompress(data))

                # A log that lacks the row that was newest at the save is another log, or an earlier backup.
                rows_from_there = self._store.page({newest_row.topic: newest_row.position - 1})
                is_same_history = rows_from_there[:1] == [newest_row]
                return state if is_same_history else None
        return None

    def _unpickle(self, data: bytes) -> Any:  # noqa: ANN401 - as above
        """Unpickle a saved state. A `Shelf` in it, which keeps events in a file, opens that in the cache's folder.

        The book's folder may have moved since the save.
        """
        folder = self._path.parent

        class Unpickler(pickle.Unpickler):
            def find_class(self, module: str, name: str) -> object:
                """Return the class that the pickle names; for `Shelf`, a constructor that looks in `folder`."""
                loaded_class = super().find_class(module, name)
                return (lambda file, count: Shelf(folder / file, count)) if loaded_class is Shelf else loaded_class

        return Unpickler(BytesIO(data)).load()

    def save(self, state: object) -> None:
        """Replace the saved state. A failed write is only logged, because it merely slows the next start."""
        # The log's newest row is saved too, so that `load` can tell whether the log is still the same.
        newest_row = max(filter(None, map(self._store.last, self._topics)), default=None)
        writer = _CompressingWriter()
        pickle.dump((newest_row, state), writer)
        data = writer.finish()
        try:
            self._path.parent.mkdir(exist_ok=True)
            with atomic_write(self._path) as temporary:
                temporary.write_bytes(signature_of(self._code_digest + data) + data)
        except OSError as error:
            log.warning("a cache was not saved, so the next start takes longer", extra={"error": str(error)})

    def delete(self) -> None:
        """Delete the saved state. Raises OSError."""
        self._path.unlink(missing_ok=True)


class _CompressingWriter:
    """A file object that compresses a pickle frame by frame, and lets the desk's thread run between frames."""

    def __init__(self) -> None:
        self._compressor = zlib.compressobj(1)
        self._data = bytearray()

    def write(self, frame: bytes) -> None:
        """Compress one frame of the pickle, after letting the desk's thread run if it has work."""
        yield_to_urgent_threads()
        self._data += self._compressor.compress(frame)

    def finish(self) -> bytes:
        """End the compression, and return all compressed bytes."""
        return bytes(self._data) + self._compressor.flush()
