"""Market data of an exchange through ccxt: trades, best bid and ask, and closed bars, over WebSocket or by polling
REST.

After a disconnect, missed trades and bars are fetched by REST before new ones are published. Missed quotes are lost and
show only as staleness.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from functools import partial
from typing import Any

import ccxt

from quorum.connectors.feeds.market import Fields, converted, quote_of
from quorum.connectors.feeds.protocol import EVENT_TYPES, Since, Sink
from quorum.connectors.feeds.settings import ExchangeFeed
from quorum.connectors.feeds.trade_feed import Bars, TradeFeed
from quorum.connectors.feeds.venue import (
    TRAITS,
    Traits,
    as_feed_error,
    asked_wait_s,
    interval_ns_of,
    make_venue,
    next_update,
    rates_between,
    tap,
    together,
    why_no_rates,
)
from quorum.schemas.base import NS_PER_MS, NS_PER_S, market_id
from quorum.schemas.errors import FeedError
from quorum.schemas.events.market import BarClosed, FundingSettled, TradeTicked

FUNDING_POLL_S = 30.0
"""Half the default of `stale_s`, so that a feed of nothing but rates does not count as silent."""
Job = Coroutine[Any, Any, None]


class Exchange:
    """Feed of one exchange. Event keys are `SYMBOL@EXCHANGE` unless the settings name others."""

    def __init__(self, name: str, settings: ExchangeFeed) -> None:
        """Connects to nothing yet. Raises FeedError if the settings cannot be used."""
        self._name, self._settings = name, settings
        self._keys = {symbol: settings.keys.get(symbol, f"{symbol}@{settings.exchange}") for symbol in settings.symbols}
        unknown = sorted(settings.keys.keys() - self._keys.keys())
        if unknown:
            raise FeedError(f"feed {name}: `keys` names {unknown[0]}, which is not in `symbols`")
        self._interval_ns = interval_ns_of(settings.interval)
        self._traits = TRAITS.get(settings.exchange, Traits())
        self._markets: dict[str, Any] | None = None
        self.streams = [(EVENT_TYPES[what], key) for key in self._keys.values() for what in settings.tell]
        make_venue(settings)

    async def run(self, sink: Sink, since: Since) -> None:
        """Publish events until canceled. Raises FeedError if the connection or a request fails."""
        venue = make_venue(self._settings, self._markets)
        try:
            await together(self._jobs(venue, await self._load(venue, sink), sink, since))
        except Exception as error:  # noqa: BLE001 - ccxt raises arbitrary exceptions if it cannot parse a response
            if isinstance(error, ccxt.BadSymbol):  # delisted: the next run leaves it out
                self._markets = None
            raise as_feed_error(self._name, error, asked_wait_s(venue)) from None
        finally:
            await venue.close()

    async def _load(self, venue: Any, sink: Sink) -> dict[str, str]:  # noqa: ANN401
        """Return the key of each symbol that the venue has, and report the others. Raises FeedError if it has none."""
        await venue.load_markets()
        self._markets = venue.markets
        sink.heartbeat()
        missing = [symbol for symbol in self._keys if symbol not in venue.markets]
        if len(missing) == len(self._keys):
            raise FeedError(f"{self._settings.exchange} has no symbol {missing[0]}")
        for symbol in missing:
            sink.refuse(f"{self._keys[symbol]}: {self._settings.exchange} has no symbol {symbol}")
        return {symbol: key for symbol, key in self._keys.items() if symbol not in missing}

    def _jobs(self, venue: Any, keys: dict[str, str], sink: Sink, since: Since) -> Iterator[Job]:  # noqa: ANN401
        settings, quotes = self._settings, Quotes(keys, sink, self._traits)
        backfill_ns, polls = int(settings.backfill_s * NS_PER_S), settings.transport == "rest"
        tap(venue, sink, quotes.process)
        for symbol, key in keys.items():
            if "trades" in settings.tell:
                trade_feed = TradeFeed(venue, symbol, key, sink, self._traits)
                trade_feed.resume(since.get((TradeTicked, key)), backfill_ns)
                yield self._poll(trade_feed.repair, sink) if polls else trade_feed.watch()
            if "bars" in settings.tell:
                bars = Bars(venue, symbol, key, sink, settings.interval, self._interval_ns)
                bars.resume(since.get((BarClosed, key)), backfill_ns)
                yield bars.watch() if venue.has.get("watchOHLCV") and not polls else bars.poll()
            if "funding" in settings.tell:
                newest = since.get((FundingSettled, key))
                after_ns = max(newest.occurred_at if newest else 0, sink.now() - backfill_ns)
                yield _poll_funding(venue, symbol, key, sink, after_ns, is_alone=len(settings.tell) == 1)
        if "quotes" in settings.tell:
            yield from [self._poll(partial(quotes.fetch, venue), sink)] if polls else quotes.watch(venue)

    async def _poll(self, fetch: Callable[[], Awaitable[None]], sink: Sink) -> None:
        while True:
            await fetch()
            sink.heartbeat()
            await asyncio.sleep(self._settings.poll_s)


async def _poll_funding(venue: Any, symbol: str, key: str, sink: Sink, after_ns: int, *, is_alone: bool) -> None:  # noqa: ANN401
    """Publish each rate after `after_ns` once the venue lists it. Raises FeedError if the market has no rates.

    A poll is a sign of life only if the feed has nothing else (`is_alone`), or it would hide a dead price stream.
    """
    if problem := why_no_rates(venue, symbol):
        raise FeedError(problem)
    fetch = partial(venue.fetch_funding_rate_history, symbol)
    while True:
        for at, rate in await rates_between(fetch, after_ns // NS_PER_MS + 1, sink.now() // NS_PER_MS):
            after_ns = at * NS_PER_MS
            if rate is None:
                sink.refuse(f"{key}: a funding rate cannot be read")
            else:
                id = market_id(key, "funding", after_ns)
                sink.put(FundingSettled(id=id, key=key, occurred_at=after_ns, observed_at=sink.now(), rate=float(rate)))
        if is_alone:
            sink.heartbeat()
        await asyncio.sleep(FUNDING_POLL_S)


class Quotes:
    """Best bids and offers of all symbols. If a venue does not number its quotes, only changed ones are published."""

    def __init__(self, keys: dict[str, str], sink: Sink, traits: Traits) -> None:
        self._keys, self._sink, self._traits = keys, sink, traits
        self._last: dict[str, tuple[float, ...]] = {}
        self._unnumbered = 0
        """Last number assigned to a quote without its own: the current time, made unique."""

    def process(self, ticker: Fields) -> None:
        """Publish a quote given as a ccxt ticker."""
        key = self._keys.get(ticker.get("symbol") or "")
        if key is None:
            return
        now = self._sink.now()
        self._unnumbered = max(now, self._unnumbered + 1)
        convert = partial(quote_of, ticker, key, now, self._traits, self._unnumbered)
        if event := converted(self._sink, f"{key}: a quote", ticker.get("info"), convert):
            last, self._last[key] = self._last.get(key), (event.bid, event.ask, event.bid_size, event.ask_size)
            if self._traits.quote_number or last != self._last[key]:
                self._sink.put(event)
            else:
                self._sink.skip("unchanged")

    def watch(self, venue: Any) -> list[Job]:  # noqa: ANN401
        """Subscribe through whichever channel the venue has, or raise FeedError. `tap` publishes the quotes."""
        symbols = list(self._keys)
        if venue.has.get("watchBidsAsks"):
            return [_watch_forever(venue.watch_bids_asks, symbols)]
        if venue.has.get("watchTicker"):
            return [_watch_forever(venue.watch_ticker, symbol) for symbol in symbols]
        if venue.has.get("watchOrderBook"):
            return [self._watch_book(venue, symbol) for symbol in symbols]
        raise FeedError(f"ccxt has no WebSocket quotes for {venue.id}; set `transport: rest`")

    async def _watch_book(self, venue: Any, symbol: str) -> None:  # noqa: ANN401
        while True:
            self._process_top(symbol, await next_update(venue.watch_order_book(symbol)))

    async def fetch(self, venue: Any) -> None:  # noqa: ANN401
        """Request all quotes once."""
        if venue.has.get("fetchBidsAsks"):
            for ticker in (await venue.fetch_bids_asks(list(self._keys))).values():
                self.process(ticker)
            return
        for symbol in self._keys:
            if venue.has.get("fetchTicker"):
                self.process(await venue.fetch_ticker(symbol))
            else:
                self._process_top(symbol, await venue.fetch_order_book(symbol))

    def _process_top(self, symbol: str, book: Fields) -> None:
        if book["bids"] and book["asks"]:
            (bid, bid_size), (ask, ask_size) = book["bids"][0][:2], book["asks"][0][:2]
            top = {"symbol": symbol, "bid": bid, "bidVolume": bid_size, "ask": ask, "askVolume": ask_size}
            self.process(top | {"timestamp": book.get("timestamp")})


async def _watch_forever(watch: Any, *args: Any) -> None:  # noqa: ANN401
    while True:
        await next_update(watch(*args))
