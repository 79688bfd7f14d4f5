"""The file in which an archive keeps its definitions. Every book reads it, so this module loads no data libraries."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import msgspec

from quorum.archive.instrument_definition import InstrumentDefinition
from quorum.connectors.store.protocol import FolderStore, Store
from quorum.files.locks import lock_file
from quorum.schemas.codec import UNREADABLE
from quorum.schemas.errors import ArchiveError

FOLDER = "_instruments"
KEY = f"{FOLDER}/catalog.json"


class Catalog(msgspec.Struct):
    """What has been imported into an archive."""

    definitions: dict[str, InstrumentDefinition] = {}
    """By the instrument's id."""
    extras: dict[str, set[str]] = {}
    """The kinds of data other than prices, such as `funding` and `news`, by the key under which they are stored."""


def read_catalog(store: Store) -> Catalog:
    """Return an archive's catalog. It is empty for a lake, or if nothing was imported. Raises QuorumError."""
    try:
        return msgspec.json.decode(store.get(KEY) or b"{}", type=Catalog)
    except UNREADABLE:
        raise damaged(store.where) from None


def damaged(archive: str) -> ArchiveError:
    """Return the error to raise when an archive's catalog of instruments is corrupt."""
    return ArchiveError(f"{archive}/{KEY}: is damaged; remove it, and import the prices again")


@contextmanager
def changing_catalog(store: Store) -> Iterator[Catalog]:
    """Yield the catalog, and write it back. In a folder, other imports wait meanwhile. Raises QuorumError."""
    with ExitStack() as stack:
        if isinstance(store, FolderStore):
            store.create(".lock", b"")
            lock_file(stack.enter_context(Path(store.where, ".lock").open("rb")), wait=True)
        catalog = read_catalog(store)
        yield catalog
        store.put(KEY, msgspec.json.encode(catalog, order="deterministic"))
