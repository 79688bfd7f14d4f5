"""Mathematics with the same bits on every machine, for the desk and the built-in indicators.

C libraries disagree on the last bit of `log`, and Python versions on that of `sum`. These use only
operations that IEEE 754 rounds correctly.
"""

import math
from collections.abc import Iterable

LN2_HIGH = 0.6931471803691238
LN2_LOW = 1.9082149292705877e-10
"""ln 2 in two parts. The first has 32 bits, so its product with an exponent is exact."""
SQRT_HALF = 0.7071067811865476


def total(values: Iterable[float], start: float = 0) -> float:
    """Return the sum, added from left to right."""
    for value in values:
        start = start + value
    return start


def log(x: float) -> float:
    """Return the natural logarithm, by the series of 2 artanh((m - 1) / (m + 1)) for the mantissa m."""
    if x <= 0.0:
        raise ValueError("log needs a number above 0")
    if not math.isfinite(x):
        return x
    mantissa, exponent = math.frexp(float(x))
    if mantissa < SQRT_HALF:
        mantissa = 2.0 * mantissa
        exponent = exponent - 1
    z = (mantissa - 1.0) / (mantissa + 1.0)
    series = 0.0
    for n in range(21, 0, -2):
        series = series * z * z + 1.0 / n
    return exponent * LN2_HIGH + (exponent * LN2_LOW + 2.0 * z * series)
