"""Market data of Interactive Brokers through ib_async and a running TWS or IB Gateway: bars and quotes.

Trades are not published: IB gives them no ids, so after a repair a duplicate would look like a new trade. TWS lists
no splits and no past dividends, so those of US stocks come from Yahoo.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from datetime import UTC, datetime
from importlib.util import find_spec
from pkgutil import resolve_name
from typing import Any

from quorum.connectors.extras import not_installed
from quorum.connectors.feeds.bar_feed import BarPublisher
from quorum.connectors.feeds.ccxt_exchange import Traits, as_feed_error, interval_ns_of, together
from quorum.connectors.feeds.corporate_actions import ActionGate
from quorum.connectors.feeds.exchange import Job, Quotes
from quorum.connectors.feeds.market_events import bar_of
from quorum.connectors.feeds.protocol import EVENT_TYPES, Since, Sink
from quorum.connectors.feeds.settings import IbFeed
from quorum.connectors.feeds.watchdog import InstrumentWatch, Watchdog
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_MS, NS_PER_S
from quorum.schemas.errors import FeedError
from quorum.schemas.events.market import BarClosed

BAR_SIZES = {"1m": "1 min", "5m": "5 mins", "15m": "15 mins", "30m": "30 mins", "1h": "1 hour"}
DATA_FARM_CODES = range(2100, 2170)
"""Codes of IB's messages about its own connections, which are not errors."""
UNSUBSCRIBED_CODES = (1101, 10182)
"""Codes after which TWS stays connected, but sends no more of the data that was subscribed to."""
MIN_SPAN_S = 120
"""Shortest span of history that IB accepts, in seconds."""
CONNECT_S = 10.0
TIME_REQUEST_S = 2.0
US_EXCHANGES = "SMART", "NYSE", "NASDAQ", "ISLAND", "ARCA", "AMEX", "BATS", "IEX"
STALE_S = 60.0
"""Silence after which a stream can be found dead, unless `stale_s` is set."""


class InteractiveBrokers:
    """Feed of one TWS or IB Gateway."""

    def __init__(self, name: str, settings: IbFeed) -> None:
        """Connects to nothing yet. Raises FeedError if ib_async is not installed or a setting cannot be used."""
        try:
            import ib_async  # noqa: PLC0415 - an optional dependency
        except ImportError:
            raise FeedError(f"feed {name}: {not_installed('ib_async')}") from None
        if settings.interval not in BAR_SIZES:
            raise FeedError(
                f"feed {name}: IB has no bars of {settings.interval}; set interval to one of {', '.join(BAR_SIZES)}"
            )
        self._api: Any = ib_async
        self._name = name
        self._settings = settings
        self._interval_ns = interval_ns_of(settings.interval)
        self._watchdog = Watchdog(settings.publish, settings.stale_s or STALE_S)
        self.streams = [(EVENT_TYPES[what], key) for key in settings.contracts for what in settings.publish]
        tickers, self._unfollowed = _yahoo_tickers(settings)
        self._gate = ActionGate("yahoo", tickers, has_adjusted_bars=True)
        self.streams += self._gate.streams

    async def run(self, sink: Sink, since: Since) -> None:
        """Publish events until canceled. Raises FeedError if the connection is lost."""
        while self._unfollowed:
            key, why = self._unfollowed.popitem()
            sink.alert(key, "warning", f"{key}: no splits or dividends are fetched, because {why}")
        ib = self._api.IB()
        sink = self._gate.before(sink, since)
        disconnected = asyncio.Event()
        ib.disconnectedEvent += disconnected.set
        ib.errorEvent += lambda _request, code, text, _contract: self._report_error(sink, code, text)
        ib.errorEvent += lambda _request, code, *_: disconnected.set() if code in UNSUBSCRIBED_CODES else None
        try:
            await together(self._jobs(ib, await self._connect(ib), disconnected, sink, since))
        except Exception as error:  # noqa: BLE001 - ib_async does not document what it raises
            raise as_feed_error(self._name, error) from None
        finally:
            ib.disconnect()

    async def _connect(self, ib: Any) -> dict[str, Any]:  # noqa: ANN401
        """Return the contract of each key. Raises FeedError if TWS does not answer or does not know a contract."""
        settings = self._settings
        where = f"{settings.host}:{settings.port}"
        try:
            await ib.connectAsync(settings.host, settings.port, settings.client_id, timeout=CONNECT_S, readonly=True)
            contracts = {key: self._api.Contract(**each.arguments) for key, each in settings.contracts.items()}
            known = await ib.qualifyContractsAsync(*contracts.values())
        except (OSError, TimeoutError) as error:
            raise FeedError(f"cannot connect to TWS or IB Gateway at {where}: {error}") from None
        for key, contract in zip(contracts, known, strict=True):
            if contract is None:
                raise FeedError(f"IB finds no contract, or several, for {key}; check `contracts`")
        return contracts

    async def _fail_on_disconnect(self, disconnected: asyncio.Event) -> None:
        await disconnected.wait()
        raise FeedError("the connection to TWS was lost")

    def _report_error(self, sink: Sink, code: int, text: str) -> None:
        if code not in DATA_FARM_CODES:
            sink.refuse(f"{self._name}: IB reports error {code}", text)

    def _jobs(self, ib: Any, contracts: dict[str, Any], lost: asyncio.Event, sink: Sink, since: Since) -> Iterator[Job]:  # noqa: ANN401
        settings = self._settings
        fed = dict[str, BarPublisher]()
        yield self._fail_on_disconnect(lost)
        for key, contract in contracts.items():
            watch = self._watchdog.watch(sink, key)
            if "bars" in settings.publish:
                history = ContractBars(ib, contract, self._interval_ns, BAR_SIZES[settings.interval], sink)
                bars = fed[key] = BarPublisher(history, key, key, sink, watch, settings.interval)
                bars.resume(since.get((BarClosed, key)), int(settings.backfill_s * NS_PER_S))
                yield bars.watch()
            if "quotes" in settings.publish:
                yield _watch_quotes(ib, contract, key, sink, watch)
        if self._gate.streams:
            fetch = resolve_name(f"{__package__}.yahoo:fetch_actions")
            yield self._gate.run(fetch, lambda key: key not in fed or fed[key].has_caught_up)
        yield self._watchdog.run(sink)


def _yahoo_tickers(settings: IbFeed) -> tuple[dict[str, str], dict[str, str]]:
    """Return the stocks' keys by Yahoo's ticker, and by key why Yahoo cannot be asked about the other stocks."""
    keys = {}
    reasons = {}
    for key, contract in settings.contracts.items():
        if contract.type != "stock":
            continue
        if contract.currency != "USD" or contract.exchange not in US_EXCHANGES:
            reasons[key] = "it is not a US stock; list them as docs/guides/corporate-actions.md shows"
        elif not find_spec("yfinance"):
            reasons[key] = not_installed("yfinance")
        else:
            keys[contract.symbol.replace(" ", "-")] = key  # BRK B is BRK-B
    return keys, reasons


class ContractBars:
    """Bars of one contract, through the methods that `BarPublisher` calls on a ccxt exchange."""

    def __init__(self, ib: Any, contract: Any, interval_ns: int, bar_size: str, sink: Sink) -> None:  # noqa: ANN401
        self._ib = ib
        self._contract = contract
        self._sink = sink
        self._interval_ns = interval_ns
        self._bar_size = bar_size
        self.id = "ib"
        self.has = {"fetchTime": True}
        self._live: Any = None
        self._changed = asyncio.Event()
        self._returned_count = 0
        """Number of bars of the live list that have been returned and can no longer change."""

    async def watch_ohlcv(self, _symbol: str, _timeframe: str) -> list[list[Any]]:
        """Wait for a change and return the bars that have changed. The last of them is still open."""
        if self._live is None:
            self._live = await self._request(MIN_SPAN_S, live=True)
            self._live.updateEvent += self._on_update
            self._changed.set()
        await self._changed.wait()
        self._changed.clear()
        fresh = [_candle(bar) for bar in self._live[self._returned_count :]]
        self._returned_count = max(0, len(self._live) - 1)
        return fresh

    def _on_update(self, _bars: Any, _is_new: bool) -> None:  # noqa: ANN401, FBT001 - ib_async's own signature
        self._sink.heartbeat()
        self._changed.set()

    async def fetch_ohlcv(self, _symbol: str, _timeframe: str, since_ms: int | None, _limit: int) -> list[list[Any]]:
        """Request the bars from `since_ms` until now."""
        span_s = self._sink.now() // NS_PER_S - (since_ms or 0) // 1000 + self._interval_ns // NS_PER_S
        bars = await self._request(max(MIN_SPAN_S, span_s), live=False)
        return [candle for candle in map(_candle, bars) if candle[0] >= (since_ms or 0)]

    async def fetch_time(self) -> int | None:
        """Return IB's time in ms, or None if TWS ignores the request, as it does when several come at once."""
        try:
            return _ms(await asyncio.wait_for(self._ib.reqCurrentTimeAsync(), TIME_REQUEST_S))
        except TimeoutError:
            return None

    async def _request(self, span_s: int, *, live: bool) -> Any:  # noqa: ANN401
        day_s = NS_PER_DAY // NS_PER_S
        duration = f"{span_s} S" if span_s <= day_s else f"{-(-span_s // day_s)} D"
        return await self._ib.reqHistoricalDataAsync(
            self._contract,
            endDateTime="",
            durationStr=duration,
            barSizeSetting=self._bar_size,
            whatToShow="TRADES",
            useRTH=False,
            formatDate=2,
            keepUpToDate=live,
        )


def _candle(bar: Any) -> list[Any]:  # noqa: ANN401
    return [_ms(bar.date), bar.open, bar.high, bar.low, bar.close, max(0.0, float(bar.volume))]


def _ms(at: datetime) -> int:
    return round(at.astimezone(UTC).timestamp() * NS_PER_S) // NS_PER_MS


async def _watch_quotes(ib: Any, contract: Any, key: str, sink: Sink, watch: InstrumentWatch) -> None:  # noqa: ANN401
    """Publish a contract's quotes forever. While they are silent, its minute bars show whether it trades."""
    quotes = Quotes({key: key}, sink, {key: watch}, Traits())
    watch.quotes.is_subscribed = True

    def on_update(ticker: Any) -> None:  # noqa: ANN401
        for tick in ticker.tickByTicks:
            if tick.bidPrice <= 0 or tick.askPrice <= 0:
                sink.skip("no price on one side")
            else:
                top = {"bid": tick.bidPrice, "ask": tick.askPrice, "bidVolume": tick.bidSize, "askVolume": tick.askSize}
                quotes.process(top | {"symbol": key, "timestamp": _ms(tick.time)})

    ticker = ib.reqTickByTickData(contract, "BidAsk")
    ticker.updateEvent += on_update
    minutes = ContractBars(ib, contract, NS_PER_MIN, BAR_SIZES["1m"], sink)
    while True:
        await asyncio.sleep(MIN_SPAN_S)
        if watch.quotes.take_request():
            for candle in await minutes.fetch_ohlcv(key, "1m", sink.now() // NS_PER_MS - MIN_SPAN_S * 1000, 0):
                watch.on_bar(bar_of(candle, key, NS_PER_MIN, sink.now()))
