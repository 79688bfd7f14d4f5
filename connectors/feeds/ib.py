"""Market data of Interactive Brokers through ib_async and a running TWS or IB Gateway: bars and quotes.

Trades are not published: IB gives them no ids, so after a repair a duplicate would look like a new trade. TWS lists
no splits and no past dividends, so those of US stocks come from Yahoo.
"""

import asyncio
from collections.abc import Iterator
from importlib.util import find_spec
from pkgutil import resolve_name
from typing import Any

from quorum.connectors.extras import missing_package, not_installed
from quorum.connectors.feeds.bar_feed import BarPublisher
from quorum.connectors.feeds.ccxt_exchange import Traits, as_feed_error, together
from quorum.connectors.feeds.corporate_actions import ActionGate
from quorum.connectors.feeds.exchange import Job, Quotes
from quorum.connectors.feeds.ib_bars import BAR_SIZES, NO_DATA, ContractBars, ms_of
from quorum.connectors.feeds.market_events import bar_of
from quorum.connectors.feeds.protocol import EVENT_TYPES, Since, Sink
from quorum.connectors.feeds.settings import IbFeed
from quorum.connectors.feeds.watchdog import InstrumentWatch, Watchdog, try_request
from quorum.connectors.ib_contracts import priced_contract
from quorum.schemas.alerts.catalog import Alert, Problem
from quorum.schemas.base import NS_PER_MIN, NS_PER_MS, NS_PER_S
from quorum.schemas.errors import FeedError
from quorum.schemas.events.market import BarClosed

DATA_FARM_CODES = range(2100, 2200)
"""Codes of IB's messages about its own connections, which are not errors."""
UNSUBSCRIBED_CODES = (1101, 10182)
"""Codes after which TWS stays connected, but sends no more of the data that was subscribed to."""
QUOTE_CHECK_S = 120
"""Seconds between two looks at the bars of a contract whose quotes are silent."""
CONNECT_S = 10.0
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
            raise missing_package(FeedError, "ib_async", before=f"feed {name}: ") from None
        if settings.interval not in BAR_SIZES:
            raise FeedError(
                f"feed {name}: IB has no bars of {settings.interval}; set interval to one of {', '.join(BAR_SIZES)}"
            )
        self._api: Any = ib_async
        self._name = name
        self._settings = settings
        self._watchdog = Watchdog(settings.publish, settings.stale_s or STALE_S)
        self.streams = [(EVENT_TYPES[what], key) for key in settings.contracts for what in settings.publish]
        tickers, self._unfollowed = _yahoo_tickers(settings)
        self._gate = ActionGate("yahoo", tickers, has_adjusted_bars=True)
        self.streams += self._gate.streams

    async def run(self, sink: Sink, since: Since) -> None:
        """Publish events until canceled. Raises FeedError if the connection is lost."""
        while self._unfollowed:
            key, why = self._unfollowed.popitem()
            sink.alert(key, Alert("actions_not_fetched", instrument=key, reason=why))
        ib = self._api.IB()
        sink = self._gate.before(sink, since)
        disconnected = asyncio.Event()
        ib.disconnectedEvent += disconnected.set
        ib.errorEvent += lambda _request, code, text, _contract: self._report_error(sink, code, text)
        ib.errorEvent += lambda _request, code, *_: disconnected.set() if code in UNSUBSCRIBED_CODES else None
        try:
            await together(self._jobs(ib, await self._connect(ib, sink), disconnected, sink, since))
        except Exception as error:  # noqa: BLE001 - ib_async does not document what it raises
            raise as_feed_error(self._name, error) from None
        finally:
            ib.disconnect()

    async def _connect(self, ib: Any, sink: Sink) -> dict[str, Any]:  # noqa: ANN401
        """Return, by key, the contracts that IB knows. Raises FeedError if it knows none, or TWS does not answer."""
        settings = self._settings
        where = f"{settings.host}:{settings.port}"
        try:
            await ib.connectAsync(settings.host, settings.port, settings.client_id, timeout=CONNECT_S, readonly=True)
            contracts = {key: self._api.Contract(**each.arguments) for key, each in settings.contracts.items()}
            known = await ib.qualifyContractsAsync(*contracts.values())
        except (OSError, TimeoutError) as error:
            raise FeedError(f"cannot connect to TWS or IB Gateway at {where}: {error}") from None
        if all(contract is None for contract in known):
            raise FeedError(Alert("contract_unknown", instrument=", ".join(contracts)).text)
        for key, contract in zip(list(contracts), known, strict=True):
            if contract is None:  # every future expires, and the other contracts' stops still need their prices
                sink.alert(key, Alert("contract_unknown", instrument=key))
                del contracts[key]
            elif contract.secType == "CFD":
                details, *_ = await ib.reqContractDetailsAsync(contract)
                contracts[key] = priced_contract(details)
        ib.RaiseRequestErrors = True  # or a failed request would look like a time without trades
        return contracts

    async def _fail_on_disconnect(self, disconnected: asyncio.Event) -> None:
        await disconnected.wait()
        raise FeedError("the connection to TWS was lost")

    def _report_error(self, sink: Sink, code: int, text: str) -> None:
        if code not in DATA_FARM_CODES and NO_DATA not in text:
            sink.refuse(f"{self._name}: IB reports error {code}", text)

    def _jobs(self, ib: Any, contracts: dict[str, Any], lost: asyncio.Event, sink: Sink, since: Since) -> Iterator[Job]:  # noqa: ANN401
        settings = self._settings
        fed = dict[str, BarPublisher]()
        yield self._fail_on_disconnect(lost)
        for key, contract in contracts.items():
            watch = self._watchdog.watch(sink, key)
            if "bars" in settings.publish:
                history = ContractBars(ib, contract, settings.interval, sink)
                bars = fed[key] = BarPublisher(history, key, key, sink, watch, settings.interval)
                bars.resume(since.get((BarClosed, key)), int(settings.backfill_s * NS_PER_S))
                yield bars.watch()
            if "quotes" in settings.publish:
                yield _watch_quotes(ib, contract, key, sink, watch)
        if self._gate.streams:
            fetch = resolve_name(f"{__package__}.yahoo:fetch_actions")
            yield self._gate.run(fetch, lambda key: key not in fed or fed[key].has_caught_up)
        yield self._watchdog.run(sink)


def _yahoo_tickers(settings: IbFeed) -> tuple[dict[str, str], dict[str, Problem]]:
    """Return the stocks' keys by Yahoo's ticker, and by key why Yahoo cannot be asked about the other stocks."""
    keys = {}
    reasons = {}
    for key, contract in settings.contracts.items():
        if contract.type != "stock":
            continue
        if contract.currency != "USD" or contract.exchange not in US_EXCHANGES:
            reasons[key] = Problem("not_a_us_stock")
        elif not find_spec("yfinance"):
            reasons[key] = Problem("package_missing", error=not_installed("yfinance"))
        else:
            keys[contract.symbol.replace(" ", "-")] = key  # BRK B is BRK-B
    return keys, reasons


async def _watch_quotes(ib: Any, contract: Any, key: str, sink: Sink, watch: InstrumentWatch) -> None:  # noqa: ANN401
    """Publish a contract's quotes forever. While they are silent, its minute bars show whether it trades."""
    quotes = Quotes({key: key}, sink, {key: watch}, Traits())
    watch.quotes.is_subscribed = True

    def on_update(ticker: Any) -> None:  # noqa: ANN401
        if 0 < ticker.bid <= ticker.ask:  # each side arrives by itself, and is NaN or -1 while it has no price
            top = {"bid": ticker.bid, "ask": ticker.ask, "bidVolume": ticker.bidSize, "askVolume": ticker.askSize}
            quotes.process(top | {"symbol": key, "timestamp": ms_of(ticker.time)})
        else:
            sink.skip("no price on one side")

    async def check_bars() -> None:
        for candle in await minutes.fetch_ohlcv(key, "1m", sink.now() // NS_PER_MS - QUOTE_CHECK_S * 1000, 0):
            watch.on_bar(bar_of(candle, key, NS_PER_MIN, sink.now()))

    # Not tick by tick: an account has only five such subscriptions at first, and none for options.
    ticker = ib.reqMktData(contract)
    ticker.updateEvent += on_update
    minutes = ContractBars(ib, contract, "1m", sink)
    while True:
        await asyncio.sleep(QUOTE_CHECK_S)
        if watch.quotes.take_request():
            await try_request(minutes, sink, check_bars, watch.quotes)
