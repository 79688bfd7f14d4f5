"""Short positions, loans and perpetuals cost a rate by default, and an account that they ruin is liquidated."""

import json
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pytest
from msgspec.structs import replace

import quorum
from quorum.books.files import load_book
from quorum.replay.difference.changes import WhatIfChange, changed_book
from quorum.schemas.book.book import Book, book_of, decode_book, settings_of
from quorum.schemas.book.parse import parse_book
from quorum.schemas.events.execution import OrderFilled
from quorum.streams.workers.sequencer.registry import file_of
from tests.support.replay import venue

pytestmark = pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")
NO_FEES = {"taker_bps": 0, "maker_bps": 0, "slippage_bps": 0}
YEAR = [100.0] * 367
"""A position from the second open is held for 365 nights."""
PERPETUAL = [{"id": "A@file", "kind": "perpetual", "leverage": 5}]


@pytest.fixture(autouse=True)
def in_own_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def bars(closes: Any, symbol: str = "A", step: int = 1, **others: Any) -> pa.Table:
    """Return bars that each open at the close before."""
    close = np.array(closes, float)
    first = np.array(others.get("open", np.append(close[0], close[:-1])), float)
    prices = {"open": first, "high": np.maximum(first, close), "low": np.minimum(first, close), "close": close}
    days = np.datetime64("2021-01-04") + np.timedelta64(step, "D") * np.arange(len(close))
    columns = prices | {name: np.array(values, float) for name, values in others.items()}
    return pa.table({"date": days, "symbol": [symbol] * len(close), **columns, "volume": [1e9] * len(close)})


def held(size: float, table: pa.Table, costs: Any = None, **more: Any) -> Any:
    more = {"allow": ["split", "leverage"]} | more
    return quorum.backtest(bars=table, signal=[size] * len(table), venue=NO_FEES | (costs or {}), **more)


def weighted(weights: dict[str, float], *tables: pa.Table, **more: Any) -> Any:
    stated = pa.table({"date": tables[0]["date"][:1], **{name: [weight] for name, weight in weights.items()}})
    allow = ["split", "leverage"]
    return quorum.backtest(bars=pa.concat_tables(tables), weights=stated, venue=NO_FEES, allow=allow, **more)


def return_of(run: Any) -> float:
    return float(run.metrics["total_return_pct"])


def codes_of(run: Any) -> set[str]:
    return {each.code for each in run.caveats}


# Rates


@pytest.mark.parametrize(
    ("size", "more", "setting", "rate", "return_pct"),
    [
        (3, {}, "debit_pct", "5", -10.25),
        (-1, {}, "borrow_pct", "3", -3),
        (1, {"instruments": PERPETUAL}, "funding_pct", "10.95", -10.95),
        (-1, {"instruments": PERPETUAL}, "funding_pct", "10.95", -10.95),
    ],
)
def test_a_debt_costs_a_stated_rate_that_can_be_set_to_zero(
    size: float, more: Any, setting: str, rate: str, return_pct: float
) -> None:
    run = held(size, bars(YEAR), **more)
    assert return_of(run) == pytest.approx(return_pct, abs=0.04)
    assert any(f"cost {rate} % a year" in each and setting in each for each in map(str, run.summary.notes))
    assert return_of(held(size, bars(YEAR[:9]), {setting: 0}, **more)) == 0


@pytest.mark.parametrize(("rates", "return_pct"), [({"credit_pct": 1}, -0.137), ({"debit_pct": 0}, 0)])
def test_a_loan_pays_the_default_unless_its_currency_has_a_debit_rate(rates: Any, return_pct: float) -> None:
    run = held(2, bars(YEAR[:12]), {"interest": {"USD": rates}})
    assert return_of(run) == pytest.approx(return_pct, abs=0.005)


@pytest.mark.parametrize(("size", "return_pct"), [(-1, -3), (2, -5.1)])
def test_weekly_bars_pay_for_every_night(size: float, return_pct: float) -> None:
    assert return_of(held(size, bars([100] * 53, step=7))) == pytest.approx(return_pct, abs=0.06)


@pytest.mark.parametrize(("symbol", "size"), [("A", 1), ("EUR/USD", 2), ("EUR/USD", -2)])
def test_neither_a_paid_position_nor_a_currency_pair_is_charged(symbol: str, size: float) -> None:
    assert return_of(held(size, bars([1.25] * 9, symbol))) == 0


# Ruin


def test_a_short_that_has_used_up_the_equity_does_not_recover() -> None:
    run = held(-1, bars([*np.linspace(30, 90, 20), *np.linspace(90, 15, 20)]))
    assert -100 < return_of(run) < -98
    assert "forced_close" in codes_of(run)
    assert "debt" not in codes_of(run)
    assert "by force" in run.summary.stopped.why


def test_a_loan_is_liquidated_by_a_low_from_which_the_bar_recovers() -> None:
    run = held(4, bars([100] * 6, low=[100, 100, 100, 70, 100, 100]), {"debit_pct": 0})
    assert run.fills["price"].to_pylist() == pytest.approx([100, 75 / 0.995])


def test_a_gap_beyond_the_margin_leaves_a_debt() -> None:
    prices = [100, 100, 100, 60, 100, 100]
    run = held(4, bars(prices, open=prices), {"debit_pct": 0})
    assert run.summary.end_equity == -60_000
    assert "debt" in codes_of(run)


def test_a_stop_before_the_margin_saves_the_account() -> None:
    run = held(4, bars([100, 100, 100, 60, 60]), {"debit_pct": 0}, exits={"stop_pct": 10})
    assert return_of(run) == -40
    assert "forced_close" not in codes_of(run)


def test_a_portfolio_is_liquidated_as_a_whole() -> None:
    falling = bars([100, 100, 80, 60, 40, 100, 100])
    rising = bars([100, 100, 120, 140, 160, 100, 100], "B")
    run = weighted({"A": 1, "B": -1}, falling, rising)
    assert len(run.fills) == 4
    assert run.fills["price"].to_pylist()[2:] == pytest.approx([50.5, 149.5], abs=0.05)
    assert -100 < return_of(run) < -98


@pytest.mark.parametrize("names", ["AB", "BA"])
def test_a_hedged_portfolio_survives_whichever_bar_comes_first(names: str) -> None:
    prices = [100, 100, 100, 260, 260]
    run = weighted({"A": 1, "B": -1}, *(bars(prices, name) for name in names))
    assert len(run.fills) == 2


def test_an_exchange_rate_alone_can_ruin_an_account() -> None:
    stock = bars([100] * 7)
    rate = bars([1.0, 1.0, 1.0, 0.9, 0.7, 1.0, 1.0], "EUR/USD")
    instruments = [{"id": "A@file", "currency": "EUR"}, {"id": "EUR/USD@file", "traded": False}]
    run = weighted({"A": 4}, stock, rate, instruments=instruments)
    assert "forced_close" in codes_of(run)
    assert return_of(run) < -98


def test_on_ticks_the_first_trade_beyond_the_margin_liquidates() -> None:
    rows = [venue.trade(second, price) for second, price in enumerate([100, 100, 150, 198, 205, 100])]
    events = venue.play(venue.book_of(), rows, [(0, venue.order("in", "sell", "1000"))])
    assert [each.price for each in events if type(each) is OrderFilled] == [100, 205]


# Books that were stored without these rates

FILE = {
    "name": "old",
    "strategy": {"mode": "advisory"},
    "instruments": [{"id": "A@x"}],
    "venue": {"fees": {"x": {"taker_bps": 1}}},
}


def stored_without_rates() -> str:
    settings = json.loads(settings_of(parse_book(FILE)))
    del settings["venue"]["debit_pct"]
    for fees in settings["venue"], settings["venue"]["fees"]["x"]:
        del fees["funding_pct"]
        fees["borrow_pct"] = 0.0
    return json.dumps(settings)


def rates_of(book: Book) -> tuple[float | None, ...]:
    return book.venue.debit_pct, book.venue.at("A@x").borrow_pct, book.venue.at("A@x").funding_pct


@pytest.mark.parametrize("text", [stored_without_rates(), json.dumps(FILE)], ids=["whole", "without defaults"])
def test_a_stored_book_and_its_what_ifs_keep_their_rates(text: str) -> None:
    Path("book.json").write_text(text)
    stored = decode_book(text.encode())
    what_if = changed_book(stored, WhatIfChange(settings={"cash": 5}))
    assert rates_of(stored) == rates_of(what_if) == rates_of(load_book(Path("book.json"))) == (0, 0, 0)
    assert rates_of(parse_book(FILE)) == (5, None, 10.95)


def test_new_default_rates_are_no_edit_of_a_running_books_file() -> None:
    assert file_of(stored_without_rates()) == parse_book(FILE)
    free = book_of(stored_without_rates())
    assert file_of(settings_of(free)) == free != replace(free, venue=parse_book(FILE).venue)
