"""Which settings of a running book may change, what a refusal advises, and how differences are listed."""

from decimal import Decimal
from typing import Any

import pytest

from quorum.agents.policy.setting_changes import (
    Outstanding,
    change_refusal,
    differences,
    name_refusal,
    retirement_refusal,
    sharing_refusal,
)
from quorum.schemas.book.book import Book
from tests.support.agents.builders import BTC, ETH, make_book
from tests.support.streams.accounts import LIMITS, with_account

FREE = Decimal("1234.567")
CLOSE = "set `closing: true` on it, wait until it is closed, and then"


def instruments(**fields: Any) -> list[dict[str, Any]]:
    return [{"id": BTC, **fields}, {"id": ETH}]


def refusal(held: Outstanding, after: Book) -> str:
    return change_refusal(make_book([BTC, ETH]), after, {BTC: held, ETH: Outstanding()}, FREE)


@pytest.mark.parametrize(
    ("held", "after", "reason"),
    [
        (Outstanding(Decimal("0.500")), [ETH], f"cannot leave the book with a position of 0.5; {CLOSE} take it out"),
        (Outstanding(orders=1), [ETH], f"cannot leave the book with 1 working order; {CLOSE} take it out"),
        (
            Outstanding(Decimal(-3), 2),
            instruments(multiplier=5),
            f"the multiplier cannot change with a position of -3 and 2 working orders; {CLOSE} change it",
        ),
        (
            Outstanding(Decimal("0.015")),
            instruments(lot_size="0.01"),
            f"the lot size cannot become 0.01 with a position of 0.015; {CLOSE} change it",
        ),
        (
            Outstanding(Decimal("0.02")),
            instruments(lot_size="0.01"),
            f"the lot size cannot become 0.01 with a position of 0.02; {CLOSE} change it",
        ),
        (
            Outstanding(Decimal("0.02"), 1),
            instruments(lot_size="0.01"),
            f"the lot size cannot become 0.01 with a position of 0.02 and 1 working order; {CLOSE} change it",
        ),
    ],
)
def test_refuses_to_remove_or_redefine_an_instrument_in_use(held: Outstanding, after: list[Any], reason: str) -> None:
    assert refusal(held, make_book(after)) == f"{BTC}: {reason}"
    assert refusal(Outstanding(), make_book(after)) == "", "nothing is held"


@pytest.mark.parametrize(
    "fields",
    [{"lot_size": "0.0005"}, {"tick_size": "5"}, {"closing": True}, {"shortable": False}, {"min_notional": "9"}],
)
def test_allows_changes_that_leave_positions_and_orders_valid(fields: dict[str, Any]) -> None:
    assert refusal(Outstanding(Decimal("0.015"), 2), make_book(instruments(**fields))) == ""


def test_refuses_to_pay_out_more_than_the_free_cash() -> None:
    before = make_book(cash="10000")
    assert change_refusal(before, make_book(cash="8765.44"), {}, FREE) == ""
    assert change_refusal(before, make_book(cash="20000"), {}, Decimal(-5)) == "", "paid in"
    assert change_refusal(before, make_book(cash="8000"), {}, FREE) == (
        "cash: 2000 cannot be paid out, as only 1234.56 is free; lower `cash` by less, or close positions first"
    )
    assert "only 0 is free" in change_refusal(before, make_book(cash="9999"), {}, Decimal(-5))


def test_refuses_to_change_the_books_currency_or_name() -> None:
    book = make_book()
    assert change_refusal(book, make_book(currency="USDT"), {}, FREE) == (
        "currency: cash and positions are in USD; retire the book and begin one in USDT"
    )
    assert name_refusal("book", book) == ""
    assert name_refusal("other", book) == "name: these are settings of book, sent to other; a book keeps its name"


def test_refuses_to_retire_a_book_with_open_positions_or_orders() -> None:
    assert retirement_refusal("book", {BTC: Outstanding()}) == ""
    assert retirement_refusal("book", {BTC: Outstanding(), ETH: Outstanding(Decimal(2), 1)}) == (
        f"{ETH}: the book has a position of 2 and 1 working order; `quorum control kill book` closes everything"
    )


def test_differences_are_listed_by_path_regardless_of_instrument_order() -> None:
    before = make_book([BTC, ETH])
    assert list(differences(before, make_book([ETH, {"id": BTC, "lot_size": "0.0010"}]))) == []
    after = make_book([{"id": "NEW/USD@x"}, {"id": BTC, "lot_size": "0.01"}], risk={"order_pct": 5.0}, models=2)
    changes = {path: (then, now) for path, then, now in differences(before, after)}
    assert changes.pop("risk.order_pct") == (10.0, 5.0)
    assert changes.pop(f"instruments.{BTC}.lot_size") == (Decimal("0.001"), Decimal("0.01"))
    assert changes.pop("analysts.models") == (("m0", "m1", "m2"), ("m0", "m1"))
    gone = changes.pop(f"instruments.{ETH}")
    new = changes.pop("instruments.NEW/USD@x")
    assert (gone[1], new[0]) == (None, None)
    assert new[1]["tick_size"] == Decimal("0.01")  # type: ignore[index]
    assert list(changes) == ["models.m2"]


def test_a_book_stays_on_paper_or_in_its_account() -> None:
    paper = make_book([BTC])
    real = with_account(paper)
    assert "cannot switch between paper and real" in change_refusal(paper, real, {}, FREE)
    assert "cannot switch between paper and real" in change_refusal(real, paper, {}, FREE)
    play = with_account(make_book(["BTC/USD@elsewhere"]), testnet=True)
    assert "or a testnet" in change_refusal(play, real, {}, FREE)
    assert "fills are in binance;" in change_refusal(real, with_account(paper, profile="other"), {}, FREE)
    assert not change_refusal(real, with_account(paper, max_daily_loss=5), {}, FREE)


def test_two_books_cannot_share_an_account() -> None:
    first = with_account(make_book([BTC]), "first")
    assert "first already trades in the account binance" in sharing_refusal(with_account(first, "second"), [first])
    assert not sharing_refusal(first, [first, with_account(first, "second", profile="other"), make_book([BTC])])


def test_accounts_of_users_own_executors_collide_only_at_one_venue() -> None:
    first, second, elsewhere = (
        make_book([f"A/USDT@{venue}"], name=name, accounts={venue: {"kind": "own", **LIMITS}})
        for name, venue in (("first", "x"), ("second", "x"), ("elsewhere", "y"))
    )
    assert sharing_refusal(second, [first])
    assert not sharing_refusal(elsewhere, [first])


def test_an_instrument_keeps_its_contract() -> None:
    spy, qqq = (with_account(make_book([BTC]), contracts={BTC: {"type": "stock", "symbol": x}}) for x in ("SPY", "QQQ"))
    assert "cannot become another contract" in change_refusal(spy, qqq, {}, FREE)
