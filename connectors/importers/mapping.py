"""Maps the columns of an external file to the archive's: by `--map`, or else by commonly used names."""

from __future__ import annotations

import re

import pyarrow as pa
import pyarrow.compute as pc

from quorum.connectors.archive.folders import TEXT_KINDS
from quorum.connectors.importers.batch import Batch, set_column
from quorum.connectors.importers.raw import ROW
from quorum.connectors.importers.report import printable
from quorum.connectors.importers.settings import Settings
from quorum.connectors.importers.values import strings
from quorum.schemas.errors import ArchiveError

_TIME = ("ts", "timestamp", "time", "date", "datetime", "open_time", "event_time", "event_ns", "t")
_RECEIVED = ("observed_at", "recv_ns", "recv_time", "received_at", "local_timestamp")
_BETWEEN_SYMBOLS = re.compile("[,;|]")
_KEY = ("key", "instrument", "symbol", "ticker")
_SYMBOL = tuple(
    """
    symbol ticker instrument key pair contract sym code ts_code instrument_id tic isin permno secid security stock asset
    coin name
    """.split()
)
_TIME_OF_DAY = r"^\s*(\d{1,2}:\d\d(:\d\d([.,]\d+)?)?( ?[AaPp][Mm])?|\d{1,6})\s*$"
CLOCK = "time_of_day"
"""Column that completes a `ts` which has only the date."""
MAX_NAMED = 8

ALIASES: dict[str, dict[str, tuple[str, ...]]] = {
    "bars": {
        "ts": ("timeopen", *_TIME),
        "observed_at": _RECEIVED,
        "open": ("open", "o", "open_price"),
        "high": ("high", "h", "high_price"),
        "low": ("low", "l", "low_price"),
        "close": ("close", "c", "close_price", "close/last"),
        "volume": ("volume", "v", "tickvol", "tick_volume", "vol"),
        "adjusted_close": ("adj_close", "adjclose", "adjusted_close", "adj._close", "adj.close", "adjusted"),
        "dividend": ("dividends", "dividend", "dividend_amount", "divcash", "ex_dividend"),
        "capital_gain": ("capital_gains",),
        "split": ("stock_splits", "splits", "split", "split_coefficient", "splitfactor", "split_ratio"),
    },
    "trades": {
        "ts": ("trade_ns", "trade_time", *_TIME),
        "observed_at": _RECEIVED,
        "number": ("number", "trade_id", "tradeid", "id", "agg_trade_id"),
        "price": ("price", "px", "p"),
        "size": ("size", "qty", "quantity", "amount", "volume", "q"),
        "side": ("side", "aggressor", "taker_side"),
        "is_buyer_maker": ("is_buyer_maker", "isbuyermaker", "buyer_maker"),
    },
    "quotes": {
        "ts": ("transaction_time", *_TIME),
        "observed_at": _RECEIVED,
        "number": ("number", "update_id", "id"),
        "bid": ("bid", "bid_price", "bid_px", "best_bid_price"),
        "ask": ("ask", "ask_price", "ask_px", "best_ask_price"),
        "bid_size": ("bid_size", "bid_sz", "bid_qty", "bid_volume", "bid_amount", "best_bid_qty"),
        "ask_size": ("ask_size", "ask_sz", "ask_qty", "ask_volume", "ask_amount", "best_ask_qty"),
    },
    "funding": {
        "ts": ("funding_time", "fundingtime", "calc_time", *_TIME),
        "observed_at": _RECEIVED,
        "rate": ("rate", "funding_rate", "fundingrate", "last_funding_rate"),
    },
    "tweets": {
        "ts": ("ts", "created_at", *_TIME[1:]),
        "observed_at": _RECEIVED,
        "key": _KEY,
        "id": ("id", "tweet_id", "id_str"),
        "author": ("author", "user", "username", "screen_name", "user_id"),
        "text": ("text", "full_text", "tweet", "content", "body"),
        "followers": ("followers", "followers_count"),
        "retweets": ("retweets", "retweet_count"),
        "is_retweet": ("is_retweet", "retweeted"),
        "url": ("url", "link"),
    },
    "news": {
        "ts": ("ts", "published_at", "published", *_TIME[1:]),
        "observed_at": _RECEIVED,
        "key": _KEY,
        "id": ("id",),
        "source": ("source", "publisher", "site"),
        "title": ("title", "headline"),
        "text": ("text", "summary", "description", "body", "content"),
        "url": ("url", "link"),
    },
}
"""Known names of each column by kind, most likely first. `ts` is the time of the event."""
REQUIRED = {
    "bars": ("ts", "open", "high", "low", "close"),
    "trades": ("price", "size"),
    "quotes": ("bid", "ask", "bid_size", "ask_size"),
    "funding": ("ts", "rate"),
    "tweets": ("ts", "text"),
    "news": ("ts", "title"),
}
Picked = dict[str, pa.ChunkedArray]
"""Columns of a source under the names of `ALIASES`, and `ROW`. Their values are still those of the source."""


def _kind_of(names: list[str], kind: str, mapping: dict[str, str]) -> str:
    """Return the kind of row, resolving ticks to trades or quotes. Raises ArchiveError if they are neither."""
    if kind != "ticks":
        return kind
    known = {_plain(name) for name in names}
    is_quotes = {"bid", "ask"} <= set(mapping) or (
        bool(known & set(ALIASES["quotes"]["bid"])) and bool(known & set(ALIASES["quotes"]["ask"]))
    )
    if not is_quotes and "update_id" in known and not {"number", "price"} & set(mapping):
        raise ArchiveError("contains order book changes (update_id and one price per row), which are not ticks")
    return "quotes" if is_quotes else "trades"


def pick(table: pa.Table, batch: Batch) -> Picked:
    """Return a file's columns under our names, and set the batch's kind. Raises ArchiveError if one is missing."""
    mapping = batch.settings.mapping
    kind = batch.report.kind = _kind_of(table.column_names, batch.settings.kind, mapping)
    batch.used.add("mapping")
    aliases = ALIASES[kind] | {CLOCK: (), "symbol": ()}
    columns = {_plain(name): name for name in reversed(table.column_names)}
    for field, name in mapping.items():
        if field not in aliases:
            raise ArchiveError(f"--map {field}={name}: {kind} have no such column; they have {', '.join(aliases)}")
        if name not in table.column_names:
            raise ArchiveError(f"--map {field}={name}: the file has no such column; it has {_list(table)}")
    picked = dict(mapping)
    for field, names in aliases.items():
        found = [columns[name] for name in names if name in columns]
        if field not in picked and found:
            picked[field] = found[0]
    picked |= _date_and_time(table, picked, columns)
    if missing := [field for field in REQUIRED[kind] if field not in picked]:
        raise ArchiveError(
            f"{kind} need {', '.join(missing)}, but the columns are {_list(table)}; name each as in"
            f" --map {missing[0]}=COLUMN{'' if picked else ', or all with --columns if the first line is no header'}"
        )
    if "ts" not in picked and "observed_at" not in picked:
        raise ArchiveError(f"no time column among {_list(table)}; name it with --map ts=COLUMN")
    if renamed := [f"{field} from {name}" for field, name in picked.items() if _plain(name) != field]:
        batch.note(f"columns: {printable(', '.join(renamed))} (--map)")
    return {ROW: table[ROW]} | {field: table[name] for field, name in picked.items()}


def _date_and_time(table: pa.Table, picked: dict[str, str], columns: dict[str, str]) -> dict[str, str]:
    """Return the columns of the date and of the time of day, if the file has them apart."""
    clock, date = picked.get(CLOCK) or columns.get("time"), picked.get("ts")
    if date == clock:
        date = columns.get("date")
    if not (clock and date) or date == clock or (CLOCK not in picked and not _matches(table[clock], _TIME_OF_DAY)):
        return {}
    is_whole = CLOCK not in picked and _matches(table[date], r"\d{9}|[ T](0?[1-9]|[12]\d):|:([1-5]\d|0[1-9])", share=0)
    return {} if is_whole else {"ts": date, CLOCK: clock}


def _matches(column: pa.ChunkedArray, pattern: str, share: float = 0.5) -> bool:
    """Return whether more than a share of a column's values contain a pattern."""
    if pa.types.is_nested(column.type):
        return False
    return (pc.mean(pc.match_substring_regex(strings(column), pattern)).as_py() or 0) > share


def one_row_per_key(table: pa.Table, batch: Batch) -> pa.Table:
    """Repeat each text for every symbol that its row lists, as an array or as in `AAPL,MSFT` and `['AAPL', 'MSFT']`."""
    name = _symbol_column(table, batch.settings)
    if batch.kind not in TEXT_KINDS or name not in table.column_names:
        return table
    column = table[name]
    if pa.types.is_nested(getattr(column.type, "value_type", column.type)):  # records, which name no symbol
        return table
    listed = [_listed_symbols(value) for value in column.to_pylist()]
    if shared := sum(len(symbols) > 1 for symbols in listed):
        batch.note(f"{shared:,} rows list several symbols, and count once for each")
    repeated = table.take(pa.array([row for row, symbols in enumerate(listed) for _ in symbols], pa.int64()))
    return set_column(repeated, name, pa.array([each for symbols in listed for each in symbols], pa.string()))


def _listed_symbols(value: object) -> list[str | None]:
    """Return the distinct symbols of a cell, or [None] if it has none."""
    parts = _BETWEEN_SYMBOLS.split("" if value is None else str(value))
    return list(dict.fromkeys(filter(None, (part.strip(" []'\"") for part in parts)))) or [None]


def _symbol_column(table: pa.Table, settings: Settings) -> str:
    """Return the name of the column that says which instrument a row is about, or "" if there is none."""
    columns = {_plain(name): name for name in table.column_names}
    known = (columns[each] for each in (_KEY if settings.kind in TEXT_KINDS else _SYMBOL) if each in columns)
    return settings.mapping.get("symbol") or settings.mapping.get("key") or next(known, "")


def of_symbol(table: pa.Table, batch: Batch) -> pa.Table:
    """Return the rows of the wanted symbols. Raises ArchiveError if they would mix."""
    settings, name = batch.settings, _symbol_column(table, batch.settings)
    if name not in table.column_names or pa.types.is_nested(table[name].type):
        return table
    batch.used.add("symbol")
    symbols = pc.utf8_trim_whitespace(strings(table[name]))
    found = sorted(filter(None, pc.unique(symbols).to_pylist()))
    listed = printable(", ".join(found[:MAX_NAMED])) + (" and others" if len(found) > MAX_NAMED else "")
    wanted = [settings.symbol] if settings.symbol in found else settings.symbol.split(",")
    if settings.symbol == "*" or (settings.kind in TEXT_KINDS and not settings.key and not settings.symbol):
        return table
    if settings.symbol:
        if absent := [each for each in wanted if each not in found]:
            raise ArchiveError(f"has no row of --symbol {absent[0]}; its column {printable(name)} has {listed}")
        kept = table.filter(pc.is_in(symbols, value_set=pa.array(wanted)))
        batch.note(f"{table.num_rows - kept.num_rows:,} rows of other symbols were left out (--symbol)")
        return kept
    if len(found) > 1:
        raise ArchiveError(
            f"its column {printable(name)} has {len(found):,} symbols ({listed}); choose one with --symbol, or use"
            " --symbol '*' if they all mean the same"
        )
    if found:
        batch.report.symbol = listed
        batch.note(f"the file's own symbol is {listed}")
    return table


def _list(table: pa.Table) -> str:
    return printable(", ".join(name for name in table.column_names if name != ROW)) or "(none)"


def _plain(name: str) -> str:
    name = "adjusted" if name.endswith(".Adjusted") else name  # R's quantmod puts the symbol first
    return name.strip().strip("<>.").lower().replace(" ", "_").replace("-", "_")
