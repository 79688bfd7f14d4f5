"""Converts tweets and news of a plain table to a batch in archive columns.

Texts over the limits are truncated, and characters that events do not allow are removed; both are counted. The id is
the source's own; otherwise news get a hash of their address, and other texts a hash of author, time and text.
"""

import pyarrow as pa
import pyarrow.compute as pc

from quorum.connectors.external_data import printable
from quorum.connectors.text_cleaning import LIMITS, content_id, keyed_id, printable_part, text_hash
from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.column_mapping import Picked
from quorum.importers.files.column_types import booleans, integers, is_text, strings
from quorum.importers.files.numbers import numbers, unreadable
from quorum.importers.files.raw_tables import ROW
from quorum.importers.files.settings import check_key, missing_column
from quorum.importers.files.timestamps import event_times, row_times
from quorum.schemas.errors import ArchiveError

FirstKey = dict[str, str | None]
AUTHOR_AND_CONTENT = {"tweets": ("author", "text"), "news": ("source", "title")}


def text_batch(picked: Picked, batch: ImportBatch, first_key: FirstKey | None = None) -> ImportBatch:
    """Put imported news or posts into the batch. Raises ArchiveError if their subject or author is unknown.

    The times in `picked` must come from `with_publication_times`. `first_key` remembers, across the tables of one
    file, the first key of each id.
    """
    settings = batch.settings
    rows = len(picked[ROW])
    author, _ = AUTHOR_AND_CONTENT[batch.kind]
    batch.report.rows_read = rows + batch.report.rows_dropped - batch.report.copies
    batch.used.add("key")
    if not settings.key and "key" not in picked:
        raise missing_column("the file does not say what its texts are about", "key", "set --key, as in --key BTC, or")
    if not settings.source and author not in picked:
        problem = "the file has no author or publisher"
        raise ArchiveError(f"{problem}; set --source", code="missing_source", problem=problem)
    absent = pa.chunked_array([pa.nulls(rows)])
    columns = {"key": pa.repeat(check_key(settings.key, "--key"), rows) if settings.key else strings(picked["key"])}
    columns |= {name: strings(picked.get(name, absent)).fill_null("") for name in (author, "text", "url")}
    is_blank = pc.equal(pc.utf8_trim_whitespace(columns[author]), "")
    columns[author] = pc.if_else(is_blank, settings.source and check_key(settings.source, "--source"), columns[author])
    if pc.any(is_blank).as_py():
        batch.used.add("source")
    if batch.kind == "news":
        columns["title"] = strings(picked["title"])
    else:
        columns |= {name: _counts(picked.get(name, absent), name, batch) for name in ("followers", "retweets")}
        columns["is_retweet"] = pc.or_(
            booleans(picked.get("is_retweet", absent)), pc.starts_with(columns["text"], "RT @")
        )
    columns |= event_times(row_times(picked, batch), batch)
    columns = {name: _tidy(name, column, batch) for name, column in columns.items()}
    is_by_address = batch.kind == "news" and "id" not in picked
    own = _tidy("id", columns["url"] if is_by_address else strings(picked.get("id", absent)), batch).to_pylist()
    ids = _ids([text_hash(each) if each and is_by_address else each for each in own], columns, batch)
    first_key = {} if first_key is None else first_key
    keyed = [keyed_id(id_, key, first_key) for id_, key in zip(ids, columns["key"].to_pylist(), strict=True)]
    batch.table = pa.table(columns | {"id": pa.array(keyed, pa.string()), ROW: picked[ROW]})
    return batch


def _counts(cells: pa.ChunkedArray, name: str, batch: ImportBatch) -> pa.ChunkedArray:
    """Read counts such as `1,204` and `1.2K`. One that is missing or unreadable is 0."""
    if is_text(cells.type):  # a count has no decimals, so a mark before three digits groups them
        cells = pc.replace_substring_regex(cells, r"[.,](\d{3})\b", r"\1")
    values = numbers({name: cells}, batch)[name]
    if len(unread := cells.filter(unreadable(cells, values))):
        batch.note(f"{len(unread):,} values of {name}, such as {printable(str(unread[0]))!r}, are stored as 0")
    return pc.max_element_wise(integers(pc.round(values)), 0)


def _tidy(name: str, column: pa.ChunkedArray, batch: ImportBatch) -> pa.ChunkedArray:
    """Truncate long values and remove characters that events do not allow, and count both."""
    if column.type != pa.string():
        return column
    clean = pa.array([value and printable_part(name, value) for value in column.to_pylist()], pa.string())
    cut = pc.utf8_slice_codeunits(clean, 0, LIMITS[name])
    for before, after, what in (
        (column, clean, "control characters removed"),
        (clean, cut, f"truncated to {LIMITS[name]:,} characters"),
    ):
        if changed := pc.sum(pc.not_equal(before, after)).as_py():
            batch.note(f"{name}: {what} in {changed:,} rows")
    return cut


def _ids(known: list[str | None], columns: Picked, batch: ImportBatch) -> list[str]:
    """Return the known ids, and a hash of author, time and content for each row without one."""
    author, content = AUTHOR_AND_CONTENT[batch.kind]
    if hashed := sum(not each for each in known):
        batch.note(f"{hashed:,} rows without an id got a hash of {author}, time and text")
    hashable = (columns[name].to_pylist() for name in (author, "occurred_at", content))
    return [id_ or content_id(*row) for id_, *row in zip(known, *hashable, strict=True)]
