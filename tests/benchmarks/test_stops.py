"""The stop benchmark: how far prices fall below a triggered stop."""

from __future__ import annotations

import numpy as np
import pytest

from benchmarks.stops import DEPTHS, HOUR, overruns

pytestmark = pytest.mark.nightly


def test_a_stop_fills_at_the_open_of_the_next_minute() -> None:
    first, low = np.full((1, HOUR), 100.0), np.full((1, HOUR), 100.0)
    low[0, 5], first[0, 6] = 90.0, 92.0
    lost, most = overruns(first, low)
    triggers = [100 - 10 * depth for depth in DEPTHS]
    assert lost == pytest.approx([(trigger - 92) / trigger for trigger in triggers])
    assert most == pytest.approx([(trigger - 90) / trigger for trigger in triggers])


def test_a_stop_in_the_last_minute_is_not_counted() -> None:
    low = np.full((1, HOUR), 100.0)
    low[0, -1] = 90.0
    assert len(overruns(np.full((1, HOUR), 100.0), low)[0]) == 0
