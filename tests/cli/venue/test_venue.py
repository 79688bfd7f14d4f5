"""What stands between a book's file and real money: keys, confirmation, and the checks of account and book."""

from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path
from pkgutil import resolve_name
from typing import Any

import pytest
import yaml
from msgspec.structs import replace
from typer.testing import CliRunner, Result

from quorum.agents.executor.orders import with_checksum
from quorum.cli.main import app
from quorum.connectors.venues import credentials
from quorum.connectors.venues.adapter_choice import ADAPTERS, open_venue
from quorum.connectors.venues.credentials import Credentials, credentials_of
from quorum.schemas.book.book import Book
from quorum.schemas.book.parse import parse_book
from quorum.schemas.errors import BookError, QuorumError, SecretError, VenueError
from quorum.schemas.venue import Access
from quorum.streams.hosting.embedded import capped_by_file
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.workers.executor.account_checks import check_holdings, disagreement
from quorum.streams.workers.executor.live_executor import require_safe
from quorum.streams.workers.sequencer.registry import Registry
from quorum.testkit.venue.binance.spot import BinanceSpot
from quorum.testkit.venue.direct import DirectVenue
from quorum.testkit.venue.engine import MatchingEngine
from quorum.testkit.venue.faults import Faults
from quorum.testkit.venue.server import HttpResponse, serve
from tests.support.connectors.venues.rig import PRICE, SPOT, Rig
from tests.support.streams.accounts import KEYS, LIMITS, REAL_BOOK, with_account

BOOK = parse_book(REAL_BOOK)
(INSTRUMENT,) = REAL_BOOK["instruments"]


@pytest.fixture(scope="module")
def url() -> Iterator[str]:
    engine = MatchingEngine([SPOT], {"USDT": BOOK.cash})
    engine.set_price(SPOT.instrument, PRICE)
    with serve(BinanceSpot(engine, Faults(engine)).answer) as url:
        yield url
    assert not engine.orders


def run(folder: Path, command: str, **instrument: object) -> Result:
    path = folder / "real.yaml"
    path.write_text(yaml.safe_dump(REAL_BOOK | {"instruments": [INSTRUMENT | instrument]}))
    return CliRunner().invoke(app, [*command.split(), str(path)], env=KEYS)


@pytest.mark.parametrize(
    ("instrument", "line"),
    [
        ({}, "ok      key: cannot withdraw"),
        ({"lot_size": "0.000001"}, "failed  BTC/USDT@test: lot_size is 0.000001, at the venue 0.00001"),
        ({"tick_size": "0.015"}, "failed  BTC/USDT@test: tick_size"),
        ({"multiplier": 50}, "unsafe  BTC/USDT@test: multiplier is 50, at the venue 1"),
        ({"shortable": True}, "failed  BTC/USDT@test: cannot be sold short"),
    ],
)
def test_check_compares_book_and_venue(instrument: dict[str, object], line: str, url: str, tmp_path: Path) -> None:
    result = run(tmp_path, f"venue check --url {url}", **instrument)
    assert line in result.stdout
    assert result.exit_code == bool(instrument)


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ("", "the paper executor ignores books with accounts"),
        ("--confirm real", "--venue NAME"),
        ("--venue other", "one of the accounts of real: test"),
        ("--venue test", "needs the book's name"),
        ("--venue test --confirm yes", "needs the book's name"),
    ],
)
def test_real_money_needs_the_venue_and_the_books_name(options: str, reason: str, tmp_path: Path) -> None:
    assert reason in str(run(tmp_path, f"ops worker executor {options}").exception)


def test_check_warns_of_a_low_fee_for_the_venue_and_of_a_short_delay(url: str, tmp_path: Path) -> None:
    fees = {"test": {"maker_bps": 1, "taker_bps": 1}}
    changes = {"venue": {"taker_bps": 50, "fees": fees}, "risk": {"max_order_delay_s": 3}}
    (path := tmp_path / "real.yaml").write_text(yaml.safe_dump(REAL_BOOK | changes))
    result = CliRunner().invoke(app, ["venue", "check", "--url", url, str(path)], env=KEYS)
    assert "warning BTC/USDT@test: taker_bps is 1," in result.stdout
    assert "warning risk.max_order_delay_s" in result.stdout


def test_the_operators_word_counts_only_if_the_venue_does_not_say(monkeypatch: pytest.MonkeyPatch) -> None:
    venue = DirectVenue(MatchingEngine([SPOT], {}))
    venue.engine.can_withdraw = True
    with pytest.raises(VenueError, match="can withdraw funds"):
        require_safe(venue, cannot_withdraw=True)
    monkeypatch.setattr(venue, "access", lambda: Access(can_trade=None, can_withdraw=None, clock_skew_ms=None))
    require_safe(venue, cannot_withdraw=True)
    with pytest.raises(VenueError, match="--key-cannot-withdraw"):
        require_safe(venue, cannot_withdraw=False)


@pytest.mark.parametrize(
    ("options", "code", "line"), [("", 1, "unsafe  key"), ("--key-cannot-withdraw", 0, "ok      key")]
)
def test_a_testnet_without_sapi_needs_the_operators_word(options: str, code: int, line: str, tmp_path: Path) -> None:
    engine = MatchingEngine([SPOT], {"USDT": BOOK.cash})
    engine.set_price(SPOT.instrument, PRICE)
    wire = BinanceSpot(engine, Faults(engine))
    with serve(lambda request: HttpResponse(404, "") if "/sapi" in request.path else wire.answer(request)) as url:
        result = run(tmp_path, f"venue check --url {url} {options}")
    assert (result.exit_code, f"{line}: the venue does not say whether it can withdraw" in result.stdout) == (
        code,
        True,
    )


def test_check_advises_nothing_against_a_running_books_position_and_stop() -> None:
    venue = DirectVenue(MatchingEngine([SPOT], {"USDT": BOOK.cash, "BTC": Decimal(1)}))
    venue.engine.set_price(SPOT.instrument, PRICE)
    stop = replace(
        Rig(venue.engine, venue.faults, venue).order("sell", 1, stop=4000), id=with_checksum(BOOK.name, "a" * 32)
    )
    (undeclared,) = (each for each in check_holdings(BOOK, "test", venue, [SPOT]) if each.verdict != "ok")
    assert "close" not in undeclared.text
    venue.place([stop])
    assert {each.verdict for each in check_holdings(BOOK, "test", venue, [SPOT])} == {"ok"}


def test_a_key_goes_only_to_its_own_exchange_and_never_in_the_clear() -> None:
    keys = credentials_of(BOOK.accounts["test"], KEYS)
    assert keys.secret not in repr(keys)
    with pytest.raises(SecretError, match="set QUORUM_VENUE_KRAKEN_BINANCE_KEY"):
        credentials_of(with_account(BOOK, exchange="kraken", profile="binance").accounts["test"], KEYS)
    with pytest.raises(SecretError, match="only over https"):
        open_venue(BOOK, "test", keys, "http://example.com")


def test_reads_keys_from_a_secret_and_never_quotes_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(credentials, "aws_secret", {"a": '{"key": "k", "secret": "s"}', "b": '{"hush": 1}'}.get)
    assert credentials_of(BOOK.accounts["test"], {"QUORUM_VENUE_BINANCE_SECRET_ID": "a"}) == Credentials("k", "s")
    with pytest.raises(SecretError, match="must be a JSON object") as refused:
        credentials_of(BOOK.accounts["test"], {"QUORUM_VENUE_BINANCE_SECRET_ID": "b"})
    assert "hush" not in str(refused.value)


@pytest.mark.parametrize("path", [each.adapter for each in ADAPTERS.values()])
def test_every_adapter_exists(path: str) -> None:
    assert resolve_name(f"quorum.connectors.venues.{path}")


@pytest.mark.parametrize(
    ("settings", "reason"),
    [
        ({"instruments": [INSTRUMENT, {"id": "ETH/USDT@paper"}]}, "cannot mix paper with real money"),
        (
            {
                "instruments": [INSTRUMENT, {"id": "ETH/USDT@demo"}],
                "accounts": REAL_BOOK["accounts"] | {"demo": {"exchange": "okx", "testnet": True, **LIMITS}},
            },
            "cannot mix a testnet with real money",
        ),
        ({"accounts": {"test": {"exchange": "binance", "profile": "testnet", **LIMITS}}}, "is a real account"),
        ({"accounts": {"test": {"exchange": "binance"}}}, "max_order_notional"),
        ({"accounts": {"test": {"exchange": "binance_x", **LIMITS}}}, "exchange"),
        ({"accounts": {"test": {"kind": "metatrader", "exchange": "binance", **LIMITS}}}, "for other kinds, remove"),
    ],
)
def test_rejects_unsafe_accounts(settings: dict[str, Any], reason: str) -> None:
    with pytest.raises(BookError, match=reason):
        parse_book(REAL_BOOK | settings)


def test_file_and_running_book_must_agree_except_in_limits() -> None:
    def reason(*running: Book) -> str:
        return disagreement(BOOK, "test", Registry(KafkaLog(Kafka()), running))

    assert not reason(with_account(BOOK, max_daily_loss=1))
    assert "trades on paper" in reason(replace(BOOK, accounts={}))
    assert "differ" in reason(with_account(BOOK, profile="other"))
    assert "differ" in reason(parse_book(REAL_BOOK | {"instruments": [INSTRUMENT | {"multiplier": 2}]}))
    assert "twin already trades" in reason(BOOK, with_account(BOOK, "twin"))


def test_a_real_book_does_not_resume_from_a_file_that_says_testnet() -> None:
    play = with_account(BOOK, testnet=True)
    assert capped_by_file(play, play) == play
    with pytest.raises(QuorumError, match="REAL MONEY"):
        capped_by_file(BOOK, play)
