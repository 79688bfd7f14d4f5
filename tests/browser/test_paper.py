"""The page of a live book without Kafka: closing a position, and what is at stake. The journal says what happened."""

import re
import subprocess
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from playwright.sync_api import Locator, Page, Route, expect

from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.control import TradeRequested
from quorum.schemas.events.execution import OrderAccepted, OrderFilled
from quorum.schemas.events.market import QuoteTicked
from tests.support.agents.builders import BTC, make_book
from tests.support.api.serve_process import log_in
from tests.support.api.serving import serving
from tests.support.browser.browsing import PHONE, card, let_commands_wait, press, visit
from tests.support.cli.commands import quorum
from tests.support.patience import wait_for
from tests.support.streams.transports.embedded.paper import (
    arguments,
    await_entries,
    entries,
    try_to_buy,
    write_manual_book,
)
from tests.support.streams.transports.embedded.rig import BOOK, Rig, running

COINS = "BTC/USDT@testvenue", "ETH/USDT@testvenue"
LIMITS = {"max_order_notional": 100, "max_position_notional": 100, "max_orders_per_day": 20, "max_daily_loss": 10}


def position(page: Page, instrument: str) -> Locator:
    return card(page, "Positions and orders").locator(".group").filter(has_text=instrument)


def ask_to_close(page: Page, instrument: str) -> Locator:
    press(position(page, instrument), "Close position…")
    page.get_by_label("Reason").fill("news")
    return page.get_by_role("dialog")


def test_one_position_of_quorum_paper_is_closed_once(tab: Page, tmp_path: Path, complaints: list[str]) -> None:
    complaints.append("net::ERR")
    write_manual_book(file := tmp_path / "live.yaml")

    def buy(instrument: str) -> None:
        wait_for(lambda: any(each.key == instrument for each in entries("live", QuoteTicked)))
        wait_for(lambda: try_to_buy(instrument))
        expect(position(tab, instrument)).to_contain_text("LONG")

    def lose_answer(route: Route) -> None:
        assert route.fetch().json()["status"] == "done"
        route.abort()

    with subprocess.Popen(arguments(file), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True) as process:
        try:
            await_entries(process, "live", QuoteTicked)  # type: ignore[arg-type]
            url = next(line.split()[1] for line in process.stdout or () if line.startswith("Serving "))
            log_in(tab, url)
            tab.get_by_role("link", name="live", exact=True).press("Enter")
            for each in COINS:
                buy(each)
            bought = sum(each.quantity for each in entries("live", OrderFilled) if each.key == COINS[1])
            dialog = ask_to_close(tab, COINS[1])
            expect(dialog).to_contain_text(re.compile(rf"paper.*LONG {bought.normalize():f} {COINS[1]}.*enter again"))
            tab.route("**/commands", lose_answer, times=1)
            press(dialog, "Close position")
            expect(dialog.get_by_role("status")).to_contain_text("Not confirmed")
            expect(position(tab, COINS[1])).to_contain_text("FLAT")
            buy(COINS[1])
            press(dialog, "Try again")
            expect(dialog.get_by_role("status")).to_contain_text(re.compile("Done.*entered again"))
            expect(card(tab, "Positions and orders").get_by_role("button", name="Close position")).to_have_count(2)
            tab.goto("about:blank")
        finally:
            process.kill()
    assert [(x.instrument, x.reason) for x in entries("live", TradeRequested) if x.target == "flat"] == [
        (COINS[1], "news")
    ]
    sold = [each for each in entries("live", OrderFilled) if each.side == "sell"]
    assert ({each.key for each in sold}, sum(each.quantity for each in sold)) == ({COINS[1]}, bought)


@contextmanager
def shown(page: Page, **changes: Any) -> Iterator[Rig]:
    """Show a book that only moves when the test takes its turns."""
    book = make_book(models=0, strategy={"rule": "external"}, risk={"manual_trades": True}, **changes)
    with running(replace(book, features=BOOK.features), time.time_ns() - 10 * NS_PER_S) as rig:
        rig.trade(1)
        with serving(event_log=rig.log) as server, closing(page.context):
            server.log_in(page)
            visit(page, "book")
            yield rig


def trade(rig: Rig, target: str, stop: float) -> None:
    rig.command(TradeRequested, instrument=BTC, target=target, stop_price=stop)
    rig.trade(3)


def test_a_close_is_only_done_once_filled_and_only_for_the_position_shown(tab: Page, complaints: list[str]) -> None:
    complaints.append("409")
    with shown(tab, instruments=[{"id": BTC, "shortable": True}]) as rig:
        trade(rig, "long", 900)
        dialog = ask_to_close(tab, BTC)
        trade(rig, "short", 1_100)
        expect(position(tab, BTC)).to_contain_text("SHORT")
        press(dialog, "Close position")
        expect(dialog.get_by_role("status")).to_contain_text(re.compile("Not done.*now short"))
        press(dialog, "Back")

        let_commands_wait(tab, 0)
        dialog = ask_to_close(tab, BTC)
        press(dialog, "Close position")
        expect(dialog.get_by_role("status")).to_contain_text("Not done yet")
        rig.now = max(rig.now, time.time_ns())
        rig.settle()  # the order is approved and sent, but no price fills it
        expect(position(tab, BTC)).to_contain_text("Exit")
        with tab.expect_response("**/commands") as answer:
            press(dialog, "Try again")
        assert (answer.value.status, answer.value.json()["status"], rig.position < 0) == (202, "closing", True)
        rig.trade(3)
        expect(position(tab, BTC)).to_contain_text("FLAT")
        press(dialog, "Try again")
        expect(dialog.get_by_role("status")).to_contain_text("Done.")
        assert [each.target for each in rig.entries(TradeRequested)] == ["long", "short", "flat"]
        assert rig.position == 0


def test_a_past_position_cannot_be_closed(tab: Page) -> None:
    with shown(tab) as rig:
        trade(rig, "long", 900)
        expect(position(tab, BTC).get_by_role("button")).to_have_count(1)
        visit(tab, "book", seq=rig.entries(OrderFilled)[0].seq)
        expect(position(tab, BTC)).to_contain_text("LONG")
        expect(position(tab, BTC).get_by_role("button")).to_have_count(0)


@pytest.mark.parametrize(
    ("account", "words"),
    [
        (None, "paper"),
        ({"exchange": "binance", "testnet": True}, "testnet"),
        ({"exchange": "binance"}, "REAL MONEY"),
        ({"kind": "own", "testnet": True}, "possibly REAL MONEY"),
    ],
)
def test_every_place_says_what_is_at_stake_as_the_terminal_does(
    tab: Page, account: dict[str, Any] | None, words: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quorum.streams.workers.sequencer.intake.unstated_settings", lambda *_: {})
    venue = BTC.partition("@")[2]
    text = f"{words} at {venue}" if account else words
    tab.set_viewport_size(PHONE)
    with shown(tab, accounts={venue: account | LIMITS} if account else {}):
        assert (f": {text}" if account else f"  {text}  ") in quorum("status", "--once").out
        expect(tab).to_have_title(re.compile(f"^{text} · "))
        for page in ("book", "books", "inbox"):
            visit(tab, page)
            expect(tab.locator("main .money").first).to_have_text(text)
        visit(tab, "books")
        press(tab, "Pause…")
        expect(tab.get_by_role("dialog").locator(".money")).to_have_text(text)
        expect(tab.get_by_role("dialog").locator(".money")).to_be_in_viewport(ratio=1)


def test_a_book_without_accounts_is_not_paper_once_another_executor_takes_its_orders(tab: Page) -> None:
    with shown(tab) as rig:
        trade(rig, "long", 900)
        expect(position(tab, BTC)).to_contain_text("LONG")
        expect(tab.locator("h1 .money")).to_have_text("paper")
        rig.send(replace(rig.entries(OrderAccepted)[0], **rig.stamp(), seq=0))
        rig.trade(1)
        expect(tab.locator("h1 .money")).to_have_text("possibly REAL MONEY")
        assert "possibly REAL MONEY" in quorum("status", "--once").out
