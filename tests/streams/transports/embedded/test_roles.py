"""The gateway, the alerts, the viewers and the API on an embedded log."""

import asyncio
import json
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from decimal import Decimal
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import patch

import msgspec
import pytest
from msgspec.structs import replace

from quorum.agents.executor.messages import BookPause
from quorum.api.routes.overview import list_books
from quorum.api.routes.trading import get_account
from quorum.api.served_books import ServedBooks
from quorum.cli.live.paper_dashboard import Terminal
from quorum.connectors.alerts.channels import open_channels
from quorum.connectors.alerts.routes import load_routes
from quorum.reports.explain.why_not import why_not
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.codec import encode
from quorum.schemas.events.control import (
    BookPaused,
    BookResumed,
    Command,
    KillSwitchPulled,
    TradeRequested,
    UnlockRequested,
)
from quorum.schemas.events.execution import CancelRequested, OrderFilled, OrderRequested
from quorum.schemas.events.market import SeriesPublished, TradeTicked
from quorum.schemas.events.notices import DeliveryChanged, NoticeQueued
from quorum.schemas.events.texts import NewsPublished
from quorum.schemas.events.verdicts import QuestionAsked, VerdictGiven, requests_of
from quorum.schemas.topics import ORDERS, VERDICTS
from quorum.streams.ops.change_preview import change_effects
from quorum.streams.ops.live_timelines import READ
from quorum.streams.supervisor.restart_loop import Threads
from quorum.streams.transports.embedded import log as embedded_log
from quorum.streams.transports.embedded.alerter import EmbeddedAlerter
from quorum.streams.transports.embedded.executor import EmbeddedHalts
from quorum.streams.transports.embedded.gateway import EmbeddedGateway
from quorum.streams.workers.alerts.delivery import Dispatch
from quorum.testkit.venue.server import HttpRequest, HttpResponse, serve
from quorum.user_code.trust import trust
from tests.support.agents.builders import BTC, make_book
from tests.support.api.serving import Server, serving
from tests.support.cli.commands import quorum, refusal
from tests.support.patience import wait_for
from tests.support.strategies.rules import rule_book, rule_file
from tests.support.streams.transports.embedded.rig import BOOK, Rig, running
from tests.support.streams.transports.embedded.roles import _patient, recently, turning

__all__ = ["_patient"]

LIMITS = {"max_order_notional": 1e6, "max_position_notional": 1e6, "max_orders_per_day": 9, "max_daily_loss": 1e6}
OWN = make_book(models=0, accounts={BTC.partition("@")[2]: {"kind": "own", **LIMITS}}, risk={"manual_trades": True})


# Gateway


def test_a_question_is_answered_once_across_restarts_and_never_after_its_deadline() -> None:
    book = make_book(features={"bar_s": 1}, analysts={"deadline_s": 5, "news_cooldown_s": 1}, text={"keys": ["BTC"]})

    def ask(rig: Rig, title: str) -> None:
        rig.send(NewsPublished(**rig.stamp(), key="BTC", source="wire", title=title))
        rig.host.turn()

    def answer(rig: Rig) -> None:
        gateway = EmbeddedGateway(rig.log, lambda: rig.now, [book])
        with closing(gateway.open()) as answering:
            gateway.answer(answering, rig.events(QuestionAsked))
            while answering._unfinished_ids:
                answering.step()

    with running(book) as rig:
        rig.trade(10)
        ask(rig, "Bitcoin is mentioned at a conference")
        rig.trade(10)
        late = len(rig.events(QuestionAsked))
        ask(rig, "Exchanges report record inflows")
        asked = requests_of(rig.events(QuestionAsked)[late:]).values()
        for _ in range(2):
            answer(rig)
            rig.settle()
        assert late
        assert sorted(each.request_id for each in rig.entries(VerdictGiven)) == sorted(each.id for each in asked)
        assert len(rig.events(Event, VERDICTS)) == 3


# Alerts


def test_an_alert_is_delivered_once_across_a_restart(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    bodies: list[str] = []

    def receive(request: HttpRequest) -> HttpResponse:
        bodies.append(str(request.body))
        return HttpResponse(200, b"{}")

    (tmp_path / "routes.yaml").write_text(
        "channels: {hook: {kind: webhook, url_env: QUORUM_ALERT_URL}}\nroutes: [{to: [hook], min_severity: info}]"
    )
    with serve(receive) as url, running(now=recently(60)) as rig:
        monkeypatch.setenv("QUORUM_ALERT_URL", url)
        routes = load_routes(tmp_path / "routes.yaml")
        reasons = {"first-reason": BookPaused, "second-reason": KillSwitchPulled}

        def is_recorded(reason: str) -> bool:
            notices = {each.id for each in rig.events(NoticeQueued) if reason in each.text}
            return any(each.cause in notices and each.state == "delivered" for each in rig.events(DeliveryChanged))

        for reason, kind in reasons.items():
            rig.command(kind, reason=reason)
            rig.host.turn()
            with Threads() as threads:
                threads.run_once("alerts", EmbeddedAlerter(rig.log, Dispatch(routes, open_channels(routes))))
                wait_for(partial(is_recorded, reason))
            assert not threads.failures
    assert [sum(reason in body for body in bodies) for reason in reasons] == [1, 1]


# A real account's kill switch


def test_an_executor_sees_the_kills_that_the_desk_has_not_processed() -> None:
    with running() as rig:
        rig.command(KillSwitchPulled)
        rig.trade(120)
        pending = rig.command(KillSwitchPulled)
        kills = EmbeddedHalts(rig.log.store, rig.log.deployment())
        assert [*map(msgspec.structs.astuple, kills.poll(BOOK, rig.now))] == [(pending.occurred_at,)]
        rig.command(BookPaused)
        assert [*kills.poll(BOOK, rig.now)] == [BookPause(rig.now)]
        rig.command(KillSwitchPulled)
        assert [*kills.poll(BOOK, rig.now + 7_200 * NS_PER_S)] == [BookPause(rig.now)]


# Viewers and commands


def test_a_follower_with_a_short_window_still_has_the_position_and_the_pause(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(embedded_log, "MIN_WINDOW", 10)
    with running() as rig:
        rig.open_position()
        rig.command(BookPaused)
        rig.trade(20, 1_000.5)
        with closing(rig.log.follower(1)) as follower:
            follower.catch_up()
            rig.trade(1, 1_000.6)
            follower.apply(follower.poll())
        timeline = follower.timelines[BOOK.name]
        state = timeline.state_at(timeline.last_seq)
        assert timeline.first_seq > rig.entries(BookPaused)[0].seq
        assert (state.status, state.seq) == ("paused", rig.host.trading.desk.seq)
        assert (state.instruments[0].quantity, state.instruments[0].price) == (rig.position, 1_000.6)
        assert len(state.orders) == rig.host.trading.desk.progress_report().working_orders > 0


def test_the_terminal_prints_plain_text_and_outlives_its_reader(capsys: pytest.CaptureFixture[str]) -> None:
    with running() as rig, closing(rig.log.follower(3_600)) as follower:
        rig.trade(1)
        rig.now += 600 * NS_PER_S
        rig.settle()
        follower.catch_up()
        sources = ServedBooks(event_log=rig.log)
        sources.follower = follower
        Terminal().show(sources)
        assert "The last price is 10\u202fmin" in capsys.readouterr().out
        with patch("sys.stdout.flush", side_effect=BrokenPipeError) as flush:
            Terminal().show(sources)
        assert flush.called


@pytest.mark.parametrize("is_lost", [False, True])
def test_the_api_says_whether_it_knows_the_positions(is_lost: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    if is_lost:
        monkeypatch.setattr(embedded_log, "READ", [topic for topic in READ if topic != "portfolio"])
    book = replace(BOOK, strategy=replace(BOOK.strategy, rule="none"))
    with running(book) as rig, closing(rig.log.follower(3_600)) as follower:
        rig.trade(20)
        rig.command(TradeRequested, instrument=BTC, target="long", stop_price=900.0)
        rig.trade(3)
        rig.settle()
        follower.catch_up()
        sources = ServedBooks(event_log=rig.log)
        name = f"live:{book.name}"
        sources.follower = follower
        account = json.loads(bytes(asyncio.run(get_account(name, sources, follower.timelines[book.name])).body))
        (listed,) = json.loads(bytes(asyncio.run(list_books(sources)).body))["live"]
    assert bool(account["positions"]) is not is_lost
    assert account["positions_known"] is listed["health"]["positions_known"] is not is_lost


def test_the_api_names_locked_and_manual_instruments() -> None:
    with running() as rig, closing(rig.log.follower(3_600)) as follower:
        sources = ServedBooks(event_log=rig.log)
        sources.follower = follower

        def after(kind: type[Command], **terms: object) -> tuple[list[str], list[str]]:
            rig.command(kind, instrument=BTC, **terms)
            rig.trade(3, 1_000.5)
            rig.settle()
            follower.catch_up()
            (listed,) = json.loads(bytes(asyncio.run(list_books(sources)).body))["live"]
            return listed["health"]["locked"], listed["health"]["manual"]

        rig.open_position()
        assert after(TradeRequested, target="flat") == ([BTC], [])
        assert after(UnlockRequested) == ([], [])
        after(TradeRequested, target="flat")
        assert after(TradeRequested, target="long", stop_price=900.0) == ([], [BTC])


def test_a_lock_that_no_order_shows_is_named_as_the_obstacle() -> None:
    with running() as rig, closing(rig.log.follower(3_600)) as follower:
        rig.command(BookPaused)
        for step in range(40):
            rig.trade(1, 1_000 + step / 100)
        rig.command(TradeRequested, instrument=BTC, target="flat")
        rig.command(BookResumed)
        rig.trade(3, 1_000.5)
        follower.catch_up()
        timeline = follower.timelines[BOOK.name]
        assert [each.stage for each in why_not(timeline, timeline.last_seq).instruments[BTC]] == ["rule", "position"]
        assert not rig.events(OrderRequested)


def test_after_a_manual_close_the_command_that_unlocks_is_named() -> None:
    with running() as rig, closing(rig.log.follower(3_600)) as follower:
        rig.open_position()
        rig.command(TradeRequested, instrument=BTC, target="flat")
        rig.trade(3, 1_000.5)
        rig.settle()
        follower.catch_up()
        timeline = follower.timelines[BOOK.name]
        assert (
            f"control trade {BOOK.name} {BTC} auto"
            in why_not(timeline, timeline.last_seq).instruments[BTC][-1].sentence
        )


def test_the_terminal_says_why_an_entry_is_canceled(capsys: pytest.CaptureFixture[str]) -> None:
    book = replace(BOOK, strategy=replace(BOOK.strategy, rule="none"))
    with running(book) as rig, closing(rig.log.follower(3_600)) as follower:
        rig.trade(20)
        rig.command(TradeRequested, instrument=BTC, target="long", limit_price=999.5, stop_price=900.0)
        rig.settle()
        rig.command(BookPaused)
        rig.settle()
        follower.catch_up()
        sources = ServedBooks(event_log=rig.log)
        sources.follower = follower
        Terminal().show(sources)
    out = capsys.readouterr().out
    assert out.count("Canceling") == out.count(f"Canceling the entry in {BTC}: paused") == out.count("  paper  ") == 1


def test_status_has_the_equity_before_the_first_mark() -> None:
    with running(now=recently()) as rig:
        (shown,) = json.loads(quorum("status", "--json").out)["books"]
    assert (Decimal(shown["equity"]), shown["equity_at"]) == (BOOK.cash, rig.now)


def test_commands_find_the_book_without_kafka() -> None:
    with running(now=recently()) as rig, running(replace(BOOK, name="second"), recently()):
        rig.open_position()
        shown = {each["book"]: each["positions"] for each in json.loads(quorum("status", "--json").out)["books"]}
        assert {name: {key: Decimal(each) for key, each in held.items()} for name, held in shown.items()} == {
            BOOK.name: {BTC: rig.position},
            "second": {},
        }
        assert quorum("control", "pause", "second", "--wait", "0").code == 7
        with turning(rig):
            assert quorum("control", "pause", BOOK.name, "--wait", "300").code == 0
            refusal("control", "decline", BOOK.name, "unknown", "--kind", "request", "--wait", "300")
        assert "paused" in quorum("why", BOOK.name).out
        assert "second" in refusal("control", "pause", "third")
        assert msgspec.yaml.decode(quorum("books", "show", BOOK.name).out)["name"] == BOOK.name


@pytest.mark.parametrize(
    ("change", "verb"), [({"shortable": False}, "keeps"), ({"closing": True}, "closes"), ({"traded": False}, "closes")]
)
def test_the_preview_of_a_change_says_whether_a_position_stays(change: dict[str, bool], verb: str) -> None:
    code = rule_file("return 1.0")
    trust(code)
    book = rule_book(code, features={"bar_s": 1}, venue={"latency_ms": 5})
    changed = replace(book, instruments=(replace(book.instruments[0], **change), *book.instruments[1:]))
    with running(book) as rig:
        rig.trade(6, 1_000)
        assert [line.split()[0] for line in change_effects(rig.log, book, changed) if "a position of" in line] == [verb]


def test_a_change_leaves_a_limit_exit_working() -> None:
    code = rule_file("return [Want(1.0, stop=900), Want(FLAT, limit=1100)]")
    trust(code)
    book = rule_book(code, features={"bar_s": 1}, venue={"latency_ms": 5})
    with running(book) as rig:
        rig.trade(6, 1_000)
        rig.apply(replace(book, cash=2 * book.cash))
        rig.trade(6, 1_000)
        assert [each.role for each in rig.events(OrderRequested)] == ["stop", "entry", "exit"]
        assert not rig.events(CancelRequested)


def test_fills_before_the_first_look_and_stops_are_shown(capsys: pytest.CaptureFixture[str]) -> None:
    with running() as rig, closing(rig.log.follower(3_600)) as follower:
        rig.open_position()
        follower.catch_up()
        sources = ServedBooks(event_log=rig.log)
        sources.follower = follower
        (fill,) = rig.entries(OrderFilled)
        (stop,) = rig.host.trading.account.exchange._state.held[0].orders.values()
        for started_after in (fill.seq - 1, fill.seq):
            Terminal(started_after).show(sources)
            out = capsys.readouterr().out
            assert ("Bought" in out or "Sold" in out) == (started_after < fill.seq)
            assert f"stop {stop.level:.10g} (simulated)" in out
        assert f"stop {stop.level:.10g}" in quorum("status").out


# Events over HTTP


@contextmanager
def served(book: Book = BOOK) -> Iterator[tuple[Rig, Server]]:
    with running(book, recently()) as rig, serving(event_log=rig.log) as server:
        yield rig, server


def body(*events: Event) -> bytes:
    return b"[" + b",".join(map(encode, events)) + b"]"


def price(name: str, **changes: Any) -> TradeTicked:
    now = time.time_ns()
    return replace(TradeTicked(id=name, key=BTC, occurred_at=now, observed_at=now, price=1e3, size=1.0), **changes)


def test_prices_are_in_the_journal_when_the_answer_comes_and_a_repeat_counts_once() -> None:
    with served() as (rig, server), turning(rig):
        client = server.client("publish")
        sent = body(price("a"), price("b"))
        for _ in range(2):
            assert client.post("/api/v1/events", content=sent).json() == {"count": 2}
            assert [each.id for each in rig.entries(TradeTicked)] == ["a", "b"]


def test_a_series_for_all_instruments_reaches_the_journal() -> None:
    now = time.time_ns()
    sent = SeriesPublished(id="a", key="market", occurred_at=now // 2, observed_at=now, name="rate", reading=-0.5)
    with served() as (rig, server), turning(rig):
        assert server.client("publish").post("/api/v1/events", content=body(sent)).json() == {"count": 1}
        assert [each.reading for each in rig.entries(SeriesPublished)] == [-0.5]


def test_a_request_with_one_bad_event_or_without_the_scope_stores_nothing() -> None:
    now = time.time_ns()
    stamp: dict[str, Any] = {"id": "x", "occurred_at": now, "observed_at": now}
    terms: dict[str, Any] = {
        "order": "o",
        "side": "buy",
        "quantity": Decimal(1),
        "price": Decimal(1),
        "fee": Decimal(0),
    }
    fill = OrderFilled(**stamp, **terms, key=BTC, book=BOOK.name, leaves_quantity=Decimal(0))
    bad = [
        price("negative", price=-1.0),
        price("unread", key="ETH/USD@nowhere"),
        price("future", observed_at=now + 3_600 * NS_PER_S),
        price("stale", occurred_at=now - 3_600 * NS_PER_S, observed_at=now - 3_600 * NS_PER_S),
        KillSwitchPulled(**stamp, key=BOOK.name, operator="ann"),
        fill,  # a paper book has no executor but Quorum's
    ]
    with served() as (rig, server):
        almighty = server.client("publish", "execute", "operate")
        for content in [*(body(price("good"), each) for each in bad), b"{}", b"[1]", b"\xff"]:
            assert almighty.post("/api/v1/events", content=content).status_code == 400, content
        for client, event in (
            (server.client("operate", name="operator"), price("good")),
            (server.person(), price("good")),
            (server.client("execute", name="executor"), price("good")),
            (server.client("publish", name="feed"), fill),
        ):
            assert client.post("/api/v1/events", content=body(event)).status_code == 403
        rig.host.turn()
        assert {type(each).__name__ for each in rig.entries(Event)} <= {"BookChangeRequested", "ClockTicked"}
    with served(replace(OWN, name="own")) as (rig, server), turning(rig):
        answer = server.client("execute").post("/api/v1/events", content=body(replace(fill, book="own")))
        assert answer.status_code == 200
        wait_for(lambda: bool(rig.entries(OrderFilled)))


def test_a_program_gets_every_order_once_by_its_offset(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorum.api.routes.events.PAGE", 2)
    monkeypatch.setattr("quorum.streams.ops.live_timelines.RECENT_ORDERS", 3)
    with served() as (rig, server), ThreadPoolExecutor(1) as pool:
        client = server.client()

        def fetch(offset: int) -> Any:
            return client.get(f"/api/v1/books/live:{BOOK.name}/topics/orders?offset={offset}&wait_s=60").json()

        first = pool.submit(fetch, 0)
        rig.trade(30)
        page = first.result()
        expected = [json.loads(encode(each)) for each in rig.events(Event, ORDERS)]
        received = page["events"]
        while len(received) < len(expected):
            received += (page := fetch(page["next_offset"]))["events"]
        assert len(rig.events(OrderRequested)) > 2
        assert received == expected
        assert client.get(f"/api/v1/books/live:{BOOK.name}/topics/orders?offset=999").status_code == 400
