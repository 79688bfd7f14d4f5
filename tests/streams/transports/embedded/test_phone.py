"""Fills, summaries and Telegram commands: the real library and a real book, with a stand-in for the Bot API."""

import json
import logging
import signal
import subprocess
import sys
import time
import traceback
from collections.abc import Iterator
from contextlib import closing, contextmanager
from decimal import Decimal
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from unittest.mock import patch as patched

import msgspec
import pytest
from msgspec.structs import replace

from quorum.books.files import load_book, trust_books
from quorum.connectors.alerts.channels import open_channels
from quorum.connectors.alerts.message import fitted, message_of
from quorum.connectors.alerts.routes import TELEGRAM_ENV, Routes, SummaryTime, load_routes
from quorum.connectors.alerts.telegram_bot import API_ENV, TelegramBot
from quorum.connectors.alerts.transports import DeliveryError
from quorum.display.formats import moment, parse_iso
from quorum.runtime.environment import keys_restored, withhold_keys
from quorum.schemas.alerts.catalog import Problem
from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.errors import LogError
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import BookPaused, Command, TradeRequested
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.notices import DeliveryChanged
from quorum.schemas.topics import FILLS, JOURNAL
from quorum.streams.supervisor.restart_loop import Threads
from quorum.streams.transports.embedded.alerter import EmbeddedAlerter
from quorum.streams.transports.embedded.log import EmbeddedLog
from quorum.streams.workers.alerts import chat_commands
from quorum.streams.workers.alerts.chat_listener import NOT_ORIGINAL, NOT_RECORDED, REPEATED, TOO_OLD, ChatListener
from quorum.streams.workers.alerts.delivery import Dispatch
from quorum.streams.workers.alerts.fills import fill_notices
from quorum.streams.workers.alerts.outbox import notice_of
from quorum.streams.workers.alerts.summaries import add_summaries
from quorum.streams.workers.sequencer.registry import Registry
from tests.support.agents.builders import BTC
from tests.support.cli.commands import EXAMPLES, quorum
from tests.support.connectors.bot_api import ANN, BOB, EVE, GROUP, TOKEN, BotApi, bot_api, user_of
from tests.support.patience import PATIENCE_S, wait_for
from tests.support.schemas.samples import sparse
from tests.support.streams.transports.embedded.rig import Rig, running

CHANNEL = {"kind": "telegram", "users": {"ann": ANN, "bob": BOB}, "chat": GROUP}
ROUTES = msgspec.convert(
    {"channels": {"phone": CHANNEL}, "routes": [{"to": ["phone"], "kinds": ["fill", "summary"]}]}, Routes
)
SECRET = TOKEN.partition(":")[2]


class Phone:
    """A book that always wants to be long, and its bot. The book's time passes while a command waits for it."""

    def __init__(self, api: BotApi, rig: Rig) -> None:
        self.api = api
        self.rig = rig
        self.registry = Registry(rig.log)
        self.price: float | None = 1_000.0
        self.registry.load()
        self.restart()

    def restart(self) -> None:
        self.outbox = EmbeddedAlerter(self.rig.log, Dispatch(ROUTES, {}))._open_outbox()
        self.listener = ChatListener(ROUTES.bots["phone"], self.rig.log, self.registry, self.outbox)
        self._turns = self.listener.turns()

    def pass_a_second(self, _: float = 0.0) -> None:
        if self.price:
            self.rig.trade(1, self.price)
        else:
            self.rig.now += NS_PER_S

    def replies(self) -> list[str]:
        """Let the bot poll once, and return what it sends."""
        before = len(self.api.sent)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(time, "sleep", self.pass_a_second)
            patch.setattr(time, "monotonic", lambda: self.rig.now / NS_PER_S)
            next(filter(None, self._turns))
        return [each["text"] for each in self.api.sent[before:]]

    def say(self, text: str, user: int = ANN, chat: int = 0) -> str:
        self.api.write(text, user, chat)
        return "\n".join(self.replies())

    def press(self, message: dict[str, Any], label: str, user: int = ANN) -> str:
        self.api.press(message, label, user)
        return "\n".join(self.replies())

    @property
    def commands(self) -> list[tuple[str, str]]:
        """What the bot has written to `control`, whether or not the book has accepted it."""
        sent = self.rig.events(Command, "control")
        return [(type(each).__name__, each.operator) for each in sent if each.id.startswith("telegram/")]


@pytest.fixture
def api() -> Iterator[BotApi]:
    with bot_api() as server:
        yield server


@contextmanager
def phone_of(api: BotApi, **risk: Any) -> Iterator[Phone]:
    strategy = {"rule": "buy_and_hold", "stop_atr": 30.0}
    settings = {"features": {"bar_s": 1}, "strategy": strategy, "risk": risk, "venue": {"latency_ms": 5}}
    with TemporaryDirectory() as folder:
        (file := Path(folder, "btc.yaml")).write_text(
            json.dumps({"name": "btc", "instruments": [{"id": BTC}]} | settings)
        )
        book = load_book(file)
    trust_books([book])
    with running(book) as rig, pytest.MonkeyPatch.context() as patch:
        patch.setattr(time, "time_ns", lambda: rig.now)
        patch.setattr(time, "time", lambda: rig.now / NS_PER_S)
        rig.trade(20)
        yield Phone(api, rig)


@pytest.fixture
def phone(api: BotApi) -> Iterator[Phone]:
    with phone_of(api, manual_trades=True) as ready:
        assert ready.rig.position > 0
        yield ready


# Who and what commands nothing


def test_a_stranger_commands_nothing_and_gets_no_answer(phone: Phone, api: BotApi) -> None:
    phone.say("/kill", ANN, GROUP)
    api.press(api.sent[-1], "Kill", EVE)
    api.write("/pause", EVE)
    api.write("/pause", EVE, GROUP)
    api.write("/status", EVE, GROUP, reply_to_message=api.message("/status", ANN, GROUP))
    api.write("/pause", EVE, forward_origin={"type": "user", "date": 1, "sender_user": user_of(ANN)})
    api.push(edited_message=api.message("/pause", EVE, GROUP))
    api.push(channel_post=api.message("/pause", ANN, GROUP))
    api.write("/pause", ANN, GROUP, sender_chat={"id": GROUP, "type": "supergroup"})
    api.write("/status", ANN, -7)
    api.write("/pause@OtherBot", ANN, GROUP)
    api.write("pause", ANN, GROUP)
    api.write("/pause", EVE, poll={"a field": "that the library cannot parse"})
    assert (phone.replies(), phone.commands) == ([], [])
    assert phone.say("/pause@MyQuorumBot", BOB, GROUP).startswith("Done.")
    assert phone.commands == [("BookPaused", "bob")]


def test_only_a_users_own_new_words_are_commands(phone: Phone, api: BotApi) -> None:
    api.write("/pause", forward_origin={"type": "user", "date": 1, "sender_user": user_of(EVE)})
    api.write("/pause", via_bot=user_of(EVE))
    api.push(edited_message=api.message("/pause"))
    api.write("/pause", date=int(time.time()) - 61)
    api.write("/pause", date=int(time.time()) + 62)
    assert (phone.replies(), phone.commands) == ([NOT_ORIGINAL] * 3 + [TOO_OLD] * 2, [])


def test_a_repeated_message_commands_nothing_even_after_a_restart(phone: Phone, api: BotApi) -> None:
    resume = api.write("/resume")
    phone.say("/pause")
    phone.restart()  # Telegram has not learned that these two arrived
    api.push(**resume)
    assert phone.replies() == [REPEATED] * 3
    assert phone.commands == [("BookResumed", "ann"), ("BookPaused", "ann")]
    assert ": paused, paper\nequity " in phone.say("/status")


def test_a_kill_needs_a_prompt_answer_from_the_user_who_was_asked(phone: Phone, api: BotApi) -> None:
    def question() -> dict[str, Any]:
        assert phone.say("/kill", ANN, GROUP).startswith("Kill ")
        return api.sent[-1]

    asked = question()
    answers = [phone.press(asked, "Kill", BOB), phone.press(asked, "Cancel"), phone.press(asked, "Kill")]
    asked = question()
    phone.rig.trade(61)
    phone.replies()
    answers.append(phone.press(asked, "Kill"))
    asked = question()
    phone.replies()
    phone.restart()
    answers.append(phone.press(asked, "Kill"))
    assert ([each[:16] for each in answers], phone.commands) == (["Nothing was done"] * 5, [])
    asked = question()
    assert phone.press(asked, "Kill").endswith("all orders and positions are closed.")
    assert phone.press(asked, "Kill").startswith("Nothing was done")
    assert (phone.commands, phone.rig.position) == ([("KillSwitchPulled", "ann")], Decimal(0))


def test_a_trade_is_confirmed_once_and_not_by_a_press_from_an_outage(api: BotApi) -> None:
    with phone_of(api, confirm_above_notional=1, confirm_within_s=3_600) as phone:
        assert f"{BTC}, notional" in phone.say("/confirm")
        asked = api.sent[-1]
        api.press(asked, "Confirm")
        phone.rig.trade(61)
        assert (phone.replies(), phone.rig.position) == ([TOO_OLD], Decimal(0))
        assert "risk approved an order to buy" in phone.press(asked, "Confirm")
        assert phone.press(asked, "Decline").startswith("Nothing was done")
        assert (phone.commands, phone.say("/confirm")) == ([("TradeConfirmed", "ann")], "No trade is waiting.")


# Replies tell what has happened


def test_a_closed_position_stays_closed_while_the_strategy_repeats_itself(phone: Phone, tmp_path: Path) -> None:
    assert [phone.say(text).endswith(f"/close: {BTC}") for text in ("/close", "/close bt")] == [True, True]
    reply = phone.say("/close btc")
    assert "The strategy stays out while it repeats its signal" in reply
    assert reply.endswith(f"holds no {BTC}.")
    phone.rig.trade(30)
    (request,) = phone.rig.entries(TradeRequested)
    assert (phone.rig.position, request.operator, request.reason) == (Decimal(0), "ann", f"sent by Telegram user {ANN}")
    phone.rig.audit(tmp_path / "run")


def test_a_close_that_has_not_happened_is_not_called_done(phone: Phone) -> None:
    phone.price = None
    first, *_, last = phone.say("/close btc").splitlines()
    assert (first[:12], last[:14]) == ("NOT DONE YET", "NOT CLOSED YET")


def test_on_a_full_disk_the_bot_shows_the_status_and_says_that_it_cannot_act(phone: Phone) -> None:
    with patched.object(phone.rig.log.store, "append", side_effect=LogError("disk is full")):
        assert ", paper\nequity " in phone.say("/status")
        assert phone.say("/close btc") == NOT_RECORDED.format("disk is full")
    assert (phone.replies(), phone.commands) == ([], [])
    assert phone.say("/pause").startswith("Done.")


def test_a_refusal_is_passed_on(api: BotApi, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorum.agents.commands.manual_trades._why_forbidden", lambda *_: Problem("manual_trades_off"))
    with phone_of(api) as phone:
        assert phone.say("/close btc").endswith(f"{Problem('manual_trades_off')}.")
        assert phone.say("/pause other").startswith("no book 'other' is running")
        phone.registry.books += (replace(phone.registry.books[0], name="other"),)
        assert phone.say("/pause").startswith("Nothing was done. Name a book")


def test_the_reply_warns_if_a_vote_may_reopen_the_position() -> None:
    assert "next vote may open it again" in chat_commands._reentry_warning(load_book(EXAMPLES / "live.yaml"))


# Telegram's failures


def test_a_webhook_that_takes_the_messages_is_named(phone: Phone, api: BotApi) -> None:
    api.statuses = {"getupdates": 409}
    api.conflict = "can't use getUpdates method while webhook is active"
    assert (phone.say("/pause"), "deleteWebhook" in phone.listener.failure) == ("", True)


def test_commands_and_replies_continue_after_an_outage(phone: Phone, api: BotApi) -> None:
    api.statuses = {"getupdates": 409}
    assert (phone.say("/pause"), phone.listener.failure[:21]) == ("", "another program reads")
    api.statuses = {"sendmessage": 502}
    assert (phone.replies(), phone.commands, phone.listener.failure) == ([], [("BookPaused", "ann")], "")
    api.statuses = {}
    assert [each[:5] for each in phone.replies()] == ["Done."]


@pytest.mark.filterwarnings("ignore:.*retry_after")  # the library reads its own deprecated attribute
@pytest.mark.parametrize("status", [302, 400, 401, 403, 404, 409, 429, 502])
def test_the_token_is_in_no_log_or_error(api: BotApi, status: int, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.DEBUG)
    api.statuses = dict.fromkeys(("getupdates", "sendmessage"), status)
    bot = TelegramBot(TELEGRAM_ENV)
    for call in (bot.receive, lambda: bot.send(ANN, "hello")):
        with pytest.raises(DeliveryError) as error:
            call()
        assert SECRET.lower() not in "".join([caplog.text, *traceback.format_exception(error.value)]).lower()
        assert error.value.retry_after_s == (7 if status == 429 else 0)


def test_calls_go_through_the_proxy(api: BotApi, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in (API_ENV, "https_proxy", "no_proxy", "NO_PROXY"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("HTTPS_PROXY", api.url)
    with pytest.raises(DeliveryError, match="the proxy of HTTPS_PROXY"):
        TelegramBot(TELEGRAM_ENV).receive()
    monkeypatch.undo()
    assert api.tunnels == ["api.telegram.org:443"]


def test_the_bot_keeps_its_server_while_keys_are_withheld_from_a_rule(api: BotApi) -> None:
    with keys_restored():
        withhold_keys()
        assert TelegramBot(TELEGRAM_ENV)._api == api.url


def test_a_quoted_text_offers_no_command_to_tap(api: BotApi) -> None:
    open_channels(ROUTES)["phone"](message_of(notice_of("", "other", "info", "tap /resume for BTC/USD", at=1), 1))
    assert "tap \u2215resume for BTC/USD" in api.sent[0]["text"]


# Fills and summaries


def test_each_fill_is_told_once_with_its_reason_across_restarts(phone: Phone, api: BotApi) -> None:
    rig = phone.rig

    def deliver(count: int) -> None:
        with Threads() as threads:
            threads.run_once("alerts", EmbeddedAlerter(rig.log, Dispatch(ROUTES, open_channels(ROUTES))))
            wait_for(lambda: sum(each.state == "delivered" for each in rig.events(DeliveryChanged)) >= count)
        assert not threads.failures

    deliver(1)
    rig.command(BookPaused)  # or the rule would buy again after its stop
    rig.trade(3, 990.0)
    rig.now += 3 * NS_PER_DAY  # longer than any worker looks back
    deliver(2)
    buy, sell = rig.entries(OrderFilled)
    first, second = (x["text"].splitlines()[1] for x in api.containing("a fill"))
    rest = f"{buy.leaves_quantity} of the order unfilled"  # the cash pays for no more
    assert first.startswith(f"Paper: bought {buy.quantity} {BTC} at {buy.price:,}, {rest}. Now long {buy.quantity}, ")
    assert first.endswith("Why: buy_and_hold wants long (as of 2024-01-01 00:00 UTC)")
    loss = (buy.price - sell.price) * sell.quantity
    assert f"at {sell.price}. Now flat, realized \u2212{loss:,.2f}, fee {sell.fee:.2f} USD. Why: stop " in second


@pytest.mark.parametrize(("testnet", "money"), [(False, "REAL MONEY"), (True, "Testnet")])
def test_a_fill_at_a_venue_says_whose_money_it_was(testnet: bool, money: str) -> None:
    book = load_book(EXAMPLES / "venue" / "book.yaml")
    book = replace(book, accounts={"sim": replace(book.accounts["sim"], testnet=testnet)})
    with running() as rig:
        fill = replace(sparse(OrderFilled), side="sell", quantity=Decimal(2), order="external/liquidation/1")
        rig.log.store.append([(FILLS, fill)], rig.now)
        change = replace(sparse(PositionChanged), book=rig.log.book, instrument="X@sim", order=fill.order)
        (notice,) = fill_notices(rig.log, book, [replace(change, cause=fill.id)])
    assert notice.text.startswith(f"{money}: sold 2 X@sim at ")
    assert notice.text.endswith("Why: liquidation")


@pytest.mark.parametrize(("reason", "left", "position"), [("fee", "1.998", "long 1.998"), ("dust", "0", "flat")])
def test_the_last_message_has_the_position_after_coin_fees_and_dust(reason: str, left: str, position: str) -> None:
    with running() as rig:
        fill = replace(sparse(OrderFilled), leaves_quantity=Decimal(1))
        rig.log.store.append([(FILLS, fill)], rig.now)
        filled = replace(sparse(PositionChanged), book=rig.log.book, cause=fill.id, quantity=Decimal(2))
        adjusted = replace(filled, id="later", cause="adjustment", reason=reason, quantity=Decimal(left))
        (together,), (apart,) = (fill_notices(rig.log, None, each) for each in ([filled, adjusted], [adjusted]))
    assert [f". Now {position}" in each.text for each in (together, apart)] == [True, True]
    assert ("unfilled" in together.text, "the fill is not" in apart.text) == (reason == "fee", False)


def test_each_day_has_one_summary_of_its_own_profit(phone: Phone) -> None:
    rig = phone.rig
    (buy,) = phone.rig.entries(OrderFilled)

    def summaries() -> list[str]:
        phone.restart()
        add_summaries(rig.log, phone.registry, phone.outbox, rig.now)
        phone.outbox.commit(rig.now)
        return [message_of(each, rig.now).body for each in phone.outbox.pending("phone")]

    assert summaries() == []
    for price in (1_005.0, 1_008.0):
        rig.now = ROUTES.summary.last_before(rig.now + NS_PER_DAY) - 5 * NS_PER_S
        rig.trade(8, price)
        assert summaries() == summaries()
    first, second = (each.splitlines() for each in summaries())
    profit = (1_005 - buy.price) * buy.quantity - buy.fee
    assert first[0] == f"Since the start: profit {profit:+.2f} USD, 1 fill, fees {buy.fee:.2f}"
    assert second[0].endswith(f"22:00:00 UTC: profit {3 * buy.quantity:+.2f} USD, 0 fills, fees 0.00")
    assert second[3].startswith(f"{buy.quantity} {BTC} at 1,008")


def test_the_summary_follows_the_local_clock() -> None:
    close = SummaryTime(at="16:30", zone="America/New_York")
    due = [moment(close.last_before(parse_iso(f"2024-03-10T20:{minute}:00Z"))) for minute in (29, 30)]
    assert due == ["2024-03-09 21:30:00", "2024-03-10 20:30:00"]


def test_a_long_status_says_that_it_is_cut() -> None:
    assert fitted(["position"] * 9, 50) == "position\nposition\n… quorum status shows the rest"


# The guide, with real processes


@pytest.mark.slow
def test_a_paired_phone_follows_and_commands_a_paper_book(api: BotApi, tmp_path: Path) -> None:
    routes = tmp_path / "alerts.yaml"
    program = [sys.executable, "-m", "quorum.cli"]
    output = tmp_path / "output"
    with subprocess.Popen([*program, "ops", "alerts", routes, "--pair"], stdout=subprocess.PIPE, text=True) as pairing:
        assert pairing.stdout
        api.write("/start guess", EVE)
        api.write(f"/start {pairing.stdout.readline().split()[-1]}")
        assert pairing.wait(PATIENCE_S) == 0
    ((name, user),) = load_routes(routes).bots["phone"].users.items()
    assert user == ANN

    @contextmanager
    def paper() -> Iterator[None]:
        arguments = [*program, "paper", str(EXAMPLES / "live.yaml"), "--port=0", f"--alerts={routes}"]
        with output.open("ab") as file, subprocess.Popen(arguments, stdout=file, stderr=file) as process:
            try:
                yield
                process.send_signal(signal.SIGINT)
                assert process.wait(PATIENCE_S) == 0
            finally:
                process.kill()

    def entries(kind: type) -> list[Any]:
        with closing((event_log := EmbeddedLog.of("live")).store) as store:
            return [x for x in event_log.events(JOURNAL, "live") if isinstance(x, kind)] if store.exists else []

    api.statuses = dict.fromkeys(("getme", "getupdates", "sendmessage"), 502)
    with paper():
        wait_for(lambda: bool(entries(OrderFilled)))
        api.statuses = {}
        api.write("/kill", EVE)
        pause = api.write("/pause")
        api.expect("The pause for live")
    with paper():
        api.push(**pause)
        api.expect(REPEATED)
        api.write("/status")
        api.expect(", paper")
        api.write("/kill")
        api.press(api.expect("Kill live?"), "Kill")
        api.expect("The kill for live")
        wait_for(lambda: "killed" in quorum("status").out)
        api.expect("live: a fill\nPaper: ", len(entries(OrderFilled)))
    assert len(api.containing("a fill")) == len(entries(OrderFilled))
    sent = [(type(x).__name__, x.operator) for x in entries(Command) if x.id.startswith("telegram/")]
    assert sent == [("BookPaused", name), ("KillSwitchPulled", name)]
    assert SECRET not in output.read_text()
