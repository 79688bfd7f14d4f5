"""The checks of `schemas.checks` for whole columns of market data.

Importers count and drop rows that fail a check; a replay rejects the file. Both use the same table.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from quorum.schemas.checks import EARLIEST_NS, LATEST_NS, MAX_CLOCK_SKEW_NS
from quorum.schemas.fields import (
    ANY_FLOAT,
    BAR_PRICES,
    FUNDING_RATE,
    MAX_DEPTH_ITEMS,
    POSITIVE_INT,
    PRICE,
    SIZE,
    SIZE_OR_ZERO,
    Range,
)

Columns = Mapping[str, npt.NDArray[Any]]
Mask = npt.NDArray[np.bool_]
Ints = npt.NDArray[np.int64]
Floats = npt.NDArray[np.float64]
OUTSIDE_RANGE = "lies outside low to high"


class ColumnCheck(NamedTuple):
    """A condition on one column."""

    field: str
    reason: str
    """Reason why a value fails the check, worded to follow the value in a sentence."""
    broken: Callable[[Columns], Mask]
    is_interval: bool = False
    """Whether a column passes if its minimum and maximum do. Finding those is faster than building a mask."""


def _time(field: str) -> ColumnCheck:
    return ColumnCheck(
        field,
        "is not a time in nanoseconds since 1970 (before 2100)",
        lambda c: (c[field] <= EARLIEST_NS) | (c[field] >= LATEST_NS),
        is_interval=True,
    )


def _bounded(field: str, bounds: Range) -> ColumnCheck:
    return ColumnCheck(
        field, bounds.refusal, lambda c: ~((c[field] >= bounds.low) & (c[field] <= bounds.high)), is_interval=True
    )


def _in_range(field: str) -> ColumnCheck:
    return ColumnCheck(field, OUTSIDE_RANGE, lambda c: (c[field] < c["low"]) | (c[field] > c["high"]))


def _skewed(columns: Columns) -> Mask:
    observed_at = columns["observed_at"]
    occurred_at = columns["occurred_at"]
    is_early: Mask = observed_at < occurred_at  # mostly none is, which saves a column of differences
    return observed_at < occurred_at - MAX_CLOCK_SKEW_NS if is_early.any() else is_early


_TIMES = (
    _time("occurred_at"),
    _time("observed_at"),
    ColumnCheck("observed_at", f"lies more than {MAX_CLOCK_SKEW_NS / 1e9:g} s before occurred_at", _skewed),
)

CHECKS: dict[str, tuple[ColumnCheck, ...]] = {
    "bars": (
        *_TIMES,
        *(_bounded(field, PRICE) for field in ("open", "high", "low", "close")),
        _bounded("interval_ns", POSITIVE_INT),
        _bounded("volume", SIZE_OR_ZERO),
        ColumnCheck("high", "is below low", lambda c: c["high"] < c["low"]),
        _in_range("open"),
        _in_range("close"),
    ),
    "tweets": _TIMES,
    "news": _TIMES,
    "actions": _TIMES,
    "funding": (*_TIMES, _bounded("rate", FUNDING_RATE)),
    "series": (*_TIMES, _bounded("reading", ANY_FLOAT)),
    "trades": (
        *_TIMES,
        _bounded("price", PRICE),
        _bounded("size", SIZE),
        ColumnCheck("side", "is not 1, -1 or 0", lambda c: (c["side"] < -1) | (c["side"] > 1), is_interval=True),
    ),
    "quotes": (
        *_TIMES,
        _bounded("bid", PRICE),
        _bounded("ask", PRICE),
        _bounded("bid_size", SIZE_OR_ZERO),
        _bounded("ask_size", SIZE_OR_ZERO),
        ColumnCheck("bid", "is above ask: a crossed quote", lambda c: c["bid"] > c["ask"]),
    ),
}
"""Checks by kind of row."""


def faults(kind: str, columns: Columns, signed: Callable[[], Mask] | None = None) -> Iterator[tuple[ColumnCheck, Mask]]:
    """Validate columns of market data, and yield each check that fails with the mask of the rows that fail it.

    `kind` is the type of data, such as `bars`, and columns are named as in the archive. `signed` returns a mask of the
    rows whose prices may be below zero. By default, none may.
    """
    for check in CHECKS[kind]:
        column = columns[check.field]
        if check.is_interval and len(column):
            extremes = np.array([column.min(), column.max()])  # NaN, if the column has one
            if not check.broken({check.field: extremes}).any():
                continue
        broken = check.broken(columns)
        if signed and check.reason == PRICE.refusal:
            broken &= ~signed() | check.broken({check.field: -column})
        if broken.any():
            yield check, broken


def spreads_of(bars: pa.Table) -> Floats:
    """Return the column `spreads` as float64[bars, 4]: zeros for a bar without any, and NaN for too few or too many."""
    column = bars["spreads"].combine_chunks()
    lengths = column.value_lengths().fill_null(0).to_numpy()
    is_stated = lengths == BAR_PRICES
    spreads = np.zeros((len(bars), BAR_PRICES))
    spreads[lengths > 0] = np.nan
    spreads[is_stated] = column.filter(is_stated).flatten().to_numpy(zero_copy_only=False).reshape(-1, BAR_PRICES)
    return spreads


def bad_spreads(spreads: Floats) -> Mask:
    """Return the rows of `spreads_of` that a `BarClosed` would refuse."""
    broken: Mask = ~((spreads >= SIZE_OR_ZERO.low) & (spreads <= SIZE_OR_ZERO.high)).all(axis=1)
    return broken


def bad_depth(quotes: pa.Table) -> Mask:
    """Return the rows whose column `depth` a `QuoteTicked` would refuse."""
    depth = quotes["depth"].combine_chunks()
    lengths = depth.value_lengths().fill_null(0).to_numpy()
    broken: Mask = (lengths % 4 != 0) | (lengths > MAX_DEPTH_ITEMS)
    levels = depth.filter(~broken).flatten().to_numpy(zero_copy_only=False).reshape(-1, 4)
    rows = np.repeat(np.flatnonzero(~broken), lengths[~broken] // 4)
    for side, (name, is_behind) in enumerate((("bid", np.less), ("ask", np.greater))):
        price = levels[:, side]
        size = levels[:, side + 2]
        before = np.where(np.diff(rows, prepend=-1), quotes[name].to_numpy()[rows], np.roll(price, 1))
        is_level = (price >= PRICE.low) & (price <= PRICE.high) & (size > 0) & (size <= SIZE.high)
        broken[rows[~np.where(size == 0, price == 0, is_level & (before != 0) & is_behind(price, before))]] = True
    return broken
