"""Reads tables that are laid out as reports: with the dates across the top, or with rows of totals."""

import re
from collections import Counter
from collections.abc import Sequence

import pyarrow as pa
import pyarrow.compute as pc

from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.column_names import SYNONYMS, plain
from quorum.importers.files.column_types import is_text, mostly, sample, strings
from quorum.importers.files.csv_layout import TOTAL, dates_across
from quorum.importers.files.headerless import time_column
from quorum.importers.files.raw_tables import ROW
from quorum.schemas.errors import ArchiveError

LABEL_COLUMNS = 3
"""Number of columns at the left in which a spreadsheet's user may write `Total`."""


def without_totals(table: pa.Table, batch: ImportBatch) -> pa.Table:
    """Leave out the rows that say `Total`, `Average` or the like, and have no time. Total is also a company."""
    texts = [column for column in table.columns[:LABEL_COLUMNS] if is_text(column.type)]
    if not any(re.match(TOTAL, cell) for column in texts for cell in sample(column)):  # a table with any ends with one
        return table
    is_total = pa.scalar(value=False)
    for column in texts:
        is_total = pc.or_(is_total, pc.match_substring_regex(column, TOTAL).fill_null(fill_value=False))
    if not pc.any(is_total).as_py() or not (time := time_column(table.filter(pc.invert(is_total)).drop_columns(ROW))):
        return table

    is_dated = pc.match_substring_regex(strings(table[time]), r"^\D*\d").fill_null(fill_value=False)
    is_total = pc.and_not(is_total, is_dated)
    if len(rows := table[ROW].filter(is_total)):
        batch.note(f"{len(rows):,} rows of totals are no data ({batch.report.place_of(rows[0].as_py())})")
        if lines := batch.report.lines:
            lines["rows"] -= len(rows)
            lines["totals"] = len(rows)
    return table.filter(pc.invert(is_total))


def with_dates_down(table: pa.Table, batch: ImportBatch) -> pa.Table:
    """Turn a table with a column for each date into one with a row for each cell. Other tables stay as they are.

    Yahoo Finance's statements and the World Bank's indicators are of this kind. Raises ArchiveError if the user has not
    said what the rows hold.
    """
    names = [name for name in table.column_names if name != ROW]
    if not (dates := [names[place] for place in dates_across(names) if names[place] != str(place + 1)]):
        return table
    kind = batch.settings.kind
    if kind not in ("series", "bars"):
        raise ArchiveError(
            "its dates run across; use `quorum import series` if each row is a figure, or `quorum import bars` if it"
            " has the closes of a symbol"
        )

    others = [name for name in names if name not in dates and table[name].null_count < len(table)]
    labels = [name for name in others if not mostly(table[name], r"^\W*\d[\d\W]*\w?$") or name == names[0]]
    identities, naming = _identities(table, labels, are_closes=kind == "bars")
    batch.leave_out({name: table[name] for name in others if name not in naming})
    batch.is_reshaped = True

    shared = {ROW: table[ROW]} | identities
    field = "close" if kind == "bars" else "value"
    parts = (shared | {"date": pa.repeat(date, len(table)), field: strings(table[date])} for date in dates)
    return pa.concat_tables(map(pa.table, parts)).select(["date", *shared.keys() - {ROW}, field, ROW])


def _identities(table: pa.Table, labels: list[str], *, are_closes: bool) -> tuple[dict[str, pa.Array], list[str]]:
    """Return the symbol and the name of each row's series, and which of the columns of `labels` they come from."""
    symbols = [name for name in labels if plain(name) in SYNONYMS["series"]["symbol"]] or labels[:are_closes]
    found = {"symbol": strings(table[symbols[0]]).combine_chunks()} if symbols else {}
    labels = [name for name in labels if name not in symbols]
    if are_closes or not labels:
        return found, symbols[:1]

    # The first label that varies is the name. A second is added if needed, as a figure's name is to its country.
    varying = [name for name in labels if len(pc.unique(table[name])) > 1] or labels
    owners = found["symbol"].to_pylist() if symbols else [""] * len(table)
    names = _cells(table[varying[0]])
    naming = [*symbols[:1], varying[0]]
    for label in varying[1:]:
        longer = [f"{name} {more}".strip() for name, more in zip(names, _cells(table[label]), strict=True)]
        if len(set(zip(owners, longer, strict=True))) > len(set(zip(owners, names, strict=True))):
            names = longer
            naming.append(label)
    return found | {"name": pa.array(_numbered(names, owners), pa.string())}, naming


def _cells(column: pa.ChunkedArray) -> list[str]:
    return [" ".join(cell.split()) for cell in strings(column).fill_null("").to_pylist()]


def _numbered(names: Sequence[str], owners: Sequence[str]) -> list[str]:
    """Number the names that repeat, as `Basic` does under earnings per share and under shares. A sum has no name."""
    seen = Counter[tuple[str, str]]()
    numbered = []
    for owner, name in zip(owners, names, strict=True):
        seen[owner, name] += 1
        count = seen[owner, name]
        numbered.append(name if count == 1 and name else f"{name or 'unnamed'} {count}")
    return numbered
