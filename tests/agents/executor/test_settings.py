"""The running book's settings can make an executor more careful than its own file, and never less."""

from unittest.mock import Mock

import pytest

from quorum.schemas.book.book import Book
from quorum.streams.workers.executor import live_executor
from tests.support.agents.builders import BTC, make_book
from tests.support.agents.executor.case import Case
from tests.support.streams.accounts import with_account


def book_of(session: str, limit: int) -> Book:
    book = make_book([{"id": BTC, "calendar": "day"}], 0, calendars={"day": {"sessions": [session]}})
    return with_account(book, max_daily_loss=limit)


@pytest.mark.parametrize(
    ("session", "limit", "expected"), [("08:00-16:00", 50, (True, 50)), ("08:00-08:01", 500, (False, 100))]
)
def test_a_calendar_counts_only_if_both_agree_and_the_lower_limit_holds(
    session: str, limit: int, expected: tuple[bool, object], monkeypatch: pytest.MonkeyPatch
) -> None:
    file = book_of("08:00-16:00", 100)
    driver = Case("margin").long().driver
    assert driver
    monkeypatch.setattr(
        live_executor, "Registry", lambda _: Mock(books=[book_of(session, limit)], started_at=lambda _: 0)
    )
    monkeypatch.setattr(live_executor, "READY", Mock())
    monkeypatch.setattr(live_executor.Executing, "__abstractmethods__", frozenset())
    part = live_executor.Executing(Mock(), file, next(iter(file.accounts)), Mock(), Mock(), Mock())  # type: ignore[abstract]
    part._apply_running_settings(driver)
    assert (driver.state.instruments[BTC].calendar is not None, driver.state.account.max_daily_loss) == expected
