"""Every adapter with the wire format that it speaks. The contract suite runs on each."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager
from functools import partial

import pytest

from quorum.connectors.venues.ccxt_binance import BinanceFuturesVenue, BinanceVenue
from quorum.connectors.venues.ccxt_coinbase import CoinbaseVenue
from quorum.connectors.venues.ccxt_kraken import KrakenVenue
from quorum.connectors.venues.ccxt_venue import CcxtVenue
from quorum.testkit.venue.binance.futures import BinanceFutures
from quorum.testkit.venue.binance.spot import BinanceSpot
from quorum.testkit.venue.coinbase import Coinbase
from quorum.testkit.venue.kraken import Kraken
from tests.connectors.venues.rig import (
    CFD,
    DOLLAR_SPOT,
    FUTURE,
    PERPETUAL,
    SPOT,
    Rig,
    ccxt_rig,
    direct_rig,
    ib_rig,
    metatrader_rig,
)

RIGS: dict[str, Callable[..., AbstractContextManager[Rig]]] = {
    "direct-spot": partial(direct_rig, SPOT),
    "direct-perpetual": partial(direct_rig, PERPETUAL),
    "binance": partial(ccxt_rig, "binance", BinanceVenue, BinanceSpot, SPOT),
    "binanceusdm": partial(ccxt_rig, "binanceusdm", BinanceFuturesVenue, BinanceFutures, PERPETUAL),
    "any-ccxt": partial(ccxt_rig, "binance", CcxtVenue, BinanceSpot, SPOT),
    "kraken": partial(ccxt_rig, "kraken", KrakenVenue, Kraken, DOLLAR_SPOT),
    "coinbase": partial(ccxt_rig, "coinbase", CoinbaseVenue, Coinbase, DOLLAR_SPOT),
    "ib": partial(ib_rig, FUTURE),
    "metatrader": partial(metatrader_rig, CFD),
}
TIERED = {name: pytest.param(name, marks=pytest.mark.slow) for name in RIGS} | {
    name: pytest.param(name) for name in ("direct-spot", "direct-perpetual", "binance")
}
"""The rigs' names as parameters. Only one of those with a server runs in the quick tier."""
