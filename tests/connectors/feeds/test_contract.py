"""The feed contract for exchanges: the real ccxt against local servers that replay recorded messages."""

import asyncio
import json
from collections.abc import Callable
from functools import partial

import pytest

from tests.support.connectors.feeds.binance import binance, data
from tests.support.connectors.feeds.contract import Check, FeedCase, every_check
from tests.support.connectors.feeds.servers import (
    Coinbase,
    Kraken,
    Server,
    kraken_rows,
)

pytestmark = pytest.mark.slow


def kraken(**settings: object) -> Server:
    pairs = json.loads(data("api/nautilus/kraken/http_asset_pairs.json").read_text("utf-8"))
    return Kraken(kraken_rows(data("api/nautilus/kraken/http_trades.json"), 60), pairs, **settings)


def coinbase(**settings: object) -> Server:
    products = json.loads(data("api/nautilus/coinbase/http_products.json").read_text("utf-8"))
    trades = json.loads(data("api/nautilus/coinbase/http_ticker.json").read_text("utf-8"))["trades"]
    return Coinbase(trades[::-1], products, **settings)


def case(name: str, make: Callable[[], Server], **can: bool) -> FeedCase:
    return FeedCase(name, lambda: make().serving(), **can)


KEY = "QUORUM_TEST_FEED_KEY"


@pytest.fixture(autouse=True)
def _key(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(KEY, "a-key-of-a-test")


CASES = (
    case("binance trades", partial(binance, "spot", "trade")),
    case("binance trades by rest", partial(binance, "spot", "trade", transport="rest")),
    case("binance quotes", partial(binance, "spot", "bookTicker"), repairs=False, reorders=False),
    case("binanceusdm trades", partial(binance, "usdm", "trade", api_key_env=KEY)),
    case("binanceusdm quotes", partial(binance, "usdm", "bookTicker"), repairs=False, reorders=False),
    case("kraken trades", kraken),
    case("kraken trades by rest", partial(kraken, transport="rest")),
    case("coinbase trades", coinbase),
)


@every_check(CASES)
def test_an_exchange_feed_meets_the_feed_contract(case: FeedCase, check: Check) -> None:
    asyncio.run(check(case))  # type: ignore[arg-type]
