"""`quorum venue certify` at the test venue, and the replay of its recordings through the adapters."""

import gzip
from contextlib import closing, suppress
from decimal import Decimal
from pathlib import Path
from pkgutil import resolve_name
from types import SimpleNamespace
from typing import Any, get_type_hints

import msgspec
import pytest
import yaml
from typer.testing import CliRunner, Result

from quorum.cli.main import app
from quorum.cli.venue import certify
from quorum.connectors.venues.adapter_choice import ADAPTERS
from quorum.connectors.venues.credentials import Credentials
from quorum.connectors.venues.protocol import Venue
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.errors import VenueError
from quorum.testkit.venue.dialects import Hyperliquid
from quorum.testkit.venue.server import HttpRequest, HttpResponse, serve
from quorum.testkit.venue.simulation import Simulation
from tests.support.connectors.venues.rig import Clock, Rig, account_at
from tests.support.connectors.venues.rigs import RIGS
from tests.support.streams.accounts import LIMITS, REAL_BOOK


def run(rig: Rig, exchange: str, folder: Path, *, falls: bool = True, url: str = "", **account: object) -> Result:
    def sleep(seconds: float) -> None:
        rig.wait(seconds)
        if falls and seconds > 1:
            rig.move(4990)

    account = LIMITS | {"kind" if exchange == "metatrader" else "exchange": exchange, "testnet": True} | account
    book = REAL_BOOK | {"instruments": msgspec.to_builtins(rig.venue.instruments), "accounts": {"test": account}}
    (folder / "demo.yaml").write_text(yaml.safe_dump(book | {"currency": rig.market.quote}))
    keys = {"KEY": rig.dialect.key, "SECRET": rig.dialect.secret, "PASSWORD": "hush"}
    environment = {f"QUORUM_VENUE_{exchange.upper()}_TESTNET_{name}": value for name, value in keys.items()}
    with serve(rig.dialect.answer) as local, pytest.MonkeyPatch.context() as patch:
        patch.setattr(certify, "time", SimpleNamespace(time_ns=rig.engine.clock, sleep=sleep))
        command = f"venue certify {folder}/demo.yaml --url {url or local} --out {folder}/out.gz"
        return CliRunner().invoke(app, command.split(), env=environment)


def replay(path: Path) -> None:
    """Check that the adapter asks the same endpoints as in a recording, and reads their answers the same way."""
    head, *lines = map(msgspec.json.decode, gzip.decompress(path.read_bytes()).splitlines())
    clock = Clock()
    waiting = list[Any]()

    def answer(request: HttpRequest) -> HttpResponse | None:
        if not waiting or waiting[0]["request"] != f"{request.method} {request.path}":
            return None
        return HttpResponse(waiting[0]["status"], b"" if (body := waiting.pop(0)["answer"]) is None else body)

    adapter = resolve_name(f"quorum.connectors.venues.{ADAPTERS['ccxt', head['exchange']].adapter}")
    account = account_at(head["exchange"], testnet=True)
    keys = Credentials(Hyperliquid.key, Hyperliquid.secret, "x")
    instruments = msgspec.convert(head["instruments"], list[Instrument])
    with serve(answer) as url, closing(adapter(account, instruments, keys, url, clock)) as venue:
        venue.patience_s = 60  # a repeated read would take the next answer
        for line in lines:
            clock.now = line["at"]
            waiting[:] = line["requests"]
            result = "failed"
            types = get_type_hints(getattr(Venue, line["call"])).values()
            with suppress(VenueError):
                result = getattr(venue, line["call"])(*map(msgspec.convert, line["arguments"], types))
            if line["call"] != "access":  # it compares clocks, and addresses that are not recorded
                assert msgspec.json.decode(msgspec.json.encode(result)) == line.get("result", "failed"), line


@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=pytest.mark.slow if name in ("binance", "hyperliquid") else pytest.mark.nightly)
        for name in RIGS
        if (support := ADAPTERS.get(("ccxt", name.removesuffix("-spot")))) and support.testnet
    ],
)
def test_the_checklist_passes_and_its_recording_has_no_secrets(name: str, tmp_path: Path) -> None:
    with RIGS[name](fee_in="received") as rig:
        result = run(rig, name.removesuffix("-spot"), tmp_path)
    assert (result.exit_code, "NOT SEEN" in result.stdout, rig.engine.resting) == (0, False, {}), result.output
    assert ("apply" in result.stdout) == (rig.market.kind == "spot"), "only spot skips a step"
    text = gzip.decompress((tmp_path / "out.gz").read_bytes()).decode().lower()
    assert not any(each.lower() in text for each in (rig.dialect.key, rig.dialect.secret, "hush", '"4711"', "PA4711"))
    assert text.count('"signature":') == text.count('"signature":"***"')
    replay(tmp_path / "out.gz")


@pytest.mark.slow
@pytest.mark.parametrize("mode", [0, 2, None])
def test_metatrader_is_certified_only_if_the_terminal_says_demo(mode: int | None, tmp_path: Path) -> None:
    with RIGS["metatrader"]() as rig:
        rig.dialect.account_info = lambda usual=rig.dialect.account_info: usual() | {"trade_mode": mode}
        result = run(rig, "metatrader", tmp_path)
        if mode == 0:
            assert (result.exit_code, "NOT SEEN" in result.stdout) == (0, False), result.output
        else:
            assert "needs a demo account" in f"{result.output} {result.exception}"
            vars(rig.venue)["_is_testnet"] = True
            assert (rig.refusal(rig.order()), rig.engine.orders) == ("busy", {})


@pytest.mark.slow
def test_a_wrong_fee_fails_and_a_stop_that_never_triggers_is_not_certified(tmp_path: Path) -> None:
    with RIGS["okx"]() as rig:
        assert "NOT SEEN" in run(rig, "okx", tmp_path, falls=False).stdout
        (tmp_path / "out.gz").unlink()
        rig.dialect.fill = lambda trade, fill=rig.dialect.fill: fill(trade) | {"fee": trade.fee}
        result = run(rig, "okx", tmp_path)
    assert (result.exit_code, rig.engine.resting) == (1, {}), result.output
    assert not rig.engine.position(rig.instrument)


@pytest.mark.parametrize(
    ("exchange", "changes", "words"),
    [
        ("binance", {"testnet": False}, "is a real account"),
        ("binance", {"url": "https://api.binance.com"}, "may be real"),
        ("kraken", {}, "none is supported"),
    ],
)
def test_what_may_be_a_real_account_is_refused(exchange: str, changes: Any, words: str, tmp_path: Path) -> None:
    with RIGS["binance"]() as rig:
        result = run(rig, exchange, tmp_path, **changes)
    assert (words in f"{result.output} {result.exception}", bool(result.exit_code)) == (True, True)
    assert not rig.engine.orders


@pytest.mark.slow
@pytest.mark.parametrize(
    ("exchange", "symbol", "fee_in"),
    [("okx", "BTC/USDT:USDT", "quote"), ("okx", "BTC/USDT", "received"), ("bybit", "BTC/USDT", "received")],
)
def test_a_simulated_market_at_another_price_is_certified(
    exchange: str, symbol: str, fee_in: str, tmp_path: Path
) -> None:
    settings: Any = {"fee_bps": Decimal(10), "fee_in": fee_in, "volatility_pct": 0, "seed": 0, "clock": Clock()}
    simulation = Simulation(exchange, {symbol: Decimal(500)}, {}, {}, **settings)
    engine = simulation.engine
    market = simulation.markets[symbol]
    instrument = Instrument(id=f"{symbol}@test", kind="perpetual" if ":" in symbol else "spot")
    venue: Any = SimpleNamespace(instruments=[instrument])
    rig: Any = Rig(engine, simulation.dialect.faults, venue, simulation.dialect)
    rig.move = lambda _: engine.set_price(market.instrument, Decimal(499))
    result = run(rig, exchange, tmp_path)
    assert result.exit_code == 0, result.output
    assert engine.fills[0].fee_currency == ("BTC" if fee_in == "received" else "USDT")
