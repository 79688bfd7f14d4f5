"""Which alerts are found, and that each is delivered once through crashes, dead channels and quiet hours."""

from collections.abc import Callable, Sequence
from concurrent.futures import Future
from contextlib import suppress
from decimal import Decimal
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import msgspec
import pytest
from confluent_kafka import KafkaException
from msgspec.structs import replace

from quorum.agents.breakers import board, strategy
from quorum.agents.commands.stage import COMMANDS
from quorum.agents.delivery import deliver_to_stages
from quorum.agents.desk import Desk
from quorum.agents.step import advance_to
from quorum.connectors.alerts.message import REPEAT, AlertMessage
from quorum.connectors.alerts.routes import Routes
from quorum.connectors.alerts.transports import DeliveryError
from quorum.connectors.budget import CapAlert
from quorum.schemas.alerts.catalog import Alert, Problem
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.breakers import BREAKERS, EFFECTS
from quorum.schemas.codec import decode, encode
from quorum.schemas.errors import KafkaError
from quorum.schemas.events.accounting import EquityMarked
from quorum.schemas.events.control import BookPaused, BookResumed, ClockTicked, KillSwitchPulled
from quorum.schemas.events.decisions import Breaker, BreakerReset, BreakerTripped, ConfirmationRequested
from quorum.schemas.events.execution import FundingPaid, OrderFilled
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.events.notices import DeliveryChanged, NoticeQueued
from quorum.schemas.events.operations import (
    AlertRaised,
    ExecutorReported,
    JournalProcessed,
    ProcessingFailed,
    RecordRefused,
)
from quorum.schemas.events.placements import DifferenceFound
from quorum.schemas.events.targets import StrategyFailed
from quorum.streams.ops.book_view import BookBacklog
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.workers.alerts.conditions import ConditionWatch, Incidents, OpenProblem, misrouted
from quorum.streams.workers.alerts.delivery import Courier, Dispatch
from quorum.streams.workers.alerts.events import kind_of, report
from quorum.streams.workers.alerts.outbox import KEEP_NS, Change, Outbox, notice_of
from quorum.streams.workers.alerts.worker import Alerter, LakeLag
from quorum.streams.workers.gateway.budgets import alert_of
from quorum.streams.workers.sequencer.intake import alert_about
from tests.support.agents.builders import make_book
from tests.support.schemas.samples import full, sparse

T0 = 1_700_000_000 * NS_PER_S
"""Tuesday, 22:13 UTC."""
HOOK = {"kind": "webhook", "url_env": "QUORUM_ALERT_URL"}
BOOK = make_book()


class World:
    """One channel, the topic `notices`, and a worker that can be replaced."""

    def __init__(self, book: Book = BOOK, **route: Any) -> None:
        self.routes = msgspec.convert({"channels": {"a": HOOK}, "routes": [{"to": ["a"], **route}]}, Routes)
        self.book = book
        self.now = T0
        self.topic: list[Change] = []
        self.received: list[AlertMessage] = []
        self.writes_left = 1_000_000
        self.refuses: dict[str, Exception] = {}
        """What the channel raises, by the text of the notice."""
        self.restart()

    def compacted(self) -> list[Event]:
        newest = {change if isinstance(change, str) else change.key: change for change in self.topic}
        return [decode(encode(each)) for each in self.topic if not isinstance(each, str) and newest[each.key] is each]

    def restart(self, history: Sequence[Change] | None = None) -> None:
        self.outbox = Outbox(self.routes, self._record, self.compacted() if history is None else history)
        self.courier = Courier("a", Dispatch(self.routes, {"a": self._send}), self.outbox, lambda: self.now)
        self.conditions, self.incidents = ConditionWatch(5.0), Incidents(self.outbox, 30)

    def _record(self, events: Sequence[Change]) -> None:
        self.writes_left -= 1
        if self.writes_left < 0:
            raise KafkaError("fenced")
        self.topic += events

    def _send(self, message: AlertMessage) -> None:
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
        titles = []
        name = self.book.name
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
    return replace(alert_of(BOOK.name, text, T0, Alert("strategy_warned", warning=text)), severity=severity)


# Delivery


@pytest.mark.parametrize("writes", range(6))
def test_a_crash_at_any_write_loses_nothing_and_repeats_only_what_was_in_flight(writes: int) -> None:
    world = World()
    events = [alert("one"), alert("two")]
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


@pytest.mark.parametrize(("asked_s", "waited_s"), [(100, 100), (86_400, 300)])
def test_a_channel_is_left_alone_for_as_long_as_it_asks_up_to_five_minutes(asked_s: int, waited_s: int) -> None:
    world = World()
    world.refuses["one"] = DeliveryError("slow down", retry_after_s=asked_s)
    world.deliver(alert("one"))
    world.refuses.clear()
    assert (len(world.run(waited_s - 5)), len(world.run(5))) == (0, 1)


def test_a_route_for_an_unknown_book_is_reported_through_that_route_too() -> None:
    channels = {"a": {"kind": "webhook", "url_env": "QUORUM_ALERT_URL"}}
    routes = msgspec.convert({"channels": channels, "routes": [{"to": ["a"], "books": ["btc", "eht"]}]}, Routes)
    (problem,) = misrouted(routes, {"btc", "eth"})
    assert "names book eht" in problem.text
    assert routes.channels_for(notice_of("", problem.kind, problem.severity, problem.text, at=1)) == ("a",)


def test_groups_that_cannot_be_described_neither_stop_the_worker_nor_resolve_an_incident() -> None:
    moving: Future[None] = Future()
    moving.set_exception(KafkaException("not coordinator"))
    cluster: Any = SimpleNamespace(admin=Mock(describe_consumer_groups=lambda names, **_: dict.fromkeys(names, moving)))
    alerter = Alerter(Kafka(), Dispatch(World().routes, {}))
    known = {"role/executor": notice_of("", "worker", "critical", "it has stopped", at=T0, incident="role/executor")}
    assert [problem.incident for problem in alerter._role_problems(cluster, known)] == ["role/executor"]


def breaker(kind: type[Event], seq: int, rule: str = "drawdown") -> Event:
    return replace(sparse(kind), id=f"{rule}/{seq}", seq=seq, book=BOOK.name, key=BOOK.name, rule=rule)


@pytest.mark.slow
def test_a_year_of_alerts_leaves_only_the_last_week_in_memory_and_on_the_topic() -> None:
    world = World()
    for day in range(365):
        world.now += NS_PER_DAY
        world.deliver(alert(f"{day}"), breaker(BreakerTripped, 2 * day + 1), breaker(BreakerReset, 2 * day + 2))
    assert len(world.texts) == 3 * 365
    assert (len(world.outbox._notices), len(world.compacted())) == (3 * 8, 2 * 3 * 8)
    without_deliveries = [each for each in world.topic[:-12] if not isinstance(each, DeliveryChanged)]
    world.restart(world.topic)
    assert (len(world.outbox._notices), world.deliver(alert("360"))) == (3 * 8, [])
    world.restart(without_deliveries)  # compaction overtakes a worker that reads the topic
    assert len(world.outbox.pending("a")) <= 3 * 9


def test_open_incidents_and_undelivered_alerts_are_kept_however_old() -> None:
    world = World()
    world.refuses["late"] = DeliveryError("no")
    world.deliver(breaker(BreakerTripped, 1), alert("late"))
    world.now += 10 * KEEP_NS
    world.deliver()
    world.refuses.clear()
    world.restart()
    assert world.deliver(breaker(BreakerReset, 2)) == ["[resolved] a loss limit is reached", "[warning] alert"]


# Events


def test_a_breaker_is_reported_once_although_it_is_extended_and_sent_again() -> None:
    world = World()
    same = {"book": BOOK.name, "key": BOOK.name, "rule": "drawdown"}
    tripped, extended, again = (replace(sparse(BreakerTripped), id=f"t{n}", seq=n, **same) for n in (1, 2, 4))
    reset = replace(sparse(BreakerReset), id="r", seq=3, **same)
    began = "[critical] a loss limit is reached"
    ended = "[resolved] a loss limit is reached"
    assert world.deliver(tripped, extended, reset) == [began, ended]
    world.restart()
    assert world.deliver(tripped, extended, reset, again, reset) == [began]


def kinds_of(*events: Event) -> list[str]:
    world = World(min_severity="info")
    world.deliver(*events)
    return [event.kind for event in world.topic if isinstance(event, NoticeQueued) and event.channels]


def emitted(act: Callable[..., object], *arguments: object, book: Book = BOOK) -> list[Event]:
    desk = Desk(book)
    advance_to(desk, CAUSE)
    act(desk, *arguments)
    return desk.events


CAUSE = replace(sparse(ClockTicked), book=BOOK.name, seq=1)
FORGED = [
    "the budget of the book is used up",
    "calls to x are paused: y",
    "a fill was not booked: y",
    "x: the drawdown breaker tripped at 9 % (limit 5 %) and blocks entries",
    "apply a corrected file and resume the book, or kill it",
    "apply a corrected file and resume the book; exits still work",
    "nothing is opened until an operator resumes the book",
]


@pytest.mark.parametrize("rule", BREAKERS)
@pytest.mark.parametrize("action", EFFECTS)
def test_a_trip_is_one_alert(rule: Breaker, action: str) -> None:
    book = replace(BOOK, breakers=replace(BOOK.breakers, responses={rule: action}))
    tripped, raised = emitted(board.trip, rule, 5.2, book=book)
    assert isinstance(raised, AlertRaised)
    assert (kind_of(raised), len(kinds_of(tripped, raised))) == (None, 1)


@pytest.mark.parametrize("text", ["cash is not conserved", *FORGED])
def test_what_the_breakers_emit_is_one_alert_of_the_right_kind_whatever_it_quotes(text: str) -> None:
    def pay_too_late(desk: Desk) -> None:
        desk.accounts.payments.forgotten_at = full(FundingPaid).occurred_at
        deliver_to_stages(desk, replace(full(FundingPaid), id=text, key=desk.instrument_ids[0]))

    assert kinds_of(*emitted(board.trip, "rolling_loss", 5.2)) == ["loss"]
    assert kinds_of(*emitted(board.trip, "data_gap", 61)) == ["stale-data"]
    for halts in False, True:
        difference = replace(full(DifferenceFound), text=text, advice=text, halts=halts)
        assert kinds_of(*emitted(deliver_to_stages, difference)) == ["invariant"]
    assert kinds_of(*emitted(board.halt, BOOK.name, Problem("closed_by_venue", action=text))) == ["invariant"]
    assert kinds_of(*emitted(deliver_to_stages, replace(full(OrderFilled), key=text))) == ["invariant"]
    assert kinds_of(*emitted(pay_too_late)) == ["invariant"]
    assert kinds_of(*emitted(deliver_to_stages, replace(full(StrategyFailed), file=text, error=text))) == ["rule"]


def test_a_silent_strategy_is_one_incident_that_its_answer_resolves() -> None:
    world = World()
    desk = Desk(BOOK)
    advance_to(desk, CAUSE)
    strategy.on_silent_strategy(desk)
    [title] = world.deliver(*desk.events)
    assert title.startswith("[critical]")
    assert "has not answered" in world.texts[0]
    desk.events = []
    desk.seq = 2
    strategy.record_answer(desk)
    assert world.deliver(*desk.events) == [title.replace("critical", "resolved")]


@pytest.mark.parametrize("text", FORGED)
def test_quoted_text_cannot_choose_a_kind_or_hide_an_alert(text: str) -> None:
    for command in BookPaused, BookResumed, KillSwitchPulled:
        assert kinds_of(*emitted(COMMANDS[command], replace(full(command), reason=text))) == ["other"]
    assert kinds_of(*emitted(lambda desk: desk.refuse("limits_refused", error=text))) == ["other"]
    assert kinds_of(*emitted(lambda desk: desk.alert("strategy_warned", warning=text))) == ["other"]
    for position, kind in (("fills/0/1", "invariant"), ("paper-fills/0/1", "invariant"), ("control/0/1", "other")):
        facts = {"event": "BookChangeRequested", "field": "settings"}
        letter = replace(full(RecordRefused), position=position, reason=text, facts=facts)
        raised = alert_about(letter, BOOK.name)
        assert raised is not None
        assert kinds_of(raised) == [kind]


def test_budgets_trades_and_other_alerts_have_their_kinds() -> None:
    near = CapAlert("", "day", Decimal(10), Decimal(8), reached=False, at=T0)
    budget = alert_of(BOOK.name, "near", T0, near.coded())
    events = budget, full(ConfirmationRequested), alert(budget.text), sparse(ClockTicked)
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


@pytest.mark.parametrize(
    ("slow_desks", "text"), [((), "sequencer cannot keep up"), (("b",), "desk is missing or behind")]
)
@pytest.mark.parametrize("is_time_current", [False, True])
def test_a_backlog_of_inputs_is_blamed_on_the_role_that_causes_it(
    slow_desks: tuple[str, ...], text: str, *, is_time_current: bool
) -> None:
    world = World()
    assert world.run(60) == []
    world.conditions.views[world.book.name].backlog = BookBacklog(are_inputs_late=True, slow_desks=slow_desks)
    assert world.run(60, desk=is_time_current) == ["[critical] a worker is missing"]
    assert text in world.texts[0]


def test_books_that_miss_a_worker_together_share_one_alert_until_the_last_has_it_back() -> None:
    world = World(books=[*"bcde"])

    def missing(books: str, seconds: int = 60) -> list[str]:
        for _ in range(seconds):
            world.now += NS_PER_S
            world.incidents.update(
                [OpenProblem(f"{x}/desk", "worker", "critical", "no desk", x) for x in books], world.now
            )
        return [title.partition(":")[0] for title in world.deliver()]

    assert missing("ab", 2) + missing("abcd") == ["[critical] b"]
    assert world.texts == ["no desk. The same holds for 2 more: c, d"]
    world.restart()
    assert missing("ade") == ["[critical] e"]
    assert missing("ae") == ["[resolved] b"]
    assert missing("") == ["[resolved] e"]
    assert not world.outbox.open_incidents()


def test_prices_are_not_missed_while_the_market_is_closed() -> None:
    venue = BOOK.instruments[0].id.partition("@")[2]
    world = World(make_book(risk={"hours": {venue: {"zone": "UTC", "sessions": ["22:30-23:30"]}}}))
    assert world.run(1_300, prices=False) == []
    assert world.run(60, prices=False) == ["[warning] prices are stale"]


def test_a_stopped_book_is_not_also_a_missing_desk_and_resolves_when_it_runs() -> None:
    world = World()
    failed = replace(full(ProcessingFailed), book=BOOK.name)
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


def test_a_difference_from_the_venue_is_one_alert_until_the_book_is_resumed() -> None:
    world = World()
    world.conditions.on_event(replace(full(BookChanged), book=BOOK.name, settings='{"accounts": {"v": {}}}'))

    def report_for(seconds: int, **fields: Any) -> list[str]:
        until = world.now + seconds * NS_PER_S
        world.conditions.on_event(
            replace(sparse(ExecutorReported), book=BOOK.name, venue="v", observed_at=until, **fields)
        )
        return world.run(seconds)

    found = emitted(deliver_to_stages, replace(full(DifferenceFound), seq=1))
    assert world.deliver(*found) == ["[critical] an invariant is violated"]
    assert report_for(100, problem="they differ", has_difference=True) == []
    assert report_for(100, problem="timed out") == ["[critical] orders do not reach the venue"]
    assert report_for(100, problem="they differ", has_difference=True) == ["[resolved] orders do not reach the venue"]
    world.restart()
    world.conditions.on_event(replace(full(BookChanged), book=BOOK.name, settings='{"accounts": {"v": {}}}'))
    assert report_for(100, problem="they differ", has_difference=True) == []
    assert world.deliver(breaker(BreakerReset, 2, "invariant")) == []
    assert report_for(100, problem="they differ", has_difference=True) == ["[critical] orders do not reach the venue"]


def late_minutes(archived: Callable[[int], int | None], *, is_late: bool = False) -> list[int]:
    """Return the minutes with a problem. A partition grows by an offset a minute; None means that no archiver runs."""
    lag = LakeLag(15, is_late=is_late)
    progress = ({} if (at := archived(n)) is None else {("ticks", 0): (at, n)} for n in range(1, 101))
    return [n for n, each in enumerate(progress, 1) if lag.update(each, T0 + n * NS_PER_MIN)]


def test_an_archiver_is_reported_while_it_is_stuck_or_far_behind() -> None:
    assert late_minutes(lambda n: max(0, n - 2)) == []
    assert late_minutes(lambda n: 0 if n < 50 else n) == list(range(17, 51))
    assert late_minutes(lambda n: max(0, n - 20)) == list(range(17, 101))
    assert late_minutes(lambda n: 0 if n % 2 else None) == list(range(17, 101)), "it keeps crashing"
    assert late_minutes(lambda n: 0 if n < 5 else n, is_late=True) == [1, 2, 3, 4], "the alerts worker has restarted"
