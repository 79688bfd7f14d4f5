"""The merge yields one sequence and finds duplicates, however the streams are cut into batches."""

from collections.abc import Iterator, Sequence
from itertools import pairwise
from unittest.mock import Mock

import numpy as np
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from quorum.archive.reader.merge import MANY_INSTRUMENTS, Deduplicator, RowStream, merge
from quorum.archive.reader.rows import Rows, series_code
from quorum.market.frame import TRADE
from quorum.schemas.errors import ArchiveError
from tests.support.replay.archives import BTC, ETH

Tick = tuple[int, int, int]
"""Time, instrument and number. Ticks with equal instrument and number are duplicates."""
TICKS = st.lists(st.tuples(st.integers(0, 6), st.integers(0, 1), st.integers(0, 12)), min_size=1, max_size=30)


def rows(ticks: Sequence[Tick]) -> Rows:
    """Return ticks as a source would, marked as a run if they are one."""
    times, instruments, numbers = (np.array(column, np.int64) for column in zip(*ticks, strict=True))
    n = len(ticks)
    one = len(set(instruments.tolist())) == 1 and (np.diff(numbers) > 0).all()
    run = series_code(TRADE, int(instruments[0]), 0) if one else -1
    values = np.zeros((n, 6))
    values[:, 0] = numbers + 1.0
    return Rows(np.full(n, TRADE), instruments, numbers, times, times, values, run)


def stream(ticks: Sequence[Tick], cuts: set[int]) -> RowStream:
    """Return ticks sorted only by time, in batches that end at the cuts."""
    ordered = sorted(ticks, key=lambda tick: tick[0])
    edges = [0, *sorted(cut for cut in cuts if cut < len(ordered)), len(ordered)]
    batches = [ordered[lo:hi] for lo, hi in pairwise(edges)]
    return RowStream(ordered[0][0], (rows(batch) for batch in batches if batch))


def merged(streams: Sequence[RowStream]) -> Iterator[Tick]:
    for part in merge(streams):
        yield from zip(part.observed_at.tolist(), part.instrument.tolist(), part.number.tolist(), strict=True)


@given(sources=st.lists(TICKS, min_size=1, max_size=3), cuts=st.sets(st.integers(1, 29)))
@example(sources=[[(0, 1, 0), (0, 1, 1), (0, 0, 0)]], cuts={1, 2})
def test_merge_sorts_by_time_then_instrument_then_number(sources: list[list[Tick]], cuts: set[int]) -> None:
    found = list(merged([stream(ticks, cuts) for ticks in sources]))
    assert found == sorted(tick for ticks in sources for tick in ticks)


def test_merge_sorts_falling_numbers_at_one_time_across_batches() -> None:
    """Each batch is a run. The third could directly follow the first without the second between them."""
    ticks = [(0, 0, 1), (1, 0, 10), (1, 0, 5), (1, 0, 20), (1, 0, 11), (1, 0, 12), (2, 0, 30)]
    assert list(merged([stream(ticks, {2, 4, 6})])) == sorted(ticks)


def test_merge_releases_rows_far_less_often_than_it_reads_from_many_streams() -> None:
    """A release visits every stream, so one for each batch would be quadratic."""
    sources = [[(200 * n + k, k, n) for n in range(10)] for k in range(200)]
    released = list(merge([stream(ticks, {2, 4, 6, 8}) for ticks in sources]))
    assert np.concatenate([part.observed_at for part in released]).tolist() == list(range(2_000))
    assert len(released) < 20


def test_merge_passes_batches_of_one_stream_without_copying() -> None:
    batches = [rows([(time, 0, 10 * time + i) for i in range(3)]) for time in (1, 2, 2, 3)]
    for first, second in ((1, 2), (2, 3)):
        batches[second] = rows([(batches[second].observed_at[0], 0, 100 * second + i) for i in range(3)])
        assert batches[first].number[-1] < batches[second].number[0]
    passed = list(merge([RowStream(0, iter(batches))]))
    assert len(passed) == len(batches)
    assert all(np.shares_memory(one.values, other.values) for one, other in zip(passed, batches, strict=True))


@pytest.mark.slow
@given(sources=st.lists(TICKS, min_size=1, max_size=3), cuts=st.sets(st.integers(1, 29)))
def test_keeps_only_the_first_of_duplicate_ticks(sources: list[list[Tick]], cuts: set[int]) -> None:
    timeless = [[(time, instrument, number) for time, instrument, number in ticks] for ticks in sources]
    deduplicator = Deduplicator((BTC, ETH))
    found = []
    for part in merge([stream(ticks, cuts) for ticks in timeless]):
        part.occurred_at[:] = 0  # one event, observed at several times
        distinct = deduplicator.distinct(part)
        found += list(zip(distinct.instrument.tolist(), distinct.number.tolist(), strict=True))
    expected = dict.fromkeys(
        (instrument, number) for _, instrument, number in sorted(tick for ticks in timeless for tick in ticks)
    )
    assert found == list(expected)
    assert deduplicator.dropped == sum(len(ticks) for ticks in timeless) - len(expected)


@pytest.mark.parametrize("repeated", [(0, 0, 0), (1, 7, 1), (2, MANY_INSTRUMENTS - 1, 2)])
def test_a_universe_is_read_again_only_once_a_row_may_be_a_duplicate(repeated: Tick) -> None:
    batches = [rows([(day, k, day) for k in range(MANY_INSTRUMENTS)]) for day in range(4)]

    def counts() -> tuple[int, int, int]:
        deduplicator = Deduplicator((BTC,) * MANY_INSTRUMENTS)
        source = Mock(side_effect=batches.__iter__)
        return sum(map(len, deduplicator.read(source))), deduplicator.dropped, source.call_count

    assert counts() == (4 * MANY_INSTRUMENTS, 0, 1)
    batches[3:3] = rows([repeated]), rows([repeated])
    assert counts() == (4 * MANY_INSTRUMENTS, 2, 2)
    batches[3].values[0, 0] += 1.0
    with pytest.raises(ArchiveError, match="two rows with the id"):
        counts()
