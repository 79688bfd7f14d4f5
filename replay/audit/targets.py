"""Where an audit gets the answers of a book's strategy and risk file: from the journal, or by running them again.

Code from a run's folder is never executed. Only the library's rules and the files that the user names are.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from quorum.agents.desk import Desk
from quorum.agents.state.snapshot import NEVER
from quorum.replay.audit.journal import in_batches
from quorum.runs.log import JOURNAL
from quorum.runs.rundir import RunDir
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from quorum.schemas.errors import BookError, DivergedError, StoppedError
from quorum.schemas.events.targets import EntryChecked, HaltRequested, StrategyWarned, TargetsStated
from quorum.strategies.host.follower import StrategyRunner
from quorum.strategies.host.loading import load_file
from quorum.strategies.library import built_in_name, library


class AllowedCode:
    """Decides which strategy and risk files an audit may run: the library's, and those that the user has named.

    It also describes, for the audit's report, which code was run again and which was not.
    """

    def __init__(self, named: Collection[Code]) -> None:
        """Allow the library, and the user's own copies of a book's files."""
        self._named = named
        self._copies = {_digests(code): code for code in (*library().values(), *named)}
        self.rerun: set[str] = set()
        self._not_run: set[str] = set()
        self._is_external = False

    def admit(self, *books: Book) -> bool:
        """Return whether the audit has allowed copies of all these books' Python files, and so can run them again.

        The result is noted for `proven` and `trusted`. Raises BookError if the user has named files, but one that the
        books need is not among them.
        """
        files = [code for book in books for code in (book.strategy.code, book.risk.code) if code]
        self._copies |= {_digests(code): code for code in files if built_in_name(code)}  # from a sweep of signals
        missing = [code for code in files if _digests(code) not in self._copies]
        if missing and self._named:
            raise BookError(
                f"the run used {missing[0]}, not {', '.join(map(str, self._named))}; an audit runs no code from a"
                " run's folder, so name your copy of that file with --code"
            )

        used = [*files, *(book.strategy.rule for book in books if book.strategy.is_hosted)]
        if missing:
            self._not_run.update(map(str, used))
        else:
            self.rerun.update(map(str, used))
        self._is_external = any(book.strategy.rule == "external" for book in books)
        return not missing

    def load(self, code: Code) -> Mapping[str, object]:
        """Run the user's or the library's copy of a Python file that `admit` accepted, and return its global names."""
        return load_file(self._copies[_digests(code)])

    def proven(self) -> Iterator[str]:
        """Yield a phrase for the audit's report that names the code whose outputs were verified by running it again."""
        if self.rerun:
            yield f"the answers of {' and '.join(sorted(self.rerun))}, by running that code again"

    def trusted(self) -> Iterator[str]:
        """Yield phrases for the audit's report that name the code whose logged outputs were accepted unverified."""
        if self._is_external:
            yield "how the external strategy arrived at its targets"
        if self._not_run:
            names = " and ".join(sorted(self._not_run))
            yield f"the answers of {names}, as journaled; to run that code again, name your copy with --code"


def _digests(code: Code) -> tuple[str, ...]:
    """Return the digests of a file and of its model's files. A pickle is code too."""
    return code.sha256, *(each.sha256 for each in code.files or ())


class JournaledAnswers:
    """Replaces the user's strategy in an audit, by feeding its logged outputs back at their original positions."""

    def __init__(self, run: RunDir, desk: Desk) -> None:
        """Open the journal. An outsider's targets are left out, because they come from the archive."""
        kinds: list[type[Event]] = [TargetsStated, StrategyWarned] if desk.book.strategy.is_hosted else []
        kinds += (EntryChecked, HaltRequested) if desk.book.risk.code else ()
        self._desk = desk
        self._rest = run.events(JOURNAL, *kinds)
        self._next = next(self._rest, None)
        self.due = self._next_time()

    def answer(self, _closed: object, now: int, journal: Callable[[Event], None]) -> None:
        """Feed back the strategy's logged outputs that are due by now."""
        while self._next_time() <= now and (answer := self._take(now)):
            journal(answer)
        if self.due <= now:
            self.due = NEVER  # another record of this moment comes first

    def follow(self, _record: Event, _events: Sequence[Event]) -> Iterable[Event]:
        """Return the next journal record if it is a strategy's warning or a risk check's result; else nothing."""
        answer = None if isinstance(self._next, TargetsStated) else self._take(self._desk.now)
        self.due = self._next_time()
        return [answer] if answer else ()

    def _next_time(self) -> int:
        return max(self._next.observed_at, self._desk.now) if self._next else NEVER

    def _take(self, now: int) -> Event | None:
        """Return the next logged answer, dated `now`, if it is the journal's next record; else None."""
        answer = self._next
        if answer is None or answer.seq != self._desk.seq + 1:
            return None
        self._next = next(self._rest, None)
        return replace(answer, observed_at=now)

    def snapshot(self) -> bytes:
        """Raise NotImplementedError: an audit always starts at the beginning, so it takes no snapshots."""
        raise NotImplementedError

    def restore(self, data: bytes) -> None:
        """Raise NotImplementedError: an audit always starts at the beginning, so it restores no snapshots."""
        raise NotImplementedError


class CheckingFollower(StrategyRunner):
    """Runs a live session's strategy again in an audit, to check its outputs against those in the log."""

    def __init__(self, name: str, book: Book | None, code: AllowedCode) -> None:
        """Pass `book` if the journal does not contain its settings."""
        self._given: set[Event] = set()
        """The risk file's answers so far. One may reach the journal twice, or after a resume has made it needless."""
        super().__init__(name, book, code.load)

    def feed(self, records: Iterable[Event]) -> None:
        """Run the strategy on journal records. Raises DivergedError if its output differs from the log's."""
        for batch in in_batches(records):
            if not self.has_ended:
                self._follow_batch(batch)

    def _follow_batch(self, records: Sequence[Event]) -> None:
        """Follow records until the book ends. Unlike a live strategy, this lets its errors end the audit."""
        for record in self.running.skip_quiet_ticks(records, until=lambda: self.due):
            self.seq = record.seq
            try:
                self._follow(record)
            except StoppedError:
                # The audit of the orders has found that the live desk failed here too, and was then killed.
                self._is_stopped = True
            if self.has_ended:
                return

    def _follow_input(self, desk: Desk, record: Event, events: Sequence[Event]) -> None:
        """Handle a record as live, but raise DivergedError at an answer that the risk file has not given again."""
        is_answer = isinstance(record, EntryChecked) or (isinstance(record, HaltRequested) and not record.is_failure)
        if is_answer and _content(record) not in self._given:
            raise DivergedError(
                f"{JOURNAL}.jsonl: the risk file, run again, does not give the answer in record {record.seq}"
            )
        super()._follow_input(desk, record, events)
        self._given.update(_content(each) for each in self._state.owed if not isinstance(each, TargetsStated))

    def _differ(self, _desk: Desk, record: TargetsStated, instrument: str) -> None:
        raise DivergedError(
            f"{JOURNAL}.jsonl: the strategy, run again, states another target for {instrument} than record {record.seq}"
        )


def _content(answer: Event) -> Event:
    """Return an answer without what its way to the journal has added."""
    return replace(answer, book="", seq=0, occurred_at=0, observed_at=0)
