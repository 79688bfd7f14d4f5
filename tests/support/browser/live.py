"""A live book, and the outside world that gives its pages something to show."""

import secrets
import time
from contextlib import closing
from typing import Any

from quorum.schemas.base import Event
from quorum.schemas.events.control import TradeRequested
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.events.texts import TweetPosted
from quorum.streams.transports.kafka.publisher import KafkaPublisher
from quorum.streams.transports.kafka.settings import Kafka
from tests.support.agents.builders import BTC, make_book

BOOK = make_book(
    name="btc",
    models=0,
    breakers={"max_drawdown_pct": 20},
    text={"keys": ["BTC"], "similar_pct": 75, "corroborate_min": 60},
    risk={"manual_trades": True, "max_price_age_s": 3_600, "confirm_within_s": 3_600},
)
"""It trades only on request, and nothing in it expires while a test runs."""


def send(kafka: Kafka, kind: type[Event], key: str, **fields: Any) -> None:
    with closing(KafkaPublisher(kafka)) as publisher:
        now = time.time_ns()
        publisher.send(kind(id=secrets.token_hex(8), key=key, occurred_at=now, observed_at=now, **fields))
        publisher.confirm()


def tick(kafka: Kafka, price: float = 40_000.0) -> None:
    send(kafka, TradeTicked, BTC, price=price, size=1.0)


def tweet(kafka: Kafka, author: str, text: str) -> None:
    send(kafka, TweetPosted, "BTC", author=author, text=text)


def request_trade(kafka: Kafka, target: str, reason: str) -> None:
    trade = {"instrument": BTC, "target": target, "stop_price": 39_000.0 if target == "long" else 41_000.0}
    send(kafka, TradeRequested, BOOK.name, operator="token:bot", reason=reason, needs_confirmation=True, **trade)
