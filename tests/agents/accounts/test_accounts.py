"""The accounts, checked against an independent ledger that computes average cost in exact fractions."""

from decimal import ROUND_UP, Context, Decimal, localcontext
from fractions import Fraction
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorum.agents.desk import Desk
from quorum.agents.settings import new_desk
from quorum.agents.step import step
from quorum.schemas.base import Event
from quorum.schemas.events.accounting import EquityMarked, PositionChanged
from quorum.schemas.events.execution import OrderFilled
from tests.support.agents.builders import BTC, ETH, at, bar, clock, make_book, make_input, trade
from tests.support.agents.scene import Scene, all_of, only

MULTIPLIERS = {BTC: "1", ETH: "50"}
CENT = Fraction(1, 100)


class Ledger:
    """Cash, and the quantity and average price of each position. Closing part of a position keeps its average."""

    def __init__(self) -> None:
        self.cash = Fraction(100_000)
        self.quantity = dict.fromkeys(MULTIPLIERS, Fraction(0))
        self.average = dict.fromkeys(MULTIPLIERS, Fraction(0))
        self.realised = self.fees = Fraction(0)

    def fill(self, key: str, change: Fraction, price: Fraction, fee: Fraction) -> Fraction:
        """Book a fill; return its realized PnL."""
        held = self.quantity[key]
        multiplier = Fraction(MULTIPLIERS[key])
        closed = min(abs(held), abs(change)) if held * change < 0 else Fraction(0)
        side = 1 if held > 0 else -1
        realised = side * closed * (price - self.average[key]) * multiplier
        opened = abs(change) - closed
        total = held + change
        if opened:
            remaining = abs(held) - closed
            self.average[key] = (self.average[key] * remaining + price * opened) / (remaining + opened)
        if not total:
            self.average[key] = Fraction(0)
        self.quantity[key] = total
        self.cash -= change * price * multiplier + fee
        self.realised += realised
        self.fees += fee
        return realised

    def unrealised(self, prices: dict[str, Fraction]) -> Fraction:
        return sum(
            (q * (prices[key] - self.average[key]) * Fraction(MULTIPLIERS[key]) for key, q in self.quantity.items()),
            Fraction(0),
        )


def account_scene() -> Scene:
    book = make_book(
        [{"id": key, "multiplier": m, "lot_size": "0.0001"} for key, m in MULTIPLIERS.items()],
        models=0,
        mark_every_min=1,
    )
    scene = Scene(book)
    scene.send(clock(0), bar(0.1, 100.0), bar(0.1, 100.0, key=ETH))
    return scene


def fill_of(
    number: int, key: str, side: str, quantity: str, price: str, fee: str = "0", minutes: float = 0.2
) -> OrderFilled:
    fields: dict[str, Any] = {"order": f"order-{number}", "side": side, "leaves_quantity": Decimal(0)}
    money = {"quantity": Decimal(quantity), "price": Decimal(price), "fee": Decimal(fee)}
    return make_input(OrderFilled, minutes, key, **fields, **money)


# Worked examples


def after(*fills: tuple[str, str, str]) -> PositionChanged:
    """Return the last position change after fills given as side, quantity and price."""
    scene = account_scene()
    for number, (side, quantity, price) in enumerate(fills):
        answers = scene.send(fill_of(number, BTC, side, quantity, price))
    return only(PositionChanged, answers)


@pytest.mark.parametrize(
    ("fills", "quantity", "average", "realised", "cash"),
    [
        ([("buy", "10", "100")], "10", "100", "0", "99000"),
        ([("buy", "10", "100"), ("buy", "30", "120")], "40", "115", "0", "95400"),
        ([("buy", "10", "100"), ("sell", "4", "110")], "6", "100", "40", "99440"),
        ([("buy", "10", "100"), ("sell", "10", "90")], "0", "0", "-100", "99900"),
        ([("sell", "10", "100")], "-10", "100", "0", "101000"),
        ([("sell", "10", "100"), ("sell", "10", "110")], "-20", "105", "0", "102100"),
        ([("sell", "10", "100"), ("buy", "4", "90")], "-6", "100", "40", "100640"),
        ([("buy", "10", "100"), ("sell", "25", "110")], "-15", "110", "100", "101750"),
        ([("sell", "10", "100"), ("buy", "25", "110")], "15", "110", "-100", "98250"),
    ],
)
def test_positions_are_kept_at_average_cost(
    fills: list[tuple[str, str, str]], quantity: str, average: str, realised: str, cash: str
) -> None:
    changed = after(*fills)
    assert (changed.quantity, changed.average_price) == (Decimal(quantity), Decimal(average))
    assert (changed.realised_pnl, changed.cash) == (Decimal(realised), Decimal(cash))


def test_fees_and_rebates_change_cash_but_not_realized_pnl() -> None:
    scene = account_scene()
    scene.send(fill_of(0, BTC, "buy", "10", "100", "1.25"))
    changed = only(PositionChanged, scene.send(fill_of(1, BTC, "sell", "10", "101", "-0.25")))
    assert (changed.realised_pnl, changed.fee) == (Decimal(10), Decimal("-0.25"))
    assert (changed.total_realised_pnl, changed.total_fees, changed.cash) == (Decimal(10), Decimal(1), Decimal(100_009))


def test_cash_and_pnl_account_for_the_contract_multiplier() -> None:
    scene = account_scene()
    scene.send(fill_of(0, ETH, "buy", "2", "100"), trade(0.5, 103.0, 1, ETH))
    mark = only(EquityMarked, scene.send(clock(1)))
    assert (mark.cash, mark.unrealised_pnl, mark.equity) == (Decimal(90_000), Decimal(300), Decimal(100_300))
    assert mark.gross_exposure == Decimal(10_300)


@pytest.mark.parametrize(("is_live", "minutes_marked"), [(True, [1, 4.2, 5]), (False, [1, 5])])
def test_equity_is_marked_once_per_boundary_and_late_only_if_it_is_due(
    is_live: bool, minutes_marked: list[float], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Desk, "needs_regular_decisions", is_live)
    scene = account_scene()
    marked: list[int] = []
    for minutes in (0.5, 1.0, 1.5, 4.2, 4.9, 5.0):
        marked += [mark.observed_at for mark in all_of(EquityMarked, scene.send(clock(minutes)))]
    assert marked == list(map(at, minutes_marked))


# Against the ledger


amounts = st.decimals("0.0001", "500", places=4)
prices = st.decimals("0.01", "2000", places=2)
fills = st.lists(
    st.tuples(
        st.sampled_from([BTC, ETH]),
        st.sampled_from(["buy", "sell"]),
        st.one_of(amounts, st.sampled_from(["close", "turn"])),
        prices,
        st.decimals("-1", "5", places=4),
    ),
    min_size=1,
    max_size=25,
)


def check_mark(scene: Scene, ledger: Ledger, minute: int, last: dict[str, Fraction]) -> None:
    marks = all_of(EquityMarked, scene.send(clock(minute)))
    assert len(marks) == 1
    mark = marks[0]
    unrealised = ledger.unrealised(last)
    assert abs(Fraction(mark.unrealised_pnl) - unrealised) < CENT / 1000
    assert abs(Fraction(mark.realised_pnl) - ledger.realised) < CENT / 1000
    assert Fraction(mark.fees) == ledger.fees
    worth = sum((q * last[key] * Fraction(MULTIPLIERS[key]) for key, q in ledger.quantity.items()), Fraction(0))
    assert Fraction(mark.equity) == ledger.cash + worth, "to the last digit"
    assert abs(Fraction(mark.equity) - (100_000 + ledger.realised + unrealised - ledger.fees)) < CENT / 1000


@pytest.mark.slow
@given(fills)
def test_the_accounts_match_an_independent_ledger(fills: list[tuple[str, str, Any, Decimal, Decimal]]) -> None:
    scene = account_scene()
    ledger = Ledger()
    last = dict.fromkeys(MULTIPLIERS, Fraction(100))
    for number, (key, side, size, price, fee) in enumerate(fills, start=1):
        held = scene.held(key)
        quantity = abs(held) * (2 if size == "turn" else 1) if isinstance(size, str) else size
        if isinstance(size, str):
            side = "sell" if held > 0 else "buy"  # noqa: PLW2901
        if not quantity:
            continue
        event = fill_of(number, key, side, str(quantity), str(price), str(fee), minutes=number - 0.5)
        changed = only(PositionChanged, scene.record(event))
        sign = 1 if side == "buy" else -1
        realised = ledger.fill(key, sign * Fraction(quantity), Fraction(price), Fraction(fee))
        assert Fraction(changed.quantity) == ledger.quantity[key]
        assert Fraction(changed.cash) == ledger.cash, "to the last digit"
        assert Fraction(changed.total_fees) == ledger.fees
        assert abs(Fraction(changed.realised_pnl) - realised) < CENT / 1000
        assert abs(Fraction(changed.total_realised_pnl) - ledger.realised) < CENT / 1000
        assert abs(Fraction(changed.average_price) - ledger.average[key]) < CENT / 1000
        last[key] = Fraction(price)
        scene.record(trade(number - 0.4, float(price), number, key))
        check_mark(scene, ledger, number, last)


@pytest.mark.slow
@given(fills)
def test_the_accounts_do_not_depend_on_the_decimal_context(
    fills: list[tuple[str, str, Any, Decimal, Decimal]],
) -> None:
    def run() -> list[Event]:
        desk = new_desk(account_scene().desk.book)
        emitted = list[Event]()
        for number, (key, side, size, price, fee) in enumerate(fills):
            quantity = "1.5" if isinstance(size, str) else str(size)
            emitted += step(desk, fill_of(number, key, side, quantity, str(price), str(fee)))
        return emitted

    expected = run()
    with localcontext(Context(prec=4, rounding=ROUND_UP)):
        assert run() == expected
