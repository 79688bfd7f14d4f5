"""Ticks and quotes for the workers that fill windows."""

from quorum.schemas.base import market_id
from quorum.schemas.events.market import QuoteTicked, TradeTicked
from tests.support.lake.processed.trades import Trade

PLACE = ("ticks", 0)
KEY = "BTC/USDT@binance"


def tick(each: Trade) -> TradeTicked:
    return TradeTicked(
        id=market_id(each.key, "trade", each.number),
        key=each.key,
        occurred_at=each.occurred_at,
        observed_at=each.observed_at,
        price=each.price,
        size=each.size,
    )


def quote(at: int) -> QuoteTicked:
    return QuoteTicked(
        id=market_id(KEY, "quote", at), key=KEY, occurred_at=at, observed_at=at, bid=1.0, ask=2.0, bid_size=1.0,
        ask_size=1.0,
    )  # fmt: skip
