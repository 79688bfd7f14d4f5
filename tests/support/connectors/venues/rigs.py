"""Every adapter with the wire format that it speaks. The contract suite runs on each."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from decimal import Decimal
from functools import partial

import pytest
from msgspec.structs import replace

from quorum.connectors.venues.ccxt_alpaca import AlpacaVenue
from quorum.connectors.venues.ccxt_binance import BinanceFuturesVenue, BinanceVenue
from quorum.connectors.venues.ccxt_bybit import BybitVenue
from quorum.connectors.venues.ccxt_coinbase import CoinbaseVenue
from quorum.connectors.venues.ccxt_hyperliquid import HyperliquidVenue
from quorum.connectors.venues.ccxt_kraken import KrakenVenue
from quorum.connectors.venues.ccxt_okx import OkxVenue
from quorum.connectors.venues.ccxt_venue import CcxtVenue
from quorum.testkit.venue.alpaca import Alpaca
from quorum.testkit.venue.binance.futures import BinanceFutures
from quorum.testkit.venue.binance.spot import BinanceSpot
from quorum.testkit.venue.broker import Broker
from quorum.testkit.venue.coinbase import Coinbase
from quorum.testkit.venue.dialects import Bybit, Hyperliquid, Okx
from quorum.testkit.venue.kraken import Kraken
from tests.support.connectors.venues.rig import (
    CFD,
    DOLLAR_SPOT,
    FUTURE,
    PERPETUAL,
    SPOT,
    STOCK,
    Rig,
    ccxt_rig,
    direct_rig,
    ib_rig,
    metatrader_rig,
)

_USDC = {"quote": "USDC", "tick_size": Decimal("0.1")}
_hyperliquid = partial(ccxt_rig, "hyperliquid", HyperliquidVenue, Hyperliquid)
RIGS: dict[str, Callable[..., AbstractContextManager[Rig]]] = {
    "direct-spot": partial(direct_rig, SPOT),
    "direct-perpetual": partial(direct_rig, PERPETUAL),
    "binance": partial(ccxt_rig, "binance", BinanceVenue, BinanceSpot, SPOT),
    "binanceusdm": partial(ccxt_rig, "binanceusdm", BinanceFuturesVenue, BinanceFutures, PERPETUAL),
    "any-ccxt": partial(ccxt_rig, "binance", CcxtVenue, BinanceSpot, SPOT),
    "kraken": partial(ccxt_rig, "kraken", KrakenVenue, Kraken, DOLLAR_SPOT),
    "coinbase": partial(ccxt_rig, "coinbase", CoinbaseVenue, Coinbase, DOLLAR_SPOT),
    "bybit": partial(ccxt_rig, "bybit", BybitVenue, Bybit, PERPETUAL, unique_ids="all"),
    "bybit-spot": partial(ccxt_rig, "bybit", BybitVenue, Bybit, SPOT, unique_ids="all"),
    "okx": partial(ccxt_rig, "okx", OkxVenue, Okx, replace(PERPETUAL, min_quantity=Decimal("0.001"))),
    "okx-spot": partial(ccxt_rig, "okx", OkxVenue, Okx, replace(SPOT, min_quantity=Decimal("0.001"))),
    "hyperliquid": partial(_hyperliquid, replace(PERPETUAL, instrument="BTC/USDC:USDC@test", **_USDC)),
    "hyperliquid-spot": partial(_hyperliquid, replace(SPOT, instrument="BTC/USDC@test", **_USDC)),
    "alpaca": partial(
        ccxt_rig,
        "alpaca",
        AlpacaVenue,
        Alpaca,
        replace(STOCK, maker_bps=None, taker_bps=None),
        kind=Broker,
        multiplier=2,
        unique_ids="all",
    ),
    "ib": partial(ib_rig, FUTURE),
    "metatrader": partial(metatrader_rig, CFD),
}
TIERED = {
    name: pytest.param(name, marks=pytest.mark.nightly if "-spot" in name else pytest.mark.slow) for name in RIGS
} | {name: pytest.param(name) for name in ("direct-spot", "direct-perpetual", "binance")}
"""The rigs' names as parameters. Only one of those with a server runs in the quick tier."""
