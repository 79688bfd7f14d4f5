"""Finds out which instrument each row is about: from a column, or else from the file's name."""

import re

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.archive.layout import MARKET_KINDS, TEXT_KINDS
from quorum.connectors.external_data import printable
from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.column_mapping import Picked
from quorum.importers.files.column_types import strings
from quorum.importers.files.currency_columns import require_pair
from quorum.importers.files.file_names import symbol_in
from quorum.importers.files.settings import check_instrument
from quorum.importers.instruments.names import listing
from quorum.schemas.base import base_of
from quorum.schemas.currencies import NATIONAL, currency_of, is_coin
from quorum.schemas.errors import ArchiveError

MAX_NAMED = 8
SYMBOL = "{symbol}"


def of_symbol(picked: Picked, batch: ImportBatch) -> Picked:
    """Keep only the rows of the symbols to import.

    Raises ArchiveError if several symbols would merge into one instrument.
    """
    settings = batch.settings
    is_text = batch.kind in TEXT_KINDS
    name = "key" if is_text and "symbol" not in picked else "symbol"
    if name not in picked or pa.types.is_nested(picked[name].type):
        return {field: column for field, column in picked.items() if field != name}
    batch.used.add("symbol")
    picked = picked | {name: pc.utf8_ltrim(pc.utf8_trim_whitespace(strings(picked[name])), "'")}  # Excel's mark
    found = sorted(filter(None, pc.unique(picked[name]).to_pylist()))
    listed = printable(", ".join(found[:MAX_NAMED])) + (" and others" if len(found) > MAX_NAMED else "")
    wanted = [settings.symbol] if settings.symbol in found else settings.symbol.split(",")
    if settings.symbol not in ("", "*"):
        if absent := [each for each in wanted if each not in found]:
            raise ArchiveError(f"has no row of --symbol {absent[0]}; it has {listed}")
        kept = pa.table(picked).filter(pc.is_in(picked[name], value_set=pa.array(wanted)))
        batch.note(f"{len(picked[name]) - len(kept):,} rows of other symbols were left out (--symbol)")
        return dict(zip(picked, kept.columns, strict=True))
    if settings.symbol or not (settings.key if is_text else SYMBOL not in (settings.instrument or SYMBOL)):
        return picked
    if len(found) > 1:
        each = "leave out --key" if is_text else f"write {SYMBOL} in --instrument"
        raise ArchiveError(
            f"has {len(found):,} symbols ({listed}); {each}, choose one with --symbol, or use --symbol '*' if they all"
            " mean the same"
        )
    if found:
        batch.report.symbol = listed
        batch.note(f"the file's own symbol is {listed}")
    return picked


def instruments(picked: Picked, batch: ImportBatch, rows: int) -> tuple[pa.DictionaryArray, bool]:
    """Return each row's instrument, and whether their symbols are pairs of currencies or coins. Raises ArchiveError."""
    pattern = batch.settings.instrument or f"{SYMBOL}@file"
    own = symbol_in(batch.report.source)
    batch.used.add("instrument")
    batch.has_symbols = "symbol" in picked
    column = picked["symbol"].combine_chunks() if "symbol" in picked else pa.array([own], pa.string())
    if column.null_count and column.null_count < rows and SYMBOL in pattern:
        raise ArchiveError(f"{column.null_count:,} rows have no symbol; choose the others with --symbol")
    symbols = (column.fill_null(own) if column.null_count else column).dictionary_encode()
    names = symbols.dictionary.to_pylist()
    if batch.kind in MARKET_KINDS and picked.keys().isdisjoint(("volume", "size")):  # a stock would have one
        require_pair(names, batch)
    keys = [check_instrument(_id_of(name, batch.settings.instrument)) for name in names]
    is_pair = any(currency_of(name) and not listing(name)[1] for name in names) or any(
        is_coin(key) or base_of(key) in NATIONAL for key in keys
    )
    if "symbol" not in picked:
        return pa.DictionaryArray.from_arrays(np.zeros(rows, np.int32), pa.array(keys, pa.string())), is_pair
    return pa.array(keys, pa.string()).dictionary_encode().take(symbols.indices), is_pair


def _id_of(symbol: str, pattern: str) -> str:
    """Return a symbol's id. One that is an id already keeps its venue, unless the `pattern` names another."""
    venue = "file"
    if as_id := re.fullmatch(r"([^@\s]+)@([a-z][a-z0-9_-]*)", symbol):
        symbol, venue = as_id.groups()
    pattern = pattern or f"{SYMBOL}@{venue}"
    if "/" in symbol and currency_of(symbol):  # a pair such as BTC/USD has its quote currency already
        pattern = re.sub(rf"{re.escape(SYMBOL)}/\w+", SYMBOL, pattern)
    return pattern.replace(SYMBOL, _written(symbol, split="/" not in pattern))


def _written(symbol: str, *, split: bool) -> str:
    """Return a symbol without spaces, and a pair as `BTC/USDT`."""
    quote = currency_of(symbol)
    symbol = re.sub(r"[\s@]+", "-", symbol)
    if split and quote and not listing(symbol)[1] and "/" not in symbol and symbol.endswith(quote):
        return f"{symbol.removesuffix(quote).rstrip('-_.')}/{quote}"
    return symbol
