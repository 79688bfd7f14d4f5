"""Each kind of cost, against an amount that can be computed independently."""

from csv import DictReader
from pathlib import Path

import pytest

from quorum.schemas.book.parse import parse_book
from quorum.schemas.errors import BookError
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.execution import FundingPaid, OrderFilled
from tests.support.cli.commands import quorum
from tests.support.cli.markets import dates, import_text, summary_of, write_book
from tests.support.replay.actions import bars as import_closes
from tests.support.replay.chains import RULE
from tests.support.replay.costs import DAYS, STOCK, at_five
from tests.support.replay.currencies import SONY, YEN, in_yen, logged

CONTRACT = STOCK | {"kind": "perpetual"}
ROUND_TRIP = "LONG if bar.time < 1704300000 else FLAT"


@pytest.mark.parametrize(
    ("instrument", "venue", "fees"),
    [
        (STOCK, {"fee_per_share": 0.005, "min_fee": 1}, [100, 100]),
        (STOCK, {"fee_per_share": 0.005, "min_fee": 150, "buy_tax_bps": 50}, [650, 150]),
        (CONTRACT | {"leverage": 2}, {"fee_per_contract": 0.01}, [200, 200]),
        (STOCK, {"sell_tax_bps": 5}, [0, 50]),
        (STOCK, {"spread_bps": 4, "taker_bps": 1}, [30, 30]),
        (STOCK, {"taker_bps": 1, "fees": {"us": {"buy_tax_bps": 2}, "S/USD@us": {"sell_tax_bps": 4}}}, [30, 50]),
    ],
)
def test_the_fees_of_a_round_trip(tmp_path: Path, instrument: object, venue: object, fees: list[int]) -> None:
    summary = at_five(tmp_path, ROUND_TRIP, instrument, venue=venue, cash=200_000, risk={"order_pct": 50})
    assert summary["end_equity"] == 200_000 - sum(fees)
    assert [fill.fee for fill in logged(tmp_path, "journal", OrderFilled)] == fees


def test_an_order_pays_its_minimum_once(tmp_path: Path) -> None:
    import_text(tmp_path, "S@x", "date,open,high,low,close,volume\n" + "".join(f"{x},5,5,5,5,800\n" for x in DAYS))
    summary_of(
        write_book(tmp_path, ["S@x"], risk={"order_quantity": 320}, venue={"fee_per_share": 0.005, "min_fee": 1})
    )
    assert [str(fill.fee) for fill in logged(tmp_path, "journal", OrderFilled)] == ["1", "0", "0.2", "0.4"]


@pytest.mark.parametrize("venue", [{"fee_per_share": 0.05}, {"min_fee": 900}, {"buy_tax_bps": 50, "spread_bps": 20}])
def test_an_entry_leaves_cash_for_its_costs(tmp_path: Path, venue: object) -> None:
    at_five(tmp_path, "LONG", venue=venue, risk={"min_cash_pct": 0})
    assert 0 <= logged(tmp_path, "portfolio", PositionChanged)[0].cash < 6


def test_a_fee_per_share_replaces_the_default_in_basis_points() -> None:
    book = parse_book(
        {"name": "b", "instruments": [STOCK, {"id": "B@x"}], "venue": {"fees": {"us": {"fee_per_share": 1}}}}
    )
    assert [book.venue.at(each.id).taker_bps for each in book.instruments] == [0, 10]


@pytest.mark.parametrize(
    ("venue", "words"),
    [
        ({"interest": {"EUR": {"credit_pct": 1}}}, "the book has no EUR"),
        ({"fee_per_contract": 2}, "would trade for free"),
        ({"fees": {"T@us": {}}}, "correct the name"),
    ],
)
def test_a_cost_that_would_have_no_effect_is_refused(venue: object, words: str) -> None:
    with pytest.raises(BookError, match=words):
        parse_book({"name": "b", "instruments": [STOCK], "venue": venue})


def test_a_short_pays_for_every_night_even_without_prices(tmp_path: Path) -> None:
    summary = at_five(tmp_path, "SHORT", days=[*DAYS[1:4], "2024-12-31"], venue={"borrow_pct": 3})
    assert summary["end_equity"] == pytest.approx(100_000 - 3000 * 363 / 365, abs=0.005)
    assert summary["overnight"] == {"borrowing": pytest.approx(3000 * 363 / 365)}
    assert quorum("audit", tmp_path / "run", "--code", tmp_path / "rule.py").code == 0


INTEREST = {"interest": {"USD": {"credit_pct": 3.65, "debit_pct": 7.3}}}
SWAPS = {"swap_long_pct": -7.3, "swap_short_pct": 3.65}


@pytest.mark.parametrize(
    ("wants", "instrument", "venue", "first_night"),
    [
        ("FLAT", STOCK, INTEREST, {"interest": -10}),
        ("LONG", STOCK, INTEREST, {"interest": 20}),
        ("SHORT", STOCK, INTEREST, {"interest": -10}),
        ("LONG", CONTRACT | {"leverage": 5}, INTEREST, {"interest": -10}),
        ("LONG", STOCK, INTEREST | SWAPS, {"swap": 40, "interest": -10}),
        ("SHORT", STOCK, SWAPS | {"borrow_pct": 36.5}, {"swap": -20, "borrowing": 200}),
    ],
)
def test_a_night_with_twice_the_equity(
    tmp_path: Path, wants: str, instrument: object, venue: object, first_night: dict[str, int]
) -> None:
    risk = dict.fromkeys(("order_pct", "max_position_pct", "max_exposure_pct"), 200)
    at_five(tmp_path, wants, instrument, venue=venue, risk=risk)
    paid = logged(tmp_path, "journal", FundingPaid)
    assert {each.reason: each.amount for each in paid[: len(first_night)]} == first_night
    assert len(paid) == 9 * len(first_night)
    assert "do not add up" not in quorum("explain", tmp_path / "run").out


@pytest.mark.parametrize(
    ("side", "venue", "reason", "per_night"),
    [
        ("LONG", SWAPS, "swap", 20),
        ("SHORT", SWAPS, "swap", -10),
        ("SHORT", {"borrow_pct": 3.65}, "borrowing", 10),
        ("LONG", {"interest": {"USD": {"debit_pct": 0.00365}}}, "interest", 0.005),
    ],
)
@pytest.mark.parametrize("closes", [False, True])
@pytest.mark.parametrize(("calendar", "days"), [("", 7), ("FOREX", 1)], ids=["weekly bars", "from 22:00"])
def test_nights_inside_a_bar_count_from_the_fill(
    *, tmp_path: Path, side: str, venue: object, reason: str, per_night: float, closes: bool, calendar: str, days: int
) -> None:
    """The position opens with the second bar of four, and may close with the last."""
    wants = f"FLAT if {closes} and bar.time > {1704672000 + 1.5 * days * 86_400} else {side}"
    risk = dict.fromkeys(("order_pct", "max_position_pct", "max_exposure_pct"), 200)
    settings = {"cash": 50_000, "venue": venue, "risk": risk, "features": {"bar_s": days * 86_400}}
    summary = at_five(tmp_path, wants, STOCK | {"calendar": calendar}, dates("2024-01-08", 4, days), **settings)
    nights = 2 * days if closes else 3 * days - (not calendar)  # the last midnight ends the run
    assert summary["overnight"] == {reason: pytest.approx(nights * per_night, rel=1e-4)}
    assert summary["end_equity"] == pytest.approx(50_000 - nights * per_night, abs=0.006)
    if closes:
        *_, last = DictReader((tmp_path / "run/trades.csv").read_text().splitlines())
        assert float(last["equity"]) == pytest.approx(summary["end_equity"], abs=0.006)


def test_interest_inside_a_long_bar_compounds(tmp_path: Path) -> None:
    venue = {"interest": {"USD": {"credit_pct": 36.5}}}
    weeks = dates("2024-01-08", 4, 7)
    summary = at_five(tmp_path, "LONG", days=weeks, venue=venue, risk={"order_pct": 50}, features={"bar_s": 604_800})
    assert summary["end_equity"] == pytest.approx(50_000 + 50_000 * 1.001**20, abs=0.006)


@pytest.mark.parametrize("minutes", [60, 1440, 10_080, 43_200])
def test_no_night_after_the_last_price_is_paid(tmp_path: Path, minutes: int) -> None:
    summary = at_five(tmp_path, "SHORT", venue={"borrow_pct": 3.65}, mark_every_min=minutes)
    assert summary["end_equity"] == 100_000 - 9 * 10


def test_each_currency_has_its_own_interest(tmp_path: Path) -> None:
    venue = {"interest": {"USD": {"credit_pct": 3.65}, "JPY": {"debit_pct": 0.365}}}
    summary = summary_of(in_yen(tmp_path, [100] * 3, [1000] * 3, venue=venue, foreign_cash="borrow"))
    assert logged(tmp_path, "portfolio", PositionChanged)[-1].balances == {"JPY": -10_000_100, "USD": 100_010}
    assert (summary["end_equity"], "loan" in str(summary["caveats"])) == (100_009, False)


def test_a_foreign_short_pays_its_dividend_in_yen_and_the_same_fee_after_a_split(tmp_path: Path) -> None:
    import_closes(tmp_path, [100] * 5, "USD/JPY@fx")
    import_closes(
        tmp_path,
        [1000, 1000, 500, 500, 450],
        "SONY@x",
        splitFactor=[1, 1, 2, 1, 1],
        divCash=[0] * 4 + [50],
        adjClose=[450] * 5,
    )
    summary = summary_of(write_book(tmp_path, [], "SHORT", instruments=[YEN, SONY], venue={"borrow_pct": 3.65}))
    changes = logged(tmp_path, "portfolio", PositionChanged)
    assert [each.realised_pnl for each in changes if each.reason == "dividend"] == [-10_000]
    assert [each.amount for each in logged(tmp_path, "journal", FundingPaid)] == [1000, 1000, 900]
    assert (summary["end_equity"], changes[-1].balances["USD"]) == (100_000 - 29, 90_000 - 29)
    assert "'dividends_received': -10000.0" in str(summary)


def test_a_short_that_opens_inside_a_bar_pays_its_own_first_night(tmp_path: Path) -> None:
    rows = "".join(f"{day},5,{5 + 2 * (k == 6)},5,5,1e9\n" for k, day in enumerate(DAYS))
    import_text(tmp_path, "S/USD@us", f"date,open,high,low,close,volume\n{rows}")
    book = write_book(tmp_path, [], instruments=[STOCK], venue=INTEREST | {"borrow_pct": 3.65}, risk={"order_pct": 10})
    wants = "1 if bar.time < 1704300000 else 0 if bar.time < 1704480000 else last or Want(-1, limit=5.5)"
    (tmp_path / "rule.py").write_text(RULE.format(wants=wants, reenters=True))
    borrowing = summary_of(book)["overnight"]["borrowing"]
    trips = DictReader((tmp_path / "run" / "round_trips.csv").read_text().splitlines())
    assert [float(each["funding"]) for each in trips] == [0, pytest.approx(borrowing, abs=0.01)]
