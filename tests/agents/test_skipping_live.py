"""A live book has the same events and states with and without the bulk path, wherever its batches end."""

from collections.abc import Callable, Sequence
from functools import lru_cache
from math import inf
from random import Random
from typing import Any

import pytest

from quorum.agents import skipping, skipping_live
from quorum.agents.goals import following
from quorum.agents.ingestion.prices import times_within_bar
from quorum.agents.running import RunningBook
from quorum.schemas.base import Event
from quorum.schemas.events.market import QuoteTicked, TradeTicked
from tests.support.simulation.dense import DenseHost, backlog
from tests.support.simulation.options import mixed_options, scenario_with

SEEDS = [*range(6), *(pytest.param(n, marks=pytest.mark.nightly) for n in range(6, 400))]


@lru_cache(8)
def dense_journal(seed: int) -> list[Event]:
    host = DenseHost(scenario_with(seed, mixed_options(seed, "restarts")))
    host.run()
    return host.journal


def compare(journal: Sequence[Event], batch_size: Callable[[], int]) -> int:
    """Assert that both paths agree at each record that is not skipped and at the end. Return the skipped count."""
    plain = RunningBook(journal[0].book)
    bulk = RunningBook(journal[0].book)
    skipped_count = 0
    done = 0
    while done < len(journal):
        batch = journal[done : done + batch_size()]
        for record in bulk.skip_quiet_ticks(batch):
            for skipped in journal[done : record.seq - 1]:
                assert plain.process(skipped) == []
                assert plain.desk
                assert not plain.desk.closed_bars
                skipped_count += 1
            if done < record.seq - 1:
                assert bulk.snapshot() == plain.snapshot()
            assert bulk.process(record) == plain.process(record)
            done = record.seq
        assert done == batch[-1].seq
    assert bulk.snapshot() == plain.snapshot()
    return skipped_count


def compare_hostile(seed: int, monkeypatch: pytest.MonkeyPatch) -> int:
    """Compare both paths on a hostile market, with frequent searches for even the shortest runs."""
    journal = dense_journal(seed)
    monkeypatch.setattr(skipping, "FEWEST_SKIPPED", 2)
    monkeypatch.setattr(skipping, "MAX_ROWS_BETWEEN_SEARCHES", 8)
    random = Random(seed)
    return compare(journal, lambda: random.choice((1, 7, 40, 300, 2_000)))


@pytest.mark.parametrize("seed", SEEDS)
def test_a_hostile_market_gives_the_same_events_and_states(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    skipped_count = compare_hostile(seed, monkeypatch)
    tick_count = sum(isinstance(record, TradeTicked | QuoteTicked) for record in dense_journal(seed))
    assert skipped_count > tick_count / 5 or seed >= 6


def _takes_late_ticks(instrument: Any, bar_s: int) -> tuple[int, int, int]:
    _, trades_until, quotes_until = times_within_bar(instrument, bar_s)
    return 0, trades_until, quotes_until


BUGS: dict[str, tuple[object, str, object]] = {
    "late ticks count": (skipping, "times_within_bar", _takes_late_ticks),
    "no price is watched": (skipping, "_unwatched_prices", lambda _: (-inf, inf)),
    "the best price is missed": (following, "prices_within_best", lambda *_: (-inf, inf)),
}


@pytest.mark.parametrize("bug", BUGS)
def test_a_planted_bug_is_found(bug: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(*BUGS[bug])
    with pytest.raises(AssertionError):
        sum(compare_hostile(seed, monkeypatch) for seed in range(6))


def test_a_decision_that_is_overdue_does_not_end_the_bulk_path() -> None:
    assert compare(backlog(5_000), lambda: 2_000) > 4_950


def test_a_retired_book_skips_nothing() -> None:
    assert compare(backlog(500, is_retired=True), lambda: 2_000) == 0


def test_short_runs_build_no_frame(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(skipping_live, "EventFrame")
    assert compare(backlog(100), lambda: skipping.FEWEST_SKIPPED) == 0
