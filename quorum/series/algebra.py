"""Functions over numbers by symbol, which a `@portfolio` imports from `quorum.portfolios`.

They give the same bits on every machine and for every order of their arguments: they work in alphabetical order, with
operations that IEEE 754 rounds correctly. BLAS would choose its order of additions by the processor.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Mapping, Sequence
from math import copysign, fsum, isnan, sqrt

import numpy as np

from quorum.market.frame import Floats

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
    """Select the symbols with the highest values.

    Args:
        values: A number for each symbol. Symbols with NaN are left out.
        count: How many symbols to select at most.

    Returns:
        The symbols, highest value first. Ties are in alphabetical order.

    Raises:
        ValueError: `count` is negative.
    """
    return bottom({symbol: -value for symbol, value in values.items()}, count)


def bottom(values: Numbers, count: int) -> list[str]:
    """Select the symbols with the lowest values.

    Args:
        values: A number for each symbol. Symbols with NaN are left out.
        count: How many symbols to select at most.

    Returns:
        The symbols, lowest value first. Ties are in alphabetical order.

    Raises:
        ValueError: `count` is negative.
    """
    if count < 0:
        raise ValueError(f"cannot choose {count} symbols")
    by_alphabet = sorted([symbol for symbol, x in values.items() if not isnan(x)])
    return sorted(by_alphabet, key=values.__getitem__)[:count]


def ranks(values: Numbers) -> dict[str, float]:
    """Rank symbols by their values.

    Args:
        values: A number for each symbol. Symbols with NaN are left out.

    Returns:
        Each symbol's rank, from 1 for the highest value. Ties share their mean rank: two leaders both get 1.5.
    """
    known = {symbol: -values[symbol] for symbol in sorted(values) if not isnan(values[symbol])}
    ordered = sorted(known.values())
    return {symbol: (bisect_left(ordered, x) + bisect_right(ordered, x) + 1) / 2 for symbol, x in known.items()}


def total(values: Numbers | Sequence[float]) -> float:
    """Add numbers up, with a result that does not depend on their order.

    Args:
        values: A sequence of numbers, or a dict of numbers by symbol.

    Returns:
        The correctly rounded sum, as from `math.fsum`.
    """
    return fsum(values.values() if isinstance(values, Mapping) else values)


def mean(values: Numbers | Sequence[float]) -> float:
    """Average numbers, with a result that does not depend on their order.

    Args:
        values: A sequence of numbers, or a dict of numbers by symbol.

    Returns:
        The arithmetic mean.

    Raises:
        ZeroDivisionError: `values` is empty.
    """
    return total(values) / len(values)


def equal(symbols: Iterable[str], gross: float = 1.0) -> dict[str, float]:
    """Give every symbol the same weight.

    Args:
        symbols: The symbols to hold.
        gross: The sum of the weights, as a fraction of equity. Make it negative for short positions.

    Returns:
        Weights by symbol; an empty dict if there are no symbols.
    """
    return normalized(dict.fromkeys(symbols, 1.0), gross)


def normalized(values: Numbers, gross: float = 1.0) -> dict[str, float]:
    """Scale numbers into weights: `{"A": 3, "B": -1}` becomes `{"A": 0.75, "B": -0.25}`.

    Args:
        values: A number for each symbol.
        gross: The sum of the absolute weights, as a fraction of equity.

    Returns:
        Weights by symbol; an empty dict if all values are 0.
    """
    whole = fsum(map(abs, values.values()))
    return {symbol: gross * values[symbol] / whole for symbol in sorted(values)} if whole else {}


def capped(weights: Numbers, most: float) -> dict[str, float]:
    """Limit each weight, and share the excess among the other symbols in proportion to their weights.

    Args:
        weights: Fractions of equity by symbol.
        most: The largest absolute weight, such as 0.2 for 20 % of equity.

    Returns:
        Weights by symbol, with their signs kept. If all reach the limit, the remainder stays in cash.

    Raises:
        ValueError: `most` is not above 0.
    """
    if not most > 0.0:
        raise ValueError("capped needs a largest weight above 0")
    result = dict(sorted(weights.items()))
    gross = fsum(map(abs, weights.values()))
    while any(abs(weight) > most for weight in result.values()):
        full = {symbol: copysign(most, weight) for symbol, weight in result.items() if abs(weight) >= most}
        rest = {symbol: weight for symbol, weight in result.items() if symbol not in full}
        result |= full | normalized(rest, max(gross - most * len(full), 0.0))
    return result


def covariance(windows: Mapping[str, Sequence[float]]) -> dict[str, dict[str, float]]:
    """Compute the sample covariance matrix, dividing by n - 1.

    Args:
        windows: The last n returns of each symbol, as from `across(window(60, roc(1)))`.

    Returns:
        A dict of dicts, read as `matrix["SPY"]["TLT"]`. It is in the squared unit of the returns, and not annualized.

    Raises:
        ValueError: There are no windows, they differ in length, or they have fewer than 2 values.
    """
    symbols = sorted(windows)
    lengths = sorted({len(window) for window in windows.values()})
    if len(lengths) != 1 or lengths[0] <= 1:
        raise ValueError("covariance needs windows of one length, at least 2: `across(window(60, roc(1)))`")
    centered = np.array([np.array(windows[symbol], np.float64) - mean(windows[symbol]) for symbol in symbols])
    sums = np.zeros((len(symbols), len(symbols)))
    for values in centered.T:
        sums += values[:, None] * values
    rows = (sums / (lengths[0] - 1)).tolist()
    return {symbol: dict(zip(symbols, row, strict=True)) for symbol, row in zip(symbols, rows, strict=True)}


def volatility(weights: Numbers, matrix: Matrix) -> float:
    """Compute the standard deviation of a portfolio's return, `sqrt(w' C w)`.

    Args:
        weights: Fractions of equity by symbol.
        matrix: Covariances, as from `covariance`.

    Returns:
        The volatility in the unit of the returns behind `matrix`: percent per bar for `roc(1)`.

    Raises:
        KeyError: A symbol of `weights` is not in `matrix`.
    """
    return sqrt(max(fsum(x * y * matrix[a][b] for a, x in weights.items() for b, y in weights.items()), 0.0))


def solve(matrix: Matrix, values: Numbers) -> dict[str, float]:
    """Solve the linear system `matrix · x = values`, by Gauss-Jordan elimination with partial pivoting.

    With a covariance matrix and a 1 for every symbol, x is proportional to the minimum-variance weights.

    Args:
        matrix: A square matrix as a dict of dicts. Symbols that are not in `values` are ignored.
        values: The right-hand side, by symbol.

    Returns:
        The solution x, by symbol.

    Raises:
        ValueError: The matrix is singular.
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
    """Compute long-only weights with which every symbol contributes equally to the portfolio's variance.

    The method is cyclical coordinate descent (Griveau-Billion, Richard and Roncalli 2013).

    Args:
        matrix: Covariances, as from `covariance`. A symbol with zero variance is left out.

    Returns:
        Weights by symbol that add up to 1.

    Raises:
        ValueError: The method does not converge, because some mix of the symbols has almost no risk.
    """
    symbols = [symbol for symbol in sorted(matrix) if matrix[symbol][symbol] > 0.0]
    square = _square(matrix, symbols)
    x = np.zeros(len(symbols))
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
