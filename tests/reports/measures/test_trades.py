import csv
from decimal import Decimal, localcontext
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorum.agents.desk import Desk
from quorum.agents.step import step
from quorum.display.formats import iso
from quorum.ledger.position import OpenTrade
from quorum.reports.pages.outputs import finish
from quorum.reports.pages.results import Results, read_results
from quorum.runs.rundir import RunDir
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.execution import FundingPaid
from tests.support.agents.scene import only
from tests.support.replay.fake_run import START, FakeRun, book_of
from tests.support.replay.plausible import HOSTILE, plausible

BTC = "BTC/USD@x"
ETH = "ETH/USD@x"
CENT = Decimal("0.01")


class Session:
    """A run with a few orders, one minute apart, each filled at its price."""

    def __init__(self, root: Path, *instruments: str) -> None:
        self.run = FakeRun(root / "run", book_of(*(instruments or (BTC,))))
        self.at = START
        for name in self.run.last:
            self.run.price(name, START, 100.0)

    def trade(self, side: str, quantity: str, price: str, fee: str = "0", instrument: str = BTC) -> str:
        self.at += NS_PER_MIN
        order = self.run.order(instrument, self.at, side, quantity)
        self.run.fill(order, self.at, price, fee=fee)
        return order.id

    def read(self) -> Results:
        self.run.mark(self.at + NS_PER_MIN)
        return read_results(RunDir(self.run.write()), {})

    def rows(self, name: str = "trades.csv") -> list[dict[str, str]]:
        finish(self.run.root, {}, report=False)
        with (self.run.root / name).open(encoding="utf-8", newline="") as file:
            return list(csv.DictReader(file))


def test_a_round_trip_runs_from_flat_to_flat(tmp_path: Path) -> None:
    session = Session(tmp_path)
    first = session.trade("buy", "2", "100", "1")
    second = session.trade("buy", "2", "110", "1")
    third = session.trade("sell", "1", "120", "0.5")
    fourth = session.trade("sell", "3", "130", "1.5")
    (trip,) = session.read().trading.closed
    assert (trip.side, trip.quantity, trip.fills) == ("long", Decimal(4), 4)
    assert (trip.entry_price, trip.exit_price) == (Decimal(105), Decimal("127.5"))
    assert (trip.gross, trip.fees, trip.net) == (Decimal(90), Decimal(4), Decimal(86))
    assert (trip.opened_at, trip.closed_at) == (START + NS_PER_MIN, START + 4 * NS_PER_MIN)
    assert (trip.entries.orders, trip.exits.orders) == ((first, second), (third, fourth))


def test_a_short_position_profits_from_a_falling_price(tmp_path: Path) -> None:
    session = Session(tmp_path)
    session.trade("sell", "2", "100", "1")
    session.trade("buy", "2", "90", "1")
    (trip,) = session.read().trading.closed
    assert (trip.side, trip.gross, trip.net) == ("short", Decimal(20), Decimal(18))


def test_a_fill_that_reverses_a_position_pays_its_fee_in_the_trip_that_it_ends(tmp_path: Path) -> None:
    session = Session(tmp_path)
    session.trade("buy", "1", "100", "1")
    session.trade("sell", "4", "110", "4")
    results = session.read()
    (closed,) = results.trading.closed
    (still,) = results.trading.open()
    assert (closed.side, closed.gross, closed.fees) == ("long", Decimal(10), Decimal(5))
    assert (still.side, still.quantity, still.fees) == ("short", Decimal(3), Decimal(0))
    assert still.closed_at is None
    core = OpenTrade()
    assert [core.book(each) for each in results.run.events("portfolio", PositionChanged)] == [None, closed.net]
    assert results.summary.open_trades == 1
    assert results.summary.metrics["trades"] == 1


def test_round_trips_csv_gives_a_net_result_only_to_closed_trips(tmp_path: Path) -> None:
    session = Session(tmp_path)
    entry = session.trade("buy", "1", "300", "1")
    reversal = session.trade("sell", "4", "310", "4")
    session.read()
    closed, still = session.rows("round_trips.csv")
    names = "number side holding_s quantity entry_price exit_price gross_pnl fees net_pnl return_pct".split()
    assert ",".join(closed[name] for name in names) == "1,long,60,1,300,310,10,5,5,1.66666666666667"
    assert ",".join(still[name] for name in names) == "2,short,,3,310,,0,0,,"
    assert (closed["entry_order_ids"], closed["exit_order_ids"]) == (entry, reversal)
    assert (still["opened_at"], still["closed_at"]) == (closed["closed_at"], "")


def test_a_reason_in_round_trips_csv_is_never_a_formula(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorum.projection.wording.evidence.OrderReason.why", lambda *_: "\t=1+\n1")
    session = Session(tmp_path)
    session.trade("buy", "1", "100")
    session.read()
    assert session.rows("round_trips.csv")[0]["entry_reason"] == "'=1+ 1"


def test_round_trips_are_separate_for_each_instrument(tmp_path: Path) -> None:
    session = Session(tmp_path, BTC, ETH)
    session.trade("buy", "1", "100")
    session.trade("sell", "1", "100", instrument=ETH)
    session.trade("sell", "1", "101")
    session.trade("buy", "1", "102", instrument=ETH)
    nets = {trip.instrument: trip.net for trip in session.read().trading.closed}
    assert nets == {BTC: Decimal(1), ETH: Decimal(-2)}


@pytest.mark.parametrize("order", [1, -1])
def test_measures_do_not_depend_on_the_order_of_the_fills_within_a_bar(order: int, tmp_path: Path) -> None:
    """A bar's fills are logged by instrument: one at its open may come after one at its close."""
    session = Session(tmp_path, BTC, ETH)
    for fills in (
        [(BTC, 1, "buy", "100")],
        [(BTC, 3, "sell", "99"), (ETH, 2, "buy", "100")],
        [(BTC, 4, "buy", "100")],
        [(BTC, 5, "sell", "99"), (ETH, 5, "sell", "101")],
    ):
        for name, minute, side, price in fills[::order]:
            session.at = START + (minute - 1) * NS_PER_MIN
            session.trade(side, "1", price, instrument=name)
    session.at = START + 7 * NS_PER_MIN
    metrics = session.read().summary.metrics
    assert (metrics["time_in_market_pct"], metrics["longest_losing_streak"]) == (50.0, 2)


def test_time_in_market_counts_overlapping_positions_once(tmp_path: Path) -> None:
    session = Session(tmp_path, BTC, ETH)
    session.trade("buy", "1", "100")  # minute 1
    session.trade("buy", "1", "100", instrument=ETH)
    session.trade("sell", "1", "100")
    session.trade("sell", "1", "100", instrument=ETH)  # minute 4
    assert session.read().summary.metrics["time_in_market_pct"] == 60.0


@pytest.mark.slow
@given(
    st.lists(
        st.tuples(st.sampled_from(("buy", "sell")), st.integers(1, 9), st.integers(50, 150)),
        min_size=1,
        max_size=15,
    )
)
def test_round_trips_add_up_to_the_books_totals(
    tmp_path_factory: pytest.TempPathFactory, orders: list[tuple[str, int, int]]
) -> None:
    session = Session(tmp_path_factory.mktemp("run"))
    for side, quantity, price in orders:
        session.trade(side, str(quantity), str(price), "0.7")
    trading = session.read().trading
    trips = [*trading.closed, *trading.open()]
    assert sum(trip.gross for trip in trips) == pytest.approx(session.run.realised, abs=Decimal("1e-6"))
    assert sum(trip.fees for trip in trips) == pytest.approx(session.run.fees, abs=Decimal("1e-20"))
    assert sum(trip.fills for trip in trips) == len(orders) + sum(  # a reversing fill belongs to two
        bool(set(a.exits.orders) & set(b.entries.orders)) for a, b in pairwise(trips)
    )


def test_equity_values_another_instrument_at_the_close_of_the_bar_in_which_it_filled(tmp_path: Path) -> None:
    session = Session(tmp_path, BTC, ETH)
    session.trade("buy", "10", "99", instrument=ETH)
    session.run.price(ETH, session.at, 120.0)
    session.trade("buy", "1", "100")
    assert [fill.equity - session.run.book.cash for fill in session.read().fills()] == [0, 210]


def test_equity_leaves_out_later_funding_that_was_logged_before_the_fill(tmp_path: Path) -> None:
    session = Session(tmp_path)
    session.trade("buy", "1", "100")
    run = session.run
    paid_at = session.at + 2 * NS_PER_MIN
    paid = run.add(FundingPaid, paid_at, BTC, amount=Decimal(7))
    run.cash = run.cash - 7
    run.realised = Decimal(-7)
    amounts = {
        "quantity": 1,
        "average_price": 100,
        "realised_pnl": -7,
        "total_realised_pnl": -7,
        "fee": 0,
        "total_fees": 0,
    }
    fields: dict[str, Any] = {name: Decimal(amount) for name, amount in amounts.items()}
    run.add(
        PositionChanged,
        paid_at,
        cause=paid.id,
        instrument=BTC,
        order=paid.id,
        cash=run.cash,
        reason="funding",
        **fields,
    )
    for side in ("sell", "buy"):
        session.trade(side, "1", "100")
    assert [fill.equity - run.book.cash for fill in session.read().fills()] == [0, 0, -7]


PRICES = st.builds(
    lambda digits, exponent: Decimal(digits).scaleb(exponent), st.integers(10**5, 10**6 - 1), st.integers(-17, 3)
)
"""Prices from 1e-12 to 1e9 with six digits."""


@pytest.mark.slow
@given(
    PRICES,
    st.lists(st.tuples(st.integers(-3, 3), st.integers(1, 10**6), st.integers(-200, 200)), min_size=1, max_size=12),
)
def test_trades_csv_adds_up_to_the_account_at_any_price(
    tmp_path_factory: pytest.TempPathFactory, price: Decimal, orders: list[tuple[int, int, int]]
) -> None:
    """Orders of about 10,000 USD partly close and reverse positions, booked by the desk."""
    run = FakeRun(tmp_path_factory.mktemp("run") / "run", book_of(BTC))
    run.price(BTC, START, float(price))
    desk = Desk(run.book)
    lot = (Decimal(10_000) / price).to_integral_value() or Decimal(1)
    worths = []
    for n, (side, part, move) in enumerate(orders, start=1):
        paid = price * (1000 + move) / 1000
        quantity = max(lot * part / 10**6, Decimal("0.0001")).quantize(Decimal("0.0001")) * (abs(side) or 1)
        order = run.order(BTC, START + n, "buy" if side > 0 else "sell", str(quantity))
        fill = run.filled(order, START + n, paid)
        changed = only(PositionChanged, step(desk, fill))
        run.append(changed)
        held = desk.instrument_list[0].position
        assert abs(changed.average_price * changed.quantity - held.cost) < CENT
        worths.append(desk.accounts.cash + held.quantity * paid)
    finish(run.write(), {}, report=False)
    finish(run.root, {}, report=False)
    with (run.root / "trades.csv").open(encoding="utf-8", newline="") as file:
        rows = list(csv.DictReader(file))
    assert sum(Decimal(row["pnl"]) for row in rows) == desk.accounts.realised
    assert all(abs(Decimal(row["equity"]) - worth) < CENT for row, worth in zip(rows, worths, strict=True))


def test_a_trade_row_contains_the_fill_and_the_resulting_equity(tmp_path: Path) -> None:
    session = Session(tmp_path, BTC, ETH)
    session.trade("buy", "2", "100.5", "0.25", instrument=ETH)
    order = session.trade("buy", "1.50", "110", "0.1")
    session.trade("sell", "1.5", "120", "0.1")
    session.read()
    row = session.rows()[1]
    assert ",".join(row) == "timestamp,instrument,action,quantity,price,fee,pnl,equity,reasoning,verdict_ids,order_id"
    assert row == {
        "timestamp": "2017-01-01T00:02:00.000Z",
        "instrument": BTC,
        "action": "BUY",
        "quantity": "1.5",
        "price": "110",
        "fee": "0.1",
        "pnl": "0",
        "equity": "99999.65",  # after fees; 2 ETH count at their fill of 100.5, which is newer than the mark
        "reasoning": "entry: EMA 20 crossed above EMA 50 while the vote says BUY",
        "verdict_ids": "",
        "order_id": order,
    }
    assert (session.rows()[2]["pnl"], session.rows()[2]["equity"]) == ("15", "100014.55")


def test_a_trade_row_lists_its_votes_and_verdict_ids(tmp_path: Path) -> None:
    session = Session(tmp_path)
    votes = [("BUY", 0.7, "good\nnews"), ("BUY", 0.6, "x" * 500), ("", 0.0, "")]
    signal = session.run.question(BTC, session.at, votes, [])
    order = session.run.order(BTC, session.at + NS_PER_MIN, "buy", "1", consensus=signal.id)
    session.run.fill(order, session.at + NS_PER_MIN, "100")
    session.read()
    (row,) = session.rows()
    words = row["reasoning"]
    ids = row["verdict_ids"].split(" ")
    assert " | vader BUY 0.70 (good news); finance BUY 0.60 (xxx" in words
    assert words.endswith("…); trend did not answer (timeout)")
    assert ids == [vote.verdict for vote in signal.votes]


def test_csv_cells_never_start_a_formula_or_break_a_line(tmp_path: Path) -> None:
    root = plausible(tmp_path / "run", BTC, days=5)
    results = read_results(RunDir(root), {})
    finish(root, {}, report=False)
    with (root / "trades.csv").open(encoding="utf-8", newline="") as file:
        rows = list(csv.reader(file))
    assert len(rows) == 1 + results.trading.fills
    assert len((root / "trades.csv").read_text(encoding="utf-8").splitlines()) == len(rows)
    assert any(HOSTILE[:20] in row[8] for row in rows)
    assert all(row[8][:1] not in "=+-@" for row in rows[1:])


def test_amounts_do_not_depend_on_the_callers_decimal_context(tmp_path: Path) -> None:
    session = Session(tmp_path)
    session.trade("buy", "3", "100.123456789", "1")
    session.trade("sell", "3", "100.987654321", "1")
    root = session.run.root
    session.run.mark(session.at)
    session.run.write()
    with localcontext(prec=5):
        finish(root, {}, report=False)
    assert session.rows()[1]["equity"] == "100000.5925926"


@pytest.mark.parametrize(
    ("ns", "text"),
    [(START, "2017-01-01T00:00:00.000Z"), (START + 1, "2017-01-01T00:00:00.000000001Z")],
)
def test_times_are_iso_8601(ns: int, text: str) -> None:
    assert iso(ns) == text


def test_rejects_a_position_change_without_its_fill(tmp_path: Path) -> None:
    session = Session(tmp_path)
    session.trade("buy", "1", "100")
    root = session.run.write()
    journal = root / "log" / "journal.jsonl"
    remaining = [line for line in journal.read_bytes().splitlines(keepends=True) if b"OrderFilled" not in line]
    journal.write_bytes(b"".join(remaining))
    with pytest.raises(ArchiveError, match="refers to a fill that is missing from the journal"):
        read_results(RunDir(root), {})
