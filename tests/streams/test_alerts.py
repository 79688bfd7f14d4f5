"""Which alerts are found, and that each is delivered once through crashes, dead channels and quiet hours."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from decimal import Decimal
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from quorum.agents.pipeline import Desk
from quorum.connectors.alerts.message import REPEAT, Message
from quorum.connectors.alerts.routes import LinkSettings, Routes
from quorum.connectors.alerts.transports import DeliveryError
from quorum.connectors.models.budget import CapAlert
from quorum.schemas.base import NS_PER_DAY, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.codec import decode, encode
from quorum.schemas.errors import KafkaError, SecretError
from quorum.schemas.events.accounting import EquityMarked
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.decisions import BreakerReset, BreakerTripped, ConfirmationRequested, RuleFailed
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.events.notices import NoticeQueued
from quorum.schemas.events.operations import JournalProcessed, ProcessingFailed
from quorum.schemas.events.placements import DifferenceFound
from quorum.streams.alerts.conditions import Conditions, Incidents
from quorum.streams.alerts.courier import Courier, Dispatch
from quorum.streams.alerts.events import report
from quorum.streams.alerts.links import Links
from quorum.streams.alerts.outbox import Outbox, notice_of
from quorum.streams.kafka.settings import Kafka
from quorum.streams.models.accounts import alert_of
from tests.agents.builders import make_book
from tests.schemas.samples import full, sparse

T0 = 1_700_000_000 * NS_PER_S
"""Tuesday, 22:13 UTC."""
HOOK = {"kind": "webhook", "url_env": "QUORUM_ALERT_URL"}
BOOK = make_book()


class World:
    """One channel, the topic `notices`, and a worker that can be replaced."""

    def __init__(self, book: Book = BOOK, **route: Any) -> None:
        self.routes = msgspec.convert({"channels": {"a": HOOK}, "routes": [{"to": ["a"], **route}]}, Routes)
        self.book, self.now = book, T0
        self.topic: list[Event] = []
        self.received: list[Message] = []
        self.writes_left = 1_000_000
        self.refuses: dict[str, Exception] = {}
        """What the channel raises, by the text of the notice."""
        self.restart()

    def restart(self) -> None:
        newest = {event.key: event for event in self.topic}
        compacted = [decode(encode(event)) for event in self.topic if newest[event.key] is event]
        self.outbox = Outbox(self.routes, self._record, compacted)
        self.courier = Courier("a", Dispatch(self.routes, {"a": self._send}), self.outbox, lambda: self.now)
        self.conditions, self.incidents = Conditions(5.0), Incidents(self.outbox, 30)

    def _record(self, events: Sequence[Event]) -> None:
        self.writes_left -= 1
        if self.writes_left < 0:
            raise KafkaError("fenced")
        self.topic += events

    def _send(self, message: Message) -> None:
        if message.notice.text in self.refuses:
            raise self.refuses[message.notice.text]
        self.received.append(message)

    def deliver(self, *events: Event) -> list[str]:
        """Report events, deliver what is due, and return the new messages' titles."""
        before = len(self.received)
        for event in events:
            report(event, self.outbox, self.now)
        self.outbox.commit(self.now)
        while self.courier.step():
            pass
        return [message.title.replace(f"{self.book.name}: ", "") for message in self.received[before:]]

    @property
    def texts(self) -> list[str]:
        return [message.notice.text for message in self.received]

    def run(self, seconds: int, *, sequencer: bool = True, desk: bool = True, prices: bool = True) -> list[str]:
        """Let time pass with these parts alive, and return the titles of the messages."""
        titles, name = [], self.book.name
        for _ in range(seconds // 5):
            self.now += 5 * NS_PER_S
            now: dict[str, Any] = {"book": name, "occurred_at": self.now, "observed_at": self.now, "seq": self.now}
            tick = replace(sparse(TradeTicked), key=self.book.instruments[0].id, **now)
            if sequencer:
                entries = [replace(sparse(ClockTicked), **now), *[tick] * prices]
                self.conditions.on_journal(b"\n".join(map(encode, entries)), self.now)
            if sequencer and desk:
                self.conditions.on_event(replace(sparse(JournalProcessed), **now))
            problems = self.conditions.problems([self.book], self.outbox.open_incidents(), self.now)
            self.incidents.update(problems, self.now)
            titles += self.deliver()
        return titles

    def mark(self, equity: int, profit: int, ago_h: float = 0) -> None:
        money = {"equity": equity, "realised_pnl": profit, "unrealised_pnl": 0, "fees": 0}
        at = self.now - int(ago_h / 24 * NS_PER_DAY)
        amounts = {name: Decimal(value) for name, value in money.items()}
        self.conditions.on_event(replace(sparse(EquityMarked), book=self.book.name, observed_at=at, **amounts))


def alert(text: str, severity: Any = "warning") -> Event:
    return alert_of(BOOK.name, text, T0, severity, text)


# Delivery


@pytest.mark.parametrize("writes", range(6))
def test_a_crash_at_any_write_loses_nothing_and_repeats_only_what_was_in_flight(writes: int) -> None:
    world, events = World(), [alert("one"), alert("two")]
    world.writes_left = writes
    with suppress(KafkaError):
        world.deliver(*events)
    world.writes_left = 100
    for _ in range(2):
        world.restart()
        world.deliver(*events)
    assert world.texts == {2: ["one", "one", "two"], 4: ["one", "two", "two"]}.get(writes, ["one", "two"])
    assert sum(REPEAT in message.body for message in world.received) == len(world.texts) - 2


def test_quiet_hours_hold_warnings_across_a_restart_and_let_critical_alerts_pass() -> None:
    world = World(quiet={"between": "22:00-07:00", "zone": "UTC"})
    world.deliver(alert("one"), alert("fire", "critical"), alert("two"))
    assert world.texts == ["fire"]
    world.restart()
    world.now += NS_PER_DAY // 2
    world.deliver()
    assert world.texts == ["fire", "one", "two"]


@pytest.mark.parametrize("error", [DeliveryError("no"), ValueError("a bug")])
def test_a_message_that_is_always_refused_blocks_no_other_and_is_kept(error: Exception) -> None:
    world = World()
    world.refuses["poison"] = error
    world.deliver(alert("poison", "critical"), alert("one"), alert("two"))
    world.run(20)
    assert world.texts == ["one", "two"]
    world.refuses.clear()
    world.run(65)
    assert world.texts == ["one", "two", "poison"]


def test_a_channel_is_left_alone_for_as_long_as_it_asks() -> None:
    world = World()
    world.refuses["one"] = DeliveryError("slow down", retry_after_s=100)
    world.deliver(alert("one"))
    world.refuses.clear()
    assert (len(world.run(95)), len(world.run(5))) == (0, 1)


# Events


def test_a_breaker_is_reported_once_although_it_is_extended_and_sent_again() -> None:
    world, same = World(), {"book": BOOK.name, "key": BOOK.name, "rule": "drawdown"}
    tripped, extended, again = (replace(sparse(BreakerTripped), id=f"t{n}", seq=n, **same) for n in (1, 2, 4))
    reset = replace(sparse(BreakerReset), id="r", seq=3, **same)
    began, ended = "[critical] a loss limit is reached", "[resolved] a loss limit is reached"
    assert world.deliver(tripped, extended, reset) == [began, ended]
    world.restart()
    assert world.deliver(tripped, extended, reset, again, reset) == [began]


def kinds_of(*events: Event) -> list[str]:
    world = World(min_severity="info")
    world.deliver(*events)
    return [event.kind for event in world.topic if isinstance(event, NoticeQueued)]


def test_what_the_breakers_emit_is_one_alert_of_the_right_kind() -> None:
    def breakers() -> Any:
        return Desk(make_book(breakers={"max_rolling_loss_pct": 5.0, "max_data_gap_s": 60})).breakers

    cause = replace(sparse(ClockTicked), book=BOOK.name, seq=1)
    assert kinds_of(*breakers().breach(cause, "rolling_loss", 5.2)) == ["loss"]
    assert kinds_of(*breakers().breach(cause, "data_gap", 61, BOOK.instruments[0].id)) == ["stale-data"]
    assert kinds_of(*breakers().on_difference_found(full(DifferenceFound))) == ["invariant"]
    assert kinds_of(*breakers()._on_broken(cause, "cash is not conserved")) == ["invariant"]
    assert kinds_of(*breakers().on_rule_failed(full(RuleFailed))) == ["rule"]


def test_budgets_trades_and_other_alerts_have_their_kinds() -> None:
    near = CapAlert("", "day", Decimal(10), Decimal(8), reached=False, at=T0)
    events = alert(near.text), full(ConfirmationRequested), alert(f"paused by ann: {near.text}"), sparse(ClockTicked)
    assert kinds_of(*events) == ["budget", "confirmation", "other"]


# Conditions


@pytest.mark.parametrize(
    ("dead", "title"),
    [
        ("sequencer", "[critical] a worker is missing"),
        ("desk", "[critical] a worker is missing"),
        ("prices", "[warning] prices are stale"),
    ],
)
def test_a_dead_part_is_reported_once_across_restarts_and_resolved(dead: str, title: str) -> None:
    world = World()
    assert world.run(400) + world.run(25, **{dead: False}) + world.run(60) == []
    assert world.run(400, **{dead: False}) == [title]
    assert dead[:-1] in world.texts[0]
    world.restart()
    assert world.run(400, **{dead: False}) == []
    assert world.run(60) == [f"[resolved] {title.partition(' ')[2]}"]


def test_prices_are_not_missed_while_the_market_is_closed() -> None:
    venue = BOOK.instruments[0].id.partition("@")[2]
    world = World(make_book(risk={"hours": {venue: {"zone": "UTC", "sessions": ["22:30-23:30"]}}}))
    assert world.run(1_300, prices=False) == []
    assert world.run(60, prices=False) == ["[warning] prices are stale"]


def test_a_stopped_book_is_not_also_a_missing_desk_and_resolves_when_it_runs() -> None:
    world, failed = World(), replace(full(ProcessingFailed), book=BOOK.name)
    assert world.deliver(failed) == ["[critical] the book has stopped"]
    world.restart()
    assert world.deliver(failed) + world.run(100, desk=False) == []
    assert world.run(60) == ["[resolved] the book has stopped"]


@pytest.mark.parametrize(
    ("ago_h", "equity", "profit", "breaker_pct", "is_reported"),
    [
        (23, 95_000, -5_000, None, True),
        (23, 95_000, -5_000, 10.0, True),
        (23, 95_001, -4_999, None, False),
        (25, 95_000, -5_000, None, False),
        (23, 50_000, 0, None, False),  # a withdrawal
        (23, 95_000, -5_000, 5.0, False),  # the breaker reports it
    ],
)
def test_a_loss_of_five_percent_within_a_day_is_reported(
    ago_h: int, equity: int, profit: int, breaker_pct: float | None, is_reported: bool
) -> None:
    world = World(make_book(breakers={"max_rolling_loss_pct": breaker_pct}))
    world.mark(100_000, 0, ago_h)
    world.mark(equity, profit)
    assert world.run(60) == ["[critical] a loss limit is reached"] * is_reported


# Links


def test_a_link_grants_one_trade_and_cannot_be_altered(monkeypatch: pytest.MonkeyPatch) -> None:
    settings = LinkSettings(url="https://trades.example.com/", channels=("a",))
    monkeypatch.setenv(settings.secret_env, "s" * 31)
    with pytest.raises(SecretError, match="needs 32 characters"):
        Links(Kafka(), settings)
    monkeypatch.setenv(settings.secret_env, "s" * 32)
    links = Links(Kafka(), settings)
    notice = notice_of("", "confirmation", "warning", "", at=T0, book="btc", cause="c1", expires_at=T0)
    page, _, token = links.link(notice, "a").partition("?t=")
    assert (page, links.grant_of(token)) == ("https://trades.example.com/answer", ("btc", "c1", "a", "1700000000"))
    altered = [f"{token[:n]}{'x' if token[n] != 'x' else 'y'}{token[n + 1 :]}" for n in range(len(token))]
    assert [each for each in [*altered, "", ".", "é.é", token[:-1]] if links.grant_of(each)] == []
    assert Links(Kafka(namespace="rehearsal."), settings).grant_of(token) is None
    assert Links(Kafka(), replace(settings, channels=("b",))).grant_of(token) is None
    assert links.link(notice, "b") == links.link(replace(notice, expires_at=0), "a") == ""
