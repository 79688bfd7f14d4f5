"""Each thing that keeps a book from trading is named, with the setting that decides it."""

from decimal import Decimal
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.reports.explain.causes import chain_of
from quorum.reports.explain.why_not import why_not
from quorum.schemas.base import Event
from quorum.schemas.events.control import BookPaused, ClockTicked
from quorum.schemas.events.decisions import BreakerTripped, ConsensusReached, PositionWanted, TradeRejected
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.texts import TweetPosted
from tests.support.agents.builders import BTC, bar, make_book
from tests.support.projection.timeline.written import BOOK, HALT, event, timeline_of


def vote(action: str) -> Event:
    return event(ConsensusReached, instrument=BTC, question="q", action=action, confidence=1.0, agree=2, of=3, votes=())


def wanted(position: float) -> Event:
    return event(PositionWanted, instrument=BTC, position=position, reason="its averages")


BOTH_BUY = [vote("BUY"), wanted(1.0)]
PAUSE = event(BookPaused, "b", operator="ann", reason="lunch")
TOO_MANY: dict[str, Any] = {
    "reason": "too many orders",
    "limit": "max_orders_per_day",
    "limit_value": "3",
    "value": "3",
}


@pytest.mark.parametrize(
    ("events", "words", "setting"),
    [
        ([], "have not voted", "analysts.every_min"),
        ([vote("HOLD")], "needs a vote for BUY or SELL", "consensus"),
        ([vote("BUY")], "has not answered yet", "strategy.rule"),
        ([vote("BUY"), wanted(-1.0)], "wants the other side", "strategy.mode"),
        (BOTH_BUY, "Nothing in the log blocks", ""),
        ([vote("SELL"), wanted(-1.0)], "cannot be sold short", "instruments.shortable"),
        ([vote("BUY"), event(ClockTicked, minutes=6)], "The last price is 6", "risk.max_price_age_s"),
        ([vote("BUY"), bar(61, 100.0), event(ClockTicked, minutes=60)], "expired after 60", "strategy.bias_ttl_min"),
        ([PAUSE], "paused by ann: lunch", ""),
        ([PAUSE, event(AlertRaised, seq=2, severity="info", text="no", refuses=PAUSE.id)], "not voted", "analysts"),
        ([event(BreakerTripped, **HALT)], "at 7 % (limit 5 %)", "breakers"),
        ([event(BreakerTripped, "OTHER@x", **HALT)], "not voted", "analysts"),
        ([*BOTH_BUY, event(TradeRejected, instrument=BTC, proposal="p", **TOO_MANY)], "is 3", "risk.max_orders"),
    ],
)
def test_the_first_obstacle(events: list[Event], words: str, setting: str) -> None:
    timeline = timeline_of(*events)
    first = why_not(timeline, timeline.last_seq).instruments[BTC][0]
    assert words in first.sentence
    assert first.setting.startswith(setting)


def test_a_restriction_and_a_closed_venue_are_named() -> None:
    book = make_book(risk={"restricted": [BTC], "hours": {"x": {"sessions": ["09:30-16:00"]}}})
    restricted, closed, *_ = why_not(timeline_of(book=book), 1).instruments[BTC]
    assert restricted.setting == "risk.restricted"
    assert "closed until 2024-01-01 09:30" in closed.sentence


def test_a_benchmark_is_not_called_halted() -> None:
    book = replace(BOOK, instruments=(*BOOK.instruments, replace(BOOK.instruments[0], id="SPY@x", traded=False)))
    found = why_not(timeline_of(PAUSE, book=book), 2).instruments["SPY@x"]
    assert [(each.stage, each.setting) for each in found] == [("rule", "instruments.traded")]


def test_a_tweet_cannot_stand_in_for_a_decision_by_taking_its_id() -> None:
    timeline = timeline_of(replace(event(TweetPosted, author="eve", text="hi"), id=vote("BUY").id), vote("BUY"))
    assert isinstance(timeline.get(vote("BUY").id), ConsensusReached)
    assert isinstance(timeline.at(2, vote("BUY").id), TweetPosted)


def test_a_liquidation_is_named_and_lacks_no_order() -> None:
    amounts: dict[str, Any] = dict.fromkeys(("quantity", "price", "fee", "leaves_quantity"), Decimal(1))
    timeline = timeline_of(event(OrderFilled, order="external/liquidation/1", side="sell", **amounts))
    chain = chain_of(timeline, timeline.events[0])
    assert chain.causes[0].sentence.endswith("a liquidation by the venue")
    assert not chain.missing
