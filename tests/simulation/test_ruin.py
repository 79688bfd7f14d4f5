"""The checker accepts the liquidation of a ruined account, and no other."""

from msgspec.structs import replace

from quorum.schemas.book.parse import parse_book
from tests.support.fuzz.books import scenario_on
from tests.support.simulation.checker import violations
from tests.support.simulation.harness import run

SHORT_SQUEEZE = 69
"""A market whose price quadruples under the default rule's short position."""


def test_a_liquidation_counts_as_an_unknown_order_unless_the_account_is_ruined():
    settings = {"name": "b", "instruments": [{"id": "A/USD@x", "lot_size": 0.01}], "strategy": {"mode": "advisory"}}
    scenario = scenario_on(SHORT_SQUEEZE, parse_book(settings))
    events = run(scenario).events

    def kinds(book):
        return {each.kind for each in violations(book, events)}

    assert any("liquidation" in getattr(each, "order", "") for each in events)
    assert "unknown order" not in kinds(scenario.book)
    assert "unknown order" in kinds(replace(scenario.book, cash=2 * scenario.book.cash))
