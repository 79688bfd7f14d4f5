"""Requests the bars of one contract from Interactive Brokers, in the steps that IB allows."""

import asyncio
from contextlib import suppress
from datetime import UTC, datetime
from math import ceil
from typing import Any

import ccxt

from quorum.connectors.feeds.ccxt_exchange import Candle, interval_ns_of
from quorum.connectors.feeds.protocol import Sink
from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import FeedError

BAR_SIZES = {"1m": "1 min", "5m": "5 mins", "15m": "15 mins", "30m": "30 mins", "1h": "1 hour"}
DAY_S = 86_400
MIN_SPAN_S = 120
OVERLAP_S = 3_600
NO_DATA = "returned no data"
"""Words of the error by which IB answers for a time without bars."""
WITHOUT_TRADES = ("CFD", "CASH")
"""Types of securities that have only quotes. Their bars are those of the midpoint."""
BARS_REQUEST_S = 60.0
TIME_REQUEST_S = 2.0
RESUBSCRIBE_S = 60.0


class ContractBars:
    """Bars of one contract, through the methods that `BarPublisher` calls on a ccxt exchange."""

    id = "ib"
    retry_at = 0.0
    """IB never asks for a pause."""

    def __init__(self, ib: Any, contract: Any, interval: str, sink: Sink) -> None:  # noqa: ANN401
        """`ib` must raise the errors of requests, and `interval` is a key of `BAR_SIZES`."""
        self._ib = ib
        self._contract = contract
        self._interval = interval
        self._sink = sink
        self.has = {"fetchTime": True}
        self._live: Any = None
        self._changed = asyncio.Event()
        self._returned_count = 0
        """Number of bars of the live list that have been returned and can no longer change."""

    async def watch_ohlcv(self, _symbol: str, _timeframe: str) -> list[Candle]:
        """Wait for a change and return the bars that have changed. The last of them is still open."""
        if self._live is None:
            self._live = await self._subscribe()
            self._live.updateEvent += self._on_update
            self._returned_count = len(self._live) - 1
            self._changed.set()
        await self._changed.wait()
        self._changed.clear()
        fresh = [_candle(bar) for bar in self._live[self._returned_count :]]
        self._returned_count = max(0, len(self._live) - 1)
        return fresh

    async def _subscribe(self) -> Any:  # noqa: ANN401
        """Return a list of bars that IB keeps up to date. That takes a first bar: ib_async updates no empty list."""
        while True:
            with suppress(ccxt.ExchangeError):  # the feed reports every error of IB
                if bars := await self._request(MIN_SPAN_S, is_live=True):
                    return bars
            await asyncio.sleep(RESUBSCRIBE_S)

    def _on_update(self, _bars: Any, _is_new: bool) -> None:  # noqa: ANN401, FBT001 - ib_async's own signature
        self._sink.heartbeat()
        self._changed.set()

    async def fetch_ohlcv(self, _symbol: str, _timeframe: str, since_ms: int, _limit: int) -> list[Candle]:
        """Request the bars from `since_ms` until now, page by page into the past. Raises ccxt.ExchangeError."""
        bar_s = interval_ns_of(self._interval) // NS_PER_S
        first_s = since_ms // 1000 - bar_s  # IB's clock may be ahead of ours
        longest_s = DAY_S if self._interval == "1m" else 6 * DAY_S
        now_s = self._sink.now() // NS_PER_S
        found: dict[int, Candle] = {}
        # Pages overlap, so that each bar is whole in one of them. The first and last bar of a page may be cut.
        for end_s in range(now_s, first_s, OVERLAP_S - longest_s):
            end = "" if end_s == now_s else datetime.fromtimestamp(end_s, UTC)
            page = [_candle(bar) for bar in await self._request(min(end_s - first_s, longest_s), end)]
            found |= {each[0]: each for each in page if not end or each[0] // 1000 + bar_s <= end_s}
            if page and page[0][0] < since_ms:  # IB skips the hours in which the market was closed
                break
        return [found[at] for at in sorted(found) if at >= since_ms]

    async def fetch_time(self) -> int | None:
        """Return IB's time in ms, or None if TWS ignores the request, as it does when several come at once."""
        try:
            return ms_of(await asyncio.wait_for(self._ib.reqCurrentTimeAsync(), TIME_REQUEST_S))
        except TimeoutError:
            return None

    async def _request(self, span_s: int, end: datetime | str = "", *, is_live: bool = False) -> Any:  # noqa: ANN401
        """Return the bars of at least `span_s` before `end`, by default before now. Raises ccxt.ExchangeError."""
        from ib_async import RequestError  # noqa: PLC0415 - an optional dependency

        # IB takes seconds only for bars of a minute. Its first day is the current session, however young that is.
        duration = f"{max(span_s, MIN_SPAN_S)} S" if self._interval == "1m" else f"{ceil(span_s / DAY_S) + 1} D"
        request = self._ib.reqHistoricalDataAsync(
            self._contract,
            endDateTime=end,
            durationStr=duration,
            barSizeSetting=BAR_SIZES[self._interval],
            whatToShow="MIDPOINT" if self._contract.secType in WITHOUT_TRADES else "TRADES",
            useRTH=False,
            formatDate=2,
            keepUpToDate=is_live,
            timeout=0,  # after its own timeout, ib_async returns an empty list
        )
        try:
            return await asyncio.wait_for(request, BARS_REQUEST_S)
        except TimeoutError:
            raise FeedError(f"IB has not answered a request for bars within {BARS_REQUEST_S:g} s") from None
        except RequestError as error:
            if NO_DATA in error.message:
                return []
            raise ccxt.ExchangeError(error.message) from None


def _candle(bar: Any) -> Candle:  # noqa: ANN401
    return [ms_of(bar.date), bar.open, bar.high, bar.low, bar.close, max(0.0, float(bar.volume))]


def ms_of(at: datetime) -> int:
    """Return a time in ms."""
    return round(at.timestamp() * 1000)
