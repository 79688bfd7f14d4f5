"""Readers of the log follow an entry through its child orders."""

from __future__ import annotations

from quorum.api.trading.account import order_of
from quorum.reports.explain.why_not import why_not
from quorum.schemas.events.control import TradeRequested
from tests.agents.answers import expired, filled
from tests.agents.builders import BTC, bar, clock, make_book, make_input
from tests.agents.scene import Scene
from tests.agents.trading import orders_in
from tests.reports.timeline.truth import timeline_of


def test_an_entry_is_working_between_its_children_and_its_stops_have_one_level() -> None:
    execution = {"style": "limit", "steps": 1, "offset_bps": 0, "then": "cross"}
    book = make_book(execution=execution, risk={"manual_trades": True}, strategy={"stop_atr": 2.0})
    scene = Scene(book)
    scene.send(*(bar(minute, 100.0, 101.0, 99.0) for minute in range(1, 5)))
    request = make_input(TradeRequested, 4, "book", operator="ann", instrument=BTC, target="long")
    limit = orders_in(scene.send(request))["entry"]
    scene.send(filled(limit, 100.0, "50"))
    scene.record(expired(limit, 5))
    timeline = timeline_of(scene)
    assert order_of(timeline, request).status == "working"
    assert "execution.style" in [each.setting for each in why_not(timeline, timeline.last_seq).instruments[BTC]]
    scene.send(filled(orders_in(scene.send(clock(5)))["entry"], 101.0))
    timeline = timeline_of(scene)
    assert order_of(timeline, request).status == "filled"
    assert [str(each.level) for each in timeline.state_at(timeline.last_seq).orders] == ["96", "96"]
