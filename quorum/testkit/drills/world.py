"""The outside world of a drill: an exchange with play money, its quotes, news, and two model providers."""

from __future__ import annotations

import json
import threading
import time
from decimal import Decimal
from http import HTTPStatus
from itertools import count, cycle, product
from typing import Any

from quorum.schemas.events.market import QuoteTicked
from quorum.schemas.events.texts import NewsPublished
from quorum.streams.kafka.publisher import Publisher
from quorum.streams.kafka.settings import Kafka
from quorum.testkit.venue.server import Request, Response
from quorum.testkit.venue.simulation import Simulation

SYMBOL, INSTRUMENT = "BTC/USDT", "BTC/USDT@drill"
PRICE = 50_000
_VOTE = {"reasoning": "Nothing new.", "key_factors": [], "risk_note": "", "action": "HOLD", "confidence": 0.5}


class World:
    """Runs in the drill's own process. An incident changes its attributes."""

    def __init__(self, kafka: Kafka) -> None:
        self._kafka = kafka
        self.exchange = Simulation("binance", {}, {}, {}, fee_bps=Decimal(10), fee_in="quote", volatility_pct=0, seed=0)
        self.price, self.spread = float(PRICE), 0.01
        self.publishes_quotes, self.publishes_news = True, False
        self.failing_provider = ""

    def run(self, stopping: threading.Event) -> None:
        """Publish a quote each second, and news every other, until `stopping` is set."""
        publisher, engine = Publisher(self._kafka), self.exchange.engine
        firms = cycle(map("".join, product(("al", "bor", "cen", "del", "fir", "gal", "mar", "nor"), repeat=4)))
        for n in count():
            if stopping.wait(1.0):
                return
            now = time.time_ns()
            with engine.lock:  # a feed leaves out a quote that has not changed
                engine.set_price(self.exchange.markets[SYMBOL].instrument, Decimal(int(self.price) + n % 7))
            times: dict[str, Any] = {"occurred_at": now, "observed_at": now}
            if self.publishes_quotes:
                sides = {"bid": self.price, "ask": self.price + self.spread, "bid_size": 9.0, "ask_size": 9.0}
                publisher.send(QuoteTicked(id=f"quote/{n}", key=INSTRUMENT, **(times | sides)))
            if self.publishes_news and n % 2:
                title = f"{next(firms).title()} Capital comments on Bitcoin"
                publisher.send(NewsPublished(id=f"news/{n}", key="BTC", **times, source="wire", title=title))
            publisher.poll()

    def answer(self, request: Request) -> Response | None:
        """Answer a request to a model provider, at `/models/NAME`, or to the exchange."""
        if not request.path.startswith("/models/"):
            return self.exchange.answer(request)
        if request.path.split("/")[2] == self.failing_provider:
            return Response(HTTPStatus.SERVICE_UNAVAILABLE, {"error": {"message": "down until tomorrow"}})
        choice = {"finish_reason": "stop", "message": {"content": json.dumps(_VOTE)}}
        return Response(HTTPStatus.OK, {"choices": [choice], "usage": {"prompt_tokens": 500, "completion_tokens": 50}})
