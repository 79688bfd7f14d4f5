"""Opens what a user has named as a run: its folder, or a live book's session in a lake."""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, NamedTuple

from quorum.connectors.store.protocol import S3_PREFIX
from quorum.runs.rundir import BOOK
from quorum.schemas.errors import ArchiveError, QuorumError

if TYPE_CHECKING:
    from quorum.lake.reading.session import ExportedSession

_SIGNS_OF_A_LAKE = "manifests/journal", "raw/journal", "raw/books", *(f"{'*/' * n}manifests/0*.json" for n in range(3))


class OpenedRun(NamedTuple):
    """A run's folder that is ready to read: the user's own, or a temporary one exported from a lake."""

    folder: Path
    session: ExportedSession | None = None
    """None unless the folder was read from a lake."""


def is_lake(source: str) -> bool:
    """Return whether this is a bucket, or a folder that an archiver has written."""
    if source.startswith(S3_PREFIX):
        return True
    path = Path(source)
    return path.is_dir() and not (path / BOOK).is_file() and any(any(path.glob(each)) for each in _SIGNS_OF_A_LAKE)


@contextmanager
def open_source(source: str, book: str = "", *, measured: bool = True) -> Iterator[OpenedRun]:
    """Open a run's folder or a lake, and yield a run's folder to read. Raises QuorumError.

    From a lake, the live session of `book` is exported to a temporary folder; `book` may be empty if there is only one.
    With `measured=False`, that folder has only the settings and the log, without summary, tables and report.
    """
    if not is_lake(source):
        if book:
            raise ArchiveError(f"{source}: is not a lake, so there is no book to choose; name a lake, or omit --book")
        yield OpenedRun(Path(source))
        return
    from quorum.lake.reading.session import measure, read_session  # noqa: PLC0415 - a server starts without Arrow

    with TemporaryDirectory(prefix="quorum-session-") as scratch:
        unnamed = Path(scratch, ".run")
        session = read_session(source, book, unnamed)
        folder = unnamed.rename(Path(scratch, session.lake.book))  # pages call a run by its folder's name
        try:
            if measured:
                measure(folder, session.exported, session.sentence)
            yield OpenedRun(folder, session)
        except QuorumError as error:
            error.args = tuple(x.replace(str(folder), source) if isinstance(x, str) else x for x in error.args)
            raise


@contextmanager
def open_sources(sources: Sequence[str], book: str) -> Iterator[list[Path]]:
    """Open several run folders or lakes as `open_source` does, and yield their folders. `book` applies to the lakes."""
    lakes = [*filter(is_lake, sources)]
    if book and not lakes:
        raise ArchiveError("--book chooses among the books of a lake; name a lake, or omit --book")
    with ExitStack() as opened:
        yield [opened.enter_context(open_source(each, book if each in lakes else "")).folder for each in sources]
