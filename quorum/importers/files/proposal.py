"""Proposes what kind of rows a table has, and which column has each field: by `--map`, by names, or else by values.

Every guess about market data's and series' columns is here. The import prints the result as options.
"""

import re
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.archive.layout import TEXT_KINDS, TOPIC_FOLDERS
from quorum.connectors.external_data import printable
from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.column_names import (
    CLOCK,
    CLOCKS,
    OHLC,
    REQUIRED,
    SYNONYMS,
    ZONE,
    affixed_prices,
    fields_among,
    plain,
)
from quorum.importers.files.column_types import floats, mostly, strings
from quorum.importers.files.date_columns import require_ex_date, with_publication
from quorum.importers.files.headerless import YEAR_OR_MONTH, named_by_values, time_column
from quorum.importers.files.near_kinds import no_kind_fits
from quorum.importers.files.raw_tables import ROW
from quorum.importers.files.settings import missing_column, wrong_mapping
from quorum.importers.files.time_zones import times_of_rows, zone_column
from quorum.importers.files.units import multiple_in
from quorum.importers.files.wide_tables import stacked, stacked_closes, symbol_columns
from quorum.importers.files.written_times import TIME_OF_DAY, has_dates
from quorum.importers.files.zone_names import name_in_header
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN
from quorum.schemas.errors import ArchiveError

_STAND_INS = ("adjusted", "bid", "ask")
_VOLUME_OF = re.compile(r"(?i)\W*volume[\W_]+(?!ma)[^\s_>)]")
_OF_MARKETS = ("bars", "quotes", "trades", "funding", "actions")
_VALUE_NAMES = {
    name
    for kind in _OF_MARKETS
    for field in (*OHLC, "adjusted_close", "volume", "price", "size", "bid", "ask")
    for name in SYNONYMS[kind].get(field, ())
}
MANY_COLUMNS = 50
_BEST_LEVELS = (
    ("bid_px_00", "ask_px_00", "bid_sz_00", "ask_sz_00"),
    ("bids[0].price", "asks[0].price", "bids[0].amount", "asks[0].amount"),
)
"""Columns of the best bid and ask in the order book snapshots of Databento and of Tardis."""


class ProposedColumns(NamedTuple):
    """A table with one row for each instrument and time, and its column for each field."""

    table: pa.Table
    named: dict[str, str]


def propose_columns(written: pa.Table, batch: ImportBatch) -> ProposedColumns:
    """Work out what a table holds, such as bars or trades, and where. Store that as the batch's kind and reading.

    Raises ArchiveError if no kind fits, and MissingOptionError if only the user can choose a column.
    """
    stated = batch.settings.mapping
    batch.used.add("mapping")
    for field, name in stated.items():
        if name not in written.column_names and (name or field == "ts"):
            raise wrong_mapping(field, f"the file has no such column; it has {_list(written)}", name)

    dated = _with_dates_renamed(written, stated)
    told = _told_by_layout(dated, stated)
    table = _in_rows(dated, _named("bars", dated, told), told, batch)
    named = _of_best_kind(table, told, batch)
    if unknown := stated.keys() - {*SYNONYMS[batch.kind], CLOCK, ZONE, "symbol"}:
        fields = ", ".join(SYNONYMS[batch.kind])
        raise wrong_mapping(min(unknown), f"{batch.kind} have no such column; they have {fields}")
    _refuse_order_book_changes(table, named, batch)

    _find_times(table, named, batch)
    if batch.kind == "actions":
        require_ex_date(table, named, batch)
    elif batch.kind == "series":
        named = with_publication(table, named, batch)

    # Beside the prices as traded, only the adjusted close tells anything.
    unused = {f"adjusted_{price}" for price in OHLC[:3] if price in named}
    if batch.kind == "series" and "value" not in named:  # each series is then called after its column
        unused.add("name")
    named = {field: name for field, name in named.items() if stated.get(field, field not in unused)}

    # A table that was turned into rows has other columns than those that `--map` can name.
    if not batch.is_reshaped:
        nameable = {field: name for field, name in named.items() if name in written.column_names}
        if batch.vendor.lot > 1:  # a volume that the user names is taken as it is
            nameable.pop("volume", "")
        batch.propose_mapping(nameable)
    return ProposedColumns(table, named)


def _told_by_layout(table: pa.Table, stated: dict[str, str]) -> dict[str, str]:
    """Return the columns that need no known name: the stated ones, those without a header, and a book's best level."""
    is_unnamed = all(name.isdigit() for name in table.column_names[:-1])
    guessed = named_by_values(table) if is_unnamed else {}
    told = {field: name for field, name in guessed.items() if name not in stated.values()} | stated
    for best in filter(set(table.column_names).issuperset, _BEST_LEVELS):
        told = dict(zip(("bid", "ask", "bid_size", "ask_size"), best, strict=True)) | told
    return told


def _of_best_kind(table: pa.Table, told: dict[str, str], batch: ImportBatch) -> dict[str, str]:
    """Set the batch's kind to the one that the table fits best, and return its columns. Raises ArchiveError."""
    wanted = batch.settings.kind
    kinds = [kind for kind in REQUIRED if wanted == TOPIC_FOLDERS[kind]] or list(_OF_MARKETS)
    if "bars" in kinds and (bars := _named("bars", table, told)).keys() >= set(OHLC):
        batch.report.kind = "bars"
        return bars

    columns_by_kind = {kind: _named(kind, table, told) for kind in kinds}
    if _are_closes(table, columns_by_kind, batch):
        batch.report.kind = "bars"
    elif complete := [kind for kind in kinds if _is_complete(kind, columns_by_kind[kind])]:
        batch.report.kind = max(complete, key=lambda kind: len(columns_by_kind[kind].keys() & REQUIRED[kind]))
    else:
        raise no_kind_fits(table, columns_by_kind, may_be_series=wanted == "auto")
    known = {*SYNONYMS[batch.kind], CLOCK, ZONE, "symbol"}
    return {field: name for field, name in columns_by_kind[batch.kind].items() if field in known}


def _with_dates_renamed(table: pa.Table, mapping: dict[str, str]) -> pa.Table:
    """Rename the columns of dates that are called like a price or a size. In yfinance's files, `Price` heads them."""
    for name in table.column_names:
        if plain(name) in _VALUE_NAMES and name not in mapping.values() and has_dates(table[name]):
            table = table.rename_columns({name: f"dates under {name}"})
    return table


def _refuse_order_book_changes(table: pa.Table, named: dict[str, str], batch: ImportBatch) -> None:
    """Raise ArchiveError if what looks like trades are changes of an order book. `--map` overrules a mere suspicion."""
    if batch.kind != "trades":
        return
    names = set(map(plain, table.column_names))
    has_updates = bool(names & {"update_id", "is_snapshot"})
    is_certain = has_updates and "side" in named and mostly(table[named["side"]], "(?i)^(bid|ask)$")
    is_suspected = has_updates or {"order_id", "action"} <= names
    if is_certain or (is_suspected and not batch.settings.mapping):
        raise ArchiveError("contains order book changes, which are not ticks; import trades, or the best bids and asks")


def volumes_with_unit(table: pa.Table) -> list[str]:
    """Return the columns of volumes that are named after a unit, as in `Volume BTC` and `Volume (USD)`."""
    return [name for name in table.column_names if _VOLUME_OF.match(name)]


def _named(kind: str, table: pa.Table, told: dict[str, str]) -> dict[str, str]:
    """Return the file's column for each of a kind's. A bar's volume may be named after its currency."""
    columns = {plain(name): name for name in reversed(table.column_names) if name not in (ROW, *told.values())}
    named = {field: name and columns[name] for field, name in fields_among(kind, tuple(columns))}
    volumes = [name for name in volumes_with_unit(table) if name not in told.values()]
    if kind == "bars" and volumes and named["volume"] in ("", *volumes):  # of two, the smaller if the price is above 1
        means = {name: pc.mean(floats(table[name])).as_py() or 0 for name in (*volumes[:2], named["close"]) if name}
        means = {name: mean * multiple_in(name) for name, mean in means.items()}
        named["volume"] = (min if means.get(named["close"], 1) >= 1 else max)(volumes[:2], key=means.__getitem__)
    return {field: name for field, name in (named | told).items() if name}


def _is_complete(kind: str, named: dict[str, str]) -> bool:
    if kind == "actions":
        return not named.keys().isdisjoint(("action", "dividend", "split"))
    others = (f"{each}_" for each in _STAND_INS if kind == "bars")
    if kind == "bars" and "adjusted_close" in named and named.keys() >= set(OHLC[:3]):
        return True
    return any(all(prefix + field in named for field in REQUIRED[kind]) for prefix in ("", *others))


def _in_rows(table: pa.Table, bars: dict[str, str], told: dict[str, str], batch: ImportBatch) -> pa.Table:
    """Return a table that has columns for each symbol with rows for each instead, and prices under plain names."""
    wanted = batch.settings.kind
    is_market = table.num_columns > MANY_COLUMNS  # among so many tickers, some are bound to be O, H, L and C
    if wanted not in ("auto", "bars") or (_is_complete("bars", bars) and not is_market):
        return table
    if not _is_complete("bars", bars) and (rows := stacked(table, has_close=_has_close(bars))) is not table:
        batch.is_reshaped = True
        return rows
    if (
        bars.keys().isdisjoint(OHLC)
        and not _is_complete("bars", bars)
        and (prices := affixed_prices(table.column_names))
    ):
        batch.propose_mapping({price: name for name, price in prices.items()})
        return table.rename_columns(prices)
    is_other = any(_is_complete(kind, _named(kind, table, told)) for kind in _OF_MARKETS)
    if (is_other and not is_market) or told.keys() - {"ts"} or not (time := told.get("ts") or time_column(table)):
        return table
    if "value" in table.column_names:  # a series of pandas, or a melted frame
        return table.rename_columns({"value": "close"}) if wanted == "bars" and not _has_close(bars) else table
    symbols = symbol_columns(table, time)
    return stacked_closes(table, time, symbols, _even_step(table[time], None, batch), batch) if symbols else table


def _has_close(bars: dict[str, str]) -> bool:
    return "close" in bars or "adjusted_close" in bars


def _are_closes(table: pa.Table, found: dict[str, dict[str, str]], batch: ImportBatch) -> bool:
    """Return whether the rows are bars with only a close. A `price` may also be that of a trade or a dividend."""
    bars = dict(found.get("bars", {}))
    others = {kind for kind, named in found.items() if _is_complete(kind, named)}
    if not _has_close(bars) or bars.keys() & OHLC[:3] or others - {"trades", "actions"}:
        return False
    if "close" in batch.settings.mapping or batch.settings.kind == "bars":
        return True
    if "side" in found["trades"] or "action" in found["actions"] or not (bars.get("ts") or time_column(table)):
        return False
    _find_times(table, bars, batch)
    step_ns = _even_step(table[bars["ts"]], table[bars[CLOCK]] if CLOCK in bars else None, batch) if "ts" in bars else 0
    if "actions" in others:
        return step_ns == NS_PER_DAY and "price" not in found["trades"]
    return "price" not in found["trades"] or step_ns >= (NS_PER_DAY if others else NS_PER_MIN)


def _even_step(column: pa.ChunkedArray, clock: pa.ChunkedArray | None, batch: ImportBatch) -> int:
    """Return the time between most rows in ns, or 0 if they are not evenly spaced. Months differ by a tenth."""
    written = times_of_rows({"ts": column} | ({} if clock is None else {CLOCK: clock}), "ts", batch.for_trial())
    steps = np.diff(np.unique(written.utc().drop_null().to_numpy()))
    usual = int(np.quantile(steps, 0.5, method="lower")) if len(steps) else 0
    return usual if usual and np.mean(np.abs(steps - usual) <= usual / 10) >= 1 / 2 else 0


def _find_times(table: pa.Table, named: dict[str, str], batch: ImportBatch) -> None:
    """Complete `named` with the column of the time, or with those of the date and the time of day."""
    told = batch.settings.mapping
    closed_at = named.pop("closed_at", "")
    clocks = (name for name in table.column_names if _names_clock(name) and mostly(table[name], TIME_OF_DAY))
    clock = named.get(CLOCK) or next((name for name in clocks if name != told.get("ts")), "")
    if clock and named.get("ts") == clock:  # MetaTrader and TradeStation have both `Date` and `Time`
        dates = _named(batch.kind if batch.kind in SYNONYMS else "bars", table.drop_columns(clock), {}).get("ts", "")
        are_periods = not dates and mostly(table[clock], YEAR_OR_MONTH) and not time_column(table)
        named["ts"], clock = (clock, "") if are_periods else (dates, clock)
    if not named.get("ts") and closed_at:  # some exchanges' candles have only `close_time`
        named["ts"] = closed_at
        batch.vendor = batch.vendor._replace(dates_close=True)
    if not named.get("ts") and batch.kind == "series" and "observed_at" in named:
        named["ts"] = time_column(table.drop_columns([named["observed_at"], ROW])) or named["observed_at"]
    if not named.get("ts") and "observed_at" not in named:
        named["ts"] = "" if batch.kind in TEXT_KINDS else time_column(table)
    if not named.get("ts") and ("ts" in named or batch.kind not in ("trades", "quotes")):
        raise missing_column(f"no time column among {_list(table)}", "ts")

    # A column `hour` that was derived from a whole time, as a feature for a model, must not be added to it.
    if clock and "ts" in named and CLOCK not in named:
        whole = r"\d{9}|[ T](0?[1-9]|[12]\d):|:([1-5]\d|0[1-9])"
        if not pc.any(pc.match_substring_regex(strings(table[named["ts"]]), whole)).as_py():
            named[CLOCK] = clock
    if ZONE not in named and (zone := zone_column(table)):
        named[ZONE] = zone


def _names_clock(name: str) -> bool:
    """Return whether a column is called like the time of day, perhaps with a zone, as in `Time ET`."""
    return plain(name) in CLOCKS or (plain(name).partition("_")[0] in CLOCKS and bool(name_in_header(name)))


def _list(table: pa.Table) -> str:
    return printable(", ".join(name for name in table.column_names if name != ROW)) or "(none)"
