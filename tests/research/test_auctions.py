"""Trades at the open and at the close, from frames to fills, against plain loops."""

# ruff: noqa: ARG005 - every rule takes `bar` and `last`

from math import floor
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pytest

import quorum
from quorum import FLAT, LONG, Want, portfolio, rule

pytestmark = pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")

DAYS = np.arange("2023-11-13", "2023-12-09", dtype="datetime64[D]")
DAYS = DAYS[np.is_busday(DAYS, holidays=["2023-11-23"])]  # the day after it closes early
OPENS, CLOSES = np.random.default_rng(3).uniform(97, 103, (2, 2, len(DAYS))).round(2)
CASH = 100_000


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def table(times: np.ndarray, opens: np.ndarray, closes: np.ndarray, symbol: str = "A") -> pa.Table:
    prices = {"open": opens, "high": np.maximum(opens, closes), "low": np.minimum(opens, closes), "close": closes}
    return pa.table({"date": times.astype("M8[s]"), "symbol": [symbol] * len(times), "volume": opens * 1e7} | prices)


def replayed(strategy: Any, symbols: str = "A", bars: pa.Table | None = None, **changes: Any) -> quorum.Run:
    book = {
        "name": "auctions",
        "cash": CASH,
        "instruments": [{"id": f"{x}/USD@us", "lot_size": 1, "tick_size": 0.01, "calendar": "XNYS"} for x in symbols],
        "features": {"bar_s": 86_400},
        "risk": {"order_pct": 100, "max_position_pct": 200, "max_exposure_pct": 200, "max_price_age_s": 172_800},
        "venue": {"taker_bps": 0, "slippage_bps": 0, "latency_ms": 0},
    }
    bars = bars or pa.concat_tables(table(DAYS, OPENS[k], CLOSES[k], x) for k, x in enumerate(symbols))
    return quorum.backtest(book, bars=bars, rule=strategy, report=False, **changes)


def fills(run: quorum.Run) -> list[tuple[str, str, float]]:
    return [(f"{x['timestamp']:%Y-%m-%d}", x["action"].lower(), x["price"]) for x in run.fills.to_pylist()]


def expected(*trades: tuple[int, str, np.ndarray]) -> list[tuple[str, str, float]]:
    return [(str(DAYS[day]), side, prices[0, day]) for day, side, prices in trades]


@pytest.mark.parametrize(
    ("at", "delay", "prices"), [("now", 1, OPENS), ("open", 1, OPENS), ("close", 1, CLOSES), ("same_close", 0, CLOSES)]
)
def test_a_book_trades_when_it_says(at: str, delay: int, prices: np.ndarray) -> None:
    run = replayed(rule(lambda bar, last: float(bar.day in (20, 21))), execution={"at": at})
    assert fills(run) == expected((5 + delay, "buy", prices), (7 + delay, "sell", prices))
    assert any(each.code == "same_close" for each in run.caveats) == (at == "same_close")


@pytest.mark.parametrize("first", [None, "open"])
def test_holding_each_night(first: Any) -> None:
    run = replayed(rule(lambda bar, last: [Want(FLAT, at=first), Want(LONG, at="close")]))
    nights = [trade for day in range(1, len(DAYS)) for trade in ((day, "sell", OPENS), (day, "buy", CLOSES))]
    assert fills(run) == expected(*nights[1:])


def test_holding_each_day() -> None:
    run = replayed(rule(lambda bar, last: [Want(LONG, at="open"), Want(FLAT, at="close")]))
    equity = CASH
    for before, first, last in zip(CLOSES[0], OPENS[0, 1:], CLOSES[0, 1:], strict=False):
        equity += floor(equity / max(before, first)) * (last - first)
    assert run.summary.end_equity == pytest.approx(equity, abs=0.001)


@pytest.mark.parametrize("latency_ms", [0, 200])
def test_a_fully_invested_book_sells_and_buys_at_the_same_open(latency_ms: int) -> None:
    @portfolio(every="bar")
    def rotation(day: quorum.Day) -> dict[str, float]:
        return {"B" if day.last.get("A") else "A": 1.0}

    run = replayed(rotation, "AB", risk={"max_exposure_pct": 100}, venue={"latency_ms": latency_ms})
    cash = CASH
    held = 0
    for day in range(1, len(DAYS)):
        new = (day + 1) % 2
        cash += held * OPENS[1 - new, day]
        held = floor(cash / max(CLOSES[new, day - 1], OPENS[new, day]))  # the limit holds at both prices
        cash -= held * OPENS[new, day]
    assert run.summary.end_equity == pytest.approx(cash + held * CLOSES[new, -1], abs=0.001)


def test_a_purchase_that_needs_the_room_of_a_sale_at_the_close_waits_for_the_open() -> None:
    rotation = portfolio(every="bar")(lambda day: {"B" if day.last else "A": 1.0})
    run = replayed(rotation, "AB", risk={"max_exposure_pct": 100}, execution={"at": "close"})
    assert fills(run)[:3] == expected((1, "buy", CLOSES), (2, "sell", CLOSES), (3, "buy", OPENS[1:]))
    assert [x["auction"] for x in run.orders.to_pylist()[:3]] == ["close", "close", None]


def on_half_hours(answers: dict[int, Any]) -> list[tuple[str, float]]:
    """Replay a day whose price falls by 1 in each half hour, with an answer for some minutes since the open."""
    times = np.datetime64("2023-11-13T14:30") + np.timedelta64(30, "m") * np.arange(13)
    opens = 100.0 - np.arange(13)
    strategy = rule(lambda bar, last: answers.get(bar.minutes_since_open))
    run = replayed(
        strategy, bars=table(times, opens, opens - 1), features={"bar_s": 1_800}, venue={"stop_overrun_pct": 0}
    )
    return [each[1:] for each in fills(run)]


@pytest.mark.parametrize(
    ("answers", "traded"),
    [
        pytest.param({30: Want(LONG, at="close")}, [("buy", 87)], id="it waits for the day's last price"),
        pytest.param({30: Want(LONG, at="close"), 90: FLAT}, [], id="a newer target replaces it"),
        pytest.param(
            {30: Want(LONG, stop=94.5), 60: Want(FLAT, at="close")}, [("buy", 99), ("sell", 94.5)], id="the stop stays"
        ),
        pytest.param(
            {30: Want(0.5, stop=94.5), 60: Want(LONG, at="close")}, [("buy", 99), ("sell", 94.5)], id="a stop ends it"
        ),
        pytest.param(
            {30: LONG, 60: Want(LONG, stop=95.5, at="close")}, [("buy", 99), ("sell", 95.5)], id="a new stop applies"
        ),
    ],
)
def test_until_the_close(answers: dict[int, Any], traded: list[tuple[str, float]]) -> None:
    assert on_half_hours(answers) == traded


@pytest.mark.parametrize(
    "answer", [Want(LONG, at="noon"), Want(LONG, at="close", limit=9), [Want(LONG, at="open"), Want(0.5, at="open")]]
)
def test_an_impossible_time_is_refused(answer: Any) -> None:
    with pytest.raises(quorum.QuorumError, match=r"at[=`]"):
        on_half_hours({30: answer})
