"""What `quorum venue simulate` runs: a dialect, a seeded random walk of prices, and the `/control` endpoints."""

import math
import re
import time
from collections.abc import Callable, Mapping
from decimal import Decimal
from random import Random
from typing import Annotated, Any

import msgspec
from msgspec import Meta, Struct

from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.errors import VenueError
from quorum.schemas.venue import Market
from quorum.testkit.venue.account import UNIT
from quorum.testkit.venue.alpaca import Alpaca
from quorum.testkit.venue.binance.futures import BinanceFutures
from quorum.testkit.venue.binance.spot import BinanceSpot
from quorum.testkit.venue.broker import Broker
from quorum.testkit.venue.coinbase import Coinbase
from quorum.testkit.venue.dialects import Bybit, Hyperliquid, Okx, OneMarket
from quorum.testkit.venue.engine import MatchingEngine
from quorum.testkit.venue.faults import DEFAULT_S, FAULTS, Call, Fault, Faults
from quorum.testkit.venue.kraken import Kraken
from quorum.testkit.venue.metatrader import MetaTrader
from quorum.testkit.venue.server import ExchangeApi, HttpRequest, HttpResponse
from quorum.testkit.venue.tape import Print
from quorum.testkit.venue.tws import IbGateway

DIALECTS: dict[str, tuple[type[ExchangeApi | IbGateway], str]] = {
    "binance": (BinanceSpot, "BTC/USDT"),
    "binanceusdm": (BinanceFutures, "BTC/USDT:USDT"),
    "kraken": (Kraken, "BTC/USD"),
    "coinbase": (Coinbase, "BTC/USD"),
    "bybit": (Bybit, "BTC/USDT:USDT"),
    "okx": (Okx, "BTC/USDT:USDT"),
    "hyperliquid": (Hyperliquid, "BTC/USDC:USDC"),
    "alpaca": (Alpaca, "SPY"),
    "ib": (IbGateway, "SPY"),
    "metatrader": (MetaTrader, "XAUUSD:100"),
}
"""By ccxt's id or the kind of account: the wire format, and its default symbol."""
BROKERS = {"alpaca": Decimal(1), "ib": Decimal(1), "metatrader": Decimal("0.01")}
"""The lot size at each venue that is not a crypto exchange."""
FUNDING_NS = NS_PER_DAY // 3
FUNDING_RATE = Decimal("0.0001")
MIN_PRICE = Decimal("0.000001")
MAX_PRICE = Decimal(10_000_000)
PAST = ((1, 1_200), (20, 3_600), (300, 3_000), (3_600, 3_000), (21_600, 2_000))
"""Seconds between invented trades and their number, newest first: every minute of 20 hours, every day of 21 months."""


class _Price(Struct, forbid_unknown_fields=True):
    symbol: str
    price: Decimal
    depth: Decimal | None = None


class _Fault(Struct, forbid_unknown_fields=True):
    fault: Fault
    on: Call | None = None
    times: Annotated[int, Meta(ge=1, le=1000)] = 1
    seconds: Annotated[float, Meta(ge=-86_400, le=86_400)] = DEFAULT_S


class _Funding(Struct, forbid_unknown_fields=True):
    symbol: str
    rate: Annotated[float, Meta(ge=-1, le=1)]


class Simulation:
    """A simulated exchange whose prices follow a seeded random walk. Raises VenueError if a setting cannot be used."""

    def __init__(
        self,
        exchange: str,
        prices: Mapping[str, Decimal],
        balances: Mapping[str, Decimal],
        fault_rates: Mapping[Any, float],
        *,
        fee_bps: Decimal,
        fee_in: str,
        volatility_pct: float,
        seed: int,
        clock: Callable[[], int] = time.time_ns,
    ) -> None:
        if exchange not in DIALECTS:
            raise VenueError(f"exchange {exchange}: not simulated; choose one of {', '.join(DIALECTS)}")
        wire, example = DIALECTS[exchange]
        prices = prices or {example: Decimal(500 if exchange in BROKERS else 50_000)}
        if issubclass(wire, OneMarket) and len(prices) > 1:
            raise VenueError(f"{exchange} is simulated with one market; name only one")
        fee_bps *= wire is not Alpaca  # its fills have no fee
        markets = [_market(exchange, symbol, price, fee_bps) for symbol, price in prices.items()]
        balances = {**{market.quote: Decimal(10_000) for market in markets}, **balances}
        traded = {currency for market in markets for currency in (market.base, market.quote)}
        if fee_in not in {"quote", "received", *balances} - traded:
            raise VenueError(f"fees in {fee_in}: use quote, received, or a currency with a balance and no market")
        offered = ("quote", "received") if issubclass(wire, OneMarket) and markets[0].kind == "spot" else ("quote",)
        if fee_in not in offered and not exchange.startswith("binance"):
            raise VenueError(f"fees in {fee_in}: not simulated in this market; use {' or '.join(offered)}")
        for fault, rate in fault_rates.items():
            if fault not in FAULTS or not 0 <= rate <= 1:
                raise VenueError(f"fault {fault}={rate}: give a rate from 0 to 1 for one of {', '.join(FAULTS)}")
        self.engine = (
            Broker(markets, balances, clock, multiplier=2)
            if wire is Alpaca
            else MatchingEngine(markets, balances, clock, fee_in=fee_in)
        )
        self.dialect = wire(self.engine, Faults(self.engine, fault_rates, seed))
        self.markets = dict(zip(prices, markets, strict=True))
        """By ccxt's symbol."""
        self._random = Random(seed)  # noqa: S311 - it must be reproducible
        self._volatility = volatility_pct / 100
        self._period = clock() // FUNDING_NS
        self._prices: dict[str, Decimal] = {}
        self.drifts = dict.fromkeys(prices, 0.0)
        """Mean return per second, by symbol."""
        for symbol, price in prices.items():
            self._set_price(_Price(symbol, price))

    def invent_past(self) -> None:
        """Put a random walk before each market's first trade, so that there are candles to warm up from."""
        for market in self.markets.values():
            tape = self.engine.tape[market.instrument]
            past = []
            at = tape[0].at
            price = float(tape[0].price)
            for seconds in (seconds for seconds, count in PAST for _ in range(count)):
                at = at - seconds * NS_PER_S
                price = price * math.exp(self._move(seconds))
                price = min(float(MAX_PRICE), max(float(market.tick_size), price))
                past.append(Print(0, at, Decimal(price).quantize(market.tick_size), tape[0].quantity))
            prints = [Print(n, *each[1:]) for n, each in enumerate([*reversed(past), *tape], 1)]
            tape.clear()
            tape.extend(prints)

    def _move(self, seconds: float) -> float:
        return self._random.gauss(0, self._volatility * math.sqrt(seconds / 86_400))

    def step(self, seconds: float) -> None:
        """Advance every price's random walk by `seconds`, and pay funding if 00:00, 08:00 or 16:00 UTC has passed."""
        with self.engine.lock:
            period = self.engine.clock() // FUNDING_NS
            for symbol, market in self.markets.items():
                if period != self._period:
                    self.engine.pay_funding(market.instrument, FUNDING_RATE)
                if self._volatility:
                    move = Decimal(self._move(seconds) + self.drifts[symbol] * seconds).exp()
                    self._set_price(_Price(symbol, min(MAX_PRICE, max(MIN_PRICE, self._prices[symbol] * move))))
            self._period = period

    def answer(self, request: HttpRequest) -> HttpResponse | None:
        """Answer a request to the exchange or to `/control`."""
        if "origin" in request.headers:
            return HttpResponse(403, {"error": "web pages may not use the test venue"})
        if isinstance(self.dialect, ExchangeApi) and not request.path.startswith("/control"):
            return self.dialect.answer(request)
        try:
            with self.engine.lock:
                self.engine.catch_up()
                return HttpResponse(200, self._control(request))
        except (msgspec.DecodeError, VenueError) as error:
            return HttpResponse(400, {"error": str(error)})

    def _control(self, request: HttpRequest) -> object:
        engine = self.engine
        faults = self.dialect.faults
        match request.method, request.path:
            case "POST", "/control/price":
                self._set_price(msgspec.json.decode(request.body, type=_Price))
            case "POST", "/control/fault":
                faults.inject(**msgspec.structs.asdict(msgspec.json.decode(request.body, type=_Fault)))
            case "POST", "/control/funding":
                funding = msgspec.json.decode(request.body, type=_Funding)
                engine.pay_funding(self._named(funding.symbol).instrument, Decimal(str(funding.rate)))
            case "GET", "/control/ledger":
                return {
                    **msgspec.structs.asdict(engine.holdings()),
                    "orders": [order.report() for order in engine.orders.values()],
                    "trades": list(engine.fills),
                    "entries": [entry._asdict() for entry in engine.account.ledger],
                    "faults": dict(faults.struck),
                }
            case _:
                raise VenueError("use GET /control/ledger, or POST /control/price, /control/fault or /control/funding")
        return {}

    def _named(self, symbol: str) -> Market:
        if symbol not in self.markets:
            raise VenueError(f"symbol {symbol}: not listed; use {' or '.join(self.markets)}")
        return self.markets[symbol]

    def _set_price(self, new: _Price) -> None:
        market = self._named(new.symbol)
        if not (new.price.is_finite() and MIN_PRICE <= new.price <= MAX_PRICE):
            raise VenueError(f"{new.symbol}: the price must be between {MIN_PRICE} and {MAX_PRICE}")
        if new.depth is not None and not (new.depth.is_finite() and new.depth >= 0):
            raise VenueError(f"{new.symbol}: the depth must be 0 or more")
        self._prices[new.symbol] = new.price
        bid = max(market.tick_size, new.price.quantize(market.tick_size))
        self.engine.set_price(market.instrument, bid, bid + market.tick_size, new.depth)


def _market(exchange: str, symbol: str, price: Decimal, fee_bps: Decimal) -> Market:
    """Return a market whose increments suit its price: 0.01 and 0.00001 at 50,000, as for BTC/USDT on Binance."""
    if exchange in BROKERS:
        return _contract(exchange, symbol, price, fee_bps)
    wire, example = DIALECTS[exchange]
    is_spot = ":" not in (symbol if issubclass(wire, OneMarket) else example)
    found = re.fullmatch(r"([A-Z0-9]+)/([A-Z]+)" + ("" if is_spot else r":\2"), symbol)
    if found is None or (issubclass(wire, OneMarket) and not example.endswith(f":{found[2]}")):
        raise VenueError(f"symbol {symbol}: {exchange} needs one like {example}")
    lot_size = Decimal(10) ** min(0, -price.adjusted() - 1)
    return Market(
        instrument=f"{symbol}@{exchange}",
        kind="spot" if is_spot else "perpetual",
        base=found[1],
        quote=found[2],
        lot_size=lot_size,
        tick_size=max(UNIT, Decimal(10) ** (price.adjusted() - 6)),
        min_quantity=100 * lot_size if wire is Okx else Decimal(0),
        min_notional=Decimal(0 if wire is Okx else 5),  # OKX's format has no minimum value
        maker_bps=fee_bps,
        taker_bps=fee_bps,
        has_oco=is_spot,
        has_reduce_only=not is_spot,
    )


def _contract(broker: str, symbol: str, price: Decimal, fee_bps: Decimal) -> Market:
    """Return a broker's market in dollars: a stock, or a future if the symbol ends in a multiplier."""
    found = re.fullmatch(r"([A-Z0-9]+)(?::([1-9][0-9]{0,5}))?", symbol)
    if found is None:
        raise VenueError(f"symbol {symbol}: {broker} needs one like SPY, or like ES:50 with a multiplier")
    return Market(
        instrument=f"{found[1]}@{broker}",
        kind="future" if found[2] else "margin",
        base=found[1],
        quote="USD",
        lot_size=BROKERS[broker],
        tick_size=max(UNIT, Decimal(10) ** min(-2, price.adjusted() - 4)),
        multiplier=Decimal(found[2] or 1),
        maker_bps=fee_bps,
        taker_bps=fee_bps,
    )
