"""Publishes the trades and bars of one symbol once and in order. Missed ones are fetched by REST first."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial
from math import inf
from typing import Any

from quorum.connectors.feeds.market import Fields, bar_of, converted, number_of, trade_of
from quorum.connectors.feeds.protocol import Newest, Sink
from quorum.connectors.feeds.venue import Traits, candles_between, next_update, paged_candles
from quorum.schemas.base import NS_PER_DAY, NS_PER_MS, NS_PER_S
from quorum.schemas.fields import INT64_MAX

MAX_PAGES = 1_000
"""Maximum number of pages per repair, in case a source returns the same page forever."""
GRACE_NS = 2 * NS_PER_S
"""Delay after a bar's end before it is requested by REST, so that it includes its last trades."""
BARS_PAGE = 500
NEWEST_PAGE = 1_000
RENUMBERED_MS = 60_000
"""A trade with a lower number that is this much later than the last one is not late: the venue has restarted its
numbering.
"""
SLACK_MS = 1_000
"""Allowance for venues that round a span's end to seconds."""
OFF_BOOK = ("INSURANCE_FUND", "ADL", "NA")
"""Types of Binance's prints that take a trade number, but whose price is far from the market, or zero."""


def last_close(now: int, interval_ns: int) -> int:
    """Return the end of the newest bar that can be requested at `now`, in ns."""
    return (now - GRACE_NS) // interval_ns * interval_ns


class TradeFeed:
    """Publishes the trades of one symbol."""

    def __init__(self, venue: Any, symbol: str, key: str, sink: Sink, traits: Traits) -> None:  # noqa: ANN401
        self._venue, self._symbol, self._key, self._sink, self._traits = venue, symbol, key, sink, traits
        self._number: int | None = None
        self._ms: int | None = None
        """Time of the last published trade in ms; `_number` is its number."""
        self._caught_up = traits.consecutive
        """Whether trades missed before the connection's first trade are dealt with. Consecutive numbers show such gaps
        by themselves.
        """

    def resume(self, newest: Newest | None, backfill_ns: int) -> None:
        """Continue after the last published trade, unless the gap is too long to be repaired here."""
        if newest is None:
            return
        if self._sink.now() - newest.occurred_at > backfill_ns:
            self._sink.refuse(f"{self._key}: the gap since the last trade exceeds backfill_s and is not filled")
            return
        number = newest.id.rpartition("/")[2]
        if not number.isdecimal():
            self._sink.refuse(f"{self._key}: the last trade has an id in another format, so gaps cannot be detected")
            return
        self._number, self._ms = int(number), newest.occurred_at // NS_PER_MS

    async def watch(self) -> None:
        """Publish the missed trades, then new ones as they arrive by WebSocket, forever."""
        if self._number is not None:
            await self.repair()
        while True:
            await self.process(await next_update(self._venue.watch_trades(self._symbol)))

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
        if self._number is None or self._traits.recent:
            newest = await self._newest()
            reaches = bool(newest) and self._number is not None and number_of(newest[0]["id"]) <= self._number + 1
            if self._number is None or reaches or not newest or not self._venue.apiKey:
                return newest
            params = {"fetchTradesMethod": self._traits.by_number, "fromId": self._number + 1}
            return self._in_order(await self._venue.fetch_trades(self._symbol, None, self._traits.page, params))
        if not self._traits.newest_first:
            return self._in_order(await self._venue.fetch_trades(self._symbol, self._ms, self._traits.page))
        return await self._backwards(self._number)

    async def _newest(self) -> list[Fields]:
        params = {"fetchTradesMethod": self._traits.recent} if self._traits.recent else {}
        return self._in_order(await self._venue.fetch_trades(self._symbol, None, NEWEST_PAGE, params))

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
        sink, key = self._sink, self._key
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
        self._number, self._ms = number, max(self._ms or 0, event.occurred_at // NS_PER_MS)


class Bars:
    """Publishes the closed bars of one symbol."""

    _longest_grid_ns = NS_PER_DAY
    """Venues begin longer bars on different days: Binance's weeks on Monday, and Kraken's on Thursday."""

    def __init__(
        self,
        venue: Any,  # noqa: ANN401
        symbol: str,
        key: str,
        sink: Sink,
        timeframe: str,
        interval_ns: int,
        per_page: int = 0,
    ) -> None:
        """`per_page` is the venue's limit of candles in a response; 0 if each response reaches the present."""
        self._venue, self._symbol, self._key, self._sink = venue, symbol, key, sink
        self._timeframe, self._interval_ns, self._per_page = timeframe, interval_ns, per_page
        self._grid_ns = min(interval_ns, self._longest_grid_ns or interval_ns)
        """Bars end at multiples of this."""
        self._next_ms: int | None = None
        """Earliest opening time of the next bar to publish."""
        self._open: dict[int, Sequence[Any]] = {}
        """Latest state of unpublished bars by opening time in ms."""
        self.has_caught_up = False
        """Whether the bars that had closed at the start have been published."""

    def resume(self, newest: Newest | None, backfill_ns: int) -> None:
        """Continue after the last published bar, unless the gap is too long to be repaired here."""
        if newest is None:
            return
        if self._sink.now() - newest.occurred_at > backfill_ns + self._interval_ns:
            self._sink.refuse(f"{self._key}: the gap since the last bar exceeds backfill_s and is not filled")
            return
        self._next_ms = newest.occurred_at // NS_PER_MS

    async def poll(self, beat_s: float = 0.0) -> None:
        """Publish each bar soon after its end, forever, by REST. With `beat_s`, poll that often as a sign of life."""
        if self._next_ms is None:
            self._next_ms = self._opening_ms(self._sink.now())
        while True:
            await self.repair()
            self.has_caught_up = True
            if beat_s:
                self._sink.heartbeat()
            await asyncio.sleep(min(self._wait_s(), beat_s or inf))

    async def watch(self) -> None:
        """Publish each bar once the next one begins, forever. If no update of the next bar arrives, use REST."""
        if self._next_ms is not None:
            await self.repair()
        self.has_caught_up = True
        while True:
            try:
                async with asyncio.timeout(self._wait_s()):
                    candles = await next_update(self._venue.watch_ohlcv(self._symbol, self._timeframe))
            except TimeoutError:
                if self._next_ms is None:  # ib_async never updates a subscription that began without bars
                    self._next_ms = self._opening_ms(self._sink.now() - self._grid_ns)
                await self.repair()
            else:
                await self.process(candles)

    def _opening_ms(self, at: int) -> int:
        """Return the earliest time at which a bar that is open at `at` can have opened."""
        return (at - at % self._grid_ns + self._grid_ns - self._interval_ns) // NS_PER_MS

    def _wait_s(self) -> float:
        """Return the time until the current bar may have ended and the grace period is over."""
        now = self._sink.now() - GRACE_NS
        return (self._grid_ns - now % self._grid_ns) / NS_PER_S

    async def process(self, candles: Sequence[Sequence[Any]]) -> None:
        """Store the state of bars. Once a later bar begins, publish those before it."""
        for candle in candles:
            if self._next_ms is None:
                self._next_ms = int(candle[0])
            if candle[0] >= self._next_ms:
                self._open[int(candle[0])] = candle
        for opened_ms in sorted(self._open)[:-1]:
            if opened_ms > (self._next_ms or 0):
                await self.repair(before_ms=opened_ms)
            self._publish(self._open[opened_ms])
        self._open = {at: candle for at, candle in self._open.items() if at >= (self._next_ms or 0)}

    async def repair(self, before_ms: int | None = None) -> None:
        """Fetch and publish the closed bars from the next one on, up to `before_ms`."""
        for _ in range(MAX_PAGES):
            previous = self._next_ms
            page = sorted(candle for candle in await self._page() if candle[0] is not None)
            for candle in page:
                is_closed = candle[0] < page[-1][0] or self._is_over(candle)
                if is_closed and (before_ms is None or candle[0] < before_ms):
                    self._publish(candle)
            if previous == self._next_ms:
                return

    async def _page(self) -> Any:  # noqa: ANN401 - ccxt's candles
        """Fetch the next candles, also if nobody has traded for longer than a page."""
        fetch, step = partial(self._venue.fetch_ohlcv, self._symbol, self._timeframe), self._interval_ns // NS_PER_MS
        page = await fetch(self._next_ms, BARS_PAGE)
        if page or not self._per_page or self._next_ms is None:
            return page
        searched = self._next_ms + min(BARS_PAGE, self._per_page) * step
        return await paged_candles(fetch, searched, self._sink.now() // NS_PER_MS, step, self._per_page)

    def _is_over(self, candle: Sequence[Any]) -> bool:
        return bool(candle[0] * NS_PER_MS + self._interval_ns + GRACE_NS <= self._sink.now())

    def _publish(self, candle: Sequence[Any]) -> None:
        if self._next_ms is not None and candle[0] < self._next_ms:
            return
        sink, key = self._sink, self._key
        if event := converted(
            sink, f"{key}: a bar", candle, lambda: bar_of(candle, key, self._interval_ns, sink.now())
        ):
            sink.put(event)
            self._next_ms = event.occurred_at // NS_PER_MS


class JoinedBars(Bars):
    """Bars of a length that the venue lacks, joined from its shorter candles. They can only be polled."""

    _longest_grid_ns = 0

    async def _page(self) -> list[list[Any]]:
        until_ms = last_close(self._sink.now(), self._interval_ns) // NS_PER_MS
        bar_s = self._interval_ns // NS_PER_S
        return await candles_between(self._venue, self._symbol, bar_s, self._next_ms or until_ms, until_ms)
