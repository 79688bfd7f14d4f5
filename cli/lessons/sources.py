"""Reads closed trades and lessons from a run, a new backtest or a live book."""

from __future__ import annotations

from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from msgspec.structs import replace

from quorum.agents.memory.lessons import cases
from quorum.agents.memory.search import Case
from quorum.agents.memory.status import Lesson
from quorum.cli.backtest.running import completed
from quorum.cli.cluster import log_of, running_desk
from quorum.cli.printing import tell
from quorum.replay.settings import Settings
from quorum.reports.pages.lessons import read_cases, read_lessons
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.errors import ArchiveError, QuorumError
from quorum.schemas.events.lessons import LessonProposed
from quorum.schemas.topics import TOPIC_OF
from quorum.storage.book.files import archive_of, load_book
from quorum.storage.rundir import open_run
from quorum.storage.span import parse_span


class History(NamedTuple):
    """A book's closed trades and its lessons, oldest first."""

    book: Book
    cases: list[Case]
    lessons: list[Lesson]


def of_run(folder: Path) -> History:
    """Read a run. Raises ArchiveError if it is none, or did not record its trades."""
    run = open_run(folder)
    book, cases = run.book(), read_cases(run)
    if not cases and not book.lessons.learn:
        raise ArchiveError(
            f"{folder}: recorded no trade's conditions; replay with `lessons.learn: true`, or run"
            " `quorum control learn` on the BOOK.yaml"
        )
    return History(book, cases, read_lessons(run))


def of_backtest(
    path: Path, overrides: list[str] | None, archive: str | None, start: str | None, end: str | None
) -> History:
    """Backtest a book that records its trades but learns nothing on the way, and print the run's caveats."""
    book, (start_ns, end_ns) = load_book(path, overrides, archive), parse_span(start, end)
    book = replace(book, lessons=replace(book.lessons, learn=True, every_hours=None, trust=False))
    with TemporaryDirectory() as folder:
        out, source = Path(folder) / "run", archive_of(book, path, archive)
        settings = Settings(archive=source, out=out, start_ns=start_ns, end_ns=end_ns, report=False, log="decisions")
        tell(*completed(book, settings).caveats)
        return of_run(out)


def of_live(name: str) -> History:
    """Return a live book's latest trades and open lessons. Raises QuorumError if it does not run or keeps no trades."""
    desk = running_desk(name)
    if desk is None or not desk.book.keeps_trades:
        raise QuorumError(f"{name} does not record its trades; set `lessons.learn: true`")
    return History(desk.book, cases(desk.memory), list(desk.memory.state.lessons.lessons.values()))


def review_steps(book: str, seq: int) -> list[Event]:
    """Return the events of the review that a live book's journal entry `seq` asked for."""
    from quorum.streams.ops.commands import emitted_at

    return list(emitted_at(log_of(book), TOPIC_OF[LessonProposed], book, seq))
