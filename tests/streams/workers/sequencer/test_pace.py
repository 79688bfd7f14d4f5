"""How long a worker's sequencers gather inputs between their transactions."""

import pytest

from quorum.streams.workers.sequencer.pace import (
    BOOK_S,
    MAX_BUSY_WAIT_S,
    MAX_WAIT_S,
    MIN_INTERVAL_S,
    TRANSACTION_S,
    Pace,
)


def periods_s(sequencers: int, books: int, took_s: float = 0.001) -> list[float]:
    """Return the time between the last two transactions of each sequencer, if all of them always have inputs."""
    pace = Pace()
    turns = [[0.0] for _ in range(sequencers)]
    for _ in range(10 * sequencers):
        due = min(turns, key=lambda each: each[-1])
        due.append(pace.reserve(due[-1], took_s, books))
    return [each[-1] - each[-2] for each in turns]


@pytest.mark.parametrize(("sequencers", "books"), [(1, 1), (1, 25), (8, 1), (8, 25)])
def test_busy_sequencers_share_the_time_equally(sequencers: int, books: int) -> None:
    period_s = max(sequencers * (TRANSACTION_S + books * BOOK_S), MIN_INTERVAL_S)
    assert periods_s(sequencers, books) == pytest.approx([period_s] * sequencers)


def test_slow_transactions_leave_nearly_half_the_time_to_others() -> None:
    assert periods_s(1, 1, took_s=0.03) == pytest.approx([0.06 - MIN_INTERVAL_S])


def test_a_distant_broker_hardly_slows_the_schedule_of_many_books() -> None:
    assert max(periods_s(8, 10, took_s=0.03)) == pytest.approx(MAX_BUSY_WAIT_S)


def test_no_number_of_books_makes_inputs_wait_longer_than_the_limit() -> None:
    assert max(periods_s(8, 1_000)) == pytest.approx(MAX_WAIT_S)


def test_an_outage_delays_no_transaction_after_it() -> None:
    pace = Pace()
    for _ in range(8):
        pace.reserve(0.0, 30.0, 1)
    assert pace.reserve(30.0, 0.001, 1) == pytest.approx(30.0 + MIN_INTERVAL_S)


def test_one_slow_transaction_among_fast_ones_reserves_no_more_than_they_do() -> None:
    pace = Pace()
    pace.reserve(0.0, 0.001, 1)
    assert pace.reserve(1.0, 0.08, 1) == pytest.approx(1.0 + MIN_INTERVAL_S)
