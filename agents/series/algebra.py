"""Functions over numbers by symbol, which a `@portfolio` imports from `quorum.portfolios`.

They give the same bits on every machine and for every order of their arguments: they work in alphabetical order, with
operations that IEEE 754 rounds correctly. BLAS would choose its order of additions by the processor.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Mapping, Sequence
from math import copysign, fsum, isnan, sqrt

import numpy as np

from quorum.agents.common.frame import Floats

__all__ = [
    "bottom",
    "capped",
    "covariance",
    "equal",
    "mean",
    "normalized",
    "ranks",
    "risk_parity",
    "solve",
    "top",
    "total",
    "volatility",
]
Numbers = Mapping[str, float]
Matrix = Mapping[str, Numbers]
_PRECISION = 1e-12
_MAX_SWEEPS = 1_000


def top(values: Numbers, count: int) -> list[str]:
    """Return the symbols with the highest values, best first. NaN is left out, and ties go by the alphabet."""
    return bottom({symbol: -value for symbol, value in values.items()}, count)


def bottom(values: Numbers, count: int) -> list[str]:
    """Return the symbols with the lowest values, lowest first."""
    if count < 0:
        raise ValueError(f"cannot choose {count} symbols")
    by_alphabet = sorted([symbol for symbol, x in values.items() if not isnan(x)])
    return sorted(by_alphabet, key=values.__getitem__)[:count]


def ranks(values: Numbers) -> dict[str, float]:
    """Return each symbol's place, from 1 for the highest value. Equal values share the mean of their places."""
    known = {symbol: -values[symbol] for symbol in sorted(values) if not isnan(values[symbol])}
    ordered = sorted(known.values())
    return {symbol: (bisect_left(ordered, x) + bisect_right(ordered, x) + 1) / 2 for symbol, x in known.items()}


def total(values: Numbers | Sequence[float]) -> float:
    """Return the correctly rounded sum of a window, or of numbers by symbol."""
    return fsum(values.values() if isinstance(values, Mapping) else values)


def mean(values: Numbers | Sequence[float]) -> float:
    """Return the mean of a window, or of numbers by symbol."""
    return total(values) / len(values)


def equal(symbols: Iterable[str], gross: float = 1.0) -> dict[str, float]:
    """Return equal weights that add up to `gross`, which is negative for shorts."""
    return normalized(dict.fromkeys(symbols, 1.0), gross)


def normalized(values: Numbers, gross: float = 1.0) -> dict[str, float]:
    """Return weights in proportion to the values, whose magnitudes add up to `gross`; none if all values are 0."""
    whole = fsum(map(abs, values.values()))
    return {symbol: gross * values[symbol] / whole for symbol in sorted(values)} if whole else {}


def capped(weights: Numbers, most: float) -> dict[str, float]:
    """Return weights of at most `most`. The excess goes to the others in proportion, and to cash once all are full."""
    if not most > 0.0:
        raise ValueError("capped needs a largest weight above 0")
    result, gross = dict(sorted(weights.items())), fsum(map(abs, weights.values()))
    while any(abs(weight) > most for weight in result.values()):
        full = {symbol: copysign(most, weight) for symbol, weight in result.items() if abs(weight) >= most}
        rest = {symbol: weight for symbol, weight in result.items() if symbol not in full}
        result |= full | normalized(rest, max(gross - most * len(full), 0.0))
    return result


def covariance(windows: Mapping[str, Sequence[float]]) -> dict[str, dict[str, float]]:
    """Return the sample covariance of each pair of symbols, from windows of the same length."""
    symbols, lengths = sorted(windows), sorted({len(window) for window in windows.values()})
    if len(lengths) != 1 or lengths[0] <= 1:
        raise ValueError("covariance needs windows of one length, at least 2: `across(window(60, roc(1)))`")
    centered = np.array([np.array(windows[symbol], np.float64) - mean(windows[symbol]) for symbol in symbols])
    sums = np.zeros((len(symbols), len(symbols)))
    for values in centered.T:
        sums += values[:, None] * values
    rows = (sums / (lengths[0] - 1)).tolist()
    return {symbol: dict(zip(symbols, row, strict=True)) for symbol, row in zip(symbols, rows, strict=True)}


def volatility(weights: Numbers, matrix: Matrix) -> float:
    """Return the standard deviation of a portfolio's return, in the unit of the returns behind the covariances."""
    return sqrt(max(fsum(x * y * matrix[a][b] for a, x in weights.items() for b, y in weights.items()), 0.0))


def solve(matrix: Matrix, values: Numbers) -> dict[str, float]:
    """Return the x for which matrix times x equals `values`, by Gauss-Jordan elimination with partial pivoting.

    Only the symbols of `values` take part. Raises ValueError if there is no single solution.
    """
    symbols = sorted(values)
    square = _square(matrix, symbols)
    rows = np.column_stack([square, np.array([values[symbol] for symbol in symbols], np.float64)])
    for i, symbol in enumerate(symbols):
        pivot = i + int(np.abs(rows[i:, i]).argmax())
        if not abs(rows[pivot, i]) > _PRECISION * np.abs(square[:, i]).max():
            raise ValueError(f"solve has no single solution: {symbol} is constant or a mix of others; use more bars")
        rows[[i, pivot]] = rows[[pivot, i]]
        row = rows[i] / rows[i, i]
        rows -= rows[:, i, None] * row
        rows[i] = row
    return dict(zip(symbols, rows[:, -1].tolist(), strict=True))


def risk_parity(matrix: Matrix) -> dict[str, float]:
    """Return the long weights, adding up to 1, with which each symbol contributes the same variance.

    This is cyclical coordinate descent (Griveau-Billion, Richard and Roncalli 2013). A symbol whose price stands still
    is left out. Raises ValueError if some mix of the others has no risk.
    """
    symbols = [symbol for symbol in sorted(matrix) if matrix[symbol][symbol] > 0.0]
    square, x = _square(matrix, symbols), np.zeros(len(symbols))
    for _ in range(_MAX_SWEEPS):
        before = x.copy()
        for i, row in enumerate(square):
            x[i] = 0.0
            others = fsum((row * x).tolist())
            x[i] = (sqrt(others * others + 4.0 * row[i]) - others) / (2.0 * row[i])
        if (np.abs(x - before) <= _PRECISION * x).all():
            return normalized(dict(zip(symbols, x.tolist(), strict=True)))
    raise ValueError("risk_parity finds no weights, since a mix of the symbols has next to no risk; use more bars")


def _square(matrix: Matrix, symbols: list[str]) -> Floats:
    return np.array([[matrix[a][b] for b in symbols] for a in symbols], np.float64)
