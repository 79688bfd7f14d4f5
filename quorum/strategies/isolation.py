"""Runs a function that loads a book's own Python files in a child process, which gets none of the venues' keys.

This is not a sandbox: the code has all the permissions of the user who runs it. The library's rules need no process.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Callable
from multiprocessing.connection import Connection, Pipe
from pathlib import Path
from typing import Any, TypeVar

import msgspec

from quorum.connectors.keys import without_venue_keys
from quorum.runtime.environment import keys_in
from quorum.schemas.book.book import Book
from quorum.schemas.errors import BookError, QuorumError
from quorum.strategies.library import built_in_name
from quorum.user_code.consent import Handover

MAX_REPLY_BYTES = 256_000_000
T = TypeVar("T")


class _Reply(msgspec.Struct):
    """What the child sends. It is never a pickle, because loading one would run the child's code in the parent."""

    result: bytes = b""
    error: str = ""
    is_value_error: bool = False


def has_own_code(book: Book) -> bool:
    """Return whether a book's strategy or risk file is a user's, and not one of the library's."""
    return not all(map(built_in_name, book.hosted_code))


def environment_for_own_code() -> dict[str, str]:
    """Return the environment without the keys of venues, Kafka and AWS. Only trusted code sees the user's others."""
    hidden = {name for name in keys_in(os.environ) if name.startswith(("QUORUM_", "AWS_"))} - {"QUORUM_STATE_KEY"}
    kept = {name: x for name, x in without_venue_keys(os.environ).items() if name not in hidden}
    return kept | {"PYTHONPATH": os.pathsep.join(str(Path(each).absolute()) for each in sys.path)}


def run_isolated(books: list[Book], returns: type[T] | None, function: Callable[..., T], *arguments: object) -> T:
    """Return `function(*arguments)`, computed in a child process if one of the `books` has code of its own.

    `returns` is the type of the result. Raises ValueError if the function does, and BookError if it raises one of
    Quorum's errors or its process dies.
    """
    if not any(map(has_own_code, books)):
        return function(*arguments)

    pipe, theirs = Pipe()
    with theirs:
        child = subprocess.Popen(  # noqa: S603 - our own module
            [sys.executable, "-Pc", f"from {__name__} import main; main({theirs.fileno()})"],
            env=environment_for_own_code(),
            stdin=subprocess.DEVNULL,
            pass_fds=[theirs.fileno()],
        )
    with child, pipe:
        try:
            pipe.send(Handover.of_this_process()._replace(withheld={}))
            pipe.send((function, arguments))
            reply = msgspec.msgpack.decode(pipe.recv_bytes(MAX_REPLY_BYTES), type=_Reply)
        except (EOFError, OSError, msgspec.MsgspecError):
            files = ", ".join(each.file for each in books[0].hosted_code)
            raise BookError(f"{files}: the process that loads this code has died; see its output above") from None
        finally:
            child.kill()  # the code may have left threads behind

    if reply.error:
        raise (ValueError if reply.is_value_error else BookError)(reply.error)
    kind: Any = returns
    result: T = msgspec.json.decode(reply.result, type=kind)
    return result


def main(descriptor: int) -> None:
    """Run the one call that the parent sends through the pipe `descriptor`."""
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # only the parent says that it was interrupted
    pipe = Connection(descriptor)
    pipe.recv().accept()
    function, arguments = pipe.recv()
    try:
        reply = _Reply(result=msgspec.json.encode(function(*arguments)))
    except QuorumError as error:
        reply = _Reply(error=str(error))
    except ValueError as error:
        reply = _Reply(error=str(error) or "ValueError", is_value_error=True)
    sys.stdout.flush()
    pipe.send_bytes(msgspec.msgpack.encode(reply))
