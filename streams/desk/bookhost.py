"""A running book, fed with journal entries, and the journal position that its state reflects."""

from __future__ import annotations

import zlib
from collections.abc import Iterable, Iterator, Sequence
from hashlib import blake2b, sha256
from itertools import islice

import msgspec

from quorum.agents.common.money import plain, total
from quorum.agents.common.records import BARS
from quorum.agents.desk import Desk
from quorum.agents.running import RunningBook, bars_needed_by, locked_in, positions_in
from quorum.agents.series.warmup import is_warm
from quorum.replay.code_version import Software, this_software
from quorum.schemas.base import NS_PER_S, Event, derived_event, derived_id
from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from quorum.schemas.errors import QuorumError, StoppedError
from quorum.schemas.events.actions import ActionApplied
from quorum.schemas.events.control import Command
from quorum.schemas.events.execution import CancelRequested, OrderRequested
from quorum.schemas.events.lifecycle import SoftwareChanged
from quorum.schemas.events.operations import JournalProcessed, ProcessingFailed, StateSaved, failure_of
from quorum.schemas.events.placements import OtherHoldingChanged
from quorum.schemas.fields import MAX_BLOB_BYTES
from quorum.schemas.topics import ORDERS, REQUESTS, TOPIC_OF
from quorum.strategies.runtime import UntrustedError, live
from quorum.streams.desk.progress import processed

COMPRESSION = 1
"""zlib's fastest level; snapshots consist mostly of ids."""
MOST_NAMED = 20
"""Maximum number of instruments in each list of a progress record."""
Repeatable = OrderRequested | CancelRequested | ActionApplied
"""A write-off is not among them: repeated late, it could take another position out of the book."""


class HostState(msgspec.Struct, frozen=True):
    """Content of a snapshot."""

    book: bytes
    orders: int
    requests: int
    outputs: bytes
    software: Software
    unanswered: list[Repeatable] = []


def unanswered(desk: Desk, events: Iterable[Event], entries: Sequence[Event]) -> Iterator[Repeatable]:
    """Yield the requests among a desk's events that Quorum's executor has not answered, up to the new `entries`.

    A user's own executor may know an id from `orders` alone, and would place the order twice if that has lost it.
    """
    for event in events:
        if isinstance(event, Repeatable):
            account = desk.book.accounts.get(event.instrument.partition("@")[2])
            if account and account.kind != "own" and _is_awaited(desk, event, entries):
                yield event


def _is_awaited(desk: Desk, request: Repeatable, entries: Sequence[Event]) -> bool:
    if isinstance(request, ActionApplied):
        followed = (each.cause for each in entries if isinstance(each, OtherHoldingChanged))
        return request.action != "dividend" and request.id not in followed
    working = desk.view.orders.working
    if isinstance(request, CancelRequested):
        return request.order in working
    return request.id in working and working[request.id].status == "requested"


class BookHost:
    """Runs one book on this worker. After the first failure, the book processes no more entries."""

    def __init__(self, name: str, book: Book | None = None, named: Sequence[Code] = ()) -> None:
        """Start at the beginning of the journal. Pass `book` if the journal does not contain its settings.

        The files of `book` and those in `named` come from the user, so they run without being trusted.
        """
        self.name = name
        self._runtime = live((*named, *(book.code if book else ())))
        self.running = RunningBook(name, book, self._runtime)
        self.software = this_software()
        """Software that produced the state."""
        self.seq = 0
        """Last journal entry that the state reflects."""
        self.now = 0
        self.orders = 0
        """Number of orders and cancels requested so far."""
        self.requests = 0
        """Number of questions sent to models so far."""
        self.outputs = b""
        """Chained hash of the ids of all events emitted so far."""
        self.unanswered: list[Repeatable] = []
        """Requests of which the executor may have no copy."""
        self.failure: ProcessingFailed | None = None
        self.untrusted: Code | None = None
        """The file for which the book has stopped. A new host can continue once it is trusted."""
        self._estimate: tuple[int, int] | None = None
        """Number of bars seen, and the number that the book's own rule still needed then."""

    def feed(self, entries: Sequence[Event]) -> list[Event]:
        """Process entries in order, skipping those already processed, and return the resulting events.

        After a failure, the last event reports it, and the state remains as it was before the failed or missing entry.
        """
        new = [entry for entry in entries if entry.seq > self.seq]
        if not new or self.failure is not None:
            return []
        if new[0].seq != self.seq + 1:
            reason = f"entry {new[0].seq:,} follows {self.seq:,}; restore the journal with `quorum ops lake restore`"
            return [self.stop(StoppedError("journal", new[0].id, self.seq + 1, reason), new[0].observed_at)]
        emitted: list[Event] = []
        try:
            self._feed(new, emitted)
        except StoppedError as error:
            emitted.append(self.stop(error, new[-1].observed_at))
        except UntrustedError as error:
            emitted.append(self.await_trust(error.code, self.seq + 1, new[-1].observed_at))
        except Exception as error:  # noqa: BLE001 - one book's failure must not stop the others
            reason = f"{type(error).__name__}: {error}"
            emitted.append(self.stop(StoppedError("desk", new[0].id, self.seq + 1, reason), new[-1].observed_at))
        if (desk := self.running.desk) and desk.book.accounts:
            self.unanswered = list(unanswered(desk, (*self.unanswered, *emitted), new))
        topics = [TOPIC_OF[type(event)] for event in emitted]
        self.orders += topics.count(ORDERS)
        self.requests += topics.count(REQUESTS)
        for event in emitted:
            if type(event) is not ProcessingFailed:  # it belongs to an entry that has not been processed
                self.outputs = blake2b(self.outputs + event.id.encode(), digest_size=16).digest()
        return emitted

    def _feed(self, entries: Sequence[Event], emitted: list[Event]) -> None:
        lo = 0
        while lo < len(entries):
            hi = self.running.run_end(entries, lo)
            emitted.extend(self.running.process(entries[lo:hi]))
            self.seq, self.now = entries[hi - 1].seq, entries[hi - 1].observed_at
            if isinstance(entries[lo], Command):
                self._estimate = None
            lo = hi

    def stop(self, error: StoppedError, now: int) -> ProcessingFailed:
        """Stop the book and return the event that reports why."""
        self.failure = failure_of(self.name, error, now)
        return self.failure

    def await_trust(self, code: Code, seq: int, now: int) -> ProcessingFailed:
        """Stop the book before entry `seq` because a file is not trusted, and return the event that says what to do."""
        self.untrusted = code
        reason = f"{UntrustedError(code)}. If you no longer have it: `quorum books show {self.name} --code FOLDER`"
        return self.stop(StoppedError("trust", f"{code.sha256[:8]}/{seq}", seq, reason), now)

    def switch_software(self) -> list[SoftwareChanged]:
        """Switch the book to the running software and return the events that record this for audits."""
        previous, self.software = self.software, this_software()
        state = zlib.compress(self.running.snapshot(), COMPRESSION)
        change = msgspec.structs.replace(
            self.software_event(self.now),
            previous_version=previous.version,
            previous_code_sha256=previous.code_sha256,
            state_sha256=sha256(state).hexdigest(),
        )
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
        """Return the event that records which software decides after the last entry. `at` is the time in ns."""
        current = this_software()
        fields = {"seq": self.seq, "version": current.version, "code_sha256": current.code_sha256}
        origin = f"{self.name}/{current.code_sha256}"
        return derived_event(SoftwareChanged, origin, "software", self.seq, book=self.name, at=at, **fields)

    def saved(self) -> StateSaved:
        """Return the compressed state with the journal position that it reflects."""
        saved = HostState(
            self.running.snapshot(), self.orders, self.requests, self.outputs, self.software, self.unanswered
        )
        state = zlib.compress(msgspec.msgpack.encode(saved), COMPRESSION)
        fields = {"seq": self.seq, "state": state, "state_sha256": sha256(state).hexdigest()}
        return derived_event(StateSaved, self.name, "desk-state", self.seq, book=self.name, at=self.now, **fields)

    def restore(self, saved: StateSaved) -> bool:
        """Restore a saved state. Return False and change nothing if it is damaged or this software cannot read it.

        A state whose code is not trusted stops the book. It is intact, so no older one may take its place.
        """
        if saved.book != self.name or sha256(saved.state).hexdigest() != saved.state_sha256:
            return False
        running = RunningBook(self.name, runtime=self._runtime)
        try:
            state = msgspec.msgpack.decode(zlib.decompress(saved.state), type=HostState)
            running.restore(state.book)
            if running.desk is None:  # saved by a version that could not read the settings
                return False
        except UntrustedError as error:
            self.await_trust(error.code, saved.seq + 1, saved.observed_at)
        except (msgspec.MsgspecError, QuorumError, ValueError, KeyError, IndexError, zlib.error):
            return False
        self.running, self.software, self._estimate = running, state.software, None
        self.orders, self.requests, self.outputs = state.orders, state.requests, state.outputs
        self.seq, self.now, self.unanswered = saved.seq, saved.observed_at, state.unanswered
        return True

    def processed(self) -> JournalProcessed:
        """Return how far this book has come and when it next needs a clock entry.

        The event's id contains the hash of all emitted event ids, so equal events mean equal output.
        """
        needed, desk = self.bars_needed, self.running.desk
        held = positions_in(desk) if desk else {}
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
            working_orders=len(desk.view.orders.working) if desk else 0,
            manual=tuple(desk.view.strategy.manual)[:MOST_NAMED] if desk else (),
            locked=tuple(islice(locked_in(desk), MOST_NAMED)) if desk else (),
        )

    def agrees_with(self, published: JournalProcessed) -> bool:
        """Return whether this book has emitted the same events as the desk that reported some progress.

        Estimates are left out, because they depend on when they were made. So is the state, which may be absent.
        """
        ignored = "bars_needed", "warm_at", "gross_quantity", "positions", "working_orders", "manual", "locked"
        own = msgspec.structs.replace(self.processed(), **{name: getattr(published, name) for name in ignored})
        return own == published

    def takeover_error(self, published: JournalProcessed) -> StoppedError:
        """Return the error for a book that this software cannot continue, because it decides differently."""
        reason = (
            f"{self.software} decided up to journal entry {published.seq:,} and saved its state at entry {self.seq:,};"
            f" {this_software()} decides otherwise in between. Start that version once and stop it with Ctrl-C, which"
            " saves its state, then start this one"
        )
        return StoppedError("software", published.id, published.seq + 1, reason)  # an earlier one counts as overcome

    @property
    def bars_needed(self) -> int:
        """Return how many bars must close before the book's rule can decide."""
        desk = self.running.desk
        if desk is None or (runner := desk.strategy.runner) is None:
            return 0 if desk is None else bars_needed_by(desk, self.now)
        if desk.strategy.state.rule.has_failed or is_warm(runner.graph, runner.rewind()[0]):
            return 0
        seen = int(desk.market.state.rows[:, BARS].min())
        then, needed = self._estimate or (seen, 0)
        if 2 * (seen - then) >= needed:  # an estimate is costly, so it is counted down to half
            then, needed = self._estimate = seen, bars_needed_by(desk, self.now)
        return needed - (seen - then)

    def warm_at(self, needed: int) -> int:
        """Return the time in ns at which `needed` more bars will have closed; 0 if none are needed.

        Assumes that a bar closes in every interval.
        """
        desk = self.running.desk
        if desk is None or not needed or not self.now:
            return 0
        bar_ns = desk.book.features.bar_s * NS_PER_S
        return (self.now // bar_ns + needed) * bar_ns
