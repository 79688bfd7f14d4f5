"""A perpetual from its CSV files to the report, checked by a margin account that shares no code with Quorum's."""

import csv
import json
from fractions import Fraction
from math import sin
from pathlib import Path
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.archive.reader.archive import open_archive
from quorum.projection.timeline.run_loader import read_timeline
from quorum.runs.rundir import RunDir
from quorum.schemas.base import NS_PER_S
from quorum.schemas.codec import decode_trusted, encode
from quorum.schemas.events.execution import FundingPaid, OrderFilled
from quorum.schemas.topics import TOPIC_OF
from tests.support.cli.commands import quorum, refusal
from tests.support.runs.caveats import caveat_values
from tests.support.streams.paper_topics import Topics
from tests.support.streams.papers import History, progress_of

PERP = "BTC/USDT:USDT@binance"
START = 1_704_067_200
HOUR = 3600
PRICES = {START + n * HOUR: round(100 + 4 * sin(n / 9), 2) for n in range(150)}
RATES = {START + n * 8 * HOUR: f"{(n % 5 - 1) / 10_000}" for n in range(-3, 19) if n != 6}
"""They begin before the prices, and one is missing."""
BOOK = f"""
name: perp
archive: archive
instruments: [{{id: "{PERP}", leverage: 10, margin_mode: isolated, multiplier: 2}}]
features: {{bar_s: 3600, ema_fast: 2, ema_slow: 4}}
risk: {{order_pct: 300, max_position_pct: 400, max_exposure_pct: 400}}
venue: {{max_volume_pct: null}}
"""


def succeed(*args: str | Path) -> str:
    result = quorum(*args)
    assert result.code == 0, result
    return result.out + result.err


def logged(folder: Path, topic: str) -> list[Any]:
    return [decode_trusted(line) for line in (folder / "run" / "log" / f"{topic}.jsonl").read_bytes().splitlines()]


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Replay six days, whose last bar swings far enough to liquidate either side."""
    root = tmp_path_factory.mktemp("perp")
    bars = [f"{at - HOUR},{p},{p},{p},{p}" for at, p in PRICES.items()] + [f"{max(PRICES)},100,130,70,100"]
    (root / "bars.csv").write_text("\n".join(["ts,open,high,low,close", *bars]))
    rates = (f"{at}003,8,{rate}" for at, rate in RATES.items())
    (root / "funding.csv").write_text("\n".join(["calc_time,funding_interval_hours,last_funding_rate", *rates]))
    (root / "book.yaml").write_text(BOOK)
    for kind in ("bars", "funding"):
        succeed("import", kind, root / f"{kind}.csv", "--instrument", PERP, "--into", root / "archive")
    succeed("replay", root / "book.yaml", "--out", root / "run")
    return root


@pytest.mark.slow
def test_equity_and_funding_equal_those_of_an_account_that_settles_every_hour(folder: Path) -> None:
    fills = [each for each in logged(folder, "journal") if isinstance(each, OrderFilled)]
    balance = Fraction(100_000)
    units = Fraction(0)
    funding = Fraction(0)
    last = Fraction(0)
    for at, close in (PRICES | {max(PRICES) + HOUR: 100}).items():
        price = Fraction(str(close))
        balance = balance + units * (price - last)
        last = price
        for fill in (each for each in fills if (at - HOUR) * NS_PER_S < each.occurred_at <= at * NS_PER_S):
            bought = Fraction(fill.quantity) * (2 if fill.side == "buy" else -2)
            balance = balance + bought * (price - Fraction(fill.price)) - Fraction(fill.fee)
            units = units + bought
        funding += round(units * price * Fraction(RATES.get(at, 0)), 8)
    summary = json.loads((folder / "run" / "summary.json").read_text())
    assert len(fills) > 8
    assert summary["end_equity"] == float(balance - funding)
    assert summary["derivatives"]["funding_paid"] == float(funding) != 0
    assert summary["derivatives"]["liquidations"] == 1
    assert summary["start"].startswith("2024-01-01T03:00")  # when the rule has warmed up


def test_the_report_names_the_liquidation_and_the_missing_rate(folder: Path) -> None:
    page = (folder / "run" / "report.html").read_text(encoding="utf-8")
    for phrase in ("Funding paid", "by liquidation at", "no funding rate at 1 of the", "first at 2024-01-03 00:00"):
        assert phrase in page
    assert "owed its broker" not in page


def test_missing_rates_count_from_the_fill_and_not_from_the_close_of_its_bar(tmp_path: Path) -> None:
    bars = [f"{START + n * 24 * HOUR},{p},{p},{p},{p}" for n, p in enumerate(range(100, 105))]
    (tmp_path / "bars.csv").write_text("\n".join(["ts,open,high,low,close", *bars]))
    (tmp_path / "book.yaml").write_text(BOOK.replace("3600", "86400"))
    succeed("import", "bars", tmp_path / "bars.csv", "--instrument", PERP, "--into", tmp_path / "archive")
    succeed("replay", tmp_path / "book.yaml", "--out", tmp_path / "run")
    summary = json.loads((tmp_path / "run/summary.json").read_text())
    assert caveat_values(summary, "no_funding")["at"].startswith("2024-01-05 08:00")

    (tmp_path / "rates.csv").write_text("ts,rate\n" + "".join(f"{START + n * 8 * HOUR},0.0001\n" for n in range(16)))
    succeed("import", "funding", tmp_path / "rates.csv", "--instrument", PERP, "--into", tmp_path / "archive")
    assert "no funding rate" not in succeed("replay", tmp_path / "book.yaml", "--out", tmp_path / "funded")
    assert "no funding rate" not in succeed("replay", tmp_path / "book.yaml", "--log", "none", "--out", tmp_path / "n")


@pytest.mark.slow
def test_a_sweep_and_a_run_without_a_log_warn_too_and_an_audit_agrees(folder: Path) -> None:
    book = folder / "book.yaml"
    assert "no funding rate" in succeed(
        "sweep", book, "--vary", "cash=1000,2000", "--workers", "1", "--out", folder / "s"
    )
    assert "no funding rate" in succeed("replay", book, "--log", "none", "--out", folder / "unlogged")
    assert "every byte equal" in succeed("audit", folder / "run")


def test_the_timeline_shows_the_price_at_which_the_position_is_then_liquidated(folder: Path) -> None:
    fill = [each for each in logged(folder, "journal") if isinstance(each, OrderFilled)][-1]
    margin = read_timeline(folder / "run").state_at(fill.seq - 2).instruments[0].margin
    assert margin is not None
    assert margin.liquidation_price == fill.price


@pytest.mark.parametrize("seed", range(4))
def test_a_paper_account_that_crashes_pays_and_is_liquidated_as_in_the_replay(folder: Path, seed: int) -> None:
    book = RunDir(folder / "run").book()
    orders = logged(folder, "orders")
    entries = {each.seq: each for each in logged(folder, "journal")}
    rows = ((frame, row) for frame in open_archive(folder / "archive", book).frames() for row in range(len(frame)))
    for seq, (frame, row) in zip([n for n in range(1, max(entries)) if n not in entries], rows, strict=True):
        entries[seq] = frame.event(row, book.name, seq)
    journal = [entries[seq] for seq in sorted(entries)]
    answers = [each for each in journal if TOPIC_OF[type(each)] == "fills"]
    history = History(book, journal, orders, progress_of(book, journal, orders), answers)
    produced = Topics(history, Random(seed)).run(faults=True)
    assert any(isinstance(each, FundingPaid) for each in produced)
    assert sorted(map(encode, produced)) == sorted(encode(replace(each, seq=0)) for each in answers)


def test_samples_of_the_predicted_rate_are_not_imported(tmp_path: Path) -> None:
    file = tmp_path / "rates.csv"
    file.write_text(f"ts,rate\n{START},0.0001\n{START + 60},0.0001\n")
    assert "less than an hour apart" in refusal("import", "funding", file, "--instrument", PERP, "--into", tmp_path)


def test_a_round_trip_shows_its_funding_apart_from_its_gross_result(folder: Path) -> None:
    trips = list(csv.DictReader((folder / "run" / "round_trips.csv").read_text().splitlines()))
    paid = sum(each.amount for each in logged(folder, "journal") if isinstance(each, FundingPaid))
    assert sum(float(trip["funding"]) for trip in trips) == pytest.approx(float(paid))
    closed = [trip for trip in trips if trip["closed_at"]]
    assert any(float(trip["funding"]) for trip in closed)
    for trip in closed:
        gross, fees, funding, net = (float(trip[name]) for name in ("gross_pnl", "fees", "funding", "net_pnl"))
        assert net == pytest.approx(gross - fees - funding)


def test_the_attribution_includes_funding_and_the_liquidation(folder: Path) -> None:
    found = json.loads(succeed("explain", folder / "run", "--json"))["profit"]
    parts = {part["name"]: float(part["pnl"]) for part in found["by"]["source"]}
    paid = sum(each.amount for each in logged(folder, "journal") if isinstance(each, FundingPaid))
    assert parts["funding"] == pytest.approx(-float(paid), abs=0.01)
    assert "unexplained" not in parts
