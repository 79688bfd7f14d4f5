"""Runs a mixed book as a live one, with its strategy's host, a venue, voters and an operator.

Each random choice is seeded by the time and the instrument that it concerns. None depends on an id, or on the number
and order of derived events, so a change inside the desk alters a run only if it alters a decision.
"""

from __future__ import annotations

from base64 import b64encode
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable
from decimal import Decimal
from heapq import heappop, heappush
from itertools import count
from random import Random
from typing import Any

from msgspec.structs import replace

from quorum.agents.common.frame import Frame
from quorum.agents.running import RunningBook
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.schemas.base import NS_PER_MIN, NS_PER_MS, NS_PER_S, Event
from quorum.schemas.book.book import Book, book_of, settings_of
from quorum.schemas.events.control import (
    BookChangeRequested,
    BookRetirementRequested,
    ClockTicked,
    Command,
    TextAccepted,
    TextRejected,
    TradeConfirmed,
    TradeDeclined,
)
from quorum.schemas.events.decisions import ConfirmationRequested, NewsFlagged
from quorum.schemas.events.execution import (
    EXTERNAL,
    CancelRequested,
    OrderFilled,
    OrderRejected,
    OrderRequested,
    PositionAdjusted,
    ReleaseRequested,
)
from quorum.schemas.events.lessons import LessonApproved, LessonDismissed, LessonProposed
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.market import BarClosed, FundingSettled
from quorum.schemas.events.rollout import ModelStageChanged
from quorum.schemas.events.verdicts import (
    PricePart,
    QuestionAsked,
    VerdictFailed,
    VerdictGiven,
    VerdictRequested,
)
from quorum.schemas.signing import signed_part
from quorum.strategies.host.follower import Follower
from quorum.strategies.host.loading import load_file
from tests.fuzz.mixed_books import OPERATOR_KEY, REPLACES, Case, changed
from tests.simulation.hostile import ACTIONS, MODELS, START

MAX_TICKS = 200
"""A moment that needs more clock ticks is taken to be an endless loop."""
COMMAND, VENUE, VERDICT, MARKET, OTHER, CLOCK = range(6)
"""Order of inputs that are observed at the same time."""
LEVELS = (None, None, None, None, 0.2, 0.95, 0.999, 1.001, 1.05, 4.0)
"""A voter's stops and targets, relative to the price."""


class Host:
    """Runs one book, one journal entry at a time."""

    def __init__(self, case: Case) -> None:
        """Prepare a run."""
        self.events: list[Event] = []
        """Each journal entry, followed by the events derived from it."""
        self._case, self._book, self._frame = case, case.book, case.scenario.frame
        self._running, self._follower = RunningBook(case.book.name), Follower(case.book.name, load=load_file)
        self._ticks = Counter[int]()
        self._exchange = SimulatedExchange(case.book)
        self._pending: list[tuple[int, int, str, int, Event]] = []
        self._pushes, self._seqs, self._now = count(), count(1), START
        self._held: dict[str, Decimal] = defaultdict(Decimal)
        self._delays: dict[str, int] = {}
        self._stages: dict[str, str] = {}
        self._reactions: dict[type[Event], Callable[[Any], None]] = {
            OrderRequested: self._on_order,
            CancelRequested: lambda cancel: self._from_venue(self._exchange.cancel(cancel)),
            ReleaseRequested: self._on_release,
            QuestionAsked: self._on_question,
            ModelStageChanged: lambda change: self._stages.update({change.model: change.stage}),
            ConfirmationRequested: self._on_confirmation,
            NewsFlagged: self._on_flagged,
            LessonProposed: self._on_lesson,
            BookChanged: self._on_changed,
        }

    def run(self) -> None:
        """Start the book, play its market, and request its retirement."""
        case, frame = self._case, self._frame
        self._process(self._command(BookChangeRequested, "first", settings=settings_of(case.book)))
        self._tick()
        for event in case.inputs:
            self._push(event, COMMAND if isinstance(event, Command) else OTHER)
        for row in range(len(frame)):
            event = frame.event(row, case.book.name, 0)
            self._serve_until(event.observed_at, COMMAND)
            if row in case.restarts:
                self._restart()
            if row in case.changes:
                book = changed(case, self._book, self._random("change", row))
                self._process(self._command(BookChangeRequested, str(row), settings=settings_of(book)))
            self._match(event, row)
            self._serve_until(event.observed_at, MARKET)
            self._process(event)
            if isinstance(event, BarClosed):
                self._interfere(event, row)
        self._serve_until(self._now + self._book.mark_every_min * NS_PER_MIN, CLOCK + 1)
        self._process(self._command(BookRetirementRequested, "last"))

    def _restart(self) -> None:
        saved, self._running = self._running.snapshot(), RunningBook(self._book.name)
        self._running.restore(saved)
        if saved := self._follower.snapshot():
            self._follower = Follower(self._book.name, load=load_file)
            assert self._follower.restore(saved)

    def _tick(self) -> None:
        self._ticks[self._now] += 1
        assert self._ticks[self._now] < MAX_TICKS, "the book never finishes deciding"
        self._process(self._input(ClockTicked, f"{self._now}/{self._ticks[self._now]}"))

    def _random(self, *about: object) -> Random:
        return Random(f"{self._case.scenario.seed}/{about}")

    def _input(self, kind: type[Event], name: str, delay_ns: int = 0, **fields: Any) -> Event:
        at, fields = self._now + delay_ns, {"key": self._book.name} | fields
        return kind(id=f"{kind.__name__}/{name}", occurred_at=at, observed_at=at, **fields)

    def _command(self, kind: type[Event], name: str, delay_s: int = 0, **fields: Any) -> Event:
        return self._input(kind, name, delay_s * NS_PER_S, operator="ann", **fields)

    # The journal

    def _push(self, event: Event, rank: int, tie: str = "") -> None:
        heappush(self._pending, (event.observed_at, rank, tie, next(self._pushes), event))

    def _serve_until(self, *end: int) -> None:
        """Process everything that comes before a time and rank."""
        while True:
            clock, venue = (
                (max(min(self._running.due, self._follower.due), self._now), CLOCK),
                (self._exchange.due, VENUE),
            )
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

    def _process(self, event: Event) -> None:
        if isinstance(event, Command) and self._book.operators and self._random(event.observed_at).random() < 0.8:
            event = replace(event, signature=b64encode(OPERATOR_KEY.sign(signed_part(event))).decode())
        if isinstance(event, FundingSettled):
            self._from_venue(self._exchange.on_funding(event))
        entry = replace(event, book=self._book.name, seq=next(self._seqs))
        self.events.append(entry)
        answers = self._running.process(entry)
        self.events += answers
        for answer in answers:
            if react := self._reactions.get(type(answer)):
                react(answer)
        self._follower.feed([entry])
        for answer in self._follower.answers(self._now):
            self._process(answer)

    def _on_changed(self, event: BookChanged) -> None:
        self._book, saved = book_of(event.settings), self._exchange.snapshot()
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
        if self._case.has_faulty_venue:
            luck = self._random(order.observed_at, order.instrument, order.role).random()
        if luck < 0.06:
            terms = {"key": order.instrument, "order": order.id, "reason": "overloaded"}
            self._push(self._input(OrderRejected, order.id, NS_PER_S, **terms), VENUE)
            return
        if luck < 0.16 and not self._case.changes:  # the book could drop an instrument that the venue still reports on
            self._delays[order.id] = (3 if luck < 0.11 else 150) * NS_PER_S
        self._from_venue(self._exchange.submit(order))
        if 0.16 <= luck < 0.2:
            terms = {"instrument": order.instrument, "order": order.id, "reason": "by the venue"}
            self._reactions[CancelRequested](self._input(CancelRequested, order.id, 90 * NS_PER_S, **terms))

    def _interfere(self, bar: BarClosed, row: int) -> None:
        """Near the end, let a faulty venue report a fill or a fee that no order of the book caused."""
        if not self._case.has_faulty_venue or self._case.changes or row != len(self._frame) * 9 // 10:
            return
        random, held = self._random("interference"), self._held[bar.key]
        terms: dict[str, Any] = {"key": bar.key, "price": Decimal(str(bar.close))}
        if held and random.random() < 0.4:
            self._push(self._input(PositionAdjusted, "fee", quantity=-held / 1000, reason="fee", **terms), VENUE)
            return
        order, side = random.choice((f"{EXTERNAL}owner", "unknown")), "sell" if held > 0 else "buy"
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
            self._on_request(request)

    def _on_request(self, request: VerdictRequested) -> None:
        """Answer at random, but mostly like the other voters.

        Which questions a candidate in stage `share` votes on depends on their ids. So that this decides nothing, it
        answers like the voter that it may replace, and both are then right.
        """
        replaced = REPLACES.get(request.model, request.model)
        is_shared = any(self._stages.get(name) == "share" for name in REPLACES if REPLACES[name] == replaced)
        question = request.observed_at, request.instrument
        random = self._random(*question, replaced if is_shared else request.model)
        [price] = [part.close for part in request.prompt if isinstance(part, PricePart)]
        delay_ms = random.choice((0, 200, 200, 5_000, 5_000, 50_000))
        action: str = (self._random(*question) if random.random() < 0.8 else random).choice(ACTIONS)
        has_failed = random.random() < 0.1
        if is_shared or request.model in REPLACES:
            action, delay_ms, has_failed = self._foresight(request, price, is_shared=is_shared), 0, False
        fields: dict[str, Any] = {"key": request.instrument, "cause": request.id, "question": request.question}
        fields |= {"instrument": request.instrument, "model": request.model}
        if has_failed:
            fields["reason"] = "unavailable"
        else:
            stop, target = (level and price * level for level in random.choices(LEVELS, k=2))
            fields |= {"action": action, "stop_price": stop, "target_price": target}
            fields["confidence"] = random.choice((0.1, 0.5, 0.7, 0.7, 1.0, 1.0))
            fields["size_hint"] = random.choice((None, None, None, None, None, 0.0, 0.5, 1.0))
            fields["horizon_ms"] = random.choice((None, 5 * 60_000 * self._case.bar_min))
        answer = self._input(VerdictFailed if has_failed else VerdictGiven, request.id, delay_ms * NS_PER_MS, **fields)
        self._push(answer, VERDICT, f"{request.instrument} {MODELS.index(replaced)} {request.model}")

    def _foresight(self, request: VerdictRequested, price: float, *, is_shared: bool) -> str:
        """Return a candidate's answer: `good` is right, `bad` wrong, and `fickle` right for most of the run."""
        frame, end = self._frame, request.observed_at + self._book.rollout.horizon_min * NS_PER_MIN
        rows = (
            (frame.observed_at <= end) & (frame.instrument == frame.instruments.index(request.instrument))
        ).nonzero()
        last = frame.event(rows[0].item(-1), "", 0)
        later = next(getattr(last, name) for name in ("close", "price", "bid") if hasattr(last, name))
        is_wrong = request.model == "bad" or (request.model == "fickle" and self._now > self._case.time(0.7))
        return "BUY" if (later > price) != (is_wrong and not is_shared) else "SELL"

    # The operator

    def _decide(self, event: Event, about: str, kinds: tuple[type[Event] | None, ...], **fields: str) -> None:
        random = self._random(event.observed_at, type(event).__name__, about)
        if kind := random.choice(kinds):
            self._push(self._command(kind, event.id, random.choice((0, 5, 5, 200, 1000)), **fields), COMMAND, about)

    def _on_confirmation(self, event: ConfirmationRequested) -> None:
        kinds = (*[TradeConfirmed] * 4, TradeDeclined, None)
        self._decide(event, f"{event.instrument} {event.side}", kinds, confirmation=event.id)

    def _on_flagged(self, event: NewsFlagged) -> None:
        self._decide(event, event.cause, (TextAccepted, TextRejected, None), text=event.cause)

    def _on_lesson(self, event: LessonProposed) -> None:
        self._decide(event, str(event.conditions), (LessonApproved, LessonApproved, LessonDismissed), lesson=event.id)


def _names(book: Book) -> tuple[str, ...]:
    return tuple(each.id for each in book.instruments)
