"""The session that crosses an upgrade: one release opens positions, and the next one must finish them.

`take_over` runs on the recordings of all releases. So the scenario may gain books, but its old ones must not change.
"""

import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
import yaml
from confluent_kafka import Consumer, TopicPartition

from quorum.books.files import load_book
from quorum.connectors.store.opening import open_store
from quorum.lake.format.verify import verify
from quorum.replay.audit.run import audit
from quorum.runtime.command_envelope import envelope
from quorum.schemas.base import NS_PER_MS, NS_PER_S, Event
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import BookPaused, TradeConfirmed, TradeRequested
from quorum.schemas.events.decisions import ConfirmationRequested, ConsensusFailed, ConsensusReached
from quorum.schemas.events.execution import OrderFilled, OrderRequested
from quorum.schemas.events.operations import ProcessingFailed
from quorum.schemas.events.verdicts import QuestionAsked, VerdictGiven
from quorum.schemas.topics import TOPICS_OF
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.export import export
from quorum.streams.transports.kafka.lag import bounds_of
from quorum.streams.transports.kafka.reading import read_partition
from quorum.streams.transports.kafka.records import read_trusted
from quorum.streams.transports.kafka.settings import Kafka
from quorum.testkit.venue.server import HttpRequest, HttpResponse, serve
from tests.support.agents.builders import BTC, ETH, TRADING_RULES, bar, news
from tests.support.connectors.venues.rig import PRICE, SPOT
from tests.support.integration.lakes import PLACES, behind
from tests.support.integration.venues import NO_BACKLOG, VenueSession
from tests.support.patience import PATIENCE_S
from tests.support.pinned import pinned
from tests.support.streams.accounts import REAL_BOOK
from tests.support.upgrades.recordings import Call, Offsets

SOL = "SOL/USDT@x"
PATIENT = {"max_order_delay_s": 3600, "max_price_age_s": 3600}
VOTERS = ("vader", "finance", "trend")
BOOKS: dict[str, dict[str, Any]] = {
    "managed": {
        "instruments": [{"id": BTC, **TRADING_RULES}],
        "features": {"ema_fast": 2, "ema_slow": 4, "rsi": 3, "atr": 3},
        "strategy": {"rule": "ema_cross", "stop_atr": 5},
        "exits": {"trail_atr": 5},
        "risk": PATIENT,
        "breakers": {"max_move_pct": 30, "move_window_min": 60, "responses": {"fast_move": "close"}},
        "rag": {},
    },
    "paused": {
        "instruments": [{"id": BTC, **TRADING_RULES}],
        "features": {"atr": 3},
        "strategy": {"rule": "donchian_breakout", "with": {"enter.period": 3, "leave.period": 2}, "stop_atr": 20},
        "risk": PATIENT,
    },
    "voting": {
        "instruments": [{"id": ETH, **TRADING_RULES}, {"id": SOL, **TRADING_RULES}],
        "models": {kind: {"kind": kind} for kind in VOTERS},
        "analysts": {"models": list(VOTERS), "every_min": 1440, "deadline_s": 3600},
        "text": {"keys": ["ETH", "SOL"]},
        "strategy": {"mode": "advisory"},
        "risk": {**PATIENT, "manual_trades": True, "confirm_within_s": 3600},
    },
    "real": REAL_BOOK,
}
SHIFT_CLOCK = """
import time, confluent_kafka
def shifted(wall=time.time_ns): return wall() + {}
class Producer(confluent_kafka.Producer):
    def produce(self, *record, timestamp=0, **options):
        super().produce(*record, timestamp=timestamp or shifted() // 10**6, **options)
time.time_ns, time.time, confluent_kafka.Producer = shifted, lambda: shifted() / 1e9, Producer
"""
"""Code that moves a worker's clock by a number of ns, for the timestamps of its records too."""
GROUPS = {"desk": "journal", "strategy": "journal", "gateway": "verdict-requests"}


class Upgrade(VenueSession):
    """Workers of any release, and a venue. `state` holds the books' files, the lake and the exported runs."""

    def __init__(self, kafka: Kafka, folder: Path, shift_ns: int) -> None:
        super().__init__(kafka, folder)
        self._prelude = SHIFT_CLOCK.format(shift_ns) + NO_BACKLOG
        self.state = folder / "state"
        self.lake = str(self.state / "lake")
        self.calls: list[Call] = []
        self.engine.clock = time.time_ns
        self._minute = 0

    def answer(self, request: HttpRequest) -> HttpResponse | None:
        if request.method != "GET":
            self.calls.append(Call(time.time_ns(), request))
        return super().answer(request)

    def repeat(self, calls: Sequence[Call]) -> None:
        """Bring the venue into the state in which a recording left it."""
        for call in calls:
            self.engine.clock = call.at.__int__
            response = super().answer(call.request)
            assert response is not None
            assert response.status == 200, response
        self.engine.clock = time.time_ns

    def send(self, topic: str, value: bytes | None, key: bytes = b"") -> None:
        self._producer.produce(self.kafka.name(topic), key=key, value=value, timestamp=time.time_ns() // NS_PER_MS)

    def start_all(self, *options: str) -> list[subprocess.Popen[bytes]]:
        """Start `quorum live` and the real account's executor, and wait until the books run."""
        self.books = sorted(self.state.glob("*.yaml"))
        self.path = self.state / "real.yaml"
        self.running = [load_book(path) for path in self.books]
        workers = [self.start("live", "--worker", "a", "--executor", "paper", *options), self.executor(self._prelude)]
        self.wait_for_clocks(*self.running)
        return workers

    def move(self, *prices: Mapping[str, float]) -> None:
        """Send one bar per price and instrument, and wait for all that follows from them."""
        for closes in prices:
            self._minute = max(self._minute + 1, time.time_ns() // NS_PER_S % 10**6)  # new ids after a restore
            self.send_events(bar(self._minute, float(x), x + 1.0, x - 1.0, k, volume=1e6) for k, x in closes.items())
        moved = {key for closes in prices for key in closes}
        self.wait_until_settled(*(book for book in self.running if book.instruments[0].id in moved))

    def ask_for(self, book: str, **fields: Any) -> None:
        self.send_unchanged(TradeRequested(**envelope(book, "trade", "test"), **fields))

    def events[E: Event](self, kind: type[E], book: str = "") -> list[E]:
        """Return the records of a type on Kafka, repeated ones included."""
        bounds = bounds_of(self.kafka, [place for place in PLACES if place[0] in TOPICS_OF[kind]], PATIENCE_S)
        messages = (each for place, (_, end) in bounds.items() if end for each in read_partition(self.kafka, *place, 0))
        found = (read_trusted(message, Event) for message in messages)
        return [event for event in found if isinstance(event, kind) and book in ("", event.book)]

    def sides(self) -> dict[tuple[str, str], int]:
        """Return the side of each open position, by book and instrument."""
        held = {(each.book, each.instrument): each.quantity for each in self.events(PositionChanged)}
        return {place: 1 if quantity > 0 else -1 for place, quantity in held.items() if quantity}

    def open_questions(self) -> set[str]:
        asked = {request.question for request in self.events(QuestionAsked)}
        asked -= {vote.question for vote in self.events(ConsensusReached)}
        return asked - {vote.question for vote in self.events(ConsensusFailed)}

    def committed(self) -> Offsets:
        """Return the consumer groups' offsets, which no lake contains."""
        offsets: Offsets = []
        for group, topic in GROUPS.items():
            with closing(Consumer(self.kafka.consumer(group))) as consumer:
                places = [TopicPartition(self.kafka.name(topic), n) for name, n in PLACES if name == topic]
                found = consumer.committed(places, PATIENCE_S)
            offsets += [(group, topic, each.partition, each.offset) for each in found if each.offset >= 0]
        return offsets

    def commit(self, offsets: Offsets) -> None:
        for group, topic, partition, offset in offsets:
            with closing(Consumer(self.kafka.consumer(group))) as consumer:
                consumer.commit(offsets=[TopicPartition(self.kafka.name(topic), partition, offset)], asynchronous=False)

    def run_release(self, *arguments: str) -> None:
        """Run a command of the release that the workers run, and assert that it succeeds."""
        command = [sys.executable, "-c", f"{self._prelude}\nfrom quorum.cli.main import run; run()", *arguments]
        done = subprocess.run(
            command, cwd=self.root, env=self.environment(), capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, done.stdout + done.stderr


OPEN = {("managed", BTC): 1, ("paused", BTC): 1, ("voting", ETH): -1, ("real", SPOT.instrument): 1}
"""Side of each position at the upgrade."""


@contextmanager
def upgrade(kafka: Kafka, folder: Path, now: int) -> Iterator[Upgrade]:
    """Yield a session in which the time starts at `now`, in ns, so that no result depends on the date."""
    wall = time.time_ns
    shift_ns = now - wall()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(time, "time_ns", lambda: wall() + shift_ns)
        patch.setattr(time, "time", lambda: time.time_ns() / NS_PER_S)
        with closing(Upgrade(kafka, folder, shift_ns)) as session, serve(session.answer) as session.url:
            yield session


def open_positions(session: Upgrade) -> None:
    """Trade until every book holds a position, and stop with a vote, a confirmation and a price still pending."""
    session.state.mkdir()
    for name, settings in BOOKS.items():
        (session.state / f"{name}.yaml").write_text(yaml.safe_dump(pinned({"name": name, **settings})))
    live, executor = session.start_all()
    session.move({ETH: 200, SOL: 50, SPOT.instrument: float(PRICE)}, *({BTC: x} for x in (97, 98, 99, 100)))
    session.trade("long")
    session.ask_for("voting", instrument=ETH, target="short", stop_price=210.0, take_profit_price=196.0)
    session.ask_for("voting", instrument=SOL, target="long", stop_price=45.0, needs_confirmation=True)
    session.send_events([news(0, "Ether falls after a weak week of trading", key="ETH")])
    session.wait_until_settled(*session.running)
    for close in (100, 103, 103):
        session.move({BTC: close, ETH: 200}, {BTC: close, ETH: 200})
    session.send_unchanged(BookPaused(**envelope("paused", "pause", "test")))
    session.wait_for("all positions are open", lambda: session.sides() == OPEN and bool(session.engine.resting))
    session.wait_for("the first vote ends", lambda: bool(session.events(VerdictGiven)) and not session.open_questions())
    session.stop(live)

    without_gateway = [
        session.start("ops", "worker", role, "--worker", "a") for role in ("sequencer", "desk", "strategy", "executor")
    ]
    session.wait_for_clocks(*session.running)
    session.send_events([news(1, "Solana gains as more developers join the network", key="SOL")])
    session.wait_for("a question is open", lambda: bool(session.open_questions()))
    session.wait_until_settled(*session.running)
    session.stop(*without_gateway, executor)
    session.send_events([bar(0, 51.0, key=SOL)])

    archiver = session.start("ops", "worker", "archiver", "--lake", session.lake, "--every", "5")
    session.wait_for("all is archived", lambda: not behind(session.kafka, session.lake))
    session.stop(archiver)
    for name in BOOKS:
        session.run_release("books", "export", name, "--out", str(session.state / "runs" / name))


def take_over(session: Upgrade) -> list[str]:
    """Continue where `open_positions` stopped, assert that nothing is lost or repeated, and return the audits."""
    engine = session.engine
    ordered = session.events(OrderRequested)
    fills = session.events(OrderFilled)
    stops = set(engine.resting)
    (question,) = session.open_questions()
    assert (session.sides(), len(stops)) == (OPEN, 1)
    segments = sum(len(chain.links) for chain in verify(open_store(session.lake)).chains)

    workers = session.start_all("--lake", session.lake, "--every", "20")
    session.wait_for("the open question is decided", lambda: not session.open_questions())
    assert {each.model for each in session.events(VerdictGiven) if each.question == question} == set(VOTERS)
    session.wait_for("book and venue agree", lambda: "ready: book and venue agree" in _logs(session, workers))
    session.wait_until_settled(*session.running)
    assert (session.events(OrderRequested), session.events(OrderFilled)) == (ordered, fills), "the upgrade traded"
    assert (session.sides(), set(engine.resting), len(engine.fills)) == (OPEN, stops, 1)

    (waiting,) = session.events(ConfirmationRequested)
    session.send_unchanged(TradeConfirmed(**envelope("voting", "confirm", "test"), confirmation=waiting.id))
    with engine.lock:
        engine.set_price(SPOT.instrument, PRICE * Decimal("0.89"))
    session.move({BTC: 108, ETH: 205})
    session.move({BTC: 108, ETH: 211, SOL: 50}, {BTC: 108, ETH: 211, SOL: 50})
    for closes in ((130,), (130, 130, 90), (90, 90)):  # 130 is a fast move only from a low before the upgrade
        session.move(*({BTC: close} for close in closes))
    session.wait_for("only the confirmed trade is open", lambda: session.sides() == {("voting", SOL): 1})
    _check_exits(session, ordered, session.events(OrderFilled), fills)
    session.stop(*workers)
    assert not session.events(ProcessingFailed)
    for sign in ("snapshot skipped", "events differ", '"critical"'):
        assert sign not in _logs(session, workers)

    extended = verify(open_store(session.lake), deep=True)
    assert not extended.faults
    assert sum(len(chain.links) for chain in extended.chains) > segments
    return [_audited(session, book.name) for book in session.running]


def _check_exits(
    session: Upgrade, ordered: list[OrderRequested], filled: list[OrderFilled], before: list[OrderFilled]
) -> None:
    """Assert that each position ended as its book intended before the upgrade."""
    old_stops = {order.id for order in ordered if order.role == "stop"}
    assert {fill.book for fill in filled if fill not in before and fill.order in old_stops} == {"voting", "real"}
    assert [fill.side for fill in session.engine.fills] == ["buy", "sell"]
    assert [fill.side for fill in filled if fill.book == "paused"] == ["buy", "sell"], "a paused book opens nothing"
    managed = [order for order in session.events(OrderRequested, "managed") if order not in ordered]
    assert "trailing_stop" in {order.exit_kind for order in managed}
    assert all(order.reduce_only for order in managed)


def _logs(session: Upgrade, workers: Sequence[subprocess.Popen[bytes]]) -> str:
    return "".join(session._logs[worker.pid].read_text() for worker in workers)


def _audited(session: Upgrade, book: str) -> str:
    """Audit a book's whole log with the current code, which must be able to repeat the old release's decisions."""
    run = session.folder / "across" / book
    export(KafkaLog(session.kafka), book, run)
    audited = audit(run)
    assert not audited.not_checked
    return f"{book}: {audited.derived_events:,} events rebuilt from {audited.journal_entries:,} journal records"
