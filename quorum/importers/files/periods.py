"""Finds the period that each row of a table of statements covers: by its first day, or else by a label such as `Q2`."""

import re
from itertools import chain

import pyarrow as pa
import pyarrow.compute as pc

from quorum.connectors.external_data import printable
from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.column_mapping import Picked
from quorum.importers.files.column_names import plain
from quorum.importers.files.column_types import is_text, mostly
from quorum.importers.files.time_zones import times_in
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.errors import ArchiveError
from quorum.schemas.periods import ANNUAL, QUARTERLY, USUAL_DAYS, period_of

_START = re.compile(r"(fiscal_?)?(period_?)?(start|begin|from)(_?date)?")
_YEAR = r"(?:[ -]?(?:FY)?\d{4}[ -]?)?"
_LABELS = {
    QUARTERLY: rf"quarter(ly)?|qtr|{_YEAR}Q[1-4]?{_YEAR}|[AM]RQ|10-Q(/A)?|3 ?m(onths)?",
    "6_months": rf"semi-?annual|half[ -]?year(ly)?|{_YEAR}H[12]{_YEAR}|6 ?m(onths)?",
    "9_months": r"9 ?m(onths)?",
    ANNUAL: rf"annual(ly)?|year(ly)?|A|Y|{_YEAR}FY{_YEAR}|[AM]RY|(10-K|[24]0-F)(/A)?|12 ?m(onths)?",
    "ttm": r"[TL]TM|[AM]RT",
}
_LABEL_COLUMN = re.compile(r"period|frame|freq|quarter|duration|dimension|type|report|^(fp|form)$")
_ANY_LABEL = rf"(?i)^\s*({'|'.join(_LABELS.values())})\s*$"


def periods(others: Picked, ends_ns: pa.ChunkedArray, batch: ImportBatch) -> tuple[pa.Array, str]:
    """Return a label for the period, such as a quarter, that each row of statements covers, and the column that tells.

    It is derived from a column of start dates or of labels among `others`, and is null if there is none. `ends_ns` has
    the periods' ends. Raises ArchiveError at an unknown label among known ones.
    """
    by_start = ((name, _by_start(each, ends_ns)) for name, each in others.items() if _START.fullmatch(plain(name)))
    by_label = (
        (name, [_label(cell, name) for cell in each.to_pylist()])
        for name, each in others.items()
        if _LABEL_COLUMN.search(plain(name)) and is_text(each.type) and mostly(each, _ANY_LABEL)
    )
    for name, labels in chain(by_start, by_label):
        if any(labels):
            found = ", ".join(sorted(set(filter(None, labels))))
            batch.note(f"each period is a series of its own, by {printable(name)}: names end in {printable(found)}")
            return pa.array(labels, pa.string()), name
    return pa.nulls(len(ends_ns), pa.string()), ""


def _by_start(starts: pa.ChunkedArray, ends_ns: pa.ChunkedArray) -> list[str | None]:
    """Return the periods that begin on these days, or an empty list if they are not those of statements."""
    try:
        days = pc.divide(pc.subtract(ends_ns, times_in(starts).utc()), NS_PER_DAY)
    except ArchiveError:
        return []
    labels = [period_of(each) if each and each > 1 else None for each in days.to_pylist()]
    return labels if 2 * sum(each in USUAL_DAYS for each in labels) > sum(map(bool, labels)) else []


def _label(cell: str | None, column: str) -> str | None:
    if not (cell := (cell or "").strip()):
        return None
    for label, pattern in _LABELS.items():
        if re.fullmatch(pattern, cell, re.IGNORECASE):
            return label
    raise ArchiveError(f"{printable(column)} has the unknown period {printable(cell)}; write quarterly, annual or TTM")
