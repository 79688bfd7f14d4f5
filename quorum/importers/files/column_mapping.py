"""Takes a table's columns under the archive's names. Which column is which is settled in `proposal`."""

import pyarrow as pa
import pyarrow.compute as pc

from quorum.archive.instrument_definition import read
from quorum.connectors.external_data import printable
from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.column_names import plain
from quorum.importers.files.column_types import strings
from quorum.importers.files.file_names import symbol_in
from quorum.importers.files.proposal import propose_columns, volumes_with_unit
from quorum.importers.files.raw_tables import ROW
from quorum.importers.files.units import PENCE, fraction_in, is_ambiguous, is_money, multiple_in
from quorum.schemas.errors import ArchiveError

OTHER = "other "
"""What the name of each further column of a table of series begins with."""
_HOLDS = {
    **dict.fromkeys(("open", "high", "low", "close", "price", "bid", "ask"), "price"),
    **dict.fromkeys(("volume", "size"), "size"),
    **dict.fromkeys(("dividend", "value"), "dividend"),
    "rate": "rate",
}
"""What a column holds, by the last word of its field."""
Picked = dict[str, pa.ChunkedArray]
"""Columns of a source under the names of `SYNONYMS`, and `ROW`. Their values are still those of the source."""


def pick(table: pa.Table, batch: ImportBatch) -> Picked:
    """Return a table's columns under the archive's names, and name the others in the report. Raises ArchiveError."""
    table, named = propose_columns(table, batch)
    batch.headers = named
    _read_units(table, named, batch)

    picked = {ROW: table[ROW]} | {field: table[name] for field, name in named.items()}
    others = [name for name in table.column_names if name not in (ROW, *named.values())]
    if batch.kind == "series":
        return picked | {OTHER + name: table[name] for name in others}

    # In India, a company's bonds have the symbol of its shares, and another series.
    if "symbol" in picked and (series := next((name for name in others if plain(name) == "series"), "")):
        others.remove(series)
        suffix = pc.replace_substring_regex(strings(table[series]), r"^\s*(?:EQ|B[EZ]|S[MT])\s*$|^\s*", "")
        picked["symbol"] = pc.utf8_rtrim(pc.binary_join_element_wise(strings(picked["symbol"]), suffix, "-"), "-")
    batch.leave_out({name: table[name] for name in others})
    return picked


def _read_units(table: pa.Table, named: dict[str, str], batch: ImportBatch) -> None:
    """Store in the batch the units that the names of the columns state. Raises ArchiveError if that is unclear."""
    for field, name in named.items():
        holds = _HOLDS.get(field.rpartition("_")[2], "") if batch.kind != "series" else ""
        if not holds or name.isdigit():
            continue
        if is_ambiguous(name, holds) and field not in batch.settings.mapping:
            raise ArchiveError(
                f"the unit of the column {printable(name)} is ambiguous; convert its values, or take them as they are"
                f" with --map '{field}={printable(name)}'"
            )
        if (scale := fraction_in(name) if holds == "rate" else multiple_in(name)) != 1:
            batch.scales[field] = scale
        if holds == "price" and PENCE.search(name):
            batch.told |= read("its header", currency="GBX")
    if (
        "volume" in named
        and len(volumes_with_unit(table)) == 1
        and is_money(named["volume"], symbol_in(batch.report.source))
    ):
        batch.told |= read("its header", volume="notional")
