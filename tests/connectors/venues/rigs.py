"""Every adapter with the wire format that it speaks. The contract suite runs on each."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager
from functools import partial

from quorum.connectors.testvenue.binance.futures import BinanceFutures
from quorum.connectors.testvenue.binance.spot import BinanceSpot
from quorum.connectors.venues.ccxt_binance import BinanceFuturesVenue, BinanceVenue
from quorum.connectors.venues.ccxt_venue import CcxtVenue
from tests.connectors.venues.rig import PERPETUAL, SPOT, Rig, ccxt_rig, direct_rig

RIGS: dict[str, Callable[..., AbstractContextManager[Rig]]] = {
    "direct-spot": partial(direct_rig, SPOT),
    "direct-perpetual": partial(direct_rig, PERPETUAL),
    "binance": partial(ccxt_rig, "binance", BinanceVenue, BinanceSpot, SPOT),
    "binanceusdm": partial(ccxt_rig, "binanceusdm", BinanceFuturesVenue, BinanceFutures, PERPETUAL),
    "any-ccxt": partial(ccxt_rig, "binance", CcxtVenue, BinanceSpot, SPOT),
}
