"""Screening has the trades and the daily equity of the full engine, or it hands the book over."""

from collections import Counter
from pathlib import Path

import numpy as np
import pytest

from quorum.reports.measures.metrics import ACTIVITY_METRICS
from quorum.research.screening.allow_list import NeedsEngineError, check_allowed
from quorum.research.screening.debts import FEE_AT_LIMIT
from tests.support.research.screened_books import BOOKS_PER_MARKET, random_books

# The engine waits for some seconds before it repeats a canceled entry. After a split, a report's trigger may be a tick
# away from the stop that was restated.
ROUGHER = "average_holding_s", "time_in_market_pct", "gross_exposure_pct", "stop_cost"


def compared(seed: int, folder: Path, *, with_atrs: bool = False) -> Counter[str]:
    """Compare a market's books, and count them by why they were handed over; "" if they were not."""
    reasons = Counter[str]()
    for shared, book in random_books(seed, folder, with_atrs=with_atrs):
        check_allowed(book)
        try:
            screened = shared.screened(book)
        except NeedsEngineError as error:
            reasons[str(error)] += 1
            continue
        proved = shared.outcome(book, {})
        reasons[""] += 1

        assert not proved.failure
        assert (screened.trades, screened.fills, screened.orders) == (proved.trades, proved.fills, proved.orders), seed
        assert (screened.days, screened.market) == (proved.days, proved.market)
        assert (screened.traded_to_the_end, screened.ends_open) == (proved.traded_to_the_end, proved.ends_open)
        assert screened.fees == pytest.approx(proved.fees, rel=1e-5, abs=1e-6)
        for name in (metric.name for metric in ACTIVITY_METRICS):
            share = 5e-3 if name in ROUGHER else 5e-4
            expected = proved.metrics[name]
            near = None if expected is None else pytest.approx(expected, rel=share, abs=1e-3)
            assert screened.metrics[name] == near, (seed, name)
        assert screened.swings == pytest.approx(proved.swings, abs=1e-5), seed
        equity = [np.cumprod(1 + np.array(each.returns)) for each in (screened, proved)]
        np.testing.assert_allclose(equity[0], equity[1], rtol=1e-5, err_msg=f"seed {seed}")
    return reasons


@pytest.fixture(autouse=True)
def in_own_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("seed", range(5))
def test_each_kind_of_strategy_is_screened_like_the_engine_runs_it(seed: int, tmp_path: Path) -> None:
    assert compared(seed, tmp_path)[""]


@pytest.mark.slow
def test_500_random_books_agree_and_few_need_the_engine(tmp_path: Path) -> None:
    reasons = sum((compared(seed, tmp_path) for seed in range(500 // BOOKS_PER_MARKET)), Counter[str]())
    # Only the engine refuses a run, or cuts an entry that a night's fee has pushed over its limit.
    left_to_engine = reasons["some prices look wrong"] + reasons[FEE_AT_LIMIT]
    assert left_to_engine <= 20, str(reasons)
    assert reasons[""] + left_to_engine >= 450, str(reasons)


@pytest.mark.slow
def test_levels_in_atrs_agree_and_at_most_a_fifth_needs_the_engine(tmp_path: Path) -> None:
    seeds = (seed for seed in range(60) if seed % 5 < 3)  # those with one instrument
    reasons = sum((compared(seed, tmp_path, with_atrs=True) for seed in seeds), Counter[str]())
    assert reasons[""] >= 0.8 * reasons.total(), reasons
