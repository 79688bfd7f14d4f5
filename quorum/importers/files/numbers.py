"""Reads numbers that were formatted for people: `$1,234.50`, `1.234,50 €`, `105.7K`, `(0.12)`, `21.5%`, `110'16`.

One file has one decimal mark. It is taken from the values that can be read in only one way, and never guessed.
"""

import re
from collections.abc import Mapping

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.archive.column_checks import Mask
from quorum.archive.layout import TEXT_KINDS
from quorum.connectors.external_data import printable
from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.column_types import floats, is_text, mostly, sample, strings
from quorum.importers.files.file_names import symbol_in
from quorum.importers.files.settings import MissingOptionError
from quorum.schemas.currencies import NATIONAL

_CODES = "|".join(sorted(NATIONAL))
_CURRENCY = rf"(?:US|HK|N[TZ]|[ACRS])?\$|[€£¥￥₹₩₽₺₫฿円元원]|^(?:{_CODES}|Rs\.?|Rp) ?|(?:{_CODES}|zł|kr\.?|Kč)$"
_WITH_DECIMAL_POINT = r"^[-(]?(?:(?:US|HK)?\$|[£¥￥₹₩])|[円元원]$"
"""Amounts as only countries with a decimal point write them. Others put the sign of a dollar or a pound last."""
_GROUPING = {".": ",", ",": "."}
_MULTIPLES = {"K": 3, "k": 3, "M": 6, "mn": 6, "B": 9, "bn": 9, "万": 4, "萬": 4, "亿": 8, "億": 8}
_OF_RATIOS = {"%": -2, "％": -2, "bps": -4, "bp": -4, "x": 0}  # noqa: RUF001
"""Suffixes that a price, a size or a dividend cannot have. Like the multiples, each has its power of ten."""
_KINDS_WITH_RATIOS = ("series", "funding")
_BLANK = r"^\s*([-–—]*|\.\.?|(?i:null|none|nan|n/?a|n\.a\.)|#N/A( N/A)?|<NA>|ND)\s*$"  # noqa: RUF001
_TREASURY = re.compile(r"[/@]?(Z[TFNB]|TN|UB|Z3N|TU|FV|TY|US|WN)(=F|\d!?|[FGHJKMNQUVXZ]\d{1,4})?")
_THIRTY_SECONDS = r"^(?P<whole>\d{2,3})['’-](?P<count>[0-2]\d|3[01])(?P<part>[0-35-8+]?)$"  # noqa: RUF001
_PARTS_OF_32ND = {"": 0, "+": 4} | {digit: eighths for eighths, digit in enumerate("01235678")}
"""Eighths of a 32nd, by the first decimal of that fraction, which is what the CBOT displays."""

Columns = Mapping[str, pa.ChunkedArray]


def is_blank(column: pa.ChunkedArray) -> pa.ChunkedArray:
    """Return which cells stand for no value."""
    if not is_text(column.type):
        return pc.is_null(column, nan_is_null=True)
    return pc.match_substring_regex(column, _BLANK).fill_null(fill_value=True)


def unreadable(cells: pa.ChunkedArray, values: pa.ChunkedArray) -> Mask:
    """Return which cells are filled, but gave none of the `values`."""
    if values.null_count == cells.null_count:
        return np.zeros(len(cells), np.bool_)
    is_unread: Mask = pc.and_not(values.is_null(), is_blank(cells)).to_numpy()
    return is_unread


def numbers(columns: Columns, batch: ImportBatch) -> dict[str, pa.ChunkedArray]:
    """Convert a file's columns to floats; unreadable values become null. Raises ArchiveError if they are ambiguous.

    A percentage is a hundredth, as in a spreadsheet.
    """
    read = {name: floats(column) for name, column in columns.items()}
    texts = {name: strings(column) for name, column in columns.items() if is_text(column.type)}
    are_plain = all(read[name].null_count == column.null_count for name, column in texts.items())
    may_group = _may_group_by_points(texts, batch)
    if are_plain and not batch.settings.decimal and not may_group:
        return read

    # Each different cell is parsed once.
    cells = pc.unique(pa.chunked_array([chunk for each in texts.values() for chunk in each.chunks], pa.string()))
    cells = cells.drop_null()
    values = _values(cells, batch, may_group=may_group)
    return read | {name: values.take(pc.index_in(column, cells)) for name, column in texts.items()}


def _values(cells: pa.Array, batch: ImportBatch, *, may_group: bool) -> pa.ChunkedArray:
    """Return the value of each of a file's different cells."""
    suffixes = _MULTIPLES | (_OF_RATIOS if batch.kind in _KINDS_WITH_RATIOS else {})
    fractions = _thirty_seconds(cells, batch)
    bare = _bare(pc.if_else(fractions.is_valid(), None, cells))
    fits = {mark: _fits(bare, mark, suffixes) for mark in _GROUPING}
    mark = batch.settings.decimal or _decimal_mark(cells, bare, fits, may_group=may_group)
    if pc.any(pc.match_substring_regex(cells, "[.,'’]")).as_py():  # noqa: RUF001
        batch.used.add("decimal")

    text = pc.if_else(fits[mark], bare, None)
    for old, new in {_GROUPING[mark]: "", mark: ".", **{end: f"e{power}" for end, power in suffixes.items()}}.items():
        text = pc.replace_substring(text, old, new)
    plain = floats(pa.chunked_array([cells]))
    formatted = floats(pa.chunked_array([text]))
    if mark == ".":
        formatted = pc.coalesce(plain, formatted)
    if "decimal" in batch.used and (mark != "." or formatted.null_count < plain.null_count):
        batch.propose(decimal="" if batch.kind in TEXT_KINDS else mark)  # each of their counts is read alone
    if percentages := cells.filter(pc.and_(pc.ends_with(bare, "%"), fits[mark])):
        batch.note(f"percentages such as {printable(percentages[0].as_py())} are stored as fractions of 1")
    return pc.coalesce(fractions, formatted)


def _may_group_by_points(texts: Columns, batch: ImportBatch) -> bool:
    """Return whether a CSV file may come from a country in which 15.951 is a whole number.

    Three decimals alone do not suggest it, because programs write them. A semicolon as the separator does, as do dates
    such as 08.05.2023. Spreadsheets write tabs in every country, so beside those a date such as 08/05/2023 is enough.
    """
    if not batch.report.separator or batch.vendor.name:
        return False
    if any(re.search(r"\.(\d\d?|\d{4,})$", value) for column in texts.values() for value in sample(column)):
        return False
    dates = batch.time_cells.columns if batch.time_cells else ()
    if any(mostly(column, r"^\d{4}-\d\d-\d\d(T| [\d:.]+[+-])|^\d{10}") for column in dates):  # no spreadsheet's form
        return False
    mark = r"\. ?" if batch.report.separator == "," else r"(\. ?|[/-])"
    return batch.report.separator == ";" or any(mostly(column, rf"^\d\d?{mark}\d\d?{mark}\d\d") for column in dates)


def _bare(cells: pa.Array) -> pa.Array:
    """Remove currencies, and the spaces and Swiss apostrophes that group digits. Put the sign of a loss first."""
    text = pc.utf8_trim_whitespace(pc.replace_substring_regex(cells, r"[\x{a0}\x{202f}\x{2009}]", " "))
    text = pc.replace_substring_regex(text, _CURRENCY, "")
    text = pc.replace_substring_regex(text, r"^\s*\((.*)\)\s*(%?)$|^(.*\d)-$", r"-\1\2\3")  # accountants, and SAP
    text = pc.replace_substring_regex(pc.utf8_trim_whitespace(text), r"^[-−–] *", "-")  # noqa: RUF001 - web pages
    return pc.replace_substring_regex(text, r"[ '’](\d{3})| +(\D*)$", r"\1\2")  # noqa: RUF001


def _fits(bare: pa.Array, mark: str, suffixes: Mapping[str, int]) -> pa.Array:
    """Return which values are numbers with this decimal mark. India groups all but the last three digits in twos."""
    group = re.escape(_GROUPING[mark])
    point = re.escape(mark)
    whole = rf"\d+|[1-9]\d{{0,2}}({group}\d{{2,3}})*{group}\d{{3}}"
    number = rf"({whole})({point}\d*)?|{point}\d+"
    return pc.match_substring_regex(bare, rf"^[+-]?({number})({'|'.join(suffixes)}|[eE][+-]?\d+)?$")


def _decimal_mark(cells: pa.Array, bare: pa.Array, fits: Mapping[str, pa.Array], *, may_group: bool) -> str:
    """Return the decimal mark that a file's values show. Raises MissingOptionError if they leave it open."""
    points = pc.sum(pc.and_not(fits["."], fits[","])).as_py() or 0
    commas = pc.sum(pc.and_not(fits[","], fits["."])).as_py() or 0
    if not commas and pc.any(pc.match_substring_regex(cells, _WITH_DECIMAL_POINT)).as_py() and not may_group:
        return "."

    fit_both = bare.filter(pc.and_(fits["."], fits[","]))
    for mark, name, is_open in ((",", "comma", points == commas), (".", "point", may_group and not points + commas)):
        if is_open and len(unclear := fit_both.filter(pc.match_substring(fit_both, mark))):
            problem = f"the {name} in {printable(unclear[0].as_py())} may mark decimals or thousands"
            raise MissingOptionError(problem, "decimal", "the decimal mark, which is , or .")
    has_points = pc.any(pc.match_substring(bare.filter(fits["."]), ".")).as_py()
    is_stray = commas == 1 and has_points and not may_group  # one mistyped value decides nothing
    return "," if commas > points and not is_stray else "."


def _thirty_seconds(cells: pa.Array, batch: ImportBatch) -> pa.ChunkedArray:
    """Return the values of Treasuries' prices such as 110'160, which is 110 and 16/32; nulls for other cells.

    The Swiss group thousands alike. Raises MissingOptionError if neither the symbol nor the digits tell which it is.
    """
    values: list[float | None] = [None] * len(cells)
    names = (symbol_in(batch.report.source), *(re.split("[/@]", key)[0] for key in batch.clues))
    is_treasury = any(map(_TREASURY.fullmatch, names))
    mark = r"\d['’-]\d" if is_treasury else r"\d['’]\d"  # noqa: RUF001
    places = np.flatnonzero(pc.match_substring_regex(cells, mark).to_numpy(zero_copy_only=False)).tolist()
    found = {at: parts for at in places if (parts := re.match(_THIRTY_SECONDS, cells[at].as_py().strip()))}
    is_certain = is_treasury or any(parts["part"] in ("", "+") for parts in found.values())
    if found and not is_certain and len(found) == len(places) and not batch.settings.decimal:
        raise MissingOptionError(
            f"the apostrophe in {printable(cells[places[0]].as_py())} may mark 32nds or thousands; for 32nds, name the"
            " file after its contract, as in ZNH24.csv",
            "decimal",
            ". for thousands",
        )
    if found and is_certain:
        batch.note(f"prices such as {printable(cells[min(found)].as_py())} are read in 32nds")
        for at, parts in found.items():
            values[at] = int(parts["whole"]) + (int(parts["count"]) + _PARTS_OF_32ND[parts["part"]] / 8) / 32
    return pa.chunked_array([values], pa.float64())
