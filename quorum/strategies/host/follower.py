"""Follows a book's journal with a replica of its desk, and runs the book's strategy and risk file beside that.

It uses neither a clock nor a log. The journal alone determines when the code is called and what it sees, so repeating
the journal after a crash leads to the same answers, with the same ids. An answer is owed until the journal has it.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from logging import getLogger
from typing import Any

import msgspec
from msgspec.structs import replace

from quorum.agents.breakers.strategy import ANSWER_WITHIN_NS
from quorum.agents.desk import Desk
from quorum.agents.policy.resumes import has_lifted_all
from quorum.agents.running import RunningBook
from quorum.agents.settings import strategy_settings
from quorum.agents.state.snapshot import NEVER
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.errors import QuorumError
from quorum.schemas.events.control import BookResumed, HistoryGiven
from quorum.schemas.events.market import MARKET_EVENTS
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.targets import (
    HOST_PREFIX,
    EntryChecked,
    HaltRequested,
    StrategyFailed,
    StrategyWarned,
    TargetsStated,
)
from quorum.schemas.fields import MAX_NOTE_CHARS
from quorum.strategies.host.errors import for_topic
from quorum.strategies.host.host import CodeHost
from quorum.strategies.host.idle import IdlePeriod, idle_period
from quorum.strategies.host.loading import Load
from quorum.strategies.host.moments import Closed
from quorum.strategies.host.statements import Statements
from quorum.strategies.runtime import live

REPEAT_NS = 10 * NS_PER_S
"""Journal time after which an answer that has not arrived there is published again."""
Answer = TargetsStated | StrategyFailed | EntryChecked | HaltRequested | StrategyWarned
log = getLogger("quorum.strategy")


class _State(msgspec.Struct):
    statements: Statements = msgspec.field(default_factory=Statements)
    owed: list[Answer] = []
    """The answers of the book's code that have yet to appear in the journal."""
    has_failed: bool = False
    """A failed strategy still gets every bar, so that its indicators stay current. Its targets wait for a resume."""
    has_risk_file_failed: bool = False


def _continuation(seq: int, records: Iterable[Event]) -> list[Event]:
    """Return the records that continue a journal after its record `seq`, without repeated or out-of-order ones."""
    next_records = []
    for record in records:
        if record.seq == seq + 1:
            next_records.append(record)
            seq += 1
    return next_records


class StrategyRunner:
    """Runs a live book's strategy and risk file, against a copy of the book's state that it builds from the journal."""

    def __init__(
        self,
        name: str,
        book: Book | None = None,
        load: Load | None = None,
        reason_not_to_load: Callable[[Book], str] = lambda _: "",
        on_progress: Callable[[], None] = lambda: None,
    ) -> None:
        """Start at the beginning of the journal. Pass `book` if the journal does not contain its settings.

        By default, only the files of `book` and trusted ones are loaded. `reason_not_to_load` is called before the code
        of any settings runs, and returns why it must not. `on_progress` is called after each record that `feed`
        processes by itself, and not in bulk.
        """
        self.running = RunningBook(name, book)
        self.seq = 0
        self.host: CodeHost | None = None
        """None while the book has no settings, or its code cannot be loaded."""
        self._earlier: CodeHost | None = None
        """The host before, until new code has loaded and taken over from it."""
        self._load = load or live(book.code if book else ())
        self._reason_not_to_load = reason_not_to_load
        self._on_progress = on_progress
        self._state = _State()
        self._closed: Closed = []
        """The bars that have closed, and that the strategy has yet to see."""
        self._published_at: dict[str, int] = {}
        """Journal time at which each owed answer was published, by its id."""
        self._under_way = ""
        """Id of the last published answer with targets. The next waits for it, so as not to state them twice."""
        self._is_stopped = False
        if self.running.desk:
            self._start(self.running.desk)

    @property
    def due(self) -> int:
        """The time in ns at which the strategy stops waiting for late bars, or `NEVER`.

        It proceeds only with the next journal record after that.
        """
        desk = self.running.desk
        if desk and self._closed:
            return desk.now
        return self.host.due if self.host else NEVER

    @property
    def is_loaded(self) -> bool:
        """Whether the book's strategy and risk file are loaded and being called."""
        return self.host is not None

    @property
    def has_ended(self) -> bool:
        """Whether the book is retired, or was stopped by an error in processing its journal."""
        return self._is_stopped or self.running.is_retired

    @property
    def has_answers(self) -> bool:
        """Whether `answers` may return any: some are owed, and the book is not working off a backlog."""
        desk = self.running.desk
        if desk is None or self.has_ended or desk.now < desk.breakers.catching_up_until:
            return False
        return bool(self._state.owed)

    @property
    def idle_period(self) -> IdlePeriod:
        """The next journal records that call for no answer, once the present ones have been published."""
        desk = self.running.desk
        if desk is None:
            return IdlePeriod()
        repeat_times = (at + REPEAT_NS for at in self._published_at.values() if desk.now < at + REPEAT_NS)
        return idle_period(desk, min(self.due, min(repeat_times, default=NEVER)))

    def feed(self, records: Iterable[Event]) -> None:
        """Process the journal records that continue the sequence, and skip repeated or out-of-order ones."""
        next_records = [] if self.has_ended else _continuation(self.seq, records)
        try:
            # A quiet tick closes no bar. It concerns the strategy only if it is the first at or after the time `due`.
            for record in self.running.skip_quiet_ticks(next_records, until=lambda: self.due):
                self.seq = record.seq
                self._follow(record)
                if self.has_ended:
                    return
                self._on_progress()
        except Exception:  # it must not stop other books. The desk fails too, or finds the strategy silent
            log.exception("strategy stopped", extra={"book": self.running.name, "seq": self.seq})
            self._is_stopped = True

    def answers(self, now: int) -> list[Event]:
        """Return the strategy's outputs to publish. Call it only after catching up, so that none is stale."""
        desk = self.running.desk
        state = self._state
        if desk is None or not self.has_answers:
            return []

        # A risk check's result expires. Any other answer that has not reached the journal is published again.
        expired = desk.now - ANSWER_WITHIN_NS
        state.owed = [each for each in state.owed if type(each) is not EntryChecked or each.occurred_at >= expired]
        self._published_at = {id: at for id, at in self._published_at.items() if desk.now < at + REPEAT_NS}

        found: list[Event] = []
        for answer in (each for each in state.owed if each.id not in self._published_at):
            if type(answer) is TargetsStated:
                if self._under_way in self._published_at:
                    continue
                self._under_way = answer.id if answer.targets else ""
            self._published_at[answer.id] = desk.now
            more = {"bars_needed": self._bars_needed()} if desk.is_live and type(answer) is TargetsStated else {}
            found.append(replace(answer, book=desk.book.name, observed_at=max(now, answer.occurred_at), **more))
        return found

    def respond(self, records: Iterable[Event], now: int) -> list[Event]:
        """Process the newest records, and return the outputs to publish."""
        self.feed(records)
        return self.answers(now)

    # One record

    def _follow(self, record: Event) -> None:
        """Apply a journal record to the copy of the desk, and call the book's code if the record calls for that."""
        # The bars collected so far are complete once a record is later, or is not market data.
        before = self.running.desk
        is_market_data = type(record) in MARKET_EVENTS
        if before and self._closed and not (is_market_data and record.observed_at <= before.now):
            self._ask(before)

        events = self.running.process(record)
        if (desk := self.running.desk) is None:
            return
        if desk is not before:  # new settings replace the desk
            self._follow_settings(desk, before)
        elif not is_market_data:
            self._follow_input(desk, record, events)
        elif desk.closed_bars:
            instrument = desk.instruments[record.key]
            self._closed += [(instrument, bar) for bar in desk.closed_bars]
            # The host waits for the other bars of a live feed. Archived bars are grouped by their time.
            if (
                instrument.market.bar_delay
                or instrument.market.forming
                or len(self._closed) >= len(desk.instrument_list)
            ):
                self._ask(desk)

        # The wait for late bars has run out.
        if self.host and self.host.due <= desk.now and not self._closed:
            self._ask(desk)

    def _follow_settings(self, desk: Desk, before: Desk | None) -> None:
        """Load the code of new settings. If the strategy has changed, drop its unsent targets and its failure."""
        if before and strategy_settings(before.book) != strategy_settings(desk.book):
            self._state.statements = Statements()
            self._state.has_failed = False
            self._forget(TargetsStated, StrategyFailed)
        self._start(desk)
        self._owe_answer(desk)

    def _follow_input(self, desk: Desk, record: Event, events: Sequence[Event]) -> None:
        """Handle a record other than market data or new settings. `events` are what the desk has made of it."""
        state = self._state
        is_accepted = not any(type(each) is AlertRaised and each.refuses for each in events)
        if isinstance(record, Answer):
            self._confirm(desk, record, is_accepted=is_accepted)
        elif type(record) is BookResumed and has_lifted_all(record, events):
            had_failed = state.has_failed
            state.has_failed = False
            state.has_risk_file_failed = False
            self._forget(StrategyFailed, HaltRequested)
            if self.host is None:
                self._start(desk)
            if had_failed:
                self._owe_answer(desk)

        if self.host:
            self._pass_on(desk, self.host, record, events)
        if type(record) is HistoryGiven:
            self._owe_answer(desk)  # it reports how many bars are still needed

    def _confirm(self, desk: Desk, record: Answer, *, is_accepted: bool) -> None:
        """Stop owing an answer that has reached the journal, and check its targets against the strategy's own.

        The answer may be that of an earlier process.
        """
        state = self._state
        state.owed = [each for each in state.owed if (each.id, type(each)) != (record.id, type(record))]
        self._published_at.pop(record.id, None)
        if type(record) is not TargetsStated or not (is_accepted and desk.book.strategy.is_hosted):
            return

        if warning := state.statements.take_missed(record.saw):
            self._owe(desk, StrategyWarned, text=warning[:MAX_NOTE_CHARS])
        if record.saw == desk.target_watermarks.answered_seq and (differing := state.statements.confirm(record)):
            self._differ(desk, record, differing[0])
        elif record.targets and any(type(each) is TargetsStated for each in state.owed):
            self._owe_answer(desk)  # without the targets that have just arrived

    def _differ(self, desk: Desk, record: TargetsStated, instrument: str) -> None:
        """Fail the strategy, because its target for an instrument differs from the one in the journal."""
        self._fail(
            desk,
            f"it now arrives at another target for {instrument} than journal record {record.seq:,} has;"
            " `quorum strategy check` finds what it does not repeat after a restart",
        )

    # The book's code

    def _start(self, desk: Desk) -> None:
        """Load the code of a desk's settings. It continues from the code before, as far as that still applies."""
        before = self.host or self._earlier
        self._earlier = before
        self.host = None

        problem: Exception | str
        try:
            problem = self._reason_not_to_load(desk.book)
            if not problem:
                self.host = before.continued(desk) if before else CodeHost(desk, self._load)
                self._earlier = None
                return
        except Exception as error:  # noqa: BLE001 - whatever the file raises
            problem = error

        if desk.book.strategy.is_hosted:
            self._fail(desk, problem)
        else:
            self._fail_risk_file(desk, problem)

    def _ask(self, desk: Desk) -> None:
        """Run the strategy on the bars that have closed, and queue its answer or its failure for publishing."""
        closed = self._closed
        self._closed = []
        try:
            if self.host:
                self.host.answer(closed, desk.now, partial(self._state.statements.add, desk))
        except Exception as error:  # noqa: BLE001 - whatever the strategy raises
            self._fail(desk, error)
        self._owe_answer(desk)

    def _pass_on(self, desk: Desk, host: CodeHost, record: Event, events: Sequence[Event]) -> None:
        """Show a journal record to the strategy and the risk file, and queue their answers for publishing."""
        fail = self._fail
        try:
            answers: Iterable[Any] = host.follow(record, events)
            # The risk file runs only as its answers are read, so any error from here on is its own.
            fail = self._fail_risk_file
            for answer in answers:
                self._state.owed.append(replace(answer, id=HOST_PREFIX + answer.id) if desk.is_live else answer)
        except Exception as error:  # noqa: BLE001 - whatever they raise
            fail(desk, error)

    def _bars_needed(self) -> int:
        """Return about how many more bars the slowest instrument needs to warm up; 0 if that is unknown."""
        try:
            return max(self.host.bars_needed().values(), default=0) if self.host else 0
        except Exception:  # noqa: BLE001 - an estimate must not fail a book
            return 0

    # What is owed

    def _owe_answer(self, desk: Desk) -> None:
        """Queue the strategy's unsent targets for publishing, in place of any earlier answer with targets."""
        state = self._state
        if not state.has_failed and (desk.expects_strategy_reply_per_bar or state.statements.unsent):
            self._forget(TargetsStated)
            state.owed.append(state.statements.answer(desk))

    def _fail(self, desk: Desk, error: Exception | str) -> None:
        """Queue a report that the strategy has failed, unless it already has. Its targets then wait for a resume."""
        if not self._state.has_failed:
            self._state.has_failed = True
            code = desk.book.strategy.code
            file = code.file if code else str(desk.book.strategy.rule)
            self._forget(TargetsStated)
            self._owe(desk, StrategyFailed, file=file, error=self._logged(error, file))

    def _fail_risk_file(self, desk: Desk, error: Exception | str) -> None:
        """Queue a request to halt the book because its risk file has failed, unless it already has."""
        if not self._state.has_risk_file_failed and (code := desk.book.risk.code):
            self._state.has_risk_file_failed = True
            reason = f"{code.file}: {self._logged(error, code.file)}"
            self._owe(desk, HaltRequested, reason=reason[:MAX_NOTE_CHARS], is_failure=True)

    def _logged(self, error: Exception | str, file: str) -> str:
        """Log an exception in full, and return what a topic may show of it, beside the name of the failing `file`."""
        if isinstance(error, Exception):
            log.error("a book's code has failed", exc_info=error, extra={"book": self.running.name})
            if isinstance(error, QuorumError) and error.facts.get("path") == file:
                error.reworded(error.without_path)
            error = for_topic(error)
        return error[:MAX_NOTE_CHARS]

    def _owe(self, desk: Desk, kind: type[Answer], **fields: Any) -> None:
        """Build an answer of this type, and queue it for publishing."""
        book = desk.book.name
        now = desk.now
        id = f"{HOST_PREFIX}{book}/{kind.__name__}/{desk.seq}"
        self._state.owed.append(kind(id=id, key=book, book=book, occurred_at=now, observed_at=now, **fields))

    def _forget(self, *kinds: type[Answer]) -> None:
        """Drop the queued answers of these types."""
        self._state.owed = [each for each in self._state.owed if type(each) not in kinds]

    # Snapshots

    def snapshot(self) -> bytes:
        """Encode the state after record `seq`. It is empty if there is none to continue from."""
        if self.host is None or self._closed or self.has_ended:
            return b""
        try:
            return msgspec.msgpack.encode((self.seq, self.running.snapshot(), self.host.snapshot(), self._state))
        except Exception:
            log.exception("state not saved, so a restart takes longer", extra={"book": self.running.name})
            return b""

    def restore(self, data: bytes) -> bool:
        """Let a new follower continue from a snapshot. Return False, with nothing changed, if that is unreadable."""
        before = self.seq, self.running, self.host, self._state
        self.running = RunningBook(self.running.name)
        self.host = None
        try:
            self.seq, book, host, self._state = msgspec.msgpack.decode(data, type=tuple[int, bytes, bytes, _State])
            self.running.restore(book)
            self._restore_host(host)
        except Exception:  # noqa: BLE001 - unpickling can raise anything
            self.seq, self.running, self.host, self._state = before
            return False
        return True

    def _restore_host(self, data: bytes) -> None:
        """Load the code of the restored settings, and let it continue from its snapshot."""
        if self.running.desk:
            self._start(self.running.desk)
        if self.host:
            self.host.restore(data)
