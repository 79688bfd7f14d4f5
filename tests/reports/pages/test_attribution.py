"""Each planted cause of a profit appears in its own row, and every table adds up to the cent."""

import json
from decimal import Decimal
from fractions import Fraction
from pathlib import Path

import pytest
from msgspec.structs import replace

import quorum as api
from quorum.books.files import read_settings
from quorum.replay.run import RunningReplay
from quorum.replay.settings import BacktestOptions
from quorum.reports.cent_rounding import in_cents
from quorum.reports.pages.attribution import attribute
from quorum.reports.pages.results import read_results
from quorum.runs.rundir import RunDir
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN
from quorum.schemas.events.execution import OrderRequested
from tests.support.cli.commands import EXAMPLES, quorum, refusal
from tests.support.cli.markets import dates, import_bars, summary_of, write_book
from tests.support.replay.fake_run import START, FakeRun, book_of
from tests.support.research.sweeps import book_with

BTC = "BTC/USD@test"
HOUR = 60 * NS_PER_MIN


def tables(
    root: Path, steps: list[tuple[int, int]], slip: int = 0, fee: str = "0", gift: int = 0, bps: float = 0.0
) -> dict[str, dict[str, Decimal]]:
    """Trade once an hour, given the price and the signed quantity. Return the rows that are not zero."""
    run = FakeRun(root, book_of(BTC, venue=replace(book_of(BTC).venue, slippage_bps=bps)))
    run.cash += gift
    for hour, (price, quantity) in enumerate(steps):
        at = START + hour * HOUR
        sign = 1 if quantity > 0 else -1
        run.price(BTC, at, float(price))
        if quantity:
            vote = run.question(BTC, at, [("BUY", 0.9, ""), ("SELL", 0.9, ""), ("BUY", 0.9, "")], [])
            side, consensus = ("buy", vote.id) if quantity > 0 else ("sell", "")
            order = run.order(BTC, at, side, str(abs(quantity)), consensus=consensus)
            paid = price + sign * slip
            run.fill(order, at, str(paid), fee=fee, market=str(paid / (1 + sign * bps / 10_000)))
        run.mark(at)
    run.write()
    by = attribute(read_results(RunDir(root), {})).by
    return {key: {part.name: part.pnl for part in parts if part.pnl} for key, parts in by.items()}


@pytest.mark.parametrize(
    ("steps", "expected"),
    [
        ([(100, 0), (110, 0)], {}),
        ([(100, 2), (110, 0)], {"market": 20}),
        ([(100, 2), (200, 0), (150, 0), (1400, 0)], {"market": 2600}),
        ([(100, -2), (110, 2)], {"market": -20}),
        ([(100, 0), (200, 1), (400, 0), (800, -1), (1600, 0)], {"market": 600}),
        ([(100, 2), (110, -2), (99, 0)], {"timing": 20}),
        ([(100, 33), (110, -33), (110, 10), (99, -10)], {"sizing": 220}),
        ([(100, 2), (200, -1), (100, -1)], {"sizing": 100}),
    ],
    ids=[
        "idle",
        "held",
        "held through a boom",
        "short",
        "steady growth",
        "left at the top",
        "larger when right",
        "partial exit",
    ],
)
def test_each_cause_has_its_own_row(steps: list[tuple[int, int]], expected: dict[str, int], tmp_path: Path) -> None:
    assert tables(tmp_path, steps)["source"] == expected


def test_costs_change_no_other_row(tmp_path: Path) -> None:
    found = tables(tmp_path, [(100, 2), (110, -2), (99, 0)], slip=1, fee="3")
    assert found["source"] == {"timing": 20, "fees": -6, "delay": -4}


def test_a_gap_in_the_books_favor_is_no_slippage(tmp_path: Path) -> None:
    found = tables(tmp_path, [(106, 1), (106, 0)], slip=-5, bps=100.0)  # the market opens at 100, and 101 is paid
    assert found["source"] == {"slippage": -1, "delay": 6}


@pytest.mark.parametrize(("kind", "role", "trigger"), [("stop", "stop", 90), ("take_profit", "take_profit", 110)])
def test_stops_and_targets_are_measured_against_their_triggers(
    kind: str, role: str, trigger: int, tmp_path: Path
) -> None:
    run = FakeRun(tmp_path, book_of(BTC, venue=replace(book_of(BTC).venue, slippage_bps=0.0)))
    run.price(BTC, START, 100.0)
    entry = run.order(BTC, START, "buy", "1")
    run.fill(entry, START, "100")
    terms = {"instrument": BTC, "side": "sell", "quantity": entry.quantity, "approval": entry.approval}
    order = run.add(
        OrderRequested, START, BTC, order_type=kind, role=role, trigger_distance=Decimal(10), protects=entry.id, **terms
    )
    run.fill(order, START + HOUR, str(trigger - 2))
    run.write()
    parts = attribute(read_results(RunDir(tmp_path), {})).by["source"]
    assert {part.name: part.pnl for part in parts if part.pnl} == {"timing": trigger - 100, "delay": -2}


def test_an_add_a_partial_exit_and_a_reversal_that_stays_open(tmp_path: Path) -> None:
    found = tables(tmp_path, [(100, 1), (110, 1), (120, -1), (130, -2), (125, 0)], fee="2")
    assert found["side"] == {"long": 32, "short": 5}
    assert found["model"] == {"trend": 16, "vader": 16, "no vote": 5}
    assert found["holding"] == {"1 to 4 h": 32, "still open": 5}
    assert found["hour"] == {"00:00": 32, "03:00": 5}


def test_money_that_no_trade_explains_is_shown(tmp_path: Path) -> None:
    assert tables(tmp_path, [(100, 2), (110, 0)], gift=7)["source"] == {"market": 20, "unexplained": 7}


def test_rounding_keeps_the_sum_and_hides_nothing() -> None:
    thirds = [Fraction(0), *[Fraction(-1, 3)] * 3]
    assert list(map(str, in_cents(thirds, Decimal(-1)))) == ["0.00", "-0.33", "-0.33", "-0.34"]
    with pytest.raises(ValueError, match="add up"):
        in_cents(thirds, Decimal("-0.99"))


@pytest.mark.slow
@pytest.mark.parametrize("remembers", [True, False])
def test_every_table_of_a_replay_adds_up(remembers: bool, tmp_path: Path) -> None:
    data = read_settings(EXAMPLES / "btc.yaml")
    data["exits"] = {"trail_atr": 6}
    book = book_with(data, {"rag.min_weighted_win_rate": 0} if remembers else {})
    settings = BacktestOptions(
        archive=EXAMPLES / "archive", out=tmp_path, end_ns=19_725 * NS_PER_DAY, log="decisions" if remembers else "full"
    )
    summary = RunningReplay(book, settings).run(lambda _: None)
    found = json.loads(quorum("explain", tmp_path, "--json").out)["profit"]
    for parts in found["by"].values():
        assert float(sum(Decimal(part["pnl"]) for part in parts)) == round(summary.end_equity - 100_000, 2)
        assert parts[-1]["name"] != "unexplained"
    assert {"calm", "trending"} <= {part["name"] for part in found["by"]["regime"]}
    assert (found["by"]["model"][0]["name"] == "not logged") == remembers
    assert len(api.Run(tmp_path).attribution) == sum(map(len, found["by"].values()))
    assert "Holding time" in quorum("explain", tmp_path, "--by", "holding").out
    assert "the choices are: source" in refusal("explain", tmp_path, "--by", "moon")


def test_explain_has_one_figure_for_each_cost_and_no_table_that_says_nothing(tmp_path: Path) -> None:
    import_bars(tmp_path, "ACME@us", dates("2024-01-08", 8, weekdays=True), [100, 104, 101, 107, 103, 109, 102, 108])
    summary_of(write_book(tmp_path, ["ACME@us"], "FLAT if last else LONG", venue={"taker_bps": 10}))

    lines = quorum("explain", tmp_path / "run", "--code", tmp_path / "rule.py").out.lower().splitlines()
    shown = [line.split()[0] for line in lines if line.startswith(" ") and line.strip()]
    assert [shown.count(name) for name in ("fees", "delay", "execution")] == [1, 1, 1]
    assert not {"model", "regime", "instrument", "side", "hour", "funding"} & set(shown)
    assert "fees" in quorum("explain", tmp_path / "run", "--by", "source").out
    assert "long" in quorum("explain", tmp_path / "run", "--by", "side").out
