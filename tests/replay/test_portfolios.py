"""Portfolios on daily bars, from imported files to the fills, through the commands that a user types."""

from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from itertools import accumulate
from math import sin
from pathlib import Path
from random import Random
from typing import Any

import pytest

from quorum.runs.rundir import RunDir
from quorum.schemas.base import NS_PER_S, base_of
from quorum.schemas.book.code import Code
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.weights import WeightsWanted
from tests.support.cli.commands import quorum
from tests.support.cli.markets import dates, import_bars, import_text, summary_of, write_book
from tests.support.strategies.portfolios import portfolio_file

MARCH = dates("2024-03-01", 31)
ROTATION = portfolio_file('return {"A": 0.98} if day.day == 1 else {"B": 0.98} if day.day == 3 else None')
ROTATED = {"A": [97] * 8, "B": [10, 10, 10, 10, 10, 11, 12, 12]}


def book_with(
    folder: Path,
    code: Code,
    prices: Mapping[str, Sequence[float]],
    days: Sequence[str] = MARCH,
    calendar: str = "",
    **changes: Any,
) -> Path:
    """Import bars with one price each, none where that is 0, and write a book of 10,000 that trades whole shares."""
    for name, own in prices.items():
        rows = "".join(f"{day},{x},{x},{x},{x},1e9\n" for day, x in zip(days, own, strict=False) if x)
        import_text(folder, f"{name}/USD@x", f"date,open,high,low,close,volume\n{rows}")
    instruments = [{"id": f"{name}/USD@x", "lot_size": 1, "calendar": calendar} for name in prices]
    usual: dict[str, Any] = {"instruments": instruments, "cash": 10_000, "replay": {"allow": ["split"]}}
    risk = {"order_pct": None} | changes.pop("risk", {})
    book = write_book(folder, [], risk=risk, **usual | changes)
    (folder / "rule.py").write_text(code.source)
    return book


def day_of(at: int) -> str:
    return f"{datetime.fromtimestamp(at // NS_PER_S, UTC):%m-%d}"


def fills_of(book: Path) -> list[str]:
    summary_of(book)
    fills = RunDir(book.parent / "run").events("journal", OrderFilled)
    return [f"{day_of(each.occurred_at)} {each.side} {each.quantity} {base_of(each.key)}" for each in fills]


def test_fixed_weights_are_restored_after_prices_have_moved(tmp_path: Path) -> None:
    code = portfolio_file("return [0.6, 0.4]", terms='every="3 sessions"')
    book = book_with(tmp_path, code, {"A": [10, 10, 20, 30, 30, 30, 30, 30], "B": [10] * 8})
    assert fills_of(book) == ["03-02 buy 600 A", "03-02 buy 400 B", "03-05 sell 160 A", "03-05 buy 480 B"]
    assert quorum("audit", tmp_path / "run", "--code", tmp_path / "rule.py").code == 0


@pytest.mark.parametrize("latency_ms", [0, 100])
@pytest.mark.parametrize("limit", [100, 200])
def test_a_purchase_fills_at_the_open_of_the_sale_that_makes_its_room(
    tmp_path: Path, limit: int, latency_ms: int
) -> None:
    book = book_with(tmp_path, ROTATION, ROTATED, risk={"max_exposure_pct": limit}, venue={"latency_ms": latency_ms})
    assert fills_of(book) == ["03-02 buy 101 A", "03-04 sell 101 A", "03-04 buy 980 B"]


@pytest.mark.parametrize(
    ("every", "calls"),
    [
        ("week", ["03-25", "03-28", "04-05"]),
        ("month", ["03-25", "03-28"]),
        ("quarter", ["03-25", "03-28"]),
        ("year", ["03-25"]),
        ("4 sessions", ["03-25", "04-01", "04-05"]),
        ("5 bars", ["03-25", "04-02"]),
    ],
)
def test_a_period_ends_with_its_last_session(tmp_path: Path, every: str, calls: list[str]) -> None:
    days = [each for each in dates("2024-03-25", 11, weekdays=True) if each != "2024-03-29"]  # Good Friday
    code = portfolio_file("return [day.month / 10 + day.day / 1000]", terms=f"every={every!r}")
    summary_of(book_with(tmp_path, code, {"A": [10] * 10}, days, "NYSE"))
    wanted = list(RunDir(tmp_path / "run").events("proposals", WeightsWanted))
    assert [day_of(each.observed_at) for each in wanted] == calls
    assert [round(1000 * each.weights["A/USD@x"]) for each in wanted] == [int(x.replace("-", "")) for x in calls]


def test_a_day_ends_when_the_last_market_has_closed(tmp_path: Path) -> None:
    code = portfolio_file("return {x: prices[x] / 100 for x in prices}", "prices=across(close)", 'every="week"')
    instruments = [{"id": "A/USD@x", "calendar": "XLON"}, {"id": "B/USD@x", "calendar": "XNYS"}]
    summary_of(book_with(tmp_path, code, {"A": range(10, 15), "B": range(20, 25)}, MARCH[3:], instruments=instruments))
    wanted = RunDir(tmp_path / "run").events("proposals", WeightsWanted)
    assert [list(each.weights.values()) for each in wanted] == [[0.1, 0.2], [0.14, 0.24]]


def test_an_instrument_without_bars_delays_nobody(tmp_path: Path) -> None:
    code = portfolio_file('return {"A": 0.11} if day.day == 4 else None', "prices=across(close)")
    book = book_with(tmp_path, code, {"A": [10, 10, 10, 10, 11, 12], "DEAD": [5, 5], "NEW": [0, 0, 0, 0, 7, 7]})
    assert fills_of(book) == ["03-05 buy 110 A"]


def test_invalid_weights_end_a_replay_with_the_file_and_the_date(tmp_path: Path) -> None:
    book = book_with(tmp_path, portfolio_file('return {"A": math.nan} if day.day == 3 else {}'), ROTATED)
    result = quorum("replay", book, "--out", tmp_path / "run")
    assert result.code
    assert "rule.py, on the bar that opened at 2024-03-03 00:00:00 UTC: the weight of A is nan" in " ".join(
        result.err.split()
    )


def test_only_members_are_shown_and_held(tmp_path: Path) -> None:
    code = portfolio_file("return equal(day.symbols, 0.5)")
    members = [{"id": "*/USD@x", "members": "members.csv"}]
    (tmp_path / "members.csv").write_text("symbol,joined,left\nA,2024-03-01,2024-03-04\nB,2024-03-04,\n")
    book = book_with(tmp_path, code, {"A": [10] * 8, "B": [10] * 8}, instruments=members)
    assert [each[6:] for each in fills_of(book)] == ["buy 500 A", "sell 500 A", "buy 500 B"]


def test_a_later_start_has_warm_indicators(tmp_path: Path) -> None:
    code = portfolio_file("return {each: x[each][0] / 1000 for each in x}", "x=across(window(4))", 'every="year"')
    summary_of(book_with(tmp_path, code, {"A": range(10, 20), "B": range(20, 30)}), "--from", "2024-03-07")
    [wanted] = RunDir(tmp_path / "run").events("proposals", WeightsWanted)
    assert day_of(wanted.observed_at) <= "03-08"


@pytest.mark.slow
def test_a_run_is_reported_explained_and_audited(tmp_path: Path) -> None:
    book = book_with(tmp_path, ROTATION, ROTATED)
    run = tmp_path / "run"
    assert "purchases waited for the sales" in printed("replay", book, "--out", run)
    assert [line.partition(",")[2] for line in (run / "weights.csv").read_text().splitlines()] == [
        "instrument,before,wanted,allowed,held",
        "A/USD@x,0.0,0.98,0.98,0.9797",
        "A/USD@x,0.9797,0.0,0.0,0.0",
        "B/USD@x,0.0,0.98,0.98,0.983278",
    ]
    assert "<td>49.00</td><td>49.16</td><td>0.33</td><td>49.00</td><td>+19.60</td>" in (run / "report.html").read_text()
    *_, fill = RunDir(run).events("journal", OrderFilled)
    assert "rebalances to 98 % of equity" in printed("why", fill.order, "--run", run)
    assert "waiting for an exit to make room" in printed("why", run, "--at", "2024-03-04T12:00")
    printed("audit", run, "--code", tmp_path / "rule.py")
    (run / "weights.csv").write_text("")
    assert "weights.csv does not match" in quorum("audit", run, "--code", tmp_path / "rule.py").err


@pytest.mark.slow
def test_a_new_book_can_be_checked_and_swept(tmp_path: Path) -> None:
    book = book_with(tmp_path, ROTATION, ROTATED)
    printed("new", book, "--force", "--rule", "sixty_forty", "--archive", tmp_path / "archive")
    assert "2 long and 0 short, which led to 2 entry orders" in printed("strategy", "check", book)
    assert "0.2" in printed("sweep", book, "--vary", "strategy.with.first=0.2,0.8", "--out", tmp_path / "sweep")
    printed("replay", book, "--out", tmp_path / "run", "--no-report")
    changed = printed("replay", tmp_path / "run", "--set", "strategy.with.first=0.2", "--out", tmp_path / "other")
    assert "First difference: TargetsStated" in changed


@pytest.mark.slow
def test_the_funding_carry_trades_as_a_plain_loop_does(tmp_path: Path) -> None:
    random = Random(1)
    days = dates("2024-01-01", 200)
    names = ("A/USD:USD@x", "A/USD@x")
    spot = [round(x, 2) for x in accumulate(days[1:], lambda x, _: x * random.uniform(0.95, 1.05), initial=100.0)]
    closes = [[round(x * random.uniform(0.998, 1.002), 2) for x in spot], spot]
    rates = [round(0.0005 * sin(n / 12), 6) for n in range(len(days))]
    for name, own in zip(names, closes, strict=True):
        import_bars(tmp_path, name, days, own)
    rows = "".join(f"{day} 00:00:00+00:00,{rate:f}\n" for day, rate in zip(days, rates, strict=True))
    (tmp_path / "rates.csv").write_text(f"time,funding_rate\n{rows}")
    printed("import", "funding", tmp_path / "rates.csv", "--instrument", names[0], "--into", tmp_path / "archive")
    cash = 100_000.0
    held = [0, 0]
    expected = []
    for n in range(23, len(days) - 1):
        cash -= held[0] * closes[0][n] * rates[n + 1]  # settled just after the close, too late for its signal
        equity = cash + held[0] * closes[0][n] + held[1] * closes[1][n]
        is_on = sum(rates[n - 23 : n + 1]) / 24 > 5e-5
        for k, side in enumerate((-1, 1)):
            change = side * is_on * int(0.45 * equity / closes[k][n]) - held[k]
            if abs(change) * closes[k][n] > equity / 100:
                held[k] = held[k] + change
                cash = cash - change * closes[k][n]
                expected.append(f"{days[n + 1][5:]} {'buy' if change > 0 else 'sell'} {abs(change)} A")
    instruments = [{"id": name, "lot_size": 1} for name in names]
    book = write_book(tmp_path, [], instruments=instruments, strategy={"rule": "funding_carry"})
    assert sorted(fills_of(book)) == sorted(expected)
    assert len(expected) > 50


def printed(*arguments: str | Path) -> str:
    result = quorum(*arguments)
    assert result.code == 0, result
    return " ".join((result.out + result.err).split())
