"""`quorum.features`: the columns that a book's `@columns` function receives, to train it on."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import date
from typing import get_type_hints

import pyarrow as pa
from msgspec.structs import replace

from quorum.agents.series.define import Bar
from quorum.archive.reader.archive import open_archive
from quorum.connectors.environment import keys_restored
from quorum.connectors.files.code import read_source
from quorum.connectors.files.consent import admit
from quorum.replay.warm_up import Past
from quorum.research.backtest import sources_of
from quorum.research.books import BookLike, Location, changed_settings
from quorum.research.feature_table import FeatureRows
from quorum.research.table import Table
from quorum.schemas.errors import ArchiveError, BookError
from quorum.storage.book.files import build_book
from quorum.storage.rundir import BOOK


@keys_restored()
def features(
    book: BookLike,
    *,
    rule: Location | None = None,
    params: Mapping[str, float] | None = None,
    archive: Location | None = None,
    start: str | date | None = None,
    end: str | date | None = None,
    **changes: object,
) -> Table:
    """Return the rows that a replay would pass to the book's `@columns` function, whose files need not exist yet.

    The columns are the fields of `bar`, and then the model's features. Rows are in order of time, so instruments
    alternate. The arguments are those of `quorum.replay`. Raises QuorumError if the book or the archive cannot be used.
    """
    data, path = changed_settings(book, rule, params, changes, archive)
    match data:
        case {"strategy": {"rule": str(name)} as strategy} if name.endswith(".py") and path.name != BOOK:
            code = replace(read_source(path.parent / name), files=())
            admit({path.parent / name: code})
        case _:
            raise BookError(f"{path}: features need a BOOK.yaml whose strategy.rule names a .py file with @columns")
    built = build_book(data | {"strategy": {**strategy, "rule": code}}, path)
    sources, made = sources_of(built, path, archive, start, end, None, None), FeatureRows(built, code)
    Past(sources.archive, built, sources.start_ns).warm_inputs(made.inputs)
    rows = made.table(open_archive(sources.archive, built, sources.start_ns, sources.end_ns))
    if not len(rows):
        raise ArchiveError(f"{sources.archive}: has too few bars for all features to get a value; use a longer period")
    kinds = get_type_hints(Bar) | dict.fromkeys(made.names, float)
    return Table(pa.table({name: column.astype(kinds[name]) for name, column in zip(kinds, rows.T, strict=True)}))
