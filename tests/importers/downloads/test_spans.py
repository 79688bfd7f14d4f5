from hypothesis import given
from hypothesis import strategies as st

from quorum.connectors.external_data import utc
from quorum.connectors.store.ranges import merged, missing_ranges
from quorum.importers.downloads.run import portions
from quorum.schemas.base import NS_PER_DAY, NS_PER_HOUR

SPAN = st.tuples(st.integers(0, 60), st.integers(1, 30)).map(lambda each: (each[0], sum(each)))


def covered(spans: list[tuple[int, int]]) -> set[int]:
    return {at for lo, hi in spans for at in range(lo, hi)}


@given(SPAN, st.lists(SPAN, max_size=8))
def test_the_missing_time_is_what_is_not_yet_covered(span: tuple[int, int], done: list[tuple[int, int]]) -> None:
    left = missing_ranges([span], merged(done))
    assert covered(left) == covered([span]) - covered(done)
    assert left == merged(left)


@given(st.integers(10_000, 20_000), st.integers(1, 900), st.integers(0, NS_PER_DAY - 1))
def test_portions_end_with_their_month_or_hour(day: int, days: int, offset: int) -> None:
    span = (day * NS_PER_DAY + offset, (day + days) * NS_PER_DAY + offset // 2)
    found = portions(span, "bars")
    assert merged(found) == [span]
    assert all(utc(lo)[:7] == utc(hi - 1)[:7] for lo, hi in found)
    assert len({utc(lo)[:7] for lo, _ in found}) == len(found)
    short = (span[0], span[0] + 5 * NS_PER_HOUR)
    assert merged(portions(short, "trades")) == [short]
    assert all(lo // NS_PER_HOUR == (hi - 1) // NS_PER_HOUR for lo, hi in portions(short, "trades"))
