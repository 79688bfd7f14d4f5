"""Lists what an archive offers a new book: its instruments with a sample of their newest data, and its texts."""

from collections import Counter
from collections.abc import Iterator
from itertools import groupby
from typing import NamedTuple

import pyarrow as pa

from quorum.archive.layout import MARKET_KINDS, TEXT_KINDS
from quorum.archive.reader.files import SourceFile, read_columns
from quorum.archive.reader.locate import archive_files
from quorum.connectors.store.protocol import Store
from quorum.importers.instruments.sample import COLUMNS, DataSample, excerpt, samples

ROWS = {"bars": 500_000, "trades": 1_000, "quotes": 1_000}
"""Number of rows to read per instrument, by kind, starting with the newest files."""
FILES = 400
"""Maximum number of files per source, which cover a day, a month or a year each."""


class Inventory(NamedTuple):
    """Content of an archive."""

    markets: dict[str, DataSample]
    text_keys: tuple[str, ...]
    """Keys of its tweets and news."""


def take_inventory(store: Store) -> Inventory:
    """Read the content of an archive or a lake. Raises ArchiveError if it is neither, or if a file cannot be read."""
    excerpts: list[pa.Table] = []
    texts = set[str]()
    counts = {kind: Counter[str]() for kind in MARKET_KINDS}
    for newest in _sources(store):
        if (kind := newest[0].kind) in TEXT_KINDS:
            texts |= {key for file in newest for key in read_columns(file, ("key",))["key"].to_pylist()}
        elif kind in MARKET_KINDS:
            excerpts += _excerpts(newest, counts[kind])
    return Inventory(dict(sorted(samples(excerpts).items())), tuple(sorted(texts)))


def _sources(store: Store) -> list[list[SourceFile]]:
    """Return the newest files of each source, newest source first, so that consecutive days stay consecutive."""
    sources = groupby(archive_files(store), key=lambda file: (file.kind, file.source))
    newest = [list(files)[: -FILES - 1 : -1] for _, files in sources]
    return sorted(newest, key=lambda files: files[0].name, reverse=True)


def _excerpts(newest: list[SourceFile], counts: Counter[str]) -> Iterator[pa.Table]:
    """Yield a source's newest files until their instruments have enough rows, which `counts` adds up."""
    for file in newest:
        table = read_columns(file, ("key", *COLUMNS[file.kind]))
        yield excerpt(file.kind, table)
        own = {each["values"]: each["counts"] for each in table["key"].value_counts().to_pylist()}
        counts.update(own)
        if all(counts[key] >= ROWS[file.kind] for key in own):
            return
