"""A few hours of `benchmarks/venue_week.py`: desk, executor, ccxt and test venue together."""

import pytest

from benchmarks.venue_week import Week

pytestmark = pytest.mark.slow


def test_a_perpetual_with_stops_and_funding_matches_the_ledger() -> None:
    week = Week("perpetual", seed=1, stop_atr=2)
    week.run(hours=2)
    assert (week.by_book(), week.complaints) == (week.by_ledger(), [])
    assert week.by_book().funding
    assert any(order.triggered for order in week.engine.orders.values())


@pytest.mark.nightly
def test_spot_with_fees_in_the_coin_matches_the_ledger_after_a_restart_hours_after_the_last_fill() -> None:
    week = Week("spot-coin-fees", seed=1, stop_atr=50)
    week.run(hours=6)
    assert (week.by_book(), week.complaints) == (week.by_ledger(), [])
    assert week.dust
