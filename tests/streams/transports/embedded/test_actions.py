"""A live book on paper goes through corporate actions from its feed, and through restarts."""

from decimal import Decimal
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from quorum.connectors.feeds.settings import ActionsFeed
from quorum.display.formats import day
from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import TradeRequested
from quorum.schemas.events.corporate_actions import CorporateActionApplied, CorporateActionTaken
from quorum.schemas.events.decisions import BreakerTripped
from quorum.schemas.events.operations import AlertRaised
from quorum.streams.workers.feeds.corporate_action_feed import ActionsFile
from quorum.streams.workers.feeds.feed_kinds import open_feed
from tests.support.agents.builders import BTC, make_book
from tests.support.streams.transports.embedded.rig import Rig, running

MANUAL = make_book(models=0, strategy={"rule": "ema_cross"}, risk={"manual_trades": True}, venue={"latency_ms": 5})


def go_long(rig: Rig) -> None:
    rig.trade(6, 1000.0)
    rig.command(TradeRequested, instrument=BTC, target="long", max_quantity=Decimal(2), stop_price=996.0)
    rig.settle()
    rig.trade(2, 1000.0)
    assert rig.position == 2


@pytest.mark.slow
def test_a_listed_split_and_dividend_count_once_and_the_stop_follows(tmp_path: Path) -> None:
    with running(MANUAL) as rig:
        go_long(rig)
        before, ex_date, later = (day(rig.now + days * NS_PER_DAY) for days in (-1, 1, 2))
        path = tmp_path / "actions.csv"
        path.write_text(f"date,split,dividend\n{before},9,\n{ex_date},4,0.5\n{later},9,\n")
        rig.now += NS_PER_DAY
        for _ in range(2):
            feed = open_feed("listed", ActionsFeed(path=str(path), instrument=BTC, tz="UTC"))
            assert isinstance(feed, ActionsFile)
            feed.publish(Mock(now=lambda: rig.now, put=rig.send))
            rig.send(CorporateActionTaken(**rig.stamp(), key=BTC, action="split", per_share=4.0))
            rig.trade(2, 249.5)
            rig.restart()
        changes = [(float(each.quantity), float(each.realised_pnl)) for each in rig.events(PositionChanged)]
        assert changes == [(2, 0), (8, 0), (8, 4)]
        rig.trade(1, 248.9)
        assert rig.events(PositionChanged)[3].quantity == 0
        assert not rig.events(BreakerTripped)
        rig.audit(tmp_path / "run")


@pytest.mark.parametrize(("price", "applied"), [(4000.0, [1.0]), (250.0, [])], ids=["held", "stopped out"])
def test_a_late_split_halts_the_book_and_divides_no_price_twice(price: float, applied: list[float]) -> None:
    with running(MANUAL) as rig:
        go_long(rig)
        late = {"occurred_at": rig.now + NS_PER_S // 2}
        rig.trade(2, price)
        rig.send(CorporateActionTaken(**rig.stamp() | late, key=BTC, action="split", per_share=1000 / price))
        rig.settle()
        assert [each.factor for each in rig.events(CorporateActionApplied)] == applied
        assert "invariant" in {each.rule for each in rig.events(BreakerTripped)}


def test_a_fill_that_a_split_overtakes_halts_the_book() -> None:
    with running(replace(MANUAL, venue=replace(MANUAL.venue, latency_ms=2500))) as rig:
        rig.trade(6, 1000.0)
        rig.command(TradeRequested, instrument=BTC, target="long", max_quantity=Decimal(2), stop_price=996.0)
        rig.settle()
        rig.trade(4, 1000.0)
        rig.send(CorporateActionTaken(**rig.stamp(), key=BTC, action="split", per_share=1.5))
        rig.trade(4, 667.0)
        assert any("in old shares" in each.text for each in rig.events(AlertRaised))
