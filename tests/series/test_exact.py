"""The logarithm that is the same on every machine agrees with Python's to the last few bits."""

import math

from hypothesis import given
from hypothesis import strategies as st

from quorum.series import exact


@given(st.floats(1e-300, 1e300) | st.floats(0.5, 2))
def test_logarithms(x: float) -> None:
    assert math.isclose(exact.log(x), math.log(x), rel_tol=1e-15)
