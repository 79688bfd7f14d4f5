"""Tells a table of texts from one of prices, and finds its columns: by `--map`, by their names, or else by values."""

import re
from collections.abc import Iterable
from statistics import fmean
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.archive.layout import TEXT_KINDS
from quorum.connectors.external_data import printable
from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.column_names import CLOCK, CONTENT, SYNONYMS, ZONE, plain
from quorum.importers.files.column_types import is_text, mostly, sample, strings
from quorum.importers.files.raw_tables import ROW
from quorum.importers.files.settings import ImportSettings, MissingOptionError, missing_column, wrong_mapping
from quorum.importers.files.text_keys import are_symbols
from quorum.importers.files.text_layouts import is_prose
from quorum.importers.files.text_names import IN_SOURCE, OF_FORUMS, POSSIBLE_KEY
from quorum.importers.files.text_times import FINVIZ_CLOCK, TWEET_ADDRESS
from quorum.importers.files.time_zones import zone_column
from quorum.importers.files.written_times import TIME_OF_DAY, has_compact_dates, is_date, read_times
from quorum.schemas.base import NS_PER_DAY

Named = dict[str, str]
"""The file's column for each of ours."""
_NEWS = SYNONYMS["news"]
_TWEETS = SYNONYMS["tweets"]
_OF_MARKETS = frozenset(
    name
    for kind, fields in (
        ("bars", "high close"),
        ("quotes", "bid"),
        ("funding", "rate"),
        ("actions", "action dividend split"),
    )
    for field in fields.split()
    for name in SYNONYMS[kind][field]
)
_REMARKS = frozenset({"description", "comment", "message"})
"""Names of texts that a table of market data may have too."""
_PREFIXES = ("", "news", "article", "tweet", "post", "message", "comment", "submission", "content")
_OF_OTHERS = re.compile("(?i)user|author|account|profile|join|birth|quote|retweet|reply|parent|image|photo|thumb")
"""Names of columns that are not about the text itself."""
_OF_LABELS = re.compile(
    "(?i)name|keyword|tags|categor|topic|label|sentiment|reason|explan|vote|reaction|likes|comments|repl(y|ies)|rating"
)
"""Names of columns that describe a text, and may have been written with hindsight."""
_OF_PERIODS = re.compile("(?i)start|begin|from|since|week|month|quarter|period|fiscal")
_UNIX = r"^([1-9]\d{8,9}(\d{3}){0,3}(\.\d+)?|1(\.\d+)?e\+\d+)$"
_LONGEST_TIME = 70
MAX_WORDS_OF_FORM = 25
_REDDIT = r"^https?://([a-z]+\.)?(reddit\.com|redd\.it)/|^/r/\w+/"
_NAME = r"^(?!http|(?i:true|false|none|nan|image|photo|video|text)$)(?=.*[^\W\d])\w.{1,60}$"
SPARE_TEXT = "missing texts"
"""Column that stands in where `text` is blank, such as an article for its summary."""


def has_texts(table: pa.Table, settings: ImportSettings) -> bool:
    """Return whether a table is to be imported as news or posts."""
    if settings.kind != "auto":
        return settings.kind in TEXT_KINDS
    if settings.mapping.keys() & {"title", "text"}:
        return True
    names = {plain(name): name for name in table.column_names}
    if names.keys() & _OF_MARKETS or settings.instrument:
        return any(is_prose(sample(table[names[name]])) for name in (names.keys() & CONTENT) - _REMARKS)
    has_words = any(re.search(r"[^\W\d]{3}", str(cell)) for column in table.slice(0, 3).columns for cell in column)
    return bool(names.keys() & CONTENT or (has_words and _with_prose(table.flatten())))


def flattened(table: pa.Table) -> pa.Table:
    """Flatten a table of texts: nested fields become columns, and numbered headlines (`Top1`, `Top2`) become rows."""
    table = table.flatten().flatten().flatten()
    table = table.select(list({name: place for place, name in enumerate(table.column_names)}.values()))
    ranked = [name for name in table.column_names if re.fullmatch(r"(top|news|headline|title)_?\d+", plain(name))]
    if not ranked[1:] or "title" in table.column_names:
        return table
    return pa.concat_tables(table.drop_columns(ranked).append_column("title", strings(table[name])) for name in ranked)


def text_columns(table: pa.Table, batch: ImportBatch) -> Named:
    """Return which column of a flattened table holds each field of a news item or a post, such as `title`.

    Also sets the batch's kind to `news` or `tweets`. Raises ArchiveError if no column has texts or times.
    """
    told = batch.settings.mapping
    listed = printable(", ".join(name for name in table.column_names if name != ROW))
    batch.used.add("mapping")
    for field, name in told.items():
        if name not in table.column_names:
            raise wrong_mapping(field, f"the file has no such column; it has {listed}", name)
    free = table.drop_columns(list({ROW, *told.values()}))
    named = _content(free, told)
    if not named:
        raise missing_column(f"no column of texts among {listed}", "text")
    kind = batch.report.kind = _kind(free, named, batch)
    if unknown := told.keys() - {*SYNONYMS[kind], CLOCK, ZONE, "symbol"}:
        raise wrong_mapping(min(unknown), f"{kind} have no such column; they have {', '.join(SYNONYMS[kind])}")
    free = free.select([name for name in free.column_names if name not in named.values()])
    named = {"ts": _time(free)} | named | _details(free, kind)
    if kind == "news":
        named["source"] = _publisher(free, named, is_forum=is_from_reddit(table, batch))
        named[SPARE_TEXT] = _spare_text(free, table[named["text"]]) if "text" in named.keys() - told.keys() else ""
    named |= {"key" if field == "symbol" else field: name for field, name in told.items()}
    if named["ts"]:
        named = _rest_of_time(free, table[named["ts"]]) | named
    elif not (named["url"] and kind == "tweets" and mostly(table[named["url"]], TWEET_ADDRESS)):
        raise missing_column(f"no time column among {listed}", "ts")
    named |= _longest_prose(free, named)
    named = {field: name for field, name in named.items() if name}

    # A text that the user names has no stand-in.
    unnameable = (SPARE_TEXT, "text") if SPARE_TEXT in named else ()
    batch.propose_mapping({field: name for field, name in named.items() if field not in unnameable})
    batch.leave_out({name: table[name] for name in table.column_names if name not in (ROW, *named.values())})
    if _called(free, ["close"]):
        batch.note("the file's prices are left out; `quorum import bars` takes them")
    return named


def _called(table: pa.Table, names: Iterable[str]) -> list[str]:
    """Return the columns that have values and one of these names, perhaps after a word such as `news`, best first."""
    filled = (name for name in reversed(table.column_names) if table[name].null_count < len(table))
    columns = {plain(name).replace("_", ""): name for name in filled}
    wanted = (prefix + name.replace("_", "") for name in names for prefix in _PREFIXES)
    return list(dict.fromkeys(columns[name] for name in wanted if name in columns))


def _first(names: Iterable[str]) -> str:
    return next(iter(names), "")


def _with_prose(table: pa.Table) -> list[str]:
    names = (field.name for field in table.schema if is_text(field.type) and not _OF_OTHERS.search(field.name))
    return [name for name in names if is_prose(sample(table[name]))]


def _content(table: pa.Table, told: Named) -> Named:
    """Return the columns of the title and of the text, as far as there are any."""
    prose = _with_prose(table)
    found = Named()
    for field, wanted in (("title", _NEWS["title"]), ("text", (*_TWEETS["text"], *_NEWS["text"]))):
        names = [
            name for name in _called(table, _NEWS[field] if found.get("title") else wanted) if is_text(table[name].type)
        ]
        names = [name for name in names if name in prose or not prose or not mostly(table[name], r"^[\d.]+$|^http\S+$")]
        names.sort(key=lambda name: (name not in prose, 2 * table[name].null_count > len(table)))
        found[field] = told.get(field) or _first(names)
    if not found["title"]:
        found["title"] = _first(name for name in prose if re.fullmatch("(?i)[^.]*(title|headline)[^.]*", name))
    if not any(found.values()) and prose:
        shortest, *longer = sorted(prose, key=lambda name: fmean(map(len, sample(table[name]))))
        found = {"title": shortest, "text": longer[-1]} if longer else {"text": shortest}
    return {field: name for field, name in found.items() if name}


def _longest_prose(table: pa.Table, named: Named) -> Named:
    """Return the longest unused column of prose as the text if there is only a title."""
    unused = [name for name in _with_prose(table) if name not in named.values()]
    bodies = [
        name for name in unused if "text" not in named and not _OF_LABELS.search(name) and not _is_form(table[name])
    ]
    body = max(bodies, key=lambda name: fmean(map(len, sample(table[name]))), default="")
    return {"text": body} if body else {}


def _is_form(column: pa.ChunkedArray) -> bool:
    """Return whether a column repeats the same few words around numbers, as CryptoPanic's counts of votes do."""
    cells = sample(column)
    words = [word for cell in set(cells) for word in re.findall(r"[^\W\d]+", cell.lower())]
    return mostly(column, r"\d") and 2 * len(set(words)) <= len(words) and len(set(words)) <= MAX_WORDS_OF_FORM


def _kind(table: pa.Table, content: Named, batch: ImportBatch) -> str:
    if batch.settings.kind in TEXT_KINDS:
        return batch.settings.kind
    if "title" in content:
        return "news"
    names = " ".join([*table.column_names, *batch.settings.mapping, batch.report.source])
    if re.search("(?i)tweet|twit|user|follower|reddit", names):
        return "tweets"
    is_news = re.search("(?i)news|headline|article|summary|新闻", names) or _called(table, _NEWS["source"])
    has_articles = any(mostly(column, r"^https?://(?!(www\.)?(twitter|x|reddit)\.com)\S+$") for column in table.columns)
    return "news" if is_news or has_articles or "source" in batch.settings.mapping else "tweets"


def _details(table: pa.Table, kind: str) -> Named:
    """Return the columns besides time and content; "" for those that are absent."""
    flat = table.select([field.name for field in table.schema if not pa.types.is_nested(field.type)])
    fields = {field: names for field, names in SYNONYMS[kind].items() if field not in ("ts", "title", "text")}
    named = {field: _first(_called(flat, names)) for field, names in fields.items()}
    own = [name for name in flat.column_names if not _OF_OTHERS.search(name) and "." not in name]
    named["url"] = _link(flat, named["url"], own)
    keys = _called(table, fields["key"])
    hinted = (name for name in own if re.search("(?i)ticker|symbol", name))
    unnamed = (name for name in own if name.isdigit() and mostly(flat[name], "^[^a-z]*[A-Z]"))
    possible = (*keys, *_called(table, POSSIBLE_KEY.split()), *hinted, *unnamed)
    worded = (name for name in keys if not mostly(table[name], r"^(\d{1,3}|-?\d*\.\d+)$"))
    return named | {"key": _first(name for name in possible if are_symbols(table[name])) or _first(worded)}


def _link(table: pa.Table, known: str, others: list[str]) -> str:
    """Return the column of the texts' own addresses: the `known` one if it varies, or else the one that varies most."""
    links = (name for name in others if mostly(table[name], r"^https?://\S+$"))
    distinct = {name: len(set(sample(table[name]))) for name in (known, *links) if name}
    return known if distinct.get(known, 0) > 1 else max(distinct, key=distinct.__getitem__, default="")


def is_from_reddit(table: pa.Table, batch: ImportBatch) -> bool:
    """Return whether the rows are posts on Reddit, whose addresses are often those of the pages they link to."""
    if _called(table, OF_FORUMS.split()) or re.search("(?i)reddit|wallstreetbets", batch.report.source):
        return True
    columns = (column for column in table.columns if is_text(column.type))
    return any((pc.mean(pc.match_substring_regex(strings(each), _REDDIT)).as_py() or 0) > 1 / 4 for each in columns)


def _publisher(table: pa.Table, named: Named, *, is_forum: bool) -> str:
    """Return the column of those who published the news, or "". In a forum they are users, not the linked sites."""
    flat = table.select([field.name for field in table.schema if not pa.types.is_nested(field.type)])
    if is_forum:
        return _first(_called(flat, [*_TWEETS["author"], "subreddit", "source"]))
    hinted = (
        name
        for name in flat.column_names
        if name not in named.values()
        and re.search(f"({'|'.join(IN_SOURCE.split())})(s|_?name|名称|名稱|名|명|사|元)?$", plain(name))
        and not _OF_OTHERS.search(name)
        and mostly(flat[name], _NAME)
    )
    return named["source"] or _first(hinted) or ("" if named["url"] else _first(_called(flat, _TWEETS["author"])))


def _spare_text(table: pa.Table, text: pa.ChunkedArray) -> str:
    """Return the best column with prose in the rows whose text is blank, or ""."""
    others = table.select(_called(table, _NEWS["text"]))
    return _first(_with_prose(others.filter(are_blank(text)))) if others.num_columns else ""


def are_blank(column: pa.ChunkedArray) -> pa.ChunkedArray:
    """Return which cells are null or only whitespace."""
    return pc.equal(pc.utf8_trim_whitespace(strings(column).fill_null("")), "")


class _SampledTimes(NamedTuple):
    """What a sample of a column of times shows."""

    days: list[int]
    """Since 1970."""
    has_clock: bool
    has_zone: bool

    @property
    def precision(self) -> tuple[bool, bool]:
        """A key that sorts the more precise column last."""
        return self.has_clock, self.has_zone


def _is_unix(column: pa.ChunkedArray) -> bool:
    return mostly(column, _UNIX) and not has_compact_dates(column)


def _sampled_times(column: pa.ChunkedArray) -> _SampledTimes | None:
    """Return what the first and the last cells of a column show, or None if it is not one of times."""
    if pa.types.is_nested(column.type):
        return None
    cells = [" ".join(cell.split()) for cell in sample(column)]
    if not (_is_unix(column) or has_compact_dates(column)):
        undated = [cell for cell in cells if re.match(FINVIZ_CLOCK, cell)]
        dated = [cell for cell in cells if len(cell) < _LONGEST_TIME and "://" not in cell and is_date(cell)]
        if not dated or 2 * (len(dated) + len(undated)) <= len(cells):
            return None
        cells = dated

    sampled = pa.chunked_array([cells], pa.string())
    try:
        written, zone_names, _ = read_times(sampled)
    except MissingOptionError:  # the whole column may still show its order
        written, zone_names, _ = read_times(sampled, order="mdy")
    has_clock = written.is_read & (written.local % NS_PER_DAY > 0)
    has_zone = written.has_zone if zone_names is None else np.array(zone_names.to_pylist()) != ""
    days = (written.local[written.is_read] // NS_PER_DAY).tolist()
    return _SampledTimes(days, bool(has_clock.any()), bool((has_clock & has_zone).any())) if days else None


def _time(table: pa.Table) -> str:
    """Return the column that best tells when a text was published, or "".

    That is the first with a known name, unless another says the same more precisely. Without one it is the latest.
    """
    published = (name for name in table.column_names if re.search("(?i)^[^.]*publi(sh|c)(?!er)", name))
    known = _called(table, ["ts"]) or [*published, *_called(table, _NEWS["ts"])]
    read: dict[str, _SampledTimes] = {
        name: found
        for name in (*known, *table.column_names)
        if not (_OF_OTHERS.search(name) or _OF_PERIODS.search(name))
        and (name in known or not _is_unix(table[name]) or re.search(r"(?i)time|date|^\d+$", name))
        and (found := _sampled_times(table[name]))
    }
    readable = [name for name in known if name in read]
    if not readable:
        named = [name for name in _called(table, _NEWS["ts"]) if not pa.types.is_nested(table[name].type)]
        unusual = _first(
            name for name in named if mostly(table[name], r"\d{4}.|.\d{4}|\d\D\d+\D\d") and not _has_clocks(table[name])
        )
        latest = max(read, key=lambda name: (read[name].days[0], read[name].precision), default="")
        return unusual or latest or _first(named)
    first = max(readable, key=lambda name: len(set(read[name].days)) > 1)  # not the day of the download
    same = (
        name
        for name in read
        if all(abs(read[name].days[end] - read[first].days[end]) <= 1 for end in (0, -1))
        and (name in known or not read[first].has_clock)
    )
    return max(same, key=lambda name: read[name].precision)


def _rest_of_time(table: pa.Table, column: pa.ChunkedArray) -> Named:
    """Return the columns with the time of day and the zone, where the column of the date lacks them."""
    sampled = _sampled_times(column)
    if _is_unix(column) or (sampled and sampled.has_zone):
        return {}
    names = (name for name in table.column_names if not re.search("(?i)durat|length|read|scrap|crawl|fetch", name))
    clock = "" if sampled and sampled.has_clock else _first(name for name in names if _has_clocks(table[name]))
    return {CLOCK: clock, ZONE: zone_column(table)}


def _has_clocks(column: pa.ChunkedArray) -> bool:
    return mostly(column, TIME_OF_DAY) and mostly(column, ":")
