"""Publishes the trades of one symbol once and in order. Missed ones are fetched by REST first."""

import asyncio
from collections.abc import Sequence
from typing import Any

from quorum.connectors.feeds.ccxt_exchange import Traits, next_update
from quorum.connectors.feeds.market_events import Fields, converted, number_of, trade_of
from quorum.connectors.feeds.protocol import Newest, Sink
from quorum.connectors.feeds.watchdog import InstrumentWatch, try_request
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.fields import INT64_MAX

MAX_PAGES = 1_000
"""Maximum number of pages per repair, in case a source returns the same page forever."""
RENUMBERED_MS = 60_000
"""A trade with a lower number that is this much later than the last one is not late: the venue has restarted its
numbering.
"""
SLACK_MS = 1_000
"""Allowance for venues that round a span's end to seconds."""
OFF_BOOK = ("INSURANCE_FUND", "ADL", "NA")
"""Types of Binance's prints that take a trade number, but whose price is far from the market, or zero."""


class TradeFeed:
    """Publishes the trades of one symbol."""

    def __init__(self, venue: Any, symbol: str, key: str, sink: Sink, watch: InstrumentWatch, traits: Traits) -> None:  # noqa: ANN401
        self._venue = venue
        self._symbol = symbol
        self._key = key
        self._sink = sink
        self._traits = traits
        self._watch = watch
        self._began_ms = sink.now() // NS_PER_MS
        self._turn = asyncio.Lock()
        """Keeps the stream and the requests that check it from publishing at the same time."""
        self._number: int | None = None
        self._ms: int | None = None
        """Time of the last published trade in ms; `_number` is its number."""
        self._caught_up = traits.consecutive
        """Whether trades missed before the connection's first trade are dealt with. Consecutive numbers show such gaps
        by themselves.
        """

    def resume(self, newest: Newest | None, backfill_ns: int) -> None:
        """Continue after `newest`, the last published trade, so that the trades missed since then are fetched.

        A gap longer than `backfill_ns` is reported and not filled.
        """
        if newest is None:
            return
        if self._sink.now() - newest.occurred_at > backfill_ns:
            self._sink.refuse(f"{self._key}: the gap since the last trade exceeds backfill_s and is not filled")
            return
        if not self._traits.newest:
            self._sink.refuse(f"{self._key}: trades since the last one are missing: the exchange lists no past trades")
            return
        number = newest.id.rpartition("/")[2]
        if not number.isdecimal():
            self._sink.refuse(f"{self._key}: the last trade has an id in another format, so gaps cannot be detected")
            return
        self._number = int(number)
        self._ms = newest.occurred_at // NS_PER_MS

    async def watch(self) -> None:
        """Publish the missed trades, then new ones as they arrive by WebSocket, forever."""
        self._watch.trades.is_subscribed = True
        if self._number is not None:
            async with self._turn:
                await self.repair()
        while True:
            trades = await next_update(self._venue.watch_trades(self._symbol))
            async with self._turn:
                self._watch.trades.heard()
                await self.process(trades)

    async def fetch(self) -> None:
        """Request the new trades, unless a stream delivers them."""
        stream = self._watch.trades
        if stream.is_subscribed and not stream.take_request():
            return
        async with self._turn:
            before = self._ms
            request = self._fetch_first if stream.is_subscribed and before is None else self.repair
            await try_request(self._venue, self._sink, request, stream)
            if self._ms != before:
                (stream.missed if stream.is_subscribed else stream.heard)()

    async def _fetch_first(self) -> None:
        """Publish the trades since the start, of which the stream has delivered none."""
        for trade in await self._newest():
            if trade["timestamp"] > self._began_ms:
                self._publish(trade)

    async def process(self, trades: Sequence[Fields]) -> None:
        """Publish new trades in order, after any missing ones before them."""
        if not self._caught_up:
            self._caught_up = True
            if self._number is not None:
                await self.repair()
        for trade in self._in_order(trades):
            self._reset_if_renumbered(trade)
            if self._traits.consecutive and self._number is not None and number_of(trade["id"]) > self._number + 1:
                await self.repair(before=number_of(trade["id"]))
            self._publish(trade)

    def _reset_if_renumbered(self, trade: Fields) -> None:
        """Reset the position if the venue has restarted its numbering, as test networks sometimes do."""
        if self._traits.consecutive and self._number is not None and number_of(trade["id"]) < self._number:
            late_ms = trade["timestamp"] - (self._ms or 0)
            if late_ms > RENUMBERED_MS:
                self._sink.refuse(f"{self._key}: trade numbers restart at {trade['id']}")
                self._number = None

    async def repair(self, before: int | None = None) -> None:
        """Fetch and publish the trades after the last published one, up to the trade `before` or the newest."""
        for _ in range(MAX_PAGES):
            previous = self._number
            for place, trade in enumerate(await self._page()):
                number = min(number_of(trade["id"]), before or INT64_MAX)
                # REST omits prints outside the order book. With a key, nothing is lost before a page either.
                if self._traits.trade_type and self._traits.consecutive and (place or self._venue.apiKey):
                    self._number = max(self._number or 0, number - 1)
                if number == before:
                    break
                self._publish(trade)
            if previous == self._number or previous is None or (before is not None and self._number == before - 1):
                return

    async def _page(self) -> list[Fields]:
        """Fetch the next trades in order. The newest trades are tried first, because that request is cheapest."""
        if self._number is None or self._traits.recent or not self._traits.newest:
            newest = await self._newest()
            reaches = bool(newest) and self._number is not None and number_of(newest[0]["id"]) <= self._number + 1
            if self._number is None or reaches or not newest or not self._venue.apiKey:
                return newest
            params = {"fetchTradesMethod": self._traits.by_number, "fromId": self._number + 1}
            return self._in_order(await self._venue.fetch_trades(self._symbol, None, self._traits.page, params))
        if self._traits.newest_first:
            return await self._backwards(self._number)
        page = self._in_order(await self._venue.fetch_trades(self._symbol, self._ms, self._traits.page))
        # Bybit and OKX list only their newest trades. A page without a gap begins with the last published one.
        if page and not self._traits.consecutive and page[0]["timestamp"] > (self._ms or 0):
            self._sink.refuse(f"{self._key}: trades before {page[0]['id']} are missing: the exchange lists no older")
        return page

    async def _newest(self) -> list[Fields]:
        if not self._traits.newest:
            return []
        params = {"fetchTradesMethod": self._traits.recent} if self._traits.recent else {}
        return self._in_order(await self._venue.fetch_trades(self._symbol, None, self._traits.newest, params))

    async def _backwards(self, number: int) -> list[Fields]:
        """Fetch all trades after `number`, newest first."""
        found: dict[int, Fields] = {}
        until = self._sink.now() // NS_PER_MS + SLACK_MS
        for _ in range(MAX_PAGES):
            params = {"until": until}
            page = self._in_order(await self._venue.fetch_trades(self._symbol, self._ms, self._traits.page, params))
            fresh = {number_of(trade["id"]): trade for trade in page}
            if not fresh.keys() - found.keys():
                break
            found |= fresh
            if min(fresh) <= number + 1:
                break
            until = int(page[0]["timestamp"]) + SLACK_MS
        return self._in_order(list(found.values()))

    def _in_order(self, trades: Sequence[Fields]) -> list[Fields]:
        """Sort by number if numbers are consecutive, else by time. Trades without an id or a time are reported."""
        good = []
        for trade in trades:
            if trade.get("id") and trade.get("timestamp"):
                good.append(trade)
            else:
                self._sink.refuse(f"{self._key}: a trade has no id or no time", str(trade.get("info")))
        if self._traits.consecutive:
            return sorted(good, key=lambda trade: number_of(trade["id"]))
        return sorted(good, key=lambda trade: trade["timestamp"])

    def _publish(self, trade: Fields) -> None:
        number = number_of(trade["id"])
        if self._traits.consecutive and self._number is not None and number <= self._number:
            self._sink.skip("already published")
            return
        sink = self._sink
        key = self._key
        if self._traits.trade_type and trade["info"].get(self._traits.trade_type) in OFF_BOOK:
            sink.skip("outside the order book")
            if self._number == number - 1:  # else the next trade reports the gap
                self._number = number
            return
        event = converted(sink, f"{key}: a trade", trade.get("info"), lambda: trade_of(trade, key, sink.now()))
        if event is None:
            return
        if self._traits.consecutive and self._number is not None and number > self._number + 1:
            missing = f"{self._number + 1} to {number - 1}"
            self._sink.refuse(f"{self._key}: trades {missing} are missing: the exchange does not return them")
        self._sink.put(event)
        if trade["timestamp"] > max(self._ms or 0, self._began_ms):
            self._watch.on_trade(event.price, event.occurred_at)
        self._number = number
        self._ms = max(self._ms or 0, event.occurred_at // NS_PER_MS)
