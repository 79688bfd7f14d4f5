"""Decides whether a strategy's code may run on this machine. Finding its source in a log is never enough."""

from collections.abc import Collection, Mapping
from socket import gethostname

from quorum.agents.settings import new_desk
from quorum.agents.state.snapshot import pack
from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from quorum.schemas.book.model import model_of
from quorum.schemas.errors import BookError
from quorum.schemas.fields import MAX_BLOB_BYTES
from quorum.strategies.host.host import CodeHost
from quorum.strategies.host.loading import Load, is_function, load_file
from quorum.strategies.isolation import run_isolated
from quorum.strategies.library import built_in_name
from quorum.user_code.trust import is_own_code, may_run_live

BAR_BYTES = 80
"""Most that a saved bar takes."""


class UntrustedError(BookError):
    """A log contains code that nobody has allowed to run on this machine."""

    def __init__(self, code: Code) -> None:
        """Name the file, the machine, and the way out."""
        self.untrusted = code
        super().__init__(
            f"{code} was a function, which only its notebook can run; continue there, or replay it from a file"
            if is_function(code)
            else f"{code} is not trusted on {gethostname()}; read that version of the file, then run"
            f" `{code.trust_command}` there, in its folder"
        )


def require_trusted(code: Code, named: Collection[Code] = ()) -> None:
    """Raise UntrustedError unless code is a built-in strategy, is trusted, is the user's own, or is among `named`."""
    if not (code in named or built_in_name(code) or is_own_code(code)):
        raise UntrustedError(code)


def require_allowed_live(code: Code, named: Collection[Code] = ()) -> None:
    """Raise UntrustedError unless code is trusted, is among `named`, or may run live without the user's keys."""
    if not may_run_live(code):
        require_trusted(code, named)


def live(named: Collection[Code] = ()) -> Load:
    """Return a loader of strategy files that runs only built-in rules, the files in `named`, and those trusted on this
    machine.
    """

    def load_trusted(code: Code) -> Mapping[str, object]:
        require_allowed_live(code, named)
        return load_file(code)

    return load_trusted


def check_code(book: Book) -> None:
    """Load a book's strategy and risk file, which runs them, and raise BookError unless they work with its settings.

    The user must have named or trusted these files. A book with a trained model is not loaded, because the model may
    not exist yet.
    """
    desk = new_desk(book)
    if not model_of(book):
        CodeHost(desk)


def check_live_code(book: Book) -> None:
    """Load a book's strategy, risk file and trained model, and raise BookError unless the book can run live.

    A user's files run in a child process.
    """
    if book.execution.at == "same_close":
        raise BookError(
            f"{book.name} cannot trade live at a close that has passed; set execution.at to `now` or `close`"
        )
    if book.documents:
        from quorum.connectors.documents import library_of  # noqa: PLC0415 - most books have none

        library_of(book)  # a missing one would otherwise show only as alerts
    run_isolated([book], None, _check_warm_up, book)


def _check_warm_up(book: Book) -> None:
    if strategy := CodeHost(new_desk(book)).strategy:
        inputs = strategy.inputs
        bars = len(inputs.graph.timeframes) + max([each.most or 0 for each in inputs.histories], default=0)
        size = len(pack(strategy.saved().inputs)) + BAR_BYTES * bars * len(book.instruments)
        size += inputs.rows.wanted * inputs.rows.bytes_per_bar if inputs.rows else 0
        if size > MAX_BLOB_BYTES:
            raise BookError(
                f"{book.name} cannot run live: its indicators and history take {size:,} bytes, and the message that"
                f" warms them up has room for {MAX_BLOB_BYTES:,}; use fewer instruments, or shorter windows"
            )
