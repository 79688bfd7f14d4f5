"""Hosts a scenario as a live book: one journal record at a time, with its strategy's host and a simulated venue."""

from base64 import b64encode
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable
from decimal import Decimal, localcontext
from heapq import heappop, heappush
from itertools import count
from random import Random
from typing import Any

from msgspec.structs import replace

from quorum.agents.commands.stage import authorize
from quorum.agents.running import RunningBook
from quorum.agents.step import advance_to
from quorum.market.frame import Frame
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.book.book import Book, book_of, settings_of
from quorum.schemas.events.control import (
    BookChangeRequested,
    BookRetirementRequested,
    ClockTicked,
    Command,
)
from quorum.schemas.events.execution import (
    EXTERNAL,
    CancelRequested,
    OrderAnswer,
    OrderFilled,
    OrderRejected,
    OrderRequested,
    PositionAdjusted,
    ReleaseRequested,
    ends_order,
)
from quorum.schemas.events.lifecycle import BookChanged, BookChangeRefused
from quorum.schemas.events.market import BarClosed, FundingSettled
from quorum.schemas.events.verdicts import (
    QuestionAsked,
)
from quorum.schemas.signing import signed_part
from quorum.strategies.host.follower import StrategyRunner
from quorum.strategies.host.loading import load_file
from tests.support.agents.invariants import HOSTILE, Witness
from tests.support.simulation.edits import SPARE, edited
from tests.support.simulation.hostile import START, Scenario
from tests.support.simulation.options import OPERATOR_KEY
from tests.support.simulation.outside import Candidates, operators_answer

MAX_TICKS = 200
"""A moment that needs more clock events is taken to be an endless loop."""
COMMAND, VENUE, VERDICT, MARKET, OTHER, CLOCK = range(6)
"""Order of inputs that are observed at the same time."""
CHANGES = 80
"""Number of requests for new settings under the option `changes`. Most are left out while the book is idle."""
RESTARTS = 4


class LiveHost:
    """Runs one book. After every entry, a `Witness` checks the answers and the desk's state."""

    def __init__(self, scenario: Scenario) -> None:
        self.events: list[Event] = []
        """Each journal record, followed by the events derived from it."""
        self._scenario = scenario
        self._book = scenario.book
        self._frame = scenario.frame
        self._running = RunningBook(scenario.book.name)
        self._follower = StrategyRunner(scenario.book.name, load=load_file)
        self._witness: Witness | None = None
        self._models = Candidates(scenario)
        self._exchange = SimulatedExchange(scenario.book)
        self._is_faulty = "faulty-venue" in scenario.options

        self._now = START
        self._ticks = Counter[int]()
        self._pending: list[tuple[int, int, str, int, Event]] = []
        self._pushes = count()
        self._seqs = count(1)
        self._open: set[str] = set()
        """The orders whose end has not been journaled."""
        self._held: dict[str, Decimal] = defaultdict(Decimal)
        self._delays: dict[str, int] = {}
        self._reactions: dict[type[Event], Callable[[Any], None]] = {
            OrderRequested: self._on_order,
            CancelRequested: lambda cancel: self._from_venue(self._exchange.cancel(cancel)),
            ReleaseRequested: self._on_release,
            QuestionAsked: self._on_question,
            BookChanged: self._on_changed,
        }

    def run(self) -> list[Event]:
        """Start the book, play its market, request its retirement, and return the events."""
        self._process(self._command(BookChangeRequested, "first", settings=settings_of(self._book)))
        self._tick()
        for event in self._scenario.inputs:
            self._push(event, COMMAND if isinstance(event, Command) else OTHER)

        restarts = self._rows("restarts", RESTARTS)
        changes = self._rows("changes", CHANGES)
        for row in range(len(self._frame)):
            event = self._frame.event(row, self._book.name, 0)
            self._serve_until(event.observed_at, COMMAND)
            if row in restarts:
                self._restart()
            if row in changes and (self._open or any(self._held.values()) or row % 5 == 0):
                self._change(row)
            self._match(event, row)
            self._serve_until(event.observed_at, MARKET)
            self._process(event)
            if isinstance(event, BarClosed):
                self._interfere(event, row)

        self._serve_until(self._now + self._book.mark_every_min * NS_PER_MIN, CLOCK + 1)
        self._process(self._command(BookRetirementRequested, "last"))
        return self.events

    def _rows(self, option: str, number: int) -> set[int]:
        """Return the rows before which an option acts."""
        if option not in self._scenario.options:
            return set()
        return set(self._random(option).choices(range(len(self._frame)), k=number))

    def _change(self, row: int) -> None:
        """Request new settings between two clock events, so that the log shows what they alone have caused."""
        book = edited(self._random("change", row), self._book, (*self._scenario.book.instruments, SPARE))
        self._tick()
        before = self._running.snapshot()
        entry, *answers = self._process(self._command(BookChangeRequested, str(row), settings=settings_of(book)))
        if isinstance(entry, Command) and isinstance(answers[0], BookChangeRefused):
            assert self._running.snapshot() == _only_noted(before, entry), "refused settings have changed the state"
        self._tick()

    def _restart(self) -> None:
        saved = self._running.snapshot()
        self._running = RunningBook(self._book.name)
        self._running.restore(saved)
        assert self._running.snapshot() == saved
        if saved := self._follower.snapshot():
            self._follower = StrategyRunner(self._book.name, load=load_file)
            assert self._follower.restore(saved)

    def _tick(self) -> None:
        self._ticks[self._now] += 1
        assert self._ticks[self._now] < MAX_TICKS, "the book never finishes deciding"
        self._process(self._input(ClockTicked, f"{self._now}/{self._ticks[self._now]}"))

    def _random(self, *about: object) -> Random:
        return Random(f"{self._scenario.seed}/{about}")

    def _input(self, kind: type[Event], name: str, delay_ns: int = 0, **fields: Any) -> Event:
        at = self._now + delay_ns
        fields = {"key": self._book.name} | fields
        return kind(id=f"{kind.__name__}/{name}", occurred_at=at, observed_at=at, **fields)

    def _command(self, kind: type[Event], name: str, delay_s: int = 0, **fields: Any) -> Event:
        return self._input(kind, name, delay_s * NS_PER_S, operator="ann", **fields)

    # The journal

    def _push(self, event: Event, rank: int, tie: str = "") -> None:
        heappush(self._pending, (event.observed_at, rank, tie, next(self._pushes), event))

    def _serve_until(self, *end: int) -> None:
        """Process everything that comes before a time and rank."""
        while True:
            clock = (max(min(self._running.due, self._follower.due), self._now), CLOCK)
            venue = (self._exchange.due, VENUE)
            due = min(clock, venue, self._pending[0][:2] if self._pending else clock)
            if due >= end:
                break
            self._now = max(self._now, due[0])
            if due == venue:
                self._from_venue(self._exchange.on_time(due[0]))
            elif due == clock:
                self._tick()
            else:
                self._process(heappop(self._pending)[-1])
        self._now = end[0]

    def _process(self, event: Event) -> list[Event]:
        """Journal an input, let the world react to the answers, and return the entry with its answers."""
        if isinstance(event, Command) and self._book.operators and self._random(event.observed_at).random() < 0.8:
            event = replace(event, signature=b64encode(OPERATOR_KEY.sign(signed_part(event))).decode())
        if isinstance(event, FundingSettled):
            self._from_venue(self._exchange.on_funding(event))
        entry = replace(event, book=self._book.name, seq=next(self._seqs))
        with localcontext(HOSTILE):
            answers = self._running.process(entry)
        self.events += entry, *answers
        self._check(entry, answers)

        for answer in answers:
            if react := self._reactions.get(type(answer)):
                react(answer)
            for decision in operators_answer(self._scenario.seed, answer):
                self._push(decision, COMMAND)
        self._follower.feed([entry])
        for answer in self._follower.answers(self._now):
            self._process(answer)
        return [entry, *answers]

    def _check(self, entry: Event, answers: list[Event]) -> None:
        desk = self._running.desk
        assert desk
        self._witness = self._witness or Witness(desk)
        self._witness.desk = desk
        self._witness.check(entry, answers)

        if isinstance(entry, OrderAnswer) and ends_order(entry):
            self._open.discard(entry.order)
        self._open |= {each.id for each in answers if isinstance(each, OrderRequested)}
        known = {id for each in desk.instrument_list for id in (*each.orders.working, *each.orders.protective)}
        assert known == self._open, "the desk's orders are not those of the log"

    def _on_changed(self, event: BookChanged) -> None:
        self._book = book_of(event.settings)
        saved = self._exchange.snapshot()
        self._exchange = SimulatedExchange(self._book)
        self._exchange.restore(saved)

    # The venue

    def _match(self, event: Event, row: int) -> None:
        names = _names(self._book)
        if names == self._frame.instruments:
            self._from_venue(self._exchange.on_row(self._frame, row))
        elif event.key in names:
            self._from_venue(self._exchange.on_row(Frame.of_events([event], names), 0))

    def _from_venue(self, answers: Iterable[Event]) -> None:
        for answer in answers:
            delay = self._delays.get(getattr(answer, "order", ""), 0)
            self._push(replace(answer, observed_at=answer.observed_at + delay), VENUE)
            if delay:  # it also arrives twice
                self._push(replace(answer, observed_at=answer.observed_at + 2 * delay), VENUE)
            if isinstance(answer, OrderFilled):
                self._held[answer.key] += answer.quantity if answer.side == "buy" else -answer.quantity

    def _on_order(self, order: OrderRequested) -> None:
        """Submit an order. A faulty venue rejects some, reports some late, and cancels some on its own."""
        luck = 1.0
        if self._is_faulty:
            luck = self._random(order.observed_at, order.instrument, order.role).random()
        if luck < 0.06:
            terms = {"key": order.instrument, "order": order.id, "reason": "overloaded"}
            self._push(self._input(OrderRejected, order.id, NS_PER_S, **terms), VENUE)
            return
        # With new settings, the book could drop an instrument that the venue still reports on.
        if luck < 0.16 and "changes" not in self._scenario.options:
            self._delays[order.id] = (3 if luck < 0.11 else 150) * NS_PER_S
        self._from_venue(self._exchange.submit(order))
        if 0.16 <= luck < 0.2:
            terms = {"instrument": order.instrument, "order": order.id, "reason": "by the venue"}
            self._reactions[CancelRequested](self._input(CancelRequested, order.id, 90 * NS_PER_S, **terms))

    def _interfere(self, bar: BarClosed, row: int) -> None:
        """Near the end, let a faulty venue report a fill or a fee that no order of the book caused."""
        if not self._is_faulty or "changes" in self._scenario.options or row != len(self._frame) * 9 // 10:
            return
        if self._scenario.bar_min > 1:  # the book would try to close that position every minute, for weeks
            return
        random = self._random("interference")
        held = self._held[bar.key]
        terms: dict[str, Any] = {"key": bar.key, "price": Decimal(str(bar.close))}
        if held and random.random() < 0.4:
            self._push(self._input(PositionAdjusted, "fee", quantity=-held / 1000, reason="fee", **terms), VENUE)
            return
        order = random.choice((f"{EXTERNAL}owner", "unknown"))
        side = "sell" if held > 0 else "buy"
        quantity = abs(held) * random.choice((1, 1, 2)) or Decimal(1)
        terms |= {"order": order, "side": side, "quantity": quantity, "fee": Decimal(0), "leaves_quantity": Decimal(0)}
        self._push(self._input(OrderFilled, "foreign", **terms), VENUE)

    def _on_release(self, release: ReleaseRequested) -> None:
        if held := self._held.pop(release.instrument, None):
            terms: dict[str, Any] = {
                "key": release.instrument,
                "quantity": -held,
                "price": release.price,
                "order": release.id,
            }
            self._push(self._input(PositionAdjusted, release.id, reason="write_off", **terms), VENUE)

    # Voters

    def _on_question(self, asked: QuestionAsked) -> None:
        for request in asked.requests():
            self._push(self._models.answer(request), VERDICT, f"{request.instrument} {request.model}")


def _only_noted(snapshot: bytes, request: Command) -> bytes:
    """Return the snapshot of a book that has moved on to a request, and done nothing about it."""
    running = RunningBook(request.book)
    running.restore(snapshot)
    assert running.desk
    advance_to(running.desk, request)
    authorize(running.desk, request)  # a signature is used up either way
    return running.snapshot()


def _names(book: Book) -> tuple[str, ...]:
    return tuple(each.id for each in book.instruments)
