"""Reads a whole file of news or posts as people have collected it, and fills in what its rows lack."""

import html
import re
from codecs import decode

import pyarrow as pa
import pyarrow.compute as pc
from msgspec.structs import replace

from quorum.archive.import_report import NO_TEXT
from quorum.connectors.external_data import printable
from quorum.connectors.html_text import plain_text
from quorum.connectors.text_cleaning import LIMITS, address_id
from quorum.importers.files.batch import ImportBatch, set_column
from quorum.importers.files.column_mapping import Picked
from quorum.importers.files.column_types import mostly, strings
from quorum.importers.files.raw_tables import ROW
from quorum.importers.files.symbols import of_symbol
from quorum.importers.files.text_columns import SPARE_TEXT, Named, are_blank, flattened, is_from_reddit, text_columns
from quorum.importers.files.text_keys import key_of, with_keys
from quorum.importers.files.text_times import TWEET_ADDRESS, with_publication_times
from quorum.importers.files.texts import AUTHOR_AND_CONTENT, FirstKey, text_batch

UNKNOWN_SOURCE = "unknown"
MAX_UNTITLED = 0.01
"""Share of news without a title that count as faulty. More are ordinary, as in a wire of short messages."""
MIN_NUMBERED_ROWS = 10
"""Number of rows from which short ids are taken as row numbers, which another file would repeat."""
_NAME_IN_OBJECT = r"""^\{.*?['"](?:username|screen_name|name|title|displayName)['"]: *(?:'([^']*)'|"([^"]*)").*"""
_MARKUP = r"(<|&lt;)(/(p|a|b|em|div|span|strong|li)|br ?/?)(>|&gt;)"
_NO_TEXTS = ("", "[]", "[deleted]", "[removed]", "null", "Null", "NULL", "None", "nan", "NaN", "N/A")
_PLACE = "#place"
"""Column with each text's index in the table. `ROW` cannot serve, since a row of the file may have several texts."""
_SITE = r"^https?://(?:www\.)?(?P<author>[^/?#@]+)(?:[/?#]|$)"


def read_texts(table: pa.Table, batch: ImportBatch, first_key: FirstKey | None = None) -> ImportBatch:
    """Fill the batch with the texts of a table. `first_key` is as for `text_batch`. Raises ArchiveError."""
    batch.settings = replace(batch.settings, symbol=",".join(map(key_of, batch.settings.symbol.split(","))))
    table = flattened(table)
    named = text_columns(table, batch)
    if spare := named.pop(SPARE_TEXT, ""):
        text = strings(table[named["text"]])
        table = set_column(table, named["text"], pc.if_else(are_blank(text), strings(table[spare]), text))
    table = _without_blanks(table, named, batch)
    picked = _with_content({ROW: table[ROW]} | {field: table[name] for field, name in named.items()}, batch.kind)
    batch.headers = named
    picked = with_publication_times(picked, batch)
    authors = _authors(picked, batch, "reddit.com" if is_from_reddit(table, batch) else "")
    picked |= {"id": _ids(picked, batch), AUTHOR_AND_CONTENT[batch.kind][0]: authors}
    picked[_PLACE] = pa.chunked_array([range(len(table))], pa.int64())
    picked = of_symbol(with_keys(picked, batch), batch)
    batch.report.copies = len(picked[_PLACE]) - len(pc.unique(picked[_PLACE]))
    return text_batch(_without_undated(picked, table, named.get("ts") or named["url"], batch), batch, first_key)


def _without_undated(picked: Picked, table: pa.Table, name: str, batch: ImportBatch) -> Picked:
    """Drop and count texts without a time, quoting the file's column `name`."""
    undated = table.select([ROW, name]).take(picked[_PLACE].filter(picked["ts"].is_null()))
    for row, cell in zip(undated[ROW].to_pylist(), undated[name].to_pylist(), strict=True):
        reason, shown = ("cannot be read", f": {cell!r}") if cell else ("is empty", "")
        batch.report.drop(f"the time in {printable(name)} {reason}", 1, batch.report.place_of(row) + shown)
    return {field: column.filter(picked["ts"].is_valid()) for field, column in picked.items()}


def _without_blanks(table: pa.Table, named: Named, batch: ImportBatch) -> pa.Table:
    """Drop and count rows without any text, and repetitions of the header."""
    is_blank = pa.scalar(value=True)
    for name in (named[field] for field in ("title", "text") if field in named):
        cells = pc.utf8_trim_whitespace(strings(table[name]).fill_null(""))
        is_blank = pc.and_(is_blank, pc.is_in(cells, pa.array([*_NO_TEXTS, name])))
    rows = table[ROW].filter(is_blank)
    if len(rows):
        batch.report.drop(NO_TEXT, len(rows), batch.report.place_of(rows[0].as_py()))
    return table.filter(pc.invert(is_blank))


def _with_content(picked: Picked, kind: str) -> Picked:
    """Return the columns with a title for news, and without one for posts."""
    content = {field: _unquoted(strings(picked[field]).fill_null("")) for field in ("title", "text") if field in picked}
    if kind == "tweets" and "title" in content:
        content = {"text": pc.utf8_trim_whitespace(pc.binary_join_element_wise(*content.values(), "\n"))}
    elif kind == "news":
        content = {field: _without_markup(column) for field, column in content.items()}
        title = content.get("title")
        text = content.get("text")
        if title is None or (text is not None and (pc.mean(pc.equal(title, "")).as_py() or 0) > MAX_UNTITLED):
            start, rest = (pc.utf8_slice_codeunits(text, *span) for span in ((0, LIMITS["title"]), (LIMITS["title"],)))
            is_untitled = True if title is None else pc.equal(title, "")
            content = {"title": pc.if_else(is_untitled, start, title), "text": pc.if_else(is_untitled, rest, text)}
    return {field: column for field, column in picked.items() if field != "title"} | content


def _without_markup(column: pa.ChunkedArray) -> pa.ChunkedArray:
    """Return texts in which HTML, escaped or not, is reduced to its words, as feeds do."""
    is_html = pc.match_substring_regex(column, _MARKUP)
    if not pc.any(is_html).as_py():
        return column
    texts = [
        plain_text(text if "<" in text else html.unescape(text)) if has_tags else text
        for text, has_tags in zip(column.to_pylist(), is_html.to_pylist(), strict=True)
    ]
    return pa.chunked_array([texts], pa.string())


def _unquoted(column: pa.ChunkedArray) -> pa.ChunkedArray:
    """Return texts without the `b'...'` in which Python prints bytes."""
    if not pc.any(pc.match_substring_regex(column, "^b['\"]")).as_py():
        return column

    def unquoted(text: str) -> str:
        if not (found := re.fullmatch(rb"""(?s)b(['"])(.*)\1""", text.encode())):
            return text
        escaped = rb"""\\(x[\da-f]{2}|[nrt'"\\])"""
        data = re.sub(escaped, lambda each: decode(each[0], "unicode_escape").encode("latin-1"), found[2])
        return data.decode(errors="replace")

    return pa.chunked_array([[*map(unquoted, column.to_pylist())]], pa.string())


def _ids(picked: Picked, batch: ImportBatch) -> pa.ChunkedArray:
    """Return the ids that tell texts apart, with nulls for row numbers, rounded ids and those of another text."""
    contents = picked[AUTHOR_AND_CONTENT[batch.kind][1]].to_pylist()
    useless = r"^\d\.\d+[eE]\+\d+$" + (r"|^\d{1,6}$" if len(contents) >= MIN_NUMBERED_ROWS else "")
    if "id" in picked and not mostly(picked["id"], useless):
        ids = strings(picked["id"]).to_pylist()
    elif batch.kind == "news" and "url" in picked:
        ids = [url and address_id(url) for url in strings(picked["url"]).to_pylist()]
    else:
        ids = [None] * len(contents)
    first: dict[str | None, str] = {}
    own = [id_ if first.setdefault(id_, text) == text else None for id_, text in zip(ids, contents, strict=True)]
    return pa.chunked_array([own], pa.string())


def _authors(picked: Picked, batch: ImportBatch, forum: str) -> pa.ChunkedArray:
    """Return each row's author or publisher. Without one and without `--source`, it is the forum or the address."""
    field = AUTHOR_AND_CONTENT[batch.kind][0]
    absent = pa.chunked_array([pa.nulls(len(picked[ROW]))])
    authors = pc.replace_substring_regex(strings(picked.get(field, absent)).fill_null(""), _NAME_IN_OBJECT, r"\1\2")
    is_blank = are_blank(authors)
    if batch.settings.source or not (blank := pc.sum(is_blank).as_py()):
        return authors
    if forum:
        batch.note(f"{blank:,} posts name no author, so it is stored as {forum} (--source)")
        return pc.if_else(is_blank, forum, authors)
    found = pc.extract_regex(strings(picked.get("url", absent)), _SITE if batch.kind == "news" else TWEET_ADDRESS)
    default = f"the one in their address, or else {UNKNOWN_SOURCE}" if found.null_count < len(found) else UNKNOWN_SOURCE
    batch.note(f"{blank:,} texts name no {field}, so it is stored as {default} (--source)")
    return pc.if_else(is_blank, pc.struct_field(found, "author").fill_null(UNKNOWN_SOURCE), authors)
