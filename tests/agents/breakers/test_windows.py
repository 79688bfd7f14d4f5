"""The breakers' rolling windows, against a search through all values."""

from hypothesis import given
from hypothesis import strategies as st

from quorum.agents.breakers.windows import SLOTS, add_to_window, slide_and_get_max
from quorum.agents.state.breakers import RollingMax


@given(st.lists(st.tuples(st.sampled_from([-9, 0, 1, 7, SLOTS, SLOTS + 1]), st.floats(-5, 5))))
def test_a_window_has_the_highest_of_its_values_even_if_some_come_late(steps: list[tuple[int, float]]) -> None:
    peaks = RollingMax()
    values = RollingMax()
    newest = 0
    for slots, value in (0, 0.0), *steps:
        add_to_window(peaks, newest + slots, value)
        newest += max(slots, 0)
        values.append((newest, value))
        assert slide_and_get_max(peaks, newest) == max(each for slot, each in values if slot >= newest - SLOTS)
        assert len(peaks) <= SLOTS + 1
