"""A kill closes a book that has stopped, or says exactly what is open. It never opens or reverses a position."""

import time
from collections import Counter
from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path
from random import Random

import pytest

from quorum.agents import delivery, step
from quorum.agents.accounts import stage as accounts
from quorum.agents.orders import stage as orders
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import settings_of
from quorum.schemas.errors import StoppedError
from quorum.schemas.events.control import (
    BookChangeRequested,
    BookResumed,
    BookRetirementRequested,
    ClockTicked,
    KillSwitchPulled,
    TradeRequested,
)
from quorum.schemas.events.execution import CancelRequested, OrderCanceled, OrderFilled, OrderRequested
from quorum.schemas.events.lifecycle import BookRetired
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.events.operations import AlertRaised, ProcessingFailed
from quorum.schemas.events.texts import TweetPosted
from quorum.schemas.topics import FILLS, JOURNAL
from quorum.streams.ops.commands import wait_for_effect
from quorum.streams.workers.desk.book_runner import BookRunner
from quorum.streams.workers.paper.account import PaperBook
from tests.support.agents.builders import BTC, at, target_book
from tests.support.streams.transports.embedded.rig import BOOK, Rig, running

ETH = "ETH/USDT@x"
TWO = target_book((BTC, ETH), risk={"manual_trades": True, "order_pct": 10.0})
POISON = "poison"


@pytest.fixture(autouse=True)
def _planted_bugs(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the desk fail on a record whose id says so, after it has changed the state."""

    def failing_after(function):
        def fail(desk, *arguments):
            result = function(desk, *arguments)
            if desk.cause.startswith(POISON):
                raise ZeroDivisionError
            return result

        return fail

    monkeypatch.setattr(step, "decide", failing_after(step.decide))
    monkeypatch.setattr(accounts, "book", failing_after(accounts.book))
    monkeypatch.setitem(delivery.RECIPIENTS, TweetPosted, (failing_after(lambda *_: None),))


class Session:
    """A desk with a venue that keeps its own accounts, and obeys `reduce_only`."""

    def __init__(self) -> None:
        self.runner = BookRunner(TWO.name)
        self.journal: list[Event] = []
        self.emitted: list[Event] = []
        self.seq = 0
        self.is_losing_records = False
        self.positions = Counter[str]()
        self.resting: dict[str, OrderRequested] = {}
        self.send(BookChangeRequested, key=TWO.name, operator="ann", settings=settings_of(TWO))
        for name in BTC, ETH:
            self.send(TradeTicked, key=name, price=100.0, size=1e6)

    def send(self, kind: type[Event], id: str = "", **fields) -> None:
        self.seq += 1
        now = at(0) + self.seq * NS_PER_S // 10
        stamp = {"id": id or f"r{self.seq}", "book": TWO.name, "seq": self.seq, "occurred_at": now, "observed_at": now}
        if self.is_losing_records:
            return
        self.journal.append(kind(**stamp, **fields))
        events = self.runner.feed(self.journal[-1:])
        self.emitted += events
        for event in events:
            if type(event) is OrderRequested:
                self.resting[event.id] = event
        for event in events:
            if type(event) is CancelRequested and self.resting.pop(event.order, None):
                self.send(OrderCanceled, key=event.instrument, order=event.order)

    def command(self, kind: type[Event], **fields) -> None:
        self.send(kind, key=TWO.name, operator="ann", **fields)

    def clock(self, id: str = "") -> None:
        self.send(ClockTicked, id, key=TWO.name)

    def order(self, role: str, name: str) -> OrderRequested | None:
        return next((order for order in self.resting.values() if (order.role, order.instrument) == (role, name)), None)

    def fill(self, order: OrderRequested, id: str = "") -> None:
        del self.resting[order.id]
        name = order.instrument
        quantity = min(order.quantity, self.positions[name]) if order.reduce_only else order.quantity
        if not quantity:
            self.send(OrderCanceled, key=name, order=order.id)
            return
        self.positions[name] += quantity if order.side == "buy" else -quantity
        amounts = {"quantity": quantity, "price": Decimal(100), "fee": Decimal(0), "leaves_quantity": Decimal(0)}
        self.send(OrderFilled, id, key=name, order=order.id, side=order.side, **amounts)

    def request_long(self, name: str) -> None:
        self.command(TradeRequested, instrument=name, target="long", stop_price=90.0)

    def settle(self) -> None:
        for _ in range(4):
            self.clock()
            for name in BTC, ETH:
                if exit_order := self.order("exit", name):
                    self.fill(exit_order)


def stop_and_let_the_venue_go_on(session: Session, fault: str, rng: Random) -> None:
    def trade_at_venue(id: str = "") -> None:
        order = rng.choice([session.order("stop", BTC), session.order("entry", ETH)])
        if order:
            session.fill(order, id)

    if fault == "text":
        session.send(TweetPosted, POISON, key="BTC", author="a", text="b")
    elif fault == "decision":
        session.clock(POISON)
    elif fault == "fill":
        trade_at_venue(POISON)
    else:
        session.is_losing_records = True
        rng.choice([trade_at_venue, session.clock])()
        session.is_losing_records = False
    for _ in range(rng.randrange(1, 4)):
        rng.choice([trade_at_venue, session.clock])()
    session.clock()


@pytest.mark.parametrize("seed", range(60))
def test_after_any_stop_a_kill_closes_a_position_or_leaves_its_stop(seed: int) -> None:
    rng = Random(seed)
    fault = rng.choice(["text", "decision", "fill", "gap"])
    session = with_position()
    session.request_long(ETH)
    if fault != "decision":  # else the failing decision makes an entry that is never sent
        session.clock()
    is_killed_before = fault == "text" and rng.random() < 0.3
    if is_killed_before:
        session.command(KillSwitchPulled)

    sent_before = len(session.emitted)
    stop_and_let_the_venue_go_on(session, fault, rng)
    if not is_killed_before:
        assert list(map(type, session.emitted[sent_before:])) == [ProcessingFailed]
        session.command(KillSwitchPulled)

    session.settle()
    session.command(BookResumed)
    session.request_long(BTC)
    session.settle()
    assert all(event.reduce_only for event in session.emitted[sent_before:] if type(event) is OrderRequested)
    assert not session.order("entry", ETH)

    report = session.runner.progress_report()
    assert report.failure
    in_doubt = set(report.unbooked or ())
    assert len(in_doubt) == (fault in ("fill", "gap"))
    for name in BTC, ETH:
        assert session.positions[name] >= 0
        if name in in_doubt:
            assert not session.positions[name] or session.order("stop", name)
        else:
            assert not session.positions[name]
    if fault in ("text", "decision"):
        assert (session.resting, report.positions, report.working_orders) == ({}, {}, 0)
    check_other_batches_and_restarts_give_the_same_events(session, rng)


def check_other_batches_and_restarts_give_the_same_events(session: Session, rng: Random) -> None:
    runner = BookRunner(TWO.name)
    emitted = []
    rest = session.journal
    while rest:
        size = rng.randrange(1, 9)
        emitted += runner.feed(rest[:size])
        rest = rest[size:]
        if not runner.failure and rng.random() < 0.5:
            saved = runner.to_snapshot()
            runner = BookRunner(TWO.name)
            assert runner.restore(saved)
    assert [event.id for event in emitted] == [event.id for event in session.emitted]
    assert runner.agrees_with(session.runner.progress_report())


def with_position() -> Session:
    session = Session()
    session.request_long(BTC)
    session.clock()
    session.fill(session.order("entry", BTC))
    return session


def test_a_state_that_lacks_another_desks_orders_sends_none() -> None:
    for make_final in (
        lambda runner: runner.stop(StoppedError("software", "report", runner.seq + 1, "it differs"), 1),
        lambda runner: setattr(runner, "seq_reported_by_other_desk", runner.seq + 1),
    ):
        session = with_position()
        make_final(session.runner)
        session.clock(POISON)
        session.command(KillSwitchPulled)
        session.settle()
        assert session.positions[BTC]
        assert session.order("stop", BTC)


def test_a_kill_that_is_not_authorized_leaves_the_book_as_it_is(monkeypatch: pytest.MonkeyPatch) -> None:
    session = with_position()
    session.clock(POISON)
    monkeypatch.setattr(type(session.runner.running.desk.authority), "why_refused", lambda *_: "unknown_operator")
    session.command(KillSwitchPulled)
    session.settle()
    assert session.runner.failure
    assert type(session.emitted[-1]) is ProcessingFailed


# With a host, a paper account, the command's answer and the audit


@pytest.fixture
def rig() -> Iterator[Rig]:
    with running() as started:
        started.open_position()
        started.send(TweetPosted(**started.stamp() | {"id": POISON}, key="BTC", author="a", text="b"))
        started.trade(3)
        assert started.host.trading.desk.failure
        yield started


def outcome_of(rig: Rig, command: Event):
    (record,) = (record for record in rig.entries(type(command)) if record.id == command.id)
    return wait_for_effect(rig.log, command, record.seq, time.monotonic())


@pytest.mark.parametrize("restarts", [False, True])
def test_a_stopped_paper_book_is_closed_and_audited_and_can_retire(rig: Rig, tmp_path: Path, *, restarts: bool) -> None:
    def trade(seconds: int) -> None:
        for second in range(seconds):
            if restarts:
                rig.turn(is_last=second == 2)
                rig.restart()
            rig.trade(1)

    resume = rig.command(BookResumed)
    trade(1)
    kill = rig.command(KillSwitchPulled)
    trade(4)
    assert rig.position == 0
    assert outcome_of(rig, kill).status == "done"
    assert outcome_of(rig, resume).status == "refused"
    assert [alert.code for alert in rig.events(AlertRaised) if alert.refuses] == ["book_has_stopped"]
    with rig.log.watcher() as watcher:
        assert watcher.overview.books[BOOK.name].state(rig.now) == "stopped"
    assert [order.role for order in rig.events(OrderRequested)] == ["stop", "entry", "exit"]
    rig.audit(tmp_path / "run")

    rig.command(BookRetirementRequested)
    rig.turn()
    assert rig.events(BookRetired)


def test_a_book_that_cannot_be_closed_has_its_position_and_stop_listed(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(orders, "place_exit", lambda *_: 1 / 0)
    (stop,) = (order for order in rig.events(OrderRequested) if order.role == "stop")
    amounts = {"quantity": Decimal("0.001"), "price": Decimal(990), "fee": Decimal(0), "leaves_quantity": Decimal(1)}
    left = rig.position - amounts["quantity"].copy_sign(rig.position)
    kill = rig.command(KillSwitchPulled)
    rig.trade(2)

    # A fill that comes after the second failure is in no report of the desk.
    fill = OrderFilled(**rig.stamp(), key=BTC, book=BOOK.name, order=stop.id, side=stop.side, **amounts)
    rig.log.store.append([(FILLS, fill)], rig.now)
    outcome = outcome_of(rig, kill)
    position, order = outcome.still_open
    assert (outcome.status, position, stop.id in order) == ("closing", f"{left:f} {BTC}", True)
    assert not rig.events(CancelRequested)

    second_kill = rig.command(KillSwitchPulled)
    rig.trade(1)
    second = outcome_of(rig, second_kill)
    assert (second.status, second.still_open) == ("journaled", outcome.still_open)


def test_a_paper_account_follows_a_killed_book_over_a_gap() -> None:
    with running() as rig:
        rig.open_position()
        rig.trade(2)
        lost_seq = rig.host.trading.desk.seq
        rig.command(KillSwitchPulled)
        rig.turn()
        rig.trade(2)
        journal = [record for record in rig.log.events(JOURNAL, BOOK.name) if record.seq != lost_seq]

    runner = BookRunner(BOOK.name)
    account = PaperBook(BOOK.name, is_live=True)
    account.add_records(0, journal)
    for event in runner.feed(journal):
        if isinstance(event, OrderRequested | CancelRequested):
            account.add_order(0, event, 0)
        else:
            account.add_settings_answer(0, event)
    account.update_progress(runner.progress_report())
    account.advance()
    entry, exit_fill = (answer for answer in account.release(rig.now) if type(answer) is OrderFilled)
    assert runner.is_stopped
    assert (entry.quantity, entry.side == exit_fill.side) == (exit_fill.quantity, False)
