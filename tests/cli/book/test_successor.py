"""`quorum new --from FOLDER`, and the record that such a book begins with. The tutorial on tickers runs one."""

import shutil
from collections.abc import Iterator
from datetime import datetime
from decimal import Decimal
from pathlib import Path

import pytest

from quorum.agents.policy.ways_of_asking import way_of_asking
from quorum.books.files import load_book
from quorum.cli.log_search import open_log
from quorum.importers.downloads import exchange_history
from quorum.morning.record import Successor, record_for
from quorum.reports.league.calls import Calls
from quorum.reports.league.entrants import entrants_of
from quorum.reports.league.table import LeagueRow, league_of
from quorum.schemas.book.book import Book
from quorum.schemas.book.real_money import unstated_settings
from quorum.schemas.book.required_limits import unstated_limits
from quorum.schemas.errors import BookError
from quorum.schemas.events.control import RecordGiven
from tests.support.cli.commands import quorum, refusal
from tests.support.cli.mornings import Mornings, Said, by_hand, mornings

MONDAY = "2026-02-02T13:00"
NEW = "new", "real.yaml", "--from", "ask"
REAL = Path("real.yaml")


@pytest.fixture
def user(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Mornings]:
    with mornings(tmp_path, monkeypatch) as found:
        yield found


def test_the_book_has_the_venues_ids_the_holdings_and_all_that_real_money_needs(user: Mornings) -> None:
    found = user.ask(MONDAY, "NVDA", *user.option, "--model", "trend", "--hold", "AAPL=10.5", "--cash", "20000")
    held = next(each for each in found["lines"] if each["symbol"] == "AAPL")
    assert quorum(*NEW, "--model", "trend", "--shadow", "--venue", "alpaca").code == 0

    book = load_book(REAL)
    traded = {each.id: (each.lot_size, each.tick_size, each.calendar) for each in book.instruments if each.traded}
    assert traded == dict.fromkeys(("NVDA@alpaca", "AAPL@alpaca"), (1, Decimal("0.01"), "XNYS"))
    assert (book.analysts.models, book.asked, book.consensus.agree) == (("trend",), ("trend", "reader"), 1)
    assert (book.has_real_money, book.risk.confirm_real_entries) == (True, True)
    assert not book.budget.covers("reader")

    # Its limits are suggestions until the user adopts them.
    assert {setting.name for setting in unstated_settings(book)} == unstated_limits(book).keys() != set()
    REAL.write_text(REAL.read_text("utf-8").replace("\norigins:", "\n# origins:"), "utf-8")
    assert unstated_settings(load_book(REAL)) == []

    position = book.holdings.positions["AAPL@alpaca"]
    assert (position.quantity, position.stop) == (10, pytest.approx(float(held["stop_price"]), abs=0.01))
    assert float(book.cash) == pytest.approx(20_000 + 10 * held["price"])
    assert book.accounts["alpaca"].other_holdings == {"AAPL@alpaca": Decimal("10.5")}


def test_limits_that_the_folder_lacks_are_written_for_real_money(user: Mornings) -> None:
    user.ask(MONDAY, "NVDA", *user.option)
    job = Path("ask/book.yaml")
    job.write_text(job.read_text("utf-8").replace("max_exposure_pct: 50.0, ", ""), "utf-8")
    assert quorum(*NEW, "--venue", "alpaca", "--cash", "5000").code == 0
    assert load_book(REAL).risk.max_exposure_pct == 50


def test_a_book_elsewhere_asks_in_the_same_way(user: Mornings) -> None:
    Path("careful.md").write_text("Be careful.", "utf-8")
    user.ask(MONDAY, "NVDA", *user.option, "--prompt", "careful.md", "--language", "German")
    assert quorum("new", "books/paper.yaml", "--from", "ask", "--model", "reader-careful").code == 0
    book, job = load_book(Path("books/paper.yaml")), load_book(Path("ask/book.yaml"))
    assert (book.accounts, book.instruments, book.analysts.language) == ({}, job.instruments, "German")
    assert way_of_asking(book, "reader-careful") == way_of_asking(job, "reader-careful")


def test_an_exchange_gets_the_coins_and_leaves_the_stocks(user: Mornings, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(exchange_history, "connect", lambda _: user.exchange({"BTC/USD": 50_000}))
    user.ask(MONDAY, "NVDA", "BTC", *user.option, "--hold", "BTC=0.1", "--cash", "5000")
    done = quorum(*NEW, "--venue", "coinbase")
    book = load_book(REAL)
    assert (done.code, "NVDA" in done.err, book.cash) == (0, True, 10_000)
    assert [(each.id, each.lot_size) for each in book.instruments] == [("BTC/USD@coinbase", Decimal("0.000001"))]


def test_a_holding_whose_stop_is_passed_is_not_taken_over(user: Mornings) -> None:
    user.ask(MONDAY, "NVDA", *user.option, "--hold", "NVDA=10@900", "--cash", "5000")
    done = quorum(*NEW, "--venue", "alpaca")
    book = load_book(REAL)
    assert ("passed its stop" in done.err, book.holdings.positions, book.cash) == (True, {}, 5_000)
    assert book.accounts["alpaca"].other_holdings == {"NVDA@alpaca": 10}


def test_bad_options_write_nothing(user: Mornings) -> None:
    user.ask(MONDAY, "NVDA", *user.option)
    for words, named in [
        ((*NEW, "--model", "raeder"), "reader"),
        ((*NEW, "--venue", "alpaca"), "--cash"),
        ((*NEW, "--venue", "kraken", "--cash", "1000"), "--venue"),
        ((*NEW, "--shadow"), "--model"),
        ((*NEW, "--rule", "sma_cross"), "--rule"),
        (("new", "real.yaml", "--from", "2025-01-01"), "--ticker"),
        (("new", "ask/real.yaml", "--from", "ask"), "beside"),
        (("new", "real.yaml", "--venue", "alpaca"), "--from"),
    ]:
        assert named in refusal(*words)
    assert list(Path().rglob("real.yaml")) == []


def given_record(book: Book, name: str = "real", log: str = "/nowhere/real") -> list[RecordGiven]:
    commands, _ = record_for(book, Successor(name, log), "ann", open_log)
    return commands


def rows_of(book: Book, commands: list[RecordGiven]) -> dict[str, LeagueRow]:
    return {row.name: row for row in league_of(entrants_of(Calls(commands, book)), book, is_live=True).rows}


def test_two_logs_that_overlap_give_one_record_in_which_each_day_counts_once(user: Mornings) -> None:
    days = [bar.day for bar in user.bars["NVDA"] if "2026-01-20" <= bar.day <= "2026-02-06"]
    said = []
    for n, day in enumerate(days):
        # The second folder stands for a book on paper. It is asked later in the morning, and answers otherwise.
        for folder, at, action, is_asked in (
            ("ask", "13:00", "SELL", n < 5 or n == 12),
            ("two", "14:00", "BUY", n > 2),
        ):
            if is_asked:
                user.answers(action)
                user.ask(f"{day}T{at}", "NVDA", *user.option, "--folder", folder)
                said.append(Said(datetime.fromisoformat(f"{day}T{at}"), "NVDA", action))

    assert quorum(*NEW, "--venue", "alpaca", "--cash", "100000").code == 0
    book = load_book(REAL)
    given_record(book, "two", str(Path("two/.state/two").absolute()))
    commands = given_record(book)

    row = rows_of(book, commands)["reader"]
    expected = by_hand(said, user.bars, days[-1])
    assert (row.calls, row.right, row.open_calls) == (expected["calls"], expected["right"], expected["open_calls"])
    assert (row.holding, row.bill_usd) == (pytest.approx(expected["holding"], abs=0.01), user.model.bill)

    calls = [call for each in commands for call in each.calls if call.model == "reader"]
    assert ({each.instrument for each in commands if each.calls}, len(calls)) == ({"NVDA@alpaca"}, row.open_calls)


def test_a_missing_folder_is_refused_and_a_missing_log_is_named(user: Mornings) -> None:
    user.ask(MONDAY, "NVDA", *user.option)
    quorum(*NEW)
    book = load_book(REAL)
    given_record(book, "gone", "/nowhere/gone")
    assert record_for(book, Successor("real", "/nowhere/real"), "ann", open_log)[1] == ["gone"]

    shutil.rmtree("ask/.state")
    with pytest.raises(BookError, match="continues"):
        given_record(book)
