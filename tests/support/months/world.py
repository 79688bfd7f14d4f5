"""All that is outside the process: the test venue with its trouble, a news wire, and the receiver of alerts."""

import json
from collections.abc import Callable, Sequence
from decimal import Decimal
from email.utils import formatdate
from html import escape
from typing import Any

from quorum.schemas import venue
from quorum.schemas.base import NS_PER_HOUR, NS_PER_S
from quorum.testkit.venue.alpaca import Alpaca
from quorum.testkit.venue.binance.futures import BinanceFutures
from quorum.testkit.venue.broker import CENT, Broker, StockSplit, TradingDay, stock
from quorum.testkit.venue.engine import MatchingEngine
from quorum.testkit.venue.faults import Faults
from quorum.testkit.venue.server import HttpRequest, HttpResponse
from quorum.testkit.venue.tape import TapeCandle
from tests.support.months.books import CASH
from tests.support.months.markets import VOLUME, Market
from tests.support.months.trouble import Kind, Trouble

LISTED_NS = 9 * NS_PER_HOUR
"""How long the wire lists a headline."""


class World:
    def __init__(self, market: Market, troubles: Sequence[Trouble], clock: Callable[[], int]) -> None:
        self._market = market
        self._troubles = troubles
        self._clock = clock
        self.engine = _broker(market, clock) if market.has_stocks else _exchange(market, clock)
        self.dialect = (Alpaca if market.has_stocks else BinanceFutures)(self.engine, Faults(self.engine))
        self._true_candles = self.dialect.bars_of
        vars(self.dialect)["bars_of"] = self._candles
        self.alerts: list[tuple[int, dict[str, Any]]] = []

    def during(self, *kinds: Kind) -> Trouble | None:
        now = self._clock()
        return next((each for each in self._troubles if each.start <= now < each.end and each.kind in kinds), None)

    def answer(self, request: HttpRequest) -> HttpResponse:
        if request.path == "/alerts":
            self.alerts.append((self._clock(), json.loads(request.body)))
            return HttpResponse(200, {})
        if request.path == "/news":
            return HttpResponse(200, self._news())
        if self.during("503"):
            return self.dialect.ERRORS["maintenance"].response()
        if limit := self.during("429"):
            return self.dialect.ERRORS["rate_limit"].response((limit.end - self._clock()) / NS_PER_S)
        response = self.dialect.answer(request)
        assert response
        return response

    def move(self, name: str, price: float, *, is_gap: bool) -> None:
        """Trade at a price, without a spread. Unless it is a gap, also trade at the stops on the way."""
        engine = self.engine
        new = Decimal(str(price))
        for stop in () if is_gap else self.stops(name):
            if min(engine.quotes[name].bid, new) < stop < max(engine.quotes[name].bid, new):
                engine.set_price(name, stop)
        engine.set_price(name, new)

    def stops(self, name: str) -> list[Decimal]:
        resting = (order.placement for order in self.engine.resting.values())
        return [each.trigger_price for each in resting if each.instrument == name and each.trigger_price]

    def _candles(self, name: str, length_s: int, since_s: int) -> list[TapeCandle]:
        now = self._clock()
        listed = self._true_candles(name, length_s, since_s)
        for trouble in (each for each in self._troubles if each.instrument == name and each.start <= now):
            start_s = trouble.start // NS_PER_S - length_s
            if trouble.kind == "missing candle":
                listed = [each for each in listed if each.start_s != start_s]
            elif trouble.kind == "late candle" and now < trouble.end:
                listed = [each for each in listed if each.start_s < start_s]
            elif now < trouble.end:  # it closes at its open for now
                listed = [
                    x._replace(prices=(*x.prices[:3], x.prices[0])) if x.start_s == start_s else x for x in listed
                ]
        return [each._replace(volume=Decimal(VOLUME)) for each in listed]

    def _news(self) -> bytes:
        now = self._clock()
        items = "".join(
            f"<item><guid>{at}</guid><title>{escape(title)}</title>"
            f"<pubDate>{formatdate(at / NS_PER_S)}</pubDate></item>"
            for at, title in reversed(self._market.headlines)
            if now - LISTED_NS < at <= now
        )
        return f'<?xml version="1.0" encoding="utf-8"?><rss version="2.0"><channel>{items}</channel></rss>'.encode()


def _exchange(market: Market, clock: Callable[[], int]) -> MatchingEngine:
    terms: dict[str, Any] = {"kind": "perpetual", "quote": "USDT", "lot_size": Decimal("0.001"), "tick_size": CENT}
    terms |= {"taker_bps": Decimal(5), "has_reduce_only": True}
    markets = [venue.Market(instrument=name, base=name[:3], **terms) for name in market.bars]
    return MatchingEngine(markets, {"USDT": Decimal(CASH)}, clock)


def _broker(market: Market, clock: Callable[[], int]) -> MatchingEngine:
    """Return a cash account, so a rotation can buy only after it has sold."""
    sessions = [TradingDay(bar.opens, bar.closes) for bar in next(iter(market.bars.values()))]
    stocks = [stock(name.partition("@")[0]) for name in market.bars]
    broker = Broker(stocks, {"USD": Decimal(CASH)}, clock, sessions=sessions)
    for action in market.actions:
        if isinstance(action, StockSplit):
            broker.split(*action)
        else:
            broker.dividend(*action)
    return broker
