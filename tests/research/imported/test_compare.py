"""Other engines' files, written by hand in their formats, give the trades and differences that arithmetic predicts."""

from __future__ import annotations

import csv
import json
from pathlib import Path
from typing import Any
from zipfile import ZipFile

import pytest
from msgspec.structs import astuple, replace

from quorum.research.imported.compare import match
from quorum.research.imported.freqtrade import LATEST, read_freqtrade
from quorum.research.imported.nautilus import read_nautilus
from quorum.research.imported.trades import symbol_of, time_ns
from tests.cli.commands import EXAMPLES, quorum, refusal

ONE, TWO, THREE = (f"2024-01-01 0{hour}:00:00+00:00" for hour in (1, 2, 3))
HEADER = "client_order_id,instrument_id,order_side,last_qty,last_px,currency,commission,ts_event\n"
TRADE = {
    "pair": "BTC/USD",
    "open_date": ONE,
    "close_date": TWO,
    "amount": 2,
    "open_rate": 100,
    "close_rate": 110,
    "fee_open": 0.01,
    "fee_close": 0.02,
    "profit_abs": 13.6,
    "exit_reason": "roi",
    "orders": None,
}


def result(*trades: dict[str, Any], names: str = "A", currency: str = "USD") -> str:
    each = {"trades": trades, "stake_currency": currency, "backtest_start": ONE, "backtest_end": THREE}
    return json.dumps({"strategy": dict.fromkeys(names, each | {"sharpe": float("nan")})})


def written(path: Path, text: str) -> Path:
    path.write_text(text)
    return path


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("imported")
    book = written(folder / "x.yaml", "name: x\ninstruments: [{id: BTC/USD@synthetic, shortable: true}]")
    span = "--archive", str(EXAMPLES / "archive"), "--to", "2024-01-01T12:00"
    assert quorum("replay", book, *span, "--out", folder / "run").code == 0
    return folder / "run"


def as_fills(run: Path, name: str = "BTCUSD", size: int = 1, worse: float = 0.0) -> str:
    lines = [HEADER]
    for i, row in enumerate(csv.DictReader((run / "trades.csv").read_text().splitlines())):
        quantity, price = float(row["quantity"]) * size, float(row["price"]) + worse * (row["action"] == "BUY")
        fee = float(row["fee"]) * size
        lines.append(f"O-{i},{name}.SIM,{row['action']},{quantity},{price},USD,{fee} USD,{row['timestamp']}\n")
    return "".join(lines)


def test_a_run_equals_its_own_fills(run: Path, tmp_path: Path) -> None:
    compared = json.loads(quorum("compare", run, written(tmp_path / "f.csv", as_fills(run)), "--json").out)
    assert len(compared["matches"]) > 5
    assert all(each["a"] and each["b"] for each in compared["matches"])
    assert all(each["a"] == pytest.approx(each["b"], abs=1e-5) for each in compared["metrics"])


def test_planted_differences_appear_in_their_parts(run: Path, tmp_path: Path) -> None:
    extra = f"1,ETHUSD.SIM,BUY,1,10,USD,0 USD,{ONE}\n2,ETHUSD.SIM,SELL,1,17,USD,0 USD,{TWO}\n"
    file = written(tmp_path / "f.csv", as_fills(run, "XBTUSD", size=2, worse=3) + extra)
    compared = json.loads(quorum("compare", run, file, "--json", "--instrument", "XBTUSD=BTC/USD").out)
    ours = [each["a"] for each in compared["matches"] if each["a"] and each["a"]["closed_at"]]
    quantity, net, fees = (sum(each[name] for each in ours) for name in ("quantity", "net", "fees"))
    assert compared["parts"] == pytest.approx(
        {"prices": -6 * quantity, "size": net + fees, "fees": -fees, "unmatched": 7}
    )
    assert sum(compared["parts"].values()) == pytest.approx(compared["metrics"][0]["difference"])
    assert compared["caveats"][0].startswith("The run has no ETHUSD.")


def test_a_reversing_fill_ends_one_trade_and_starts_another(tmp_path: Path) -> None:
    fills = (f"SELL,3,110,USD,3 USD,{TWO}", f"BUY,1,100,USD,1 USD,{ONE}", f"BUY,2.5,108,USD,5 USD,{THREE}")
    file = written(tmp_path / "f.csv", HEADER + "".join(f"O,ES.SIM,{fill}\n" for fill in fills))
    assert [astuple(each)[1:] for each in read_nautilus(file, lambda _: 50).trades] == [
        ("long", time_ns(ONE), time_ns(TWO), 1, 100, 110, 4, 496),
        ("short", time_ns(TWO), time_ns(THREE), 2, 110, 108, 5, 195),
        ("long", time_ns(THREE), None, 0.5, 108, None, 0, 0),
    ]


def test_reads_the_latest_zip_with_a_scaled_trade(tmp_path: Path) -> None:
    legs = (2, 100, True), (1, 120, False), (2, 90, True), (3, 100, False)
    orders = [dict(zip(("amount", "safe_price", "ft_is_entry"), leg, strict=True)) for leg in legs]
    with ZipFile(tmp_path / "renamed.zip", "w") as archive:
        archive.writestr("r_config.json", "{}")
        archive.writestr("r.json", result(TRADE | {"is_short": True}, TRADE | {"orders": orders}, names="AB"))
    written(tmp_path / LATEST, '{"latest_backtest": "renamed.zip"}')
    plain, scaled = read_freqtrade(tmp_path, "B").trades
    assert (plain.side, round(plain.fees, 9), plain.net) == ("short", 6.4, 13.6)
    assert (scaled.quantity, scaled.entry_price, scaled.exit_price, scaled.fees) == pytest.approx((3, 95, 105, 12.2))


def test_warns_of_another_period_and_of_forced_exits(run: Path, tmp_path: Path) -> None:
    file = written(tmp_path / "r.json", result(TRADE | {"exit_reason": "force_exit", "pair": "\x1b[2J"}))
    out = quorum("compare", run, file).out
    assert "The periods differ" in out
    assert "13.60 USD more" in out
    assert "\x1b" not in out


def test_matches_the_nearest_trade_of_the_same_side_once(tmp_path: Path) -> None:
    [trade] = read_freqtrade(written(tmp_path / "r.json", result(TRADE))).trades
    a, b, c, d, e = (replace(trade, opened_at=at) for at in (10, 14, 13, 30, 36))
    short = replace(a, side="short")
    pairs = [(each.a, each.b) for each in match([a, b, d], [e, c, short], 5)]
    assert pairs == [(a, None), (None, short), (b, c), (d, None), (None, e)]


def test_symbols_match_across_engines() -> None:
    assert set(map(symbol_of, ("BTC/USDT:USDT@binance", "BTCUSDT-PERP", "BTC-USDT-SWAP"))) == {"BTCUSDT"}
    assert symbol_of("BTC/USDT:USDT-240329@binance") == symbol_of("BTCUSDT_240329") != "BTCUSDT"


@pytest.mark.parametrize(
    ("name", "text", "words"),
    [
        ("r.json", result(names="AB"), "has results of A, B"),
        ("r.json", result(currency="BTC"), "same currency"),
        ("r.json", result(TRADE | {"profit_abs": float("nan")}), "not a number"),
        ("r.json", result(TRADE | {"open_date": "9999-01-01"}), "not between"),
        ("r.json", "[]", "not a backtest result"),
        ("r.zip", "PK", "not a backtest result"),
        ("f.csv", "position_id,peak_qty\nP,1\n", "generate_fills_report"),
        ("f.csv", HEADER, "has no fills"),
        ("f.csv", f"{HEADER}O,X.SIM,BUY,1", "line 2"),
        ("f.csv", f"{HEADER}O,X.SIM,BUY,1,5,USD,1 BNB,{ONE}", "BNB and USD"),
    ],
)
def test_refuses_an_unusable_file(run: Path, tmp_path: Path, name: str, text: str, words: str) -> None:
    assert words in refusal("compare", run, written(tmp_path / name, text))
