"""A real account goes through splits, dividends and delistings without an alarm, and keeps its stop."""

from decimal import Decimal

import pytest

from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.placements import DifferenceFound
from tests.support.agents.builders import BTC
from tests.support.agents.executor.owner import kill, long, status

D = Decimal


@pytest.mark.parametrize("ratio", [D(4), D("0.125")])
@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("owners", [0, 8])
def test_the_stop_follows_a_split_once_the_venue_has_made_it(ratio: Decimal, restarts: bool, owners: int) -> None:
    case = long("spot", owners)
    case.tell(CorporateActionTaken, BTC, action="split", per_share=float(ratio))
    case.run(150, 5)
    assert status(case) == (2 * ratio, [], None)
    case.transfer("BTC", (2 + owners) * (ratio - 1))
    case.engine.set_price(BTC, 100 / ratio)
    for _ in range(2):
        if restarts:
            case.restart()
        case.run(150, 5)
        assert status(case) == (2 * ratio, [(2 * ratio, 90 / ratio)], None)
    assert (len(case.written(OrderFilled)), case.written(DifferenceFound)) == (1, [])
    kill(case)
    assert (status(case)[0], case.engine.account.balances["BTC"]) == (0, owners * ratio)


def test_a_split_that_the_venue_does_not_make_halts_the_book() -> None:
    case = long()
    case.tell(CorporateActionTaken, BTC, action="split", per_share=2.0)
    case.run(20)
    case.engine.set_price(BTC, D(101))
    case.run(150)
    assert status(case)[2] == "invariant"


@pytest.mark.parametrize(("paid", "differences"), [(8, 0), (30, 1), (-8, 1)])
def test_the_cash_of_a_dividend_may_come_later_and_after_tax(paid: int, differences: int) -> None:
    case = long()
    case.tell(CorporateActionTaken, BTC, action="dividend", per_share=5.0)
    case.run(150, 5)
    case.transfer("USDT", paid)
    case.run(150, 5)
    assert len(case.written(DifferenceFound)) == differences


@pytest.mark.parametrize("is_gone", [False, True])
def test_a_delisting_ends_the_position_and_its_orders(is_gone: bool) -> None:
    case = long()
    if is_gone:
        case.change(status="delisted")
    case.tell(CorporateActionTaken, BTC, action="delisting", per_share=110.0)
    case.run(300, 5)
    assert (status(case), case.working()) == ((0, [], None), {})
