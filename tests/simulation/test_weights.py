"""Hostile markets for portfolios."""

from functools import cache

import pytest
from msgspec.structs import replace

from quorum.schemas.base import Event
from quorum.schemas.events.accounting import EquityMarked
from quorum.schemas.events.decisions import TradeApproved
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.weights import WeightsWanted
from tests.support.agents.scene import all_of
from tests.support.simulation.checker import violations
from tests.support.simulation.harness import run
from tests.support.simulation.hostile import Run, frame_of, rows_of, scenario_of
from tests.support.simulation.portfolios import with_portfolio
from tests.support.tiers import sized

pytestmark = pytest.mark.slow

CASES = sized(range(0, 12, 4), nightly=range(12))


@cache
def came_of(case: int) -> Run:
    """Return a run with several instruments and no voters, whose random answers would depend on ids."""
    scenarios = map(scenario_of, range(100 * case, 100 * case + 100))
    return run(with_portfolio(next(x for x in scenarios if len(x.book.instruments) > 1 and not x.book.asked)))


@pytest.mark.parametrize("case", CASES)
def test_no_rebalance_breaks_an_invariant(case: int) -> None:
    scenario, events = came_of(case)
    assert all_of(WeightsWanted, events)
    assert violations(scenario.book, events) == []


@pytest.mark.parametrize("case", CASES)
def test_another_future_changes_no_past(case: int) -> None:
    scenario, events = came_of(case)
    calls = all_of(WeightsWanted, events)
    rows = rows_of(scenario)
    now = calls[len(calls) // 2].observed_at
    past = [row for row in rows if row.observed_at <= now]
    doubled = [x._replace(values=(*(2 * price for price in x.values[:4]), *x.values[4:])) for x in rows[len(past) :]]
    for future in ([], doubled[:20]):
        other = run(scenario._replace(frame=frame_of(past + future, scenario.frame.instruments))).events
        end = min(now, other[-1].observed_at)  # without data, a run may end while a missing bar is awaited
        assert [x for x in other if x.observed_at <= end] == [x for x in events if x.observed_at <= end]


@pytest.mark.parametrize("case", CASES)
def test_the_order_of_the_instruments_and_of_their_bars_changes_no_result(case: int) -> None:
    def results(events: list[Event]) -> object:
        fills = sorted((x.occurred_at, x.key, x.side, x.quantity, x.price) for x in all_of(OrderFilled, events))
        return [x.weights for x in all_of(WeightsWanted, events)], fills, all_of(EquityMarked, events)[-1].equity

    scenario, events = came_of(case)
    names = scenario.frame.instruments[::-1]
    book = replace(scenario.book, instruments=scenario.book.instruments[::-1])
    rows = [row._replace(instrument=len(names) - 1 - row.instrument) for row in rows_of(scenario)]
    assert results(run(scenario._replace(book=book, frame=frame_of(rows, names))).events) == results(events)


def test_the_checker_finds_an_order_beyond_its_weight_and_weights_without_orders() -> None:
    scenario, events = came_of(0)
    entry = all_of(TradeApproved, events)[0]
    large = [*events[: events.index(entry)], replace(entry, quantity=100 * entry.quantity)]
    idle = [x for x in events if type(x).__name__ in ("BarClosed", "TradeTicked", "QuoteTicked", "WeightsWanted")]
    for log in (large, idle):
        assert "weights" in {found.kind for found in violations(scenario.book, log)}
