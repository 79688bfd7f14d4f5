"""What must hold once the faults have ended. The checks read topics, venue, providers and store, never a worker.

A check raises ViolationError for what can never become right, and yields what is still missing. That is a violation
only if it stays missing.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from decimal import Decimal
from typing import Any, cast

from confluent_kafka import Message

from quorum.agents.running import RunningBook
from quorum.agents.state.snapshot import NEVER
from quorum.connectors.store.protocol import Store
from quorum.lake.format.chains import read_partition
from quorum.lake.format.records import segments_of
from quorum.lake.format.verify import verify
from quorum.lake.restoring.restore import record_of
from quorum.runs.log import DERIVED_TOPICS
from quorum.schemas.base import NS_PER_MS, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.codec import encode
from quorum.schemas.errors import StoreError
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.decisions import BreakerReset, BreakerTripped
from quorum.schemas.events.execution import OrderAnswer, OrderFilled, OrderRequested
from quorum.schemas.events.lifecycle import SoftwareChanged
from quorum.schemas.events.operations import AlertRaised, ExecutorReported, ProcessingFailed
from quorum.schemas.events.placements import PlacementStarted
from quorum.schemas.events.targets import StrategyFailed
from quorum.schemas.events.verdicts import ModelCallStarted
from quorum.schemas.topics import (
    BOOKS,
    CALLS,
    DEAD_LETTERS,
    EXECUTORS,
    FILL_TOPICS,
    FILLS,
    JOURNAL,
    ORDERS,
    PAPER_FILLS,
    PROGRESS,
    REQUESTS,
    TOPIC_OF,
    TOPICS,
    VERDICTS,
    identity,
)
from quorum.strategies.host.follower import StrategyRunner
from quorum.strategies.runtime import live
from quorum.streams.transports.kafka import wire
from quorum.streams.transports.kafka.records import checkpoint_of, journal_records_of, read_trusted
from quorum.streams.workers.desk.progress import build_progress_report
from quorum.streams.workers.paper.account import PaperBook
from quorum.testkit.venue.engine import MatchingEngine
from tests.support.agents.executor.invariants import check_lives, check_placements
from tests.support.simulation.checker import violations
from tests.support.system.kafka.broker import Broker
from tests.support.system.kernel import ViolationError
from tests.support.system.outside import CALL_USD, Provider
from tests.support.system.plan import BTC, MARKET, VENUE

INPUTS = tuple(topic.name for topic in TOPICS if topic.is_input)
CURRENT_NS = 5 * NS_PER_S
"""Age of its newest record up to which a journal or an executor counts as running."""
ONLY_IN_REPLAYS = frozenset(
    {
        # These assume that an order reaches the venue after a fixed latency.
        "filled after cancel",
        "filled after expiry",
        "opened after its stop",
        "opened in a halt",
        "open beyond its stop",
        "survived the kill switch",
        "unprotected",
        # This one assumes that prices arrive in order.
        "rate",
        # This one knows only the calendar of the hostile markets.
        "pre-trade",
    }
)
"""Findings of `tests.support.simulation.checker` whose premises do not hold here. All others count."""
Missing = Iterator[tuple[str, str]]


def _without_fillers(messages: list[Message]) -> list[Message]:
    return [message for message in messages if not wire.is_filler(message.key(), message.value())]


class Topics:
    """The committed records of all topics, decoded."""

    def __init__(self, broker: Broker) -> None:
        self.broker = broker
        self.records: dict[str, list[tuple[Message, Any]]] = {topic: [] for topic in broker.topics}
        """Each with its event; None if it is unreadable."""
        self._read = dict.fromkeys(broker, 0)

    def refresh(self) -> None:
        for partition, start in self._read.items():
            self._read[partition] = end = partition.end()
            for message in _without_fillers(partition.read(start, end)) if end > start else ():
                events = journal_records_of(message) if partition.topic == JOURNAL else [read_trusted(message, Event)]
                self.records[partition.topic] += [(message, event) for event in events]

    def of(self, book: Book, topic: str) -> list[tuple[Message, Any]]:
        return [each for each in self.records[topic] if each[1] is not None and each[1].book == book.name]

    def events(self, book: Book, topic: str) -> list[Any]:
        return [event for _, event in self.of(book, topic)]

    def age(self, message: Message) -> int:
        return self.broker.kernel.now - self.written_at(message)

    def is_misdated(self, message: Message, event: Event) -> bool:
        """Return whether an input lies in a sequencer's future because a worker has started with a wrong clock.

        Such a worker cannot know of its error. A jump of a running worker's clock justifies nothing.
        """
        if message.topic() in FILL_TOPICS:  # a trade counts whatever its date
            return False
        at = self.written_at(message)
        for start in self.broker.kernel.wrong_starts:
            if start.skew < 0 and "sequencer" in start.roles and start.at + start.skew < at <= start.until:
                return True
            if start.skew > 0 and start.at <= at < event.observed_at <= at + start.skew + NS_PER_S:
                return True
        return False

    def written_at(self, message: Message) -> int:
        partition = self.broker.partition((cast("str", message.topic()), cast("int", message.partition())))
        return partition.written_at[cast("int", message.offset())]


class BookChecks:
    """Compares a book's topics with what its journal leads to."""

    def __init__(self, book: Book, topics: Topics) -> None:
        self.book = book
        self._topics = topics
        self._running = RunningBook(book.name)
        self._paper = PaperBook(book.name, is_live=True)
        self._follower = StrategyRunner(book.name, load=live(book.code))
        self.entries: list[Event] = []
        self.log: list[Event] = []
        """Each entry, followed by the events that it leads to."""
        self._derived: dict[str, list[bytes]] = {topic: [] for topic in DERIVED_TOPICS}
        self._submitted: set[str] = set()
        self._answers: list[bytes] = []

    def journal(self) -> Missing:
        """Check that the journal has no gap, never goes back in time, and is being written and processed."""
        name = self.book.name
        records = self._topics.of(self.book, JOURNAL)
        for failure in self._topics.events(self.book, "alerts"):
            if isinstance(failure, ProcessingFailed):
                raise ViolationError("stopped", f"book {name} has stopped: {failure.error}")
        for _, entry in records[len(self.entries) :]:
            if entry.seq != len(self.entries) + 1:
                kind = "lost" if entry.seq > len(self.entries) else "duplicated"
                raise ViolationError(kind, f"entry {entry.seq} of {name} follows entry {len(self.entries)}")
            if self.entries and entry.observed_at < self.entries[-1].observed_at:
                raise ViolationError("diverged", f"the time of {name} goes back at entry {entry.seq}")
            self._apply(entry)
        done = max((each.seq for each in self._topics.events(self.book, PROGRESS)), default=0)
        if not records or self._topics.age(records[-1][0]) > CURRENT_NS:
            yield "stuck", f"no sequencer writes the journal of {name}"
        elif done < len(records) and self._topics.age(records[done][0]) > CURRENT_NS:
            yield "stuck", f"no desk has processed entry {done + 1} of {name}"

    def _apply(self, entry: Event) -> None:
        derived = self._running.process(entry)
        self._follow(entry)
        self.entries.append(entry)
        self.log += [entry, *derived]
        self._paper.add_records(0, [entry])
        for event in derived:
            self._derived[TOPIC_OF[type(event)]].append(encode(event))
            if TOPIC_OF[type(event)] == BOOKS:
                self._paper.add_settings_answer(0, event)

    def _follow(self, entry: Event) -> None:
        """Check that the journal's targets are those of a strategy that was never interrupted."""
        self._follower.feed([entry])
        for each in entry, *self._follower.answers(entry.observed_at):
            if isinstance(each, StrategyFailed):
                raise ViolationError("diverged", f"the strategy of {self.book.name} has failed: {each.error}")

    def strategy(self) -> Missing:
        """Check that the strategy has answered the last bar."""
        if (desk := self._running.desk) and desk.target_watermarks.answered_seq < desk.awaited_answers.bar_seq:
            yield "stuck", f"no strategy has answered entry {desk.awaited_answers.bar_seq} of {self.book.name}"

    def inputs(self) -> Missing:
        """Check that the journal has each input once, unless a wrong clock has made it a dead letter."""
        name = self.book.name
        places = {identity(entry): entry.seq for entry in self.entries}
        if len(places) < len(self.entries):
            twice = next(entry for entry in self.entries if places[identity(entry)] != entry.seq)
            raise ViolationError("duplicated", f"the journal of {name} has {identity(twice)} twice")
        letters = {letter.position: letter.reason for _, letter in self._topics.records[DEAD_LETTERS]}
        keys = {name, *self.book.text.keys, *(instrument.id for instrument in self.book.instruments)}
        read = checkpoint_of(self._topics.of(self.book, JOURNAL)[-1][0]) or wire.SequencerCheckpoint()
        for topic in INPUTS:
            for message, event in self._topics.records[topic]:
                place = f"{topic}/{message.partition()}/{message.offset()}"
                if event is None and place not in letters:
                    yield "lost", f"the unreadable record {place} has no dead letter"
                elif event is not None and (event.book or event.key) in keys and identity(event) not in places:
                    if place in letters and self._topics.is_misdated(message, event):
                        continue
                    reason = letters.get(place, "")
                    text = f"{type(event).__name__} at {place} is not in the journal of {name}. {reason}"
                    if read.offsets.get(topic, {}).get(str(message.partition()), 0) > cast("int", message.offset()):
                        raise ViolationError("lost", text)
                    yield "lost", text

    def audit(self) -> Missing:
        """Check that the desks' events are those of the journal, byte for byte and in order. They may be repeated."""
        for topic, expected in self._derived.items():
            first: dict[str, bytes | None] = {}
            for message, event in self._topics.of(self.book, topic):
                is_other_roles = isinstance(event, AlertRaised) and not event.seq
                is_derived = not is_other_roles and not isinstance(event, SoftwareChanged)
                if is_derived and first.setdefault(event.id, message.value()) != message.value():
                    raise ViolationError("diverged", f"{topic} has two versions of {event.id}")
            yield from _compare(f"{topic} of {self.book.name}", list(first.values()), expected)

    def orders(self) -> Missing:
        """Check that each order is answered, and that no answer is repeated or comes after the order's end."""
        orders = {order.id: order for order in self._topics.events(self.book, ORDERS)}
        fills = self._topics.events(self.book, FILLS if self.book.accounts else PAPER_FILLS)
        if repeated := [id for id, count in Counter(each.id for each in fills).items() if count > 1]:
            raise ViolationError("duplicated", f"fills has {repeated[0]} twice")
        answered = {each.order for each in fills if isinstance(each, OrderAnswer)}
        for order in orders.values():
            if isinstance(order, OrderRequested) and order.id not in answered:
                yield "lost", f"order {order.id} of {self.book.name} has no answer"

        # A split changes the size of the orders that it finds. `limits` checks the quantities of their later fills.
        splits = [each for each in self.entries if isinstance(each, CorporateActionTaken) and each.action == "split"]
        restated = {
            fill.id
            for split in splits
            for fill in fills
            if isinstance(fill, OrderFilled) and fill.key == split.key and fill.order in orders  # not a liquidation
            if orders[fill.order].seq < split.seq and fill.observed_at >= split.observed_at
        }
        _holds("diverged", check_lives, list(orders.values()), fills, restated)

    def paper(self) -> Missing:
        """Check that the fills are those of a paper account that never failed."""
        paper = self._paper
        for message, order in self._topics.of(self.book, ORDERS):
            if order.id not in self._submitted:
                self._submitted.add(order.id)
                paper.add_order(0, order, message.timestamp()[1] * NS_PER_MS)
        paper.update_progress(
            build_progress_report("", paper.name, len(self.entries), 0, orders=len(self._derived[ORDERS]))
        )
        paper.advance()
        self._answers += map(encode, paper.release(NEVER - 1))
        found = [message.value() for message, _ in self._topics.of(self.book, PAPER_FILLS)]
        if strange := set(found).difference(self._answers):
            raise ViolationError("diverged", f"fills has {min(map(str, strange))}, which does not follow")
        if missing := set(self._answers).difference(found):
            yield "lost", f"fills lacks {min(missing).decode()}"

    def venue(self, engine: MatchingEngine) -> Missing:
        """Check that book and venue agree, that a stop protects the position, and that the account's limit has held."""
        orders = self._topics.events(self.book, ORDERS)
        fills = self._topics.events(self.book, FILLS)
        reports: list[tuple[Message, ExecutorReported]] = self._topics.of(self.book, EXECUTORS)
        if not reports or self._topics.age(reports[-1][0]) > 2 * CURRENT_NS or reports[-1][1].problem:
            yield "stuck", f"no executor is ready at the venue. {reports[-1][1].problem if reports else ''}"
        booked = sum(isinstance(each, OrderFilled) for each in fills)
        if booked < len(engine.fills):
            yield "lost", f"the venue has {len(engine.fills)} trades, and fills {booked}"
        _holds("diverged", check_placements, orders, fills, engine)
        held = next((each.quantity for each in reversed(self.log) if isinstance(each, PositionChanged)), Decimal(0))
        if held != engine.position(BTC):
            raise ViolationError("diverged", f"the book holds {held}, and the venue {engine.position(BTC)}")
        stops = [order.left for order in engine.resting.values() if order.placement.order_type == "stop"]
        needs_stop = self.book.strategy.stop_atr is not None
        if needs_stop and (held - sum(stops)) * engine.quotes[BTC].bid > 2 * MARKET.min_notional:
            yield "limit", f"stops at the venue protect {sum(stops)} of {held}"
        entries = {order.id for order in orders if isinstance(order, OrderRequested) and order.role == "entry"}
        placed = {each.id for each in fills if isinstance(each, PlacementStarted) and each.order in entries}
        count = sum(order.placement.id in placed for order in engine.orders.values())
        if count > (most := self.book.accounts[VENUE].max_orders_per_day):
            raise ViolationError("limit", f"the venue got {count} entries, and the account allows {most}")

    def models(self, provider: Provider) -> Missing:
        """Check that each question is answered, and that each paid call was logged and within the budget."""
        answered = {verdict.cause for verdict in self._topics.events(self.book, VERDICTS)}
        for request in self._topics.events(self.book, REQUESTS):
            if request.id not in answered:
                yield "lost", f"request {request.id} of {self.book.name} has no verdict"
        spent = len(provider.paid_at) * CALL_USD
        cap = self.book.budget.per_day_usd
        if cap is not None and spent > cap:
            raise ViolationError("limit", f"{self.book.name} has spent ${spent} on models, and its cap is ${cap}")
        logged = sum(isinstance(call, ModelCallStarted) for call in self._topics.events(self.book, CALLS))
        if logged < len(provider.paid_at):
            yield "lost", f"{self.book.name} has paid for {len(provider.paid_at)} calls, and logged {logged}"

    def limits(self) -> None:
        """Check limits and accounts with the checker of replays, which shares no code with the agents."""
        for violation in violations(self.book, self._until_overtaken()):
            if violation.kind not in ONLY_IN_REPLAYS:
                raise ViolationError("limit", f"{self.book.name}: {violation.kind}: {violation.text}")

    def _until_overtaken(self) -> list[Event]:
        """Return the log up to a fill that a split has overtaken. The book must halt there."""
        split_at = dict[str, int]()
        end = len(self.log)
        is_halted = False
        for n, event in enumerate(self.log):
            if n > end and event.seq > self.log[end].seq:
                break
            if isinstance(event, CorporateActionTaken) and event.action == "split":
                split_at[event.key] = event.occurred_at
            elif isinstance(event, BreakerTripped | BreakerReset) and event.rule == "invariant":
                is_halted = isinstance(event, BreakerTripped)
            elif isinstance(event, OrderFilled) and event.occurred_at < split_at.get(event.key, 0):
                end = n
        if end < len(self.log) and not is_halted:
            raise ViolationError("limit", f"{self.book.name} trades on after booking old shares as new ones")
        return self.log[:end]


def _compare(what: str, found: list[bytes | None], expected: list[bytes]) -> Missing:
    for number, value in enumerate(found):
        if number >= len(expected) or value != expected[number]:
            is_gap = value in expected
            text = f"lacks {expected[number]!r}" if is_gap else f"has {value!r}, which does not follow from the journal"
            raise ViolationError("lost" if is_gap else "diverged", f"{what} {text}")
    if len(found) < len(expected):
        yield "lost", f"{what} lacks {expected[len(found)]!r}"


def _holds(kind: str, check: Any, *arguments: object) -> None:
    try:
        check(*arguments)
    except AssertionError as error:
        raise ViolationError(kind, str(error).partition("\n")[0]) from None


def lake_is_behind(store: Store, ends: Mapping[tuple[str, int], int]) -> Missing:
    """Yield the partitions that the lake does not have up to these offsets."""
    for place, end in ends.items():
        try:
            links = read_partition(store, *place).links
        except StoreError as error:
            raise ViolationError("diverged", str(error)) from None
        if not links or links[-1].manifest.next < end:
            yield "lost", f"the lake lacks {place[0]}/{place[1]} up to offset {end}"


def check_lake(store: Store, broker: Broker) -> None:
    """Check that the lake is intact, and has exactly the committed records of each partition as far as it goes."""
    report = verify(store)
    for fault in report.faults:
        raise ViolationError("diverged", f"the lake is damaged: {' '.join(fault)}")
    for chain in report.chains:
        manifests = [link.manifest for link in chain.links]
        found = [each for batch in segments_of(store, manifests, {}) for _, records in batch for each in records]
        messages = broker.partition((chain.topic, chain.partition)).read(0, manifests[-1].next if manifests else 0)
        if found != [record_of(message) for message in _without_fillers(messages)]:
            kind = "lost" if len(found) < len(messages) else "diverged"
            raise ViolationError(kind, f"the lake has {len(found)} records of {chain.name}, and Kafka {len(messages)}")
