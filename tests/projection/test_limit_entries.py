"""Readers of the log follow an entry that a style has turned into a limit order."""

from collections.abc import Callable

import pytest

from quorum.api.trading.account import order_of
from quorum.reports.explain.why_not import why_not
from quorum.schemas.base import Event
from quorum.schemas.events.control import TradeRequested
from tests.support.agents.answers import expired, filled, rejected, wants
from tests.support.agents.builders import BTC, bar, clock, make_book, make_input, target_book
from tests.support.agents.scene import Scene
from tests.support.agents.trading import orders_in
from tests.support.projection.timeline.truth import timeline_of


def test_a_manual_entry_ends_with_its_limit_order_and_keeps_the_stop_of_what_has_filled() -> None:
    book = make_book(execution={"style": "limit", "offset_bps": 0}, risk={"manual_trades": True}, exits={"stop_pct": 4})
    scene = Scene(book)
    scene.send(bar(1, 100.0))
    request = make_input(TradeRequested, 1, "book", operator="ann", instrument=BTC, target="long")
    limit = orders_in(scene.send(request))["entry"]
    scene.send(filled(limit, 100.0, "50"))
    assert order_of(timeline_of(scene), request).status == "working"

    scene.send(expired(limit, 6))
    timeline = timeline_of(scene)
    assert order_of(timeline, request).status == "ended"
    assert [str(each.level) for each in timeline.state_at(timeline.last_seq).orders] == ["96"]


@pytest.mark.parametrize("ended", [rejected, expired])
def test_an_entry_that_waits_for_the_next_bar_is_explained_by_the_end_of_its_order(ended: Callable[..., Event]) -> None:
    scene = Scene(target_book(execution={"style": "post_only"}))
    scene.send(clock(0), bar(1, 100.0))
    end = ended(orders_in(scene.send(wants(1, "long")))["entry"])
    scene.send(end)
    timeline = timeline_of(scene)
    [obstacle] = (each for each in why_not(timeline, timeline.last_seq).instruments[BTC] if each.event == end.id)
    assert "the next bar" in obstacle.sentence
