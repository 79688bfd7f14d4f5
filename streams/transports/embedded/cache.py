"""What a reader has worked out from the log, so that its next start reads only what is new.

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
from quorum.runtime.thread_priority import give_way
from quorum.schemas.topics import JOURNAL
from quorum.strategies.host.declared_state import SIGNATURE_BYTES, signature_of
from quorum.streams.transports.embedded.store import SqliteStore

CACHE = "cache"
_READERS = ("quorum.projection", "quorum.reports", "quorum.streams.ops", "quorum.streams.transports.embedded")
log = getLogger("quorum.cache")


class Cache:
    """A saved copy of what one reader has computed from the log. Only the process that owns the log may save it."""

    def __init__(self, store: SqliteStore, name: str, topics: Sequence[str] = (JOURNAL,)) -> None:
        """The newest row of `topics` is saved too. A log that lacks it is another one, or an earlier backup."""
        self._store = store
        self._path = store.folder / CACHE / name
        self._topics = topics
        self._code = (this_software().code_sha256 + software_of(*map(import_module, _READERS)).code_sha256).encode()

    def load(self) -> Any:  # noqa: ANN401 - what was saved
        """Return the saved state, or None if it is missing, damaged, or from other code or another log history."""
        with suppress(Exception):  # unpickling can raise anything, as after the upgrade of a library
            with self._path.open("rb") as file:
                signature = file.read(SIGNATURE_BYTES)
                data = file.read()
            if hmac.compare_digest(signature, signature_of(self._code + data)):
                row, state = self._unpickled(zlib.decompress(data))
                is_same_history = self._store.page({row.topic: row.position - 1})[:1] == [row]
                return state if is_same_history else None
        return None

    def _unpickled(self, data: bytes) -> Any:  # noqa: ANN401 - as above
        """Unpickle a saved state. Each `Shelf` in it opens its file in the cache's present folder."""
        folder = self._path.parent

        class Unpickler(pickle.Unpickler):
            def find_class(self, module: str, name: str) -> object:
                found = super().find_class(module, name)
                return (lambda file, count: Shelf(folder / file, count)) if found is Shelf else found

        return Unpickler(BytesIO(data)).load()

    def save(self, state: object) -> None:
        """Replace the saved state. A failed write is only logged, because it merely slows the next start."""
        newest = max(filter(None, map(self._store.last, self._topics)), default=None)
        packed = _Packed()
        pickle.dump((newest, state), packed)
        data = packed.finish()
        try:
            self._path.parent.mkdir(exist_ok=True)
            with atomic_write(self._path) as part:
                part.write_bytes(signature_of(self._code + data) + data)
        except OSError as error:
            log.warning("a cache was not saved, so the next start takes longer", extra={"error": str(error)})

    def delete(self) -> None:
        """Delete the saved state. Raises OSError."""
        self._path.unlink(missing_ok=True)


class _Packed:
    """Compresses a pickle frame by frame, and lets the desk go first in between."""

    def __init__(self) -> None:
        self._packer = zlib.compressobj(1)
        self._data = bytearray()

    def write(self, frame: bytes) -> None:
        give_way()
        self._data += self._packer.compress(frame)

    def finish(self) -> bytes:
        return bytes(self._data) + self._packer.flush()
