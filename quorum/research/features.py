"""`quorum.features`: the columns that a book's `@columns` function receives, to train it on."""

from collections.abc import Mapping
from datetime import date
from typing import get_type_hints

import pyarrow as pa
from msgspec.structs import replace

from quorum.archive.reader.archive import open_archive
from quorum.books.files import build_book
from quorum.replay.warm_up import Past
from quorum.research.backtest import sources_of
from quorum.research.books import BookLike, Location, changed_settings
from quorum.research.feature_table import FeatureRows
from quorum.research.table import Table
from quorum.runs.rundir import BOOK
from quorum.runtime.environment import keys_restored
from quorum.schemas.errors import ArchiveError, BookError
from quorum.series.define import Bar
from quorum.user_code.code import read_source
from quorum.user_code.consent import admit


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
    """Compute the input rows of a book's `@columns` strategy, so that you can train a model on them.

    These are the rows that a backtest would pass to the strategy. The model's files need not exist yet. See
    docs/strategies.md.

    Args:
        book: Path of a book's YAML file, or a dict of settings.
        rule: Path of the Python file with the `@columns` function. Default: the book's `strategy.rule`.
        params: Values for the function's parameters.
        archive: Where the market data is. Default: the book's.
        start: Date or time at which the rows begin, in UTC unless it has a time zone.
        end: Date or time before which the rows end.
        **changes: Settings that override the book's, as in `backtest`.

    Returns:
        A `Table` with one row per bar and instrument, sorted by time. Its columns are the fields of `Bar`, followed by
        the function's features as floats.

    Raises:
        QuorumError: The book is invalid, its strategy is not a Python file, or the period is too short for all features
            to get a value.
    """
    data, path = changed_settings(book, rule, params, changes, archive)
    match data:
        case {"strategy": {"rule": str(name)} as strategy} if name.endswith(".py") and path.name != BOOK:
            code = replace(read_source(path.parent / name), files=())
            admit({path.parent / name: code})
        case _:
            raise BookError(f"{path}: features need a BOOK.yaml whose strategy.rule names a .py file with @columns")
    built = build_book(data | {"strategy": {**strategy, "rule": code}}, path)
    sources = sources_of(built, path, archive, start, end, None, None)
    made = FeatureRows(built, code)
    Past(sources.archive, built, sources.start_ns).warm_inputs(made.inputs)
    rows = made.table(open_archive(sources.archive, built, sources.start_ns, sources.end_ns))
    if not len(rows):
        raise ArchiveError(f"{sources.archive}: has too few bars for all features to get a value; use a longer period")
    kinds = get_type_hints(Bar) | dict.fromkeys(made.names, float)
    return Table(pa.table({name: column.astype(kinds[name]) for name, column in zip(kinds, rows.T, strict=True)}))
