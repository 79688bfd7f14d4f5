"""Reads numbers that were formatted for people: `$1,234.50`, `1.234,50 €`, `105.7K`.

One file has one decimal mark. It is taken from the values that can be read in only one way, and never guessed.
"""

import re
from collections.abc import Mapping

import pyarrow as pa
import pyarrow.compute as pc

from quorum.connectors.external_data import printable
from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.column_types import floats, is_text, mostly, sample
from quorum.schemas.errors import ArchiveError

_ORNAMENT = r"^(?:US|HK|[ACR])\$|[$€£¥₹₩₽₺₫฿円元원]|[\x{a0}\x{202f}]"
_GROUPING = {".": ",", ",": "."}
_EXPONENTS = {"K": "e3", "k": "e3", "M": "e6", "B": "e9", "万": "e4", "萬": "e4", "亿": "e8", "億": "e8"}
_BLANK = r"^\s*(-*|\.|(?i:null|none)|NaN|nan|N/?A|#N/A( N/A)?|n/a|ND)\s*$"


def is_blank(column: pa.ChunkedArray) -> pa.ChunkedArray:
    """Return which cells stand for no value."""
    if not is_text(column.type):
        return pc.is_null(column, nan_is_null=True)
    return pc.match_substring_regex(column, _BLANK).fill_null(fill_value=True)


def numbers(columns: Mapping[str, pa.ChunkedArray], batch: ImportBatch) -> dict[str, pa.ChunkedArray]:
    """Convert a file's columns to floats; unreadable values become null. Raises ArchiveError if they are ambiguous."""
    read = {name: floats(column) for name, column in columns.items()}
    texts = {name: column for name, column in columns.items() if is_text(column.type)}
    are_plain = all(read[name].null_count == column.null_count for name, column in texts.items())
    may_group = _may_group_by_points(texts, batch)
    if are_plain and not batch.settings.decimal and not may_group:
        return read
    texts = {name: _bare(column) for name, column in texts.items()}
    everything = pa.chunked_array([chunk for column in texts.values() for chunk in column.chunks], pa.string())
    mark = batch.settings.decimal or _decimal_mark(everything, may_group=may_group)
    if pc.any(pc.match_substring_regex(everything, "[.,]")).as_py():
        batch.used.add("decimal")
    formatted = {name: _with_mark(column, mark) for name, column in texts.items()}
    if mark == ".":
        formatted = {name: pc.coalesce(read[name], column) for name, column in formatted.items()}
    if mark != "." or any(column.null_count < read[name].null_count for name, column in formatted.items()):
        batch.note(f"formatted numbers: {mark!r} is the decimal mark; currency signs and grouping are ignored")
    return read | formatted


def _may_group_by_points(texts: Mapping[str, pa.ChunkedArray], batch: ImportBatch) -> bool:
    """Return whether a CSV file may come from a country in which 15.951 is a whole number.

    Three decimals alone do not suggest it, because many currencies have them. A semicolon as the separator does, as do
    dates such as 08.05.2023, and volumes with three decimals. Spreadsheets write tabs in every country, so beside those
    a date such as 08/05/2023 is enough.
    """
    if not batch.report.separator or batch.vendor.name:
        return False
    sampled = {name: sample(column) for name, column in texts.items()}
    if any(re.search(r"\.(\d\d?|\d{4,})$", value) for values in sampled.values() for value in values):
        return False
    dates = batch.time_cells.columns if batch.time_cells else ()
    mark = r"\. ?" if batch.report.separator == "," else r"(\. ?|[/-])"
    return (
        batch.report.separator == ";"
        or any(mostly(column, rf"^\d\d?{mark}\d\d?{mark}\d\d") for column in dates)
        or any("." in value for value in sampled.get("volume", ()))
    )


def _bare(column: pa.ChunkedArray) -> pa.ChunkedArray:
    """Remove currency signs, and the apostrophes and spaces that group digits."""
    text = pc.utf8_trim_whitespace(pc.replace_substring_regex(pc.cast(column, pa.string()), _ORNAMENT, ""))
    return pc.replace_substring_regex(text, r"[ '’](\d{3})", r"\1")  # noqa: RUF001 - the Swiss group digits with it


def _fits(column: pa.ChunkedArray, mark: str) -> pa.ChunkedArray:
    """Return which values are numbers with this decimal mark. India groups all but the last three digits in twos."""
    group = re.escape(_GROUPING[mark])
    point = re.escape(mark)
    whole = rf"\d+|[1-9]\d{{0,2}}({group}\d{{2,3}})*{group}\d{{3}}"
    return pc.match_substring_regex(column, rf"^[+-]?({whole})({point}\d*)?([{''.join(_EXPONENTS)}]|[eE][+-]?\d+)?$")


def _decimal_mark(values: pa.ChunkedArray, *, may_group: bool) -> str:
    point = _fits(values, ".")
    comma = _fits(values, ",")
    points, commas = (pc.sum(pc.and_not(*pair)).as_py() or 0 for pair in ((point, comma), (comma, point)))
    fit_both = values.filter(pc.and_(point, comma))
    for mark, name, is_open in (
        (",", "comma", points == commas),
        (".", "point", may_group and not points and commas <= 1),
    ):
        if is_open and len(unclear := fit_both.filter(pc.match_substring(fit_both, mark))):
            raise ArchiveError(
                f"the {name} in {printable(unclear[0].as_py())} may mark decimals or thousands; set --decimal , or"
                " --decimal ."
            )
    with_point = pc.sum(pc.match_substring(values, ".")).as_py() or 0
    return "," if commas > points and (commas > 1 or not with_point) else "."  # one stray value decides nothing


def _with_mark(column: pa.ChunkedArray, mark: str) -> pa.ChunkedArray:
    text = pc.if_else(_fits(column, mark), column, None)
    for old, new in {_GROUPING[mark]: "", mark: ".", **_EXPONENTS}.items():
        text = pc.replace_substring(text, old, new)
    return floats(text)
