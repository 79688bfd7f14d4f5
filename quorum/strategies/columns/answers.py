"""Reads whatever a function over columns has returned as arrays with one row per bar."""

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from quorum.agents.policy.sizing import MAX_LEVERAGE
from quorum.market.frame import Floats
from quorum.strategies.columns.labels import ColumnsError, aligned, rows_of, time_columns
from quorum.strategies.columns.names import FLAGS, FRACTIONS, LEVELS, POSITIONS, TERMS, VECTORBT, meant_by
from quorum.strategies.columns.rows import StoredBars

Answer = dict[str, Floats]
"""Weights by symbol. Or `position` or all `FLAGS`, with any `LEVELS`, `trail_price` and `size`. NaN states nothing."""


def signal_of(returned: Any, table: StoredBars) -> Answer:
    """Read a vectorized strategy's result as one instrument's positions, or its entry and exit flags.

    Raises ColumnsError.
    """
    named = _named(returned)
    rows = rows_of(returned, table)

    def column(name: str, *, is_flag: bool = False) -> Floats:
        given = named.get(name, np.nan)
        values = _numbers(given, name)
        if not values.ndim:
            if name in named and name not in TERMS and (values or not is_flag) and table.times[1:].size:
                raise ColumnsError(f"it returned one value as its {name}; return a column, with a row for each bar")
            return np.full(len(table.times), values)
        values = np.where(values == 0, np.nan, values) if is_flag else values
        return aligned(values, rows_of(given, table) if rows is None else rows, table)

    flags = next((names for names in (FLAGS, VECTORBT) if names[0] in named or names[2] in named), ())
    signals = flags or (_position_among(named),)
    read = [name for name in (*signals, *TERMS) if name in named]
    passed = {name.lower() for name in ("time", *table.columns)}
    for name in (name for name in named if name not in read and name not in passed):
        if meant := meant_by(name, read, flags):
            raise ColumnsError(f"it returned `{name}`, which would do nothing; write {meant}, or leave it out")
        if isinstance(returned, Mapping) and "close" not in named:  # a frame may keep its working columns
            raise ColumnsError(f"it returned `{name}`, which would do nothing; use {', '.join((*signals, *TERMS))}")
    answer = _own_terms({name: column(name) for name in TERMS if name in named})
    if not flags:
        position = column(signals[0])
        size = answer.pop("size", 1.0)
        return answer | {"position": np.where(position == 0, 0.0, position * size)}
    enters, exits, shorts, covers = (np.abs(column(name, is_flag=True)) > 0 for name in flags)
    if flags == VECTORBT:  # there an entry also ends the other side
        exits = exits | shorts
        covers = covers | enters
    return answer | dict(zip(FLAGS, np.array([enters, exits, shorts, covers], float), strict=True))


def _position_among(named: Mapping[str, object]) -> str:
    found = [name for name in POSITIONS if name in named]
    if found[1:]:
        raise ColumnsError("it returned both `position` and `signal`; return only the one that says what to hold")
    if not found:
        raise ColumnsError(
            f"it returned the columns {', '.join(named)}; return one called position, signal, enter_long or entries,"
            " or mark the function with @columns(weights=True)"
        )
    return found[0]


def _own_terms(given: Answer) -> Answer:
    """Return the size and the levels, with those of other engines in our units."""
    if "size" in given and ((given["size"] < 0) | (given["size"] > 1)).any():
        raise ColumnsError("its `size` must be a part of a full position, 0 to 1; for units, set risk.order_quantity")
    if "stoploss" in given and (given["stoploss"] > 0).any():
        raise ColumnsError("its `stoploss` must be a negative fraction, as in freqtrade; for a price, write `stop`")
    terms = {name: given[name] for name in (*LEVELS, "trail_price", "size") if name in given}
    for name, (level, factor) in FRACTIONS.items():
        if name in given and level in terms:
            raise ColumnsError(f"it returned `{name}` beside another column for its {level}; keep one")
        if name in given:
            terms[level] = factor * given[name]
    if "sl_trail" in given:
        if "stop_pct" not in terms or "trail_pct" in terms:
            raise ColumnsError("its `sl_trail` says whether `sl_stop` trails; return these two, or only `trail_pct`")
        terms["trail_pct"] = np.where(given["sl_trail"] > 0, terms["stop_pct"], np.nan)
    if "trail_price" in terms and "stop_pct" in terms:
        raise ColumnsError("it returned `trail_price` beside a stop in percent; give the first stop as a price, `stop`")
    return terms


def _named(returned: Any) -> dict[str, Any]:
    if type(returned) is tuple and len(returned) in (2, 4):
        return dict(zip(VECTORBT, returned, strict=False))
    if not (isinstance(returned, Mapping) or hasattr(returned, "columns")):
        return {"position": returned}
    named = {str(name).lower(): returned[name] for name in getattr(returned, "columns", returned)}
    is_single = len(named) == 1 and not (isinstance(returned, Mapping) or named.keys() & {*FLAGS, *VECTORBT, *TERMS})
    return {"position": named.popitem()[1]} if is_single else named


def weights_of(returned: Any, table: StoredBars, shown: Sequence[str]) -> Answer:
    """Read a vectorized strategy's result as portfolio weights: an array per instrument, with a value per bar.

    In a row that has any weight, the missing ones are 0; a row without any is NaN. `shown` has the symbols in the order
    in which the strategy received them. Raises ColumnsError.
    """
    if isinstance(returned, np.ndarray) and returned.shape[1:] == (len(shown),):
        returned = dict(zip(shown, returned.T, strict=True))
    if not (isinstance(returned, Mapping) or hasattr(returned, "columns")):
        raise ColumnsError(f"it returned a {type(returned).__name__}; return a frame of weights, a column per symbol")
    rows = rows_of(returned, table)
    given = {}
    flags = []
    of_times = time_columns(returned)
    returned = _as_arrays(returned)
    for name in [x for x in getattr(returned, "columns", returned) if x not in of_times]:
        if name not in table.symbols:
            raise ColumnsError(f"its column {name!r} names no instrument; use names like {', '.join(shown[:5])}")
        column = returned[name]
        given[name] = np.atleast_1d(_numbers(column, f"weight of {name}"))
        flags.append(np.asarray(column).dtype.kind == "b")
        if rows is None:
            given[name] = aligned(given[name], rows_of(column, table), table)
    if not given:
        return {name: np.full(len(table.times), np.nan) for name in table.symbols}
    if all(flags) and (sum(given.values()) > np.int64(1)).any():
        raise ColumnsError("it returned True for several instruments at once; divide by their number to get weights")
    default = np.where(np.isnan(np.array([*given.values()])).all(axis=0), np.nan, 0.0)
    filled = {name: np.where(np.isnan(values), default, values) for name, values in given.items()}
    return {name: aligned(filled.get(name, default), rows, table) for name in table.symbols}


def _as_arrays(returned: Any) -> Any:
    """Return a pandas frame of floats as arrays by name, since its series are slow to make. Return others as is."""
    is_pandas = hasattr(returned, "index") and hasattr(returned, "columns")
    if is_pandas and returned.columns.is_unique and set(returned.dtypes) == {np.dtype(float)}:
        return dict(zip(returned.columns, returned.to_numpy().T, strict=True))
    return returned


def looks_like_signals(weights: Answer) -> bool:
    """Return whether portfolio weights look like signals passed by mistake: all -1, 0 or 1, and not just one long at a
    time.
    """
    values = np.nan_to_num([*weights.values()])
    return bool(np.isin(values, (-1, 0, 1)).all() and ((values < 0).any() or (values.sum(axis=0) > 1).any()))


def unmeant_leverage(weights: Floats) -> str:
    """Return `percents` or `flags` if a table of weights, a row per bar, is leveraged by such a mistake; else ""."""
    values = np.nan_to_num(weights)
    sides = np.maximum(values.clip(0).sum(axis=1), -values.clip(None, 0).sum(axis=1))
    if np.isin(values, (-1, 0, 1)).all():
        return "flags" if (sides > 1).any() else ""
    return "percents" if (sides > MAX_LEVERAGE).any() else ""


def _numbers(column: Any, name: str) -> Floats:
    try:
        values = np.ma.filled(column.astype(float), np.nan) if np.ma.isMaskedArray(column) else np.asarray(column)
        if values.dtype.kind == "O" and hasattr(column, "isna"):
            values = np.where(column.isna(), np.nan, values)
        if column is not None and values.dtype.kind in "biufO":
            return values.astype(np.float64)
    except TypeError, ValueError:
        pass
    raise ColumnsError(f"it returned a {type(column).__name__} without numbers as its {name}; return one per row")


def carried(values: Floats) -> Floats:
    """Forward-fill the NaNs of a column, or of each column of a table. Leading NaNs stay."""
    newest = np.maximum.accumulate(np.where(np.isnan(values.T), 0, np.arange(len(values))).T)
    return np.take_along_axis(values, newest, axis=0)
