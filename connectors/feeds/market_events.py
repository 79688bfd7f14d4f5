"""Converts ccxt's trades, quotes and bars to events, and reports those that cannot be converted."""

from collections.abc import Callable, Sequence
from hashlib import blake2b
from typing import Any

from quorum.connectors.external_data import utc
from quorum.connectors.feeds.ccxt_exchange import Traits
from quorum.connectors.feeds.protocol import Sink
from quorum.schemas.alerts.catalog import Alert
from quorum.schemas.base import NS_PER_MS, NS_PER_S, Event, market_id
from quorum.schemas.events.market import BarClosed, QuoteTicked, TradeTicked, depth_of, widened_range
from quorum.schemas.fields import INT64_MAX

Fields = dict[str, Any]
_OHLC = ("open", "high", "low", "close")


def number_of(id_: object) -> int:
    """Return a trade's id as a number. An id that is not a number is hashed to 63 bits."""
    text = str(id_)
    if id_ is None or not text:
        raise ValueError("no id")
    if text.isdecimal() and int(text) <= INT64_MAX:
        return int(text)
    return int.from_bytes(blake2b(text.encode(), digest_size=8).digest(), "big") >> 1


def converted[E: Event](sink: Sink, what: str, original: object, convert: Callable[[], E]) -> E | None:
    """Return the event that `convert` builds. If it fails, report the venue's `original` message and return None."""
    try:
        return convert()
    except (TypeError, ValueError) as error:
        sink.refuse(f"{what} cannot be read: {error}", str(original))
        return None


def trade_of(trade: Fields, key: str, now: int) -> TradeTicked:
    """Return the event of a ccxt trade received at `now`."""
    envelope = _envelope(key, "trade", number_of(trade.get("id")), _ns(trade.get("timestamp")), now)
    side: Any = trade["side"] if trade.get("side") in ("buy", "sell") else "unknown"
    return TradeTicked(**envelope, price=_float(trade, "price"), size=_float(trade, "amount"), side=side)


def quote_of(ticker: Fields, key: str, now: int, traits: Traits, unnumbered: int) -> QuoteTicked:
    """Return the event of a ccxt ticker, which may have the `bids` and `asks` of an order book.

    `unnumbered` is used as its number if the venue gives none. If it gives no time either, `now` is used.
    """
    info = ticker.get("info") or {}
    time_ms = info.get(traits.quote_ms) or ticker.get("timestamp")
    number = number_of(info.get(traits.quote_number) or ticker.get("nonce") or unnumbered)
    envelope = _envelope(key, "quote", number, int(time_ms) * NS_PER_MS if time_ms else now, now)
    sizes: Fields = {f"{side}_size": float(ticker.get(f"{side}Volume") or 0) for side in ("bid", "ask")}
    depth = depth_of(ticker.get("bids", ()), ticker.get("asks", ()))
    return QuoteTicked(**envelope, bid=_float(ticker, "bid"), ask=_float(ticker, "ask"), **sizes, depth=depth)


def bar_of(candle: Sequence[Any], key: str, interval_ns: int, now: int) -> BarClosed:
    """Return the event of a ccxt candle: opening time in ms, open, high, low, close, volume.

    Its range is widened to include the open and the close; `widening_of` says whether it was.
    """
    opened_at = _ns(candle[0])
    named = dict(zip((*_OHLC, "volume"), candle[1:], strict=False))
    envelope = _envelope(key, f"bar{interval_ns // NS_PER_S}", opened_at, opened_at + interval_ns, now)
    prices: Fields = {name: _float(named, name) for name in _OHLC}
    prices["high"], prices["low"] = widened_range(*prices.values())
    return BarClosed(**envelope, interval_ns=interval_ns, **prices, volume=float(named.get("volume") or 0))


def widening_of(candle: Sequence[Any], bar: BarClosed) -> Alert | None:
    """Return an alert that names a bar if its range is wider than that of its candle."""
    high, low = map(float, candle[2:4])
    if not (bar.high > high or bar.low < low):
        return None
    start = utc(bar.occurred_at - bar.interval_ns)
    return Alert("bar_widened", instrument=bar.key, start=start, open=bar.open, close=bar.close, low=low, high=high)


def _envelope(key: str, kind: str, number: int, at: int, now: int) -> Fields:
    return {"id": market_id(key, kind, number), "key": key, "occurred_at": at, "observed_at": max(now, at)}


def _ns(ms: object) -> int:
    if not isinstance(ms, int | float):
        raise TypeError("no time")
    return int(ms) * NS_PER_MS


def _float(fields: Fields, name: str) -> float:
    if fields.get(name) is None:
        raise ValueError(f"no {name}")
    return float(fields[name])
