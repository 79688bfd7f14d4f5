"""Turns tables that have columns for each symbol into tables with a row for each symbol and time.

A column that is named only after a symbol does not say what it holds. It is taken for closes if its values behave like
prices, and refused otherwise.
"""

import re
from collections import defaultdict
from collections.abc import Mapping
from itertools import pairwise

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.archive.column_checks import Floats
from quorum.connectors.external_data import printable
from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.column_names import OHLC, SYNONYMS, plain
from quorum.importers.files.column_types import mostly, strings
from quorum.importers.files.currency_columns import are_currencies, require_pair
from quorum.importers.files.near_kinds import no_kind_fits
from quorum.importers.files.numbers import is_blank, numbers
from quorum.importers.files.raw_tables import ROW
from quorum.importers.files.settings import missing_column
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.currencies import NATIONAL
from quorum.schemas.errors import ArchiveError

ENOUGH_ROWS = 100
"""Number of rows from which values alone can show that they are prices."""
LARGEST_USUAL_MOVE = 0.1
"""Median move from row to row above which a column holds no prices. That of daily volumes is about 0.25."""
_WORDS = {name: field for field, names in SYNONYMS["bars"].items() for name in names if name[2:]}
_FIELDS = {name for kind in ("bars", "quotes", "trades") for names in SYNONYMS[kind].values() for name in names}
_TICKER = re.compile(r"\^?[A-Z\d][A-Z\d&./=:_-]{0,19}( [A-Z]{2})?( (Equity|Index|Comdty|Curncy))?")
_NO_SYMBOL = re.compile(rf"[a-z]|(?i:daily|day|index|value|rate|stock|raw|fixed|mid|{'|'.join(sorted(NATIONAL))})")
"""Words beside the name of a price that are no symbol, as in `close_d` and `Price USD`."""
_ROW_NUMBERS = re.compile(r"\d{1,3}|Unnamed: \d+|index|__index_level_\d+__")
_NO_PRICE = re.compile(
    r"""(^|_)(returns?|rets?|yields?|rates?|spreads?|weights?|signals?|scores?|factors?|ratios?|volumes?|volatility
    |(market|mkt|m)_?caps?|macro|fred(graph)?|inflation|unemployment|sentiment|gdp\w*|cpi\w*|pce\w*|pmi|unrate|payems|m2\w*
    |fedfunds|dff|effr|sofr|\w*ibor|d(gs|tb|fii)\d\w*|t\d+y\w+|baml\w+|vixcls|walcl|icsa|[a-z]{0,3}\d+_?(yr?|mo))($|_)""",
    re.VERBOSE,
)
"""Words in the names of columns and files of other series, with the best known of FRED's."""


def stacked(table: pa.Table, *, has_close: bool) -> pa.Table:
    """Turn columns such as `AAPL.Open` and `Close MSFT` into rows with a symbol. Other tables stay as they are.

    `has_close` says that the table has a plain close, from which a column such as `Close_SMA` is derived.
    """
    groups: dict[str, dict[str, str]] = defaultdict(dict)
    for name in table.column_names:
        text = re.sub(r"[()',]", "", name)
        cuts = [(text[: at.start()], text[at.end() :]) for at in re.finditer("[ ._]", text[:100])]
        if splits := [(one, other) for cut in cuts for one, other in (cut, cut[::-1]) if plain(one) in _WORDS]:
            field, symbol = max(splits, key=lambda split: len(split[0]))
            groups[symbol][_WORDS[plain(field)]] = name
    chosen = {symbol: named for symbol, named in groups.items() if named.keys() >= set(OHLC)}
    if not (chosen or has_close):
        symbols = (each for each in groups if _TICKER.fullmatch(each) and each not in ("BID", "ASK", "PREV"))
        chosen = {each: groups[each] for each in symbols if groups[each].keys() & {"close", "adjusted_close"}}
    if not chosen:
        return table
    has_symbols = any(plain(name) in SYNONYMS["bars"]["symbol"] for name in table.column_names)
    word = min(chosen)
    if len(chosen) == 1 and (_NO_SYMBOL.fullmatch(word) or has_symbols):
        return table.rename_columns({name: field for field, name in chosen[word].items()})
    columns = {each: {field: strings(table[name]) for field, name in named.items()} for each, named in chosen.items()}
    return _by_symbol(table.drop_columns([name for named in chosen.values() for name in named.values()]), columns)


def _by_symbol(shared: pa.Table, columns: Mapping[str, dict[str, pa.ChunkedArray]]) -> pa.Table:
    common = dict(zip(shared.column_names, shared.columns, strict=True))
    parts = (common | own | {"symbol": pa.repeat(symbol, len(shared))} for symbol, own in columns.items())
    return pa.concat_tables(map(pa.table, parts), promote_options="default")


def symbol_columns(table: pa.Table, time: str) -> list[str]:
    """Return a table's columns other than the time, if they all look like tickers.

    Among tickers, `C` and `LOW` count too.
    """
    names = [name for name in table.column_names if name not in (ROW, time) and not _ROW_NUMBERS.fullmatch(name)]
    known = [name for name in names if plain(name) in _FIELDS]
    has_prices = any(plain(name) in SYNONYMS["bars"][price] for name in known for price in OHLC)
    others = [name for name in names if name not in known and _TICKER.fullmatch(name)]
    are_tickers = bool(others) and len(known) < len(OHLC) and all(len(name) == 1 or name == "LOW" for name in known)
    are_fields = has_prices and len(known) > len(others) and not are_tickers
    if are_fields or not all(re.fullmatch("[A-Z]{1,4}", name) for name in known):
        return []
    unnumbered = (table[name] for name in names if not pa.types.is_floating(table[name].type))
    filled = (column.filter(pc.invert(is_blank(column))) for column in unnumbered)
    return [] if any(mostly(column, r"[^\W\d]{2}|:") for column in filled) else names


def stacked_closes(table: pa.Table, time: str, symbols: list[str], step_ns: int, batch: ImportBatch) -> pa.Table:
    """Reshape a table with one column of closes per symbol into one row per symbol and time.

    `time` names the column of times. Raises ArchiveError if the values do not look like prices.
    """
    read = {name: np.asarray(each) for name, each in numbers({x: table[x] for x in symbols}, batch).items()}
    read = {name: np.where(each == 0, np.nan, each) for name, each in read.items()}  # some write 0 before a listing
    values = {name: each[~np.isnan(each)] for name, each in read.items() if not np.isnan(each).all()}
    if not values:
        raise missing_column("has no column of prices", "close")
    if name := next((name for name, each in values.items() if _are_returns(each)), ""):
        raise missing_column(
            f"{printable(name)} looks like returns or another series, not like prices",
            "close",
            "use `quorum import series`, or name a column of prices with",
        )
    require_pair(list(values), batch)
    is_stated = batch.settings.kind != "auto" or are_currencies(list(values))
    if not is_stated and (doubt := _doubt(values, step_ns, batch.report.source)):
        if len(values) == 1:
            problem = f"may not contain prices, because {printable(doubt)}"
            raise no_kind_fits(table, {"bars": {}, "actions": {}, "funding": {}}, may_be_series=True, problem=problem)
        raise ArchiveError(
            f"may not contain prices, because {printable(doubt)}; use `quorum import bars` if each column"
            " has the closes"
            " of a symbol, or else `quorum import series`"
        )
    batch.note("each column is taken as the closes of a symbol; if they are no prices, use `quorum import series`")
    batch.leave_out({name: table[name] for name in table.column_names if name not in (time, ROW, *values)})
    batch.is_reshaped = True
    shared = table.select([time, ROW])
    shared = shared.rename_columns(["ts", ROW]) if plain(time) in SYNONYMS["bars"]["symbol"] else shared

    # Columns of several types meet as text, which also gives a float32 the digits that it prints.
    are_floats = all(table[name].type == pa.float64() for name in values)
    return _by_symbol(shared, {name: {"close": table[name] if are_floats else strings(table[name])} for name in values})


def _are_returns(values: Floats) -> bool:
    """Return whether values are often negative, or scatter around 1 without regard to the one before."""
    if np.mean(values < 0) > 1 / 10:
        return True
    is_near_one = len(values) >= ENOUGH_ROWS / 5 and abs(values.mean() - 1) < values.std() / 2
    moves = np.diff(values)
    is_pegged = is_near_one and np.median(np.abs(moves)) < 1 / 500
    return bool(is_near_one and not is_pegged and moves.var() > 1.3 * values.var())  # twice, if they are independent


def _doubt(values: Mapping[str, Floats], step_ns: int, source: str) -> str:
    """Return why these columns may hold no prices, or "". Among ten symbols, one may be odd by chance."""
    if _NO_PRICE.search(plain(source)):
        return "its name suggests other numbers"
    if not 0 < step_ns <= 7 * NS_PER_DAY:
        return "its rows are unevenly spaced or over a week apart, as economic series are"
    odd = [name for name, each in values.items() if _NO_PRICE.search(plain(name)) or not _move_like_prices(each)]
    if 10 * len(odd) > len(values):
        return f"{odd[0]} has the name or the moves of another series"
    words = [name for name in values if not _TICKER.fullmatch(name)]
    is_ample = len(values) > 1 and max(map(len, values.values())) >= ENOUGH_ROWS
    if 2 * len(words) > len(values) and (not is_ample or any(_are_alike(*pair) for pair in pairwise(values.values()))):
        return f"{words[0]} looks like no symbol"
    return ""


def _move_like_prices(values: Floats) -> bool:
    moves = np.abs(np.diff(values) / values[:-1])
    return len(moves) > 0 and bool(np.median(moves) < LARGEST_USUAL_MOVE and np.mean(moves > 0) > 1 / 4)


def _are_alike(one: Floats, other: Floats) -> bool:
    """Return whether two columns may be prices of the same bars, named in an unknown language."""
    return len(one) == len(other) and bool(np.mean(np.isclose(one, other, rtol=0.05)) > 2 / 3)
