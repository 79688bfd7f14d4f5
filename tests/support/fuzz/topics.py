"""Records for input topics: valid, extreme and damaged ones.

They take the path of all inputs: through the sequencer's intake into the journal of a running book. `cases` is
reproducible from its seed.
"""

from collections.abc import Iterator
from decimal import Decimal
from random import Random
from typing import Any, NamedTuple

import msgspec
from msgspec import json

from quorum.schemas.base import NS_PER_MS, NS_PER_S, Event
from quorum.schemas.codec import decode, encode
from quorum.schemas.events.control import BookPaused, BookResumed, ClockTicked, KillSwitchPulled
from quorum.schemas.events.decisions import ConfirmationRequested
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.market import BarClosed
from quorum.schemas.events.operations import RecordRefused
from quorum.schemas.events.targets import TargetsStated
from quorum.schemas.events.verdicts import QuestionAsked
from quorum.schemas.topics import TOPICS
from quorum.strategies.host.follower import StrategyRunner
from quorum.streams.transports.raw_records import RawRecord
from quorum.streams.workers.desk.book_runner import BookRunner
from quorum.streams.workers.sequencer.intake import Intake
from tests.support.agents.builders import BTC, ETH, T0, make_book, make_input
from tests.support.schemas.samples import full, sparse

INPUTS = tuple((topic.name, kind) for topic in TOPICS if topic.is_input for kind in topic.events)
NUMBERS = (0, 1, -1, 0.5, 1e-36, 1e-20, 1e-9, 99.0, 101.5, 1e9, 1e12, 1e13, 1e18, 1e24, 1e308, 2**53, 2**63 - 1, 2**63)
TEXTS = ("", "BUY", "SELL", "book", BTC, ETH, "x" * 600, "x" * 25_000, "\x1b[2J", "\u202e", "0", "1e5", "NaN")
DECIMALS = (
    "0",
    "0.001",
    "1",
    "-1",
    "1e5",
    "1000000000000",
    "9" * 30,
    "9" * 41,
    "0." + "0" * 30 + "1",
    "sNaN",
    "Infinity",
)


class Case(NamedTuple):
    """Topic and event type of a record, and the seed of its changes."""

    topic: str
    kind: type[Event]
    seed: int


def cases(seed: int, count: int) -> Iterator[Case]:
    """Yield `count` cases."""
    random = Random(seed)
    for _ in range(count):
        yield Case(*random.choice(INPUTS), random.getrandbits(32))


class Cluster:
    """A sequencer's intake, a journal and a desk, without Kafka."""

    def __init__(self) -> None:
        """Start a book that trades on votes and a rule, and asks a person to confirm large trades."""
        risk = {"order_pct": 50.0, "confirm_above_notional": 20_000.0}
        text = {"similar_pct": 75, "sources": ["reuters", "ann"]}
        strategy = {"mode": "override", "rule": "ema_cross", "stop_atr": 2.0, "take_profit_atr": 4.0}
        self.book = make_book((BTC, ETH), risk=risk, text=text, strategy=strategy, analysts={"every_min": 1})
        self.host, self.intake = BookRunner("book", self.book), Intake([self.book])
        self.strategy = StrategyRunner("book", self.book)
        self.now = T0
        self.seq = 0
        self.offset = 0
        self.reason = ""
        """Reason of the last refusal; empty before the first."""
        self.known: dict[str, str] = {"question": "q", "order": "o", "confirmation": "c"}
        """Latest ids that an answer may refer to."""
        for minute in range(8):
            self.process(bar(self.now, 100.0 + minute % 3 * 4))

    def play(self, case: Case) -> str:
        """Advance the clock, write a record, and return `refused`, `taken` or `unread`."""
        random = Random(case.seed)
        self.now += random.choice((1, NS_PER_S, 61 * NS_PER_S))
        value = self._record(random, case)
        accepted = self.intake.accept(RawRecord(case.topic, 0, self.offset, self.now // NS_PER_MS, value), self.now)
        self.offset += 1
        if isinstance(accepted, RecordRefused):
            assert decode(encode(accepted)) == accepted
            self.reason = accepted.reason
            return "refused"
        event, books = accepted
        if books:
            self.process(event)
        self.process(clock(self.now))
        if type(event) in (KillSwitchPulled, BookPaused) and random.random() < 0.9:
            self.process(make_input(BookResumed, 0, "book", operator="ann"))
        return "taken" if books else "unread"

    def process(self, event: Event) -> None:
        """Append an event to the journal and let the desk process it."""
        self.seq += 1
        entry = msgspec.structs.replace(event, book="book", seq=self.seq, observed_at=max(self.now, event.observed_at))
        self.now = entry.observed_at
        for emitted in self.host.feed([entry]):
            assert decode(encode(emitted)) == emitted, "what a desk emits can be read back unchanged"
            if isinstance(emitted, QuestionAsked):
                self.known["question"] = emitted.question
                self.known["model"] = emitted.models[-1]
            elif isinstance(emitted, OrderRequested):
                self.known["order"] = emitted.id
            elif isinstance(emitted, ConfirmationRequested):
                self.known["confirmation"] = emitted.id
        assert self.host.failure is None, self.host.failure
        self.strategy.feed([entry])
        for answer in self.strategy.answers(self.now):
            self.process(answer)

    def _record(self, random: Random, case: Case) -> bytes:
        """Return a valid record about this book with up to two fields changed, and sometimes damaged bytes."""
        event = random.choice((full, sparse))(case.kind)
        fields: dict[str, Any] = json.decode(encode(event))
        at_book = case.topic in ("control", "verdicts", "fills", "paper-fills", "targets", "external-targets")
        fields |= {"id": f"{case.topic}-{self.offset}", "observed_at": self.now, "occurred_at": self.now}
        fields |= {
            "key": "book"
            if case.topic in ("control", "targets", "external-targets")
            else random.choice((BTC, BTC, ETH, "DOGE"))
        }
        fields |= {"book": "book"} if at_book else {}
        if case.kind is TargetsStated:
            fields |= {"saw": self.seq, "bar_end": self.now, "epoch": 0}
        fields |= {name: known for name, known in self.known.items() if name in fields}
        for _ in range(random.choice((0, 1, 1, 1, 2))):
            name = random.choice(sorted(fields.keys() - {"type"}))
            fields[name] = _changed(random, fields[name])
        value = json.encode(fields)
        if random.random() < 0.1:
            at = random.randrange(len(value))
            value = value[:at] + random.randbytes(random.randrange(4)) + value[at + random.randrange(9) :]
        return value


def _changed(random: Random, value: Any) -> Any:
    """Return a different value, usually of the same type."""
    if random.random() < 0.1:
        return random.choice((None, True, [], {}, [[[]]], *NUMBERS, *TEXTS))
    if isinstance(value, (int, float)):
        changed = random.choice((*NUMBERS, value * 1.01, value / 2, value * 1000))
        return int(changed) if isinstance(value, int) else changed
    if isinstance(value, str):
        return random.choice(DECIMALS if _is_decimal(value) else (*TEXTS, value + "x"))
    if isinstance(value, list) and value:
        return random.choice((value * 2, value * 200, value[:1], [_changed(random, value[0])]))
    return {name: _changed(random, each) for name, each in value.items()} if isinstance(value, dict) else value


def _is_decimal(text: str) -> bool:
    try:
        return Decimal(text).is_finite()
    except ArithmeticError:
        return False


def bar(at: int, price: float) -> BarClosed:
    return BarClosed(
        id=f"bar-{at}",
        key=BTC,
        occurred_at=at,
        observed_at=at + 60 * NS_PER_S,
        open=price,
        high=price + 1,
        low=price - 1,
        close=price,
        volume=1e6,
        interval_ns=60 * NS_PER_S,
    )


def clock(at: int) -> ClockTicked:
    return ClockTicked(id=f"clock-{at}", key="book", occurred_at=at, observed_at=at)
