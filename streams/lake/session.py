"""Replays a live session from a lake: the book receives its live inputs in the order and at the times of its journal.

Desk and paper account are those of the live system. Answers from models and the venue come from the journal as long as
the book asks the same. Anything new is answered as in any replay, after the latency in the settings. So an unchanged
book repeats its live decisions, and a changed one differs only by its own decisions.

Targets depend on fills. So the journal's targets count only if a whole paper session is repeated unchanged, or if they
are another program's. Otherwise the book's code runs again, and answers as late as it did live.
"""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from heapq import heappop, heappush
from pathlib import Path
from typing import cast

import msgspec
from msgspec.structs import replace

from quorum.agents.common.frame import Frame
from quorum.agents.common.snapshot import NEVER
from quorum.agents.settings import strategy_of
from quorum.archive.reader.archive import Archive
from quorum.archive.reader.files import WRITTEN_MS, SourceFile, extent, tables
from quorum.archive.reader.listing import ALWAYS
from quorum.archive.reader.locate import LAKE, journal_files, lake_files
from quorum.connectors.voters import offline_voters
from quorum.display import formats
from quorum.replay.cassette.gateway import ReplayGateway, load_asked, verdict_id
from quorum.replay.cassette.recorded import RecordedVerdicts, Verdict
from quorum.replay.engine import retrieved
from quorum.replay.run import timing
from quorum.replay.settings import Progress, Settings
from quorum.reports.measures.price_samples import PriceSampler
from quorum.reports.pages.outputs import finish
from quorum.reports.pages.results import Summary
from quorum.schemas.base import NS_PER_MS, Event
from quorum.schemas.book.book import Book, book_of, settings_of
from quorum.schemas.codec import decode_own, encode
from quorum.schemas.errors import ArchiveError, StoppedError
from quorum.schemas.events.actions import ActionApplied
from quorum.schemas.events.control import BookChangeRequested, ClockTicked
from quorum.schemas.events.documents import PassagesRequested
from quorum.schemas.events.execution import CancelRequested, ReleaseRequested
from quorum.schemas.events.market import MARKET_EVENTS
from quorum.schemas.events.targets import TargetsStated
from quorum.schemas.events.verdicts import (
    QuestionAsked,
    VerdictFailed,
    VerdictGiven,
    VerdictRequested,
)
from quorum.schemas.topics import BOOKS, ORDERS, PROGRESS, TARGETS, TOPIC_OF
from quorum.storage.log import FileLog
from quorum.storage.rundir import BOOK, new_run
from quorum.strategies import runtime
from quorum.strategies.host.follower import Follower
from quorum.streams.desk.bookhost import BookHost
from quorum.streams.paper.account import Order, PaperBook

MAX_ROWS = 4_096
"""Maximum number of market events processed at once."""
_ANSWERS = {"fills", "verdicts"}


class Session:
    """A book's journal in a lake, and a book that processes its inputs again."""

    def __init__(self, book: Book, settings: Settings) -> None:
        """Find the journal. Raises ArchiveError if the lake has none for this book in the requested period."""
        self.book, self._settings = book, settings
        self._start, self._end = settings.start_ns or ALWAYS[0], settings.end_ns or ALWAYS[1]
        self._files = journal_files(settings.archive, book.name, self._start, self._end)
        if not self._files:
            raise ArchiveError(
                f"{settings.archive} has no journal of book {book.name!r} in the requested period; use a lake that"
                " archived its live session, or omit --engine journal"
            )
        changes = [entry.settings for entry in self._entries() if isinstance(entry, BookChangeRequested)]
        self._uses_live_settings = bool(changes) and book_of(changes[-1]) == book
        """Whether the session's own settings apply, each from its entry on. A changed book applies from the start."""
        books = [book_of(settings) for settings in changes] if self._uses_live_settings else [book]
        traded = {instrument.id: instrument for each in books for instrument in each.instruments}
        self._instruments = tuple(traded)
        self._prices = PriceSampler(replace(book, instruments=tuple(traded.values())))
        answers = [entry for entry in self._entries() if TOPIC_OF[type(entry)] in _ANSWERS]
        self._live_answers = {answer.id: answer for answer in answers}
        """Live answers from the venue and the models, by id."""
        verdicts = [answer for answer in answers if isinstance(answer, VerdictGiven | VerdictFailed)]
        recorded = RecordedVerdicts((f"journal of {book.name}", verdict) for verdict in verdicts)
        recording = None if settings.cassette is None else load_asked(settings.cassette)
        self._gateway = ReplayGateway(book, recorded, offline_voters(book), recording)
        external_settings = None if changes else book
        self._host = BookHost(book.name, external_settings)
        is_repeated = self._uses_live_settings and next(self._entries()).seq == 1 and not book.accounts
        self._follower = None if is_repeated else Follower(book.name, external_settings, runtime.live(book.code))
        self._unseen = deque[tuple[int, Event]]()
        """The entries that the follower has yet to see, each after its number in the live journal, if it has one."""
        is_same_strategy = bool(changes) and all(strategy_of(book_of(x)) == strategy_of(book) for x in changes)
        self._answers_at_ticks = bool(book.risk.code) or not (is_same_strategy and book.strategy.is_hosted)
        """Whether the code may have to answer where the live code did not."""
        self._paper = PaperBook(book.name, external_settings)
        self._awaited: dict[str, Event] = {}
        """Answers that are delivered at their place in the journal."""
        self._pending: list[tuple[int, int, Event]] = []
        """Answers that are not in the journal, ordered by their own time."""
        self._sent_at = {order.id: at for order, at in reversed(list(self._archived(ORDERS)))}
        """When the live desk's orders were written, in ns. The first record of each order counts."""
        self._pushed = self._rows = 0
        self._orders: list[Order] = []
        latencies = [book.venue.latency_ms, *(book.models[name].latency_ms for name in book.asked)]
        self._span = min(latencies) * NS_PER_MS
        """Shortest latency, in ns: no request made within a run of market events this long is answered within it."""

    def run(self, on_progress: Callable[[Progress], None], stopping: threading.Event) -> Summary:
        """Replay the session into a run folder, until its end or until `stopping` is set.

        Raises StoppedError if an agent fails; the log ends there.
        """
        with new_run(self._settings.out) as out:
            return self._run(out, on_progress, stopping)

    def _run(self, out: Path, on_progress: Callable[[Progress], None], stopping: threading.Event) -> Summary:
        began = time.perf_counter()
        (out / BOOK).write_bytes(msgspec.json.format(encode(self.book), indent=2) + b"\n")
        self._log = FileLog(out)
        span = _span_of(self._files)
        first = 0
        try:
            for run in self._runs():
                first = first or run[0].seq
                self._process(run)
                on_progress(Progress(*span, self._host.now, self._host.seq))
                if stopping.is_set():
                    break
        finally:
            log_sha256 = self._log.close()
        self._prices.write(out / "prices.parquet")
        place = Archive(self._settings.archive, self._files, self.book, self._start, self._end)
        facts = {
            "interrupted": stopping.is_set(),
            "log_sha256": log_sha256,
            "market_events": self._rows,
            "journal_entries": self._host.seq,
            "coverage": self._gateway.coverage,
            "archive": place.inputs(),
            "is_cut_off": first > 1,
            "live": self._compare_live(),
            "timing": timing(self._host.seq, time.perf_counter() - began),
        }
        return finish(out, facts, report=self._settings.report)

    # The journal

    def _entries(self) -> Iterator[Event]:
        """Yield the journal's entries in the requested period, in order."""
        for file in self._files:
            for table in tables(file):
                for line in table["event"].to_pylist():
                    entry = decode_own(line)
                    if self._start <= entry.observed_at < self._end:
                        yield entry

    def _runs(self) -> Iterator[list[Event]]:
        """Yield what the book processes at once: a run of market events or one other entry, with answers in place."""
        run: list[Event] = []
        for entry in self._entries():
            is_market = type(entry) in MARKET_EVENTS
            if run and not (is_market and len(run) < MAX_ROWS and entry.observed_at < run[0].observed_at + self._span):
                yield run
                run = []
            yield from self._due(entry.observed_at, run)
            if not is_market:
                yield from ([each] for each in self._in_place_of(entry))
            elif entry.key in self._instruments:
                run.append(entry)
        if run:
            yield run

    def _in_place_of(self, entry: Event) -> Iterator[Event]:
        """Yield what the book gets where the journal has an entry other than market data."""
        if isinstance(entry, BookChangeRequested) and not self._uses_live_settings:
            if entry.seq == 1:
                yield replace(entry, settings=settings_of(self.book))
        elif TOPIC_OF[type(entry)] == TARGETS:
            yield from self._in_place_of_answer(entry)
        elif entry.id not in self._live_answers:
            if self._follower and self._answers_at_ticks and type(entry) is ClockTicked:
                yield from self._new_answers(self._follower, entry)
            yield entry
        elif entry.id in self._awaited:
            yield replace(self._awaited.pop(entry.id), observed_at=entry.observed_at)

    def _in_place_of_answer(self, entry: Event) -> Sequence[Event]:
        """Return the live answer of a strategy or a risk file if it counts, or else the new ones."""
        desk = self._host.running.desk
        is_external = isinstance(entry, TargetsStated) and desk and desk.book.strategy.rule == "external"
        if self._follower and not is_external:
            return self._new_answers(self._follower, entry)
        if isinstance(entry, TargetsStated) and entry.saw:  # the entries may have other numbers now
            return [replace(entry, saw=max(entry.saw + self._host.seq + 1 - entry.seq, 1))]
        return [entry]

    def _new_answers(self, follower: Follower, entry: Event) -> list[Event]:
        """Let the book's code see as much as the live code had when it wrote `entry`, and return its answers."""
        unseen, saw = self._unseen, entry.saw if isinstance(entry, TargetsStated) else entry.seq
        while unseen and (unseen[0][0] <= saw or follower.due <= unseen[0][1].observed_at):
            follower.feed([unseen.popleft()[1]])
        return follower.answers(entry.observed_at)

    def _due(self, now: int, run: list[Event]) -> Iterator[list[Event]]:
        """Yield the due answers that are not in the journal, preceded by the market events before them."""
        while self._pending and self._pending[0][0] <= now:
            if run:
                yield run.copy()
                run.clear()
            at, _, answer = heappop(self._pending)
            yield [replace(answer, observed_at=max(at, self._host.now))]

    def _compare_live(self) -> str:
        """Return a sentence saying whether the orders match the live session's, or where they first differ."""
        processed = [each.observed_at for each, _ in self._archived(PROGRESS) if each.key == self.book.name]
        until = min(self._host.now, max(processed, default=0))  # the lake may end before the desk's last output
        orders = [cast("Order", event) for event, _ in self._archived(ORDERS)]
        live, replayed = (
            {order.id: replace(order, seq=0) for order in each if order.observed_at <= until}
            for each in (orders, self._orders)
        )
        differing = {
            each.id: each for each in (*replayed.values(), *live.values()) if live.get(each.id) != replayed.get(each.id)
        }
        equal = len(live.keys() | replayed.keys()) - len(differing)
        if not differing:
            return f"All {equal:,} orders and cancels match the live session."
        first = min(differing.values(), key=lambda order: order.observed_at).id
        return (
            f"From {formats.moment(differing[first].observed_at)} UTC on, decisions differ: the live session"
            f" {_describe(live.get(first))}, this run {_describe(replayed.get(first))}; {equal:,} orders and"
            " cancels match."
        )

    def _archived(self, topic: str) -> Iterator[tuple[Event, int]]:
        """Yield the live system's events about the book on a topic, each with its write time in ns."""
        for file in lake_files(self._settings.archive, f"{LAKE}/{topic}", self._start, self._end):
            for table in tables(file):
                written = zip(table["event"].to_pylist(), table[WRITTEN_MS].to_pylist(), strict=True)
                found = ((decode_own(line), at * NS_PER_MS) for line, at in written)
                yield from (record for record in found if record[0].book == self.book.name)

    # Decisions and answers

    def _process(self, run: Sequence[Event]) -> None:
        """Feed inputs to the book, and let venue and models answer its requests."""
        seq, name = self._host.seq, self.book.name
        entries = [replace(entry, book=name, seq=seq + n) for n, entry in enumerate(run, 1)]
        if type(entries[0]) in MARKET_EVENTS:
            self._rows += len(entries)
            self._prices.process(Frame.of_events(entries, self._instruments), self._rows)
        emitted = self._host.feed(entries)
        if self._follower:
            self._unseen += zip([each.seq for each in run], entries, strict=True)
        for entry in entries:
            self._log.journal(entry)
            self._paper.add_entry(entry.seq, entry)
        for event in emitted:
            self._log.derived(event)
            if TOPIC_OF[type(event)] == ORDERS:
                self._orders.append(cast("Order", event))
                self._paper.add_order(event.seq, self._orders[-1], self._sent_at.get(event.id, event.observed_at))
            elif TOPIC_OF[type(event)] == BOOKS:
                self._paper.add_decision(event.seq, event)
            elif isinstance(event, QuestionAsked | PassagesRequested):
                self._ask(event)
        failure = self._host.failure
        if failure is not None:
            raise StoppedError(failure.agent, failure.cause, failure.seq, failure.error)
        self._execute()

    def _execute(self) -> None:
        self._paper.update_progress(self._host.processed())
        self._paper.advance()
        for answer in self._paper.release(NEVER - 1):
            if answer.id in self._live_answers:
                self._awaited[answer.id] = answer
            else:
                self._push(answer)

    def _ask(self, asked: QuestionAsked | PassagesRequested) -> None:
        if isinstance(asked, QuestionAsked):
            for request in asked.requests():
                self._answer(request)
        elif live := self._live_answers.get(asked.answer(0).id):
            self._awaited[live.id] = live
        else:
            self._push(retrieved(self.book, asked))

    def _answer(self, request: VerdictRequested) -> None:
        """Use the live answer if the same model was asked the same question; otherwise answer as a replay does."""
        live = cast("Verdict | None", self._live_answers.get(verdict_id(request.id, request.model)))
        _, parameters, prompt = self._gateway.key(request)
        if live is not None and live.prompt_sha256 == prompt and live.parameters_sha256 in ("", parameters):
            self._awaited[live.id] = live
        else:
            self._push(self._gateway.answer(request))

    def _push(self, answer: Event) -> None:
        self._pushed += 1
        heappush(self._pending, (answer.observed_at, self._pushed, answer))


def _describe(order: Order | None) -> str:
    if order is None:
        return "does nothing"
    if isinstance(order, CancelRequested):
        return f"cancels order {order.order[:8]}"
    if isinstance(order, ActionApplied):
        return f"applies a {order.action} of {order.instrument}"
    if isinstance(order, ReleaseRequested):
        return f"writes off {order.instrument}"
    return f"places an order to {order.side} {order.quantity:f} {order.instrument} ({order.role}, {order.id[:8]})"


def _span_of(files: Sequence[SourceFile]) -> tuple[int, int]:
    first, last = extent(files[0]), extent(files[-1])
    return (first[0], last[1]) if first and last else (0, 1)
