"""A running book, fed with journal records, and the journal position that its state reflects."""

import zlib
from collections.abc import Iterable, Iterator, Sequence
from hashlib import blake2b, sha256
from itertools import islice

import msgspec

from quorum.agents.desk import Desk
from quorum.agents.ingestion import indicators
from quorum.agents.running import RunningBook, locked_symbols, open_positions, unbooked_quantities
from quorum.agents.settings import strategy_settings
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.money import plain, total
from quorum.replay.code_version import Software, this_software
from quorum.replay.commit import this_commit
from quorum.schemas.base import NS_PER_S, Event, derived_event, derived_id
from quorum.schemas.book.book import Book
from quorum.schemas.errors import QuorumError, StoppedError
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.decisions import HALTING, BreakerReset, BreakerTripped
from quorum.schemas.events.execution import CancelRequested, OrderRequested
from quorum.schemas.events.lifecycle import SoftwareChanged
from quorum.schemas.events.market import MARKET_EVENTS
from quorum.schemas.events.operations import AlertRaised, JournalProcessed, ProcessingFailed, StateSaved, failure_of
from quorum.schemas.events.placements import OtherHoldingChanged
from quorum.schemas.events.targets import TargetsStated
from quorum.schemas.fields import LATEST_NS, MAX_BLOB_BYTES
from quorum.schemas.topics import ORDERS, REQUESTS, TOPIC_OF
from quorum.streams.workers.desk.executor_watch import ExecutorWatch
from quorum.streams.workers.desk.progress import processed
from quorum.streams.workers.desk.valuation import MOST_NAMED, value_of

COMPRESSION = 1
"""zlib's fastest level; snapshots consist mostly of ids."""
Repeatable = OrderRequested | CancelRequested | CorporateActionApplied
"""The requests that the desk may safely send again.

Write-offs are excluded, because a late repeat could remove a newer position from the book.
"""


class BookRunnerState(msgspec.Struct, frozen=True):
    """The content of a desk's snapshot: the encoded book, counts of its output, and the software that wrote it."""

    book: bytes
    orders: int
    requests: int
    outputs: bytes
    software: Software
    unanswered: list[Repeatable] = []
    strategy_needs: int = 0
    unheard: list[OrderRequested] = []
    """Only in a state of 0.4.0, which has no `executor`."""
    executor: ExecutorWatch | None = None
    halts: dict[str, str] = {}


class _MovedToDesk(msgspec.Struct):
    """What a state of 0.5.0 has under `executor`, and a later one has in its desk."""

    is_own: bool = False
    checksums: dict[str, int] = {}


class _StateOf050(msgspec.Struct):
    executor: _MovedToDesk | None = None


def unanswered(desk: Desk, events: Iterable[Event], records: Sequence[Event]) -> Iterator[Repeatable]:
    """Yield the desk's requests that still await an executor's answer, counting the answers in `records`.

    Requests to a user's own executor are left out. Such an executor may recognize repeats only from topic `orders`, and
    would place an order twice if that topic had lost the original.
    """
    for event in events:
        if isinstance(event, Repeatable):
            _, _, venue = event.instrument.partition("@")
            account = desk.book.accounts.get(venue)
            if account and account.kind != "own" and _is_awaited(desk, event, records):
                yield event


def _is_awaited(desk: Desk, request: Repeatable, records: Sequence[Event]) -> bool:
    """Return whether a request still needs an executor's answer, after the journal `records`."""
    if isinstance(request, CorporateActionApplied):
        followed = (each.cause for each in records if isinstance(each, OtherHoldingChanged))
        return request.action != "dividend" and request.id not in followed

    instrument = desk.instruments.get(request.instrument)
    if instrument is None:
        return False
    working = instrument.orders.working | instrument.orders.protective
    if isinstance(request, CancelRequested):
        return request.order in working
    order = working.get(request.id)
    return order is not None and not (order.is_accepted or order.has_filled)


class BookRunner:
    """Runs one book on this worker. After the first failure, the book processes no more records."""

    def __init__(self, name: str, book: Book | None = None) -> None:
        """Start at the beginning of the journal. Pass `book` if the journal does not contain its settings."""
        self.name = name
        self.running = RunningBook(name, book)
        self._commit = this_commit()  # now, before the checkout can move on
        self.software = this_software()
        """Software that produced the state."""
        self.seq = 0
        """Last journal record that the state reflects."""
        self.now = 0
        self.orders = 0
        """Number of orders and cancels requested so far."""
        self.requests = 0
        """Number of questions sent to models so far."""
        self.outputs = b""
        """Chained hash of the ids of all events emitted so far."""
        self.unanswered: list[Repeatable] = []
        """Requests of which the executor may have no copy."""
        self.executor = ExecutorWatch()
        self._halts: dict[str, str] = {}
        """By breaker that halts the whole book, the text of its alert. Readers of `alerts` may no longer find it."""
        self.failure: ProcessingFailed | None = None
        self._strategy_needs = 0
        """Number of bars that the strategy still needed at its last answer; 1 until its first."""

    @property
    def due(self) -> int:
        """Time of the next clock event that the book needs, in ns."""
        return NEVER if self.failure else self.running.due

    @property
    def awaits_strategy(self) -> bool:
        """Whether the desk waits for an answer of the strategy or the risk file."""
        desk = self.running.desk
        return desk is not None and (
            desk.awaited_answers.overdue_at != NEVER or desk.risk_state.current_check is not None
        )

    def feed(self, records: Sequence[Event]) -> list[Event]:
        """Process records in order, skipping those already processed, and return the resulting events.

        After a failure, the last event reports it, and the state remains as it was before the failed or missing record.
        """
        new = [record for record in records if record.seq > self.seq]
        if not new or self.failure is not None:
            return []
        if new[0].seq != self.seq + 1:
            reason = f"record {new[0].seq:,} follows {self.seq:,}; restore the journal with `quorum ops lake restore`"
            return [self.stop(StoppedError("journal", new[0].id, self.seq + 1, reason), new[0].observed_at)]

        emitted: list[Event] = []
        try:
            for record in new:
                emitted += self._process(record)
        except StoppedError as error:
            emitted.append(self.stop(error, new[-1].observed_at))
        except Exception as error:  # noqa: BLE001 - one book's failure must not stop the others
            reason = f"{type(error).__name__}: {error}"
            emitted.append(self.stop(StoppedError("desk", new[0].id, self.seq + 1, reason), new[-1].observed_at))

        desk = self.running.desk
        if desk and desk.book.accounts:
            self.unanswered = list(unanswered(desk, (*self.unanswered, *emitted), new))

        # The progress report has these counts and this hash, so that another desk can compare its output.
        topics = [TOPIC_OF[type(event)] for event in emitted]
        self.orders += topics.count(ORDERS)
        self.requests += topics.count(REQUESTS)
        for event in emitted:
            if type(event) is not ProcessingFailed:  # it belongs to a record that has not been processed
                self.outputs = blake2b(self.outputs + event.id.encode(), digest_size=16).digest()
        return emitted

    def _process(self, record: Event) -> list[Event]:
        """Apply one journal record and return its events. Track the executor, halts and the strategy's warm-up."""
        before = self.running.desk
        events = self.running.process(record)
        desk = self.running.desk
        self.seq = record.seq
        self.now = record.observed_at

        if desk and (events or type(record) not in MARKET_EVENTS):
            self.executor.follow(desk, record, events)
            self._follow_halts(events)

        if type(record) is TargetsStated:
            self._strategy_needs = record.bars_needed
        elif desk is not before and desk:
            has_new_strategy = before is None or strategy_settings(before.book) != strategy_settings(desk.book)
            if has_new_strategy:
                self._strategy_needs = int(desk.awaits_answers)
        return events

    def _follow_halts(self, events: Sequence[Event]) -> None:
        """Remember why a breaker has halted the book, until it is reset. `events` follow from one journal record."""
        for place, event in enumerate(events):
            if type(event) is BreakerReset and event.key == self.name:
                self._halts.pop(event.rule, None)
            elif type(event) is BreakerTripped and event.key == self.name and event.response in HALTING:
                # A breaker with a limit alerts after it has tripped, and any other before.
                beside = events[place + 1 : place + 2] if event.limit else events[max(place - 1, 0) : place]
                text = next((each.text for each in beside if type(each) is AlertRaised), event.reason)
                self._halts.setdefault(event.rule, text)

    def reminders(self) -> list[Event]:
        """Return the requests that the executor should get again, and the alerts about it that are due."""
        desk = self.running.desk
        return self.executor.reminders(desk) if desk and self.failure is None else []

    def stop(self, error: StoppedError, now: int) -> ProcessingFailed:
        """Stop the book and return the event that reports why."""
        self.failure = failure_of(self.name, error, now)
        return self.failure

    def switch_software(self) -> list[SoftwareChanged]:
        """Switch the book to the running software and return the events that record this for audits."""
        previous = self.software
        self.software = this_software()
        state = zlib.compress(self.running.snapshot(), COMPRESSION)
        change = msgspec.structs.replace(
            self.software_event(self.now),
            previous_version=previous.version,
            previous_code_sha256=previous.code_sha256,
            state_sha256=sha256(state).hexdigest(),
        )

        # A state that is too large for one event is split over several.
        return [
            msgspec.structs.replace(
                change,
                id=f"{change.id}/{part}" if part else change.id,
                part=part,
                state=state[at : at + MAX_BLOB_BYTES],
            )
            for part, at in enumerate(range(0, len(state), MAX_BLOB_BYTES))
        ]

    def software_event(self, at: int) -> SoftwareChanged:
        """Return the event that records which software decides after the last record. `at` is the time in ns."""
        current = this_software()
        fields = {
            "seq": self.seq,
            "version": current.version,
            "code_sha256": current.code_sha256,
            "commit": self._commit,
        }
        origin = f"{self.name}/{current.code_sha256}"
        return derived_event(SoftwareChanged, origin, "software", self.seq, book=self.name, at=at, **fields)

    def saved(self) -> StateSaved:
        """Return the compressed state with the journal position that it reflects."""
        saved = BookRunnerState(
            self.running.snapshot(),
            self.orders,
            self.requests,
            self.outputs,
            self.software,
            self.unanswered,
            self._strategy_needs,
            executor=self.executor,
            halts=self._halts,
        )
        state = zlib.compress(msgspec.msgpack.encode(saved), COMPRESSION)
        fields = {"seq": self.seq, "state": state, "state_sha256": sha256(state).hexdigest()}
        return derived_event(StateSaved, self.name, "desk-state", self.seq, book=self.name, at=self.now, **fields)

    def restore(self, saved: StateSaved) -> bool:
        """Restore a saved state. Return False and change nothing if it is damaged, or unreadable to this software."""
        if saved.book != self.name or sha256(saved.state).hexdigest() != saved.state_sha256:
            return False

        running = RunningBook(self.name)
        try:
            encoded = zlib.decompress(saved.state)
            state = msgspec.msgpack.decode(encoded, type=BookRunnerState)
            running.restore(state.book)
            if running.desk is None:  # saved by a version that could not read the settings
                return False
        except msgspec.MsgspecError, QuorumError, ValueError, KeyError, IndexError, zlib.error:
            return False

        if moved := msgspec.msgpack.decode(encoded, type=_StateOf050).executor:
            running.desk.has_outside_executor |= moved.is_own
            running.desk.accounts.checksums |= moved.checksums

        self.running = running
        self.software = state.software
        self._strategy_needs = state.strategy_needs
        self.orders = state.orders
        self.requests = state.requests
        self.outputs = state.outputs
        self.seq = saved.seq
        self.now = saved.observed_at
        self.unanswered = state.unanswered
        self.executor = state.executor or ExecutorWatch(unheard={order.id: order for order in state.unheard})
        self._halts = state.halts
        return True

    def processed(self) -> JournalProcessed:
        """Return how far this book has come and when it next needs a clock event.

        The event's id contains the hash of all emitted event ids, so equal events mean equal output.
        """
        needed = self.bars_needed
        desk = self.running.desk
        held = open_positions(desk) if desk else {}
        listed = desk.instrument_list if desk else []
        unbooked = unbooked_quantities(desk) if desk else {}
        stalled = self.executor.stalled(desk) if desk else []

        return processed(
            derived_id(f"{self.name}/{self.outputs.hex()}", "desk", self.seq),
            self.name,
            self.seq,
            self.now,
            due=self.running.due,
            orders=self.orders,
            requests=self.requests,
            bars_needed=needed,
            warm_at=self.warm_at(needed),
            gross_quantity=plain(total(each.copy_abs() for each in held.values())),
            positions=held if len(held) <= MOST_NAMED else None,
            working_orders=sum(len(each.orders.working) + len(each.orders.protective) for each in listed),
            unanswered_since=self.executor.unanswered_since(desk) if desk else 0,
            stalled=tuple(dict.fromkeys(instrument.name for instrument, _ in stalled))[:MOST_NAMED],
            own_executor=bool(desk and desk.has_outside_executor and not desk.book.accounts),
            halts=dict(self._halts) or None,
            unbooked=unbooked or None,
            manual=tuple(each.name for each in listed if each.goal.is_manual)[:MOST_NAMED],
            locked=tuple(islice(locked_symbols(desk), MOST_NAMED)) if desk else (),
            valuation=value_of(desk) if desk else None,
        )

    def agrees_with(self, published: JournalProcessed) -> bool:
        """Return whether this desk has emitted the same events as the desk that wrote the report `published`.

        The warm-up estimates and the fields that describe positions, orders and halts are not compared, because a
        report may lack them.
        """
        own = self.processed()
        compared = "id", "seq", "observed_at", "due", "orders", "requests"
        return all(getattr(own, name) == getattr(published, name) for name in compared)

    def takeover_error(self, published: JournalProcessed) -> StoppedError:
        """Build the error for an upgrade in which the new version does not reproduce the old one's last decisions."""
        reason = (
            f"{self.software} decided up to record {published.seq:,} and saved its state at record {self.seq:,};"
            f" {this_software()} decides otherwise in between. Start that version once and stop it with Ctrl-C, which"
            " saves its state, then start this one"
        )
        return StoppedError("software", published.id, published.seq + 1, reason)  # an earlier one counts as overcome

    @property
    def bars_needed(self) -> int:
        """The number of further bars that the book needs to warm up. A strategy file reports its own number."""
        desk = self.running.desk
        if desk is None or desk.book.strategy.code or desk.book.strategy.rule == "external":
            return self._strategy_needs
        fewest_bars = min(instrument.market.bars for instrument in desk.instrument_list)
        return max(self._strategy_needs, indicators.bars_needed(desk.book) - fewest_bars)

    def warm_at(self, needed: int) -> int:
        """Return the time in ns at which `needed` more bars will have closed; 0 if none are needed.

        Assumes that a bar closes in every interval.
        """
        desk = self.running.desk
        if desk is None or not needed or not self.now:
            return 0
        bar_ns = desk.book.features.bar_s * NS_PER_S
        return min((self.now // bar_ns + needed) * bar_ns, LATEST_NS - 1)
