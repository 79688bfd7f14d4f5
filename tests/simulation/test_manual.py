"""Manual trades in hostile markets: the limits hold, and every command is answered."""

import pytest

from quorum.schemas.codec import decode, encode
from quorum.schemas.events.control import TradeConfirmed, TradeRequested, TradeWithdrawn
from quorum.schemas.events.decisions import ConfirmationRequested, TradeApproved, TradeProposed, TradeRejected
from quorum.schemas.events.execution import CancelRequested, OrderRequested
from tests.support.agents.scene import all_of
from tests.support.simulation.checker import violations
from tests.support.simulation.harness import run_of
from tests.support.simulation.hostile import Run

pytestmark = pytest.mark.slow

SEEDS = range(30)


def came_of(seed: int) -> Run:
    return run_of(seed, "manual")


@pytest.mark.parametrize("seed", SEEDS)
def test_manual_trades_keep_to_the_limits_and_to_their_requests(seed: int) -> None:
    scenario, events = came_of(seed)
    assert violations(scenario.book, events) == []
    by_id = {event.id: event for event in events}
    causes = {event.cause for event in events}
    decided = {x.request or x.proposal for x in events if isinstance(x, TradeApproved | TradeRejected)}
    confirmed = set()
    for event in events:
        if isinstance(event, TradeRequested | TradeProposed):
            assert event.id in causes, "it was not answered"
        elif isinstance(event, TradeWithdrawn):
            assert any(each.seq == event.seq and each is not event for each in events), "it was not answered"
        elif isinstance(event, TradeConfirmed):
            asked = by_id[event.confirmation]
            assert isinstance(asked, ConfirmationRequested)
            assert event.id in causes or (asked.request or asked.proposal) in decided, "it was not answered"
            confirmed.add(asked.request)
        elif isinstance(event, ConfirmationRequested):
            assert decode(encode(event)) == event
        elif isinstance(event, TradeApproved) and event.request:
            request = by_id[event.request]
            assert isinstance(request, TradeRequested)
            assert not request.needs_confirmation or request.id in confirmed
            if not event.reduce_only:
                assert event.stop_price or event.stop_distance
                assert event.quantity <= (request.max_quantity or event.quantity)
        elif isinstance(event, CancelRequested) and isinstance(withdrawal := by_id.get(event.cause), TradeWithdrawn):
            order = by_id[event.order]
            assert isinstance(order, OrderRequested)
            assert (order.role, getattr(by_id[order.approval], "request", "")) == ("entry", withdrawal.request)


def test_the_seeds_cover_each_kind_of_manual_trade() -> None:
    events = [event for seed in SEEDS for event in came_of(seed).events]
    approved = [each for each in all_of(TradeApproved, events) if each.request]
    asked = {each.request for each in all_of(ConfirmationRequested, events)}
    assert len({(each.side, each.reduce_only, each.request in asked) for each in approved}) == 8
    assert any(each.clamps for each in approved)
    assert "withdrawn" in {each.reason for each in all_of(CancelRequested, events)}
    assert {"withdrawn", "breaker", "declined"} <= {
        each.reason for each in all_of(TradeRejected, events) if each.request
    }
