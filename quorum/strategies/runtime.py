"""Decides whose code each host runs. A log or a topic contains a strategy's source, but that never suffices.

What runs a user's code is imported when a book has some.
"""

# ruff: noqa: PLC0415

from __future__ import annotations

from collections.abc import Collection, Mapping
from socket import gethostname

from quorum.agents.desk import Desk
from quorum.agents.series.evaluate import Evaluate, Runtime
from quorum.agents.series.graph import Graph
from quorum.connectors.files.trust import is_trusted, may_run_live
from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from quorum.schemas.book.model import model_of
from quorum.schemas.errors import BookError
from quorum.strategies.library import library

MAX_LIVE_STATE = 68_000
"""Most floats in `HistoryGiven.series`, at nine bytes each and beside the ids of the instruments."""


class UntrustedError(BookError):
    """A log contains code that nobody has allowed to run on this machine."""

    def __init__(self, code: Code) -> None:
        """Name the file, the machine, and the way out."""
        self.code = code
        super().__init__(
            f"{code} is not trusted on {gethostname()}; read that version of the file, then run"
            " `quorum strategy trust FILE` there"
        )


def _load(code: Code) -> Mapping[str, object]:
    from quorum.strategies.load import load

    return load(code)


def _compiled(graph: Graph) -> Evaluate:
    from quorum.strategies.compile import Compiled

    return Compiled(graph)


REPLAY = Runtime(_load, _compiled)
"""For a book that was read from files that the user named."""


def require_trusted(code: Code, named: Collection[Code] = ()) -> None:
    """Raise UntrustedError unless a file is the library's, is trusted on this machine, or was named by the user."""
    if code not in (*named, *library().values()) and not is_trusted(code):
        raise UntrustedError(code)


def live(named: Collection[Code] = ()) -> Runtime:
    """Return the runtime for a book from a journal: it runs the library, `named`, and what may run live here.

    Rules are interpreted, because compiling would stall the worker's other books.
    """

    def load_trusted(code: Code) -> Mapping[str, object]:
        if not may_run_live(code):
            require_trusted(code, named)
        return _load(code)

    return Runtime(load_trusted)


def check_code(book: Book) -> None:
    """Raise BookError unless the user's pure files load and fit the book. A model may do anything, so it is not run."""
    from quorum.agents.settings import started
    from quorum.strategies.host.host import Host

    desk = started(book)
    if not model_of(book):
        Host(desk)


def check_live_code(book: Book) -> None:
    """Run the file of the book's rule or model. Raises BookError unless it loads, fits the book, and can run live."""
    if book.documents:
        from quorum.connectors.documents import library_of

        library_of(book)  # a missing one would otherwise show only as alerts
    if code := model_of(book):
        from quorum.strategies.model.features import FeatureRows

        graph = FeatureRows(book, code, may_compile=False).graph
    elif runner := Desk(book, Runtime(_load)).strategy.runner:
        graph = runner.graph
    else:
        return
    if (size := graph.initial().size + graph.nothing_forming().size) > MAX_LIVE_STATE:
        raise BookError(
            f"{book.name} cannot run live: its indicators remember {size:,} numbers, and the message that warms them up"
            f" has room for {MAX_LIVE_STATE:,}; use fewer instruments, or shorter windows on longer bars"
        )


def for_audit(files: Collection[Code]) -> Runtime:
    """Return a runtime for these files and the library only. It interprets, so an audit also checks the compiler."""
    digests = {code.sha256 for code in (*files, *library().values())}

    def load_named(code: Code) -> Mapping[str, object]:
        if code.sha256 not in digests:
            named = f", not {', '.join(map(str, files))}" if files else ""
            raise BookError(
                f"the run used {code}{named}; an audit runs no code from a run's folder, so name your copy of that"
                " file with --code"
            )
        return _load(code)

    return Runtime(load_named)
