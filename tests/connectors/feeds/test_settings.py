from pathlib import Path
from typing import cast, get_args

import pytest
from msgspec import inspect

from quorum.connectors.feeds.ccxt_exchange import interval_ns_of
from quorum.connectors.feeds.settings import ExchangeFeed, IbFeed, Kind, load_feeds, secrets_of
from quorum.connectors.retry_after import retry_delay_s
from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.errors import FeedError, QuorumError
from quorum.schemas.events.market import BarClosed, TradeTicked
from quorum.streams.workers.feeds.feed_kinds import open_feed
from tests.support.architecture.tree import ROOT

EXCHANGE = "feeds: {b: {kind: exchange, exchange: binance, symbols: [BTC/USDT]"


def written(folder: Path, text: str) -> Path:
    path = folder / "feeds.yaml"
    path.write_text(text, encoding="utf-8")
    return path


def test_the_example_file_loads_and_its_exchange_feeds_open() -> None:
    feeds = load_feeds(ROOT / "examples" / "feeds.yaml")
    assert {type(settings) for settings in feeds.values()} >= {ExchangeFeed, IbFeed}
    opened = {name: open_feed(name, each) for name, each in feeds.items() if isinstance(each, ExchangeFeed)}
    assert opened["kraken"].streams == [(TradeTicked, "BTC/USD@kraken")]
    assert opened["coinbase-bars"].streams == [(BarClosed, "BTC/USD@coinbase")]


@pytest.mark.parametrize(
    ("text", "sentence"),
    [
        ("feeds: [", "not YAML"),
        ("feed: {}", "unknown field `feed`"),
        ("", r"Expected `object`, got `null`"),
        (f"{EXCHANGE}, colour: red}}}}", "feed b: .*unknown field `colour`"),
        (EXCHANGE.replace("exchange, ", "teleprinter, ") + "}}", "Invalid value 'teleprinter'"),
        (f"{EXCHANGE}, publish: [news]}}}}", "Invalid enum value 'news'"),
        (f"{EXCHANGE}, poll_s: 0}}}}", "poll_s"),
        ("feeds: {b: {kind: exchange, exchange: binance, symbols: []}}", "length >= 1"),
        ("feeds: {b: {kind: exchange, exchange: binance}}", "missing required field `symbols`"),
    ],
)
def test_an_invalid_settings_file_is_a_one_line_error(tmp_path: Path, text: str, sentence: str) -> None:
    path = written(tmp_path, text)
    with pytest.raises(FeedError, match=sentence) as refused:
        load_feeds(path)
    assert str(refused.value).startswith(f"{path}: ")
    assert "\n" not in str(refused.value)


@pytest.mark.parametrize("kind", get_args(Kind), ids=lambda kind: kind.__name__)
def test_every_numeric_setting_has_a_lower_and_an_upper_bound(kind: type) -> None:
    for field in cast("inspect.StructType", inspect.type_info(kind)).fields:
        if isinstance(field.type, inspect.IntType | inspect.FloatType):
            assert field.type.ge is not None or field.type.gt is not None, field.name
            assert field.type.le is not None, field.name


def test_a_missing_settings_file_is_a_clear_error(tmp_path: Path) -> None:
    with pytest.raises(FeedError, match="cannot be read: No such file"):
        load_feeds(tmp_path / "feeds.yaml")


@pytest.mark.parametrize(
    ("chosen", "sentence"),
    [
        ({"exchange": "nowhere"}, "exchange nowhere: not supported by ccxt"),
        ({"keys": {"ETH/USDT": "ETH"}}, "feed b: `keys` names ETH/USDT, which is not in `symbols`"),
        ({"interval": "soon"}, "interval soon: write a number"),
        ({"interval": "1M"}, "interval 1M: write a number"),
        ({"api_key_env": "SOME_KEY"}, "set QUORUM_KEYS=api.binance.com=SOME_KEY"),
        ({"exchange": "bitso"}, "ccxt has no WebSocket for it; set `transport: rest`"),
    ],
)
def test_rejects_unusable_exchange_settings_with_a_clear_error(chosen: dict[str, object], sentence: str) -> None:
    settings = {"exchange": "binance", "symbols": ("BTC/USDT",)} | chosen
    with pytest.raises(QuorumError, match=sentence):
        open_feed("b", ExchangeFeed(**settings))  # type: ignore[arg-type]


def test_finds_the_secrets_that_the_log_must_hide() -> None:
    settings = ExchangeFeed(exchange="binance", symbols=("BTC/USDT",), api_key_env="KEY", secret_env="SECRET")
    assert secrets_of(settings, {"KEY": "k", "OTHER": "o"}) == ["k"]


@pytest.mark.parametrize(
    ("header", "seconds"),
    [
        ("7", 7.0),
        ("0.5", 0.5),
        ("-3", 0.0),
        ("", 0.0),
        ("soon", 0.0),
        ("Thu, 01 Jan 1970 00:02:00 GMT", 20.0),
        ("Thu, 01 Jan 1970 00:00:00 GMT", 0.0),
    ],
)
def test_retry_after_may_be_seconds_or_a_date(header: str, seconds: float) -> None:
    assert retry_delay_s({"Retry-After": header, "x-rate-limit-reset": "130"}, 100 * NS_PER_S) == seconds


def test_parses_ccxt_intervals() -> None:
    assert interval_ns_of("1m") == NS_PER_MIN
    assert interval_ns_of("30s") == 30 * NS_PER_S
    assert interval_ns_of("1w") == 7 * 1_440 * NS_PER_MIN
