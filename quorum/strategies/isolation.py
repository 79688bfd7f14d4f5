"""Runs a function that loads a book's own Python files in a child process, which gets none of the venues' keys.

This is not a sandbox: the code has all the permissions of the user who runs it. The library's rules need no process.
"""

import os
from collections.abc import Callable
from multiprocessing.connection import Connection
from typing import Any

import msgspec

from quorum.connectors.keys import without_venue_keys
from quorum.runtime.child_process import ChildProcess, reply
from quorum.runtime.environment import keys_in
from quorum.schemas.book.book import Book
from quorum.schemas.errors import BookError, QuorumError
from quorum.strategies.library import built_in_name
from quorum.user_code.consent import Handover


class _Outcome(msgspec.Struct):
    result: bytes = b""
    error: str = ""
    is_value_error: bool = False


def has_own_code(book: Book) -> bool:
    """Return whether a book's strategy or risk file is a user's, and not one of the library's."""
    return not all(map(built_in_name, book.hosted_code))


def environment_for_own_code() -> dict[str, str]:
    """Return the environment without the keys of venues, Kafka and AWS. Only trusted code sees the user's others."""
    hidden = {name for name in keys_in(os.environ) if name.startswith(("QUORUM_", "AWS_"))} - {"QUORUM_STATE_KEY"}
    return {name: x for name, x in without_venue_keys(os.environ).items() if name not in hidden}


def run_isolated[T](books: list[Book], returns: type[T] | None, function: Callable[..., T], *arguments: object) -> T:
    """Return `function(*arguments)`, computed in a child process if one of the `books` has code of its own.

    `returns` is the type of the result. Raises ValueError if the function does, and BookError if it raises one of
    Quorum's errors or its process dies.
    """
    if not any(map(has_own_code, books)):
        return function(*arguments)

    handover = Handover.of_this_process()._replace(withheld={})
    environment = environment_for_own_code()
    child = ChildProcess(books[0].name, _serve, handover, environment=environment, shares_import_path=True)
    try:
        child.send((function, arguments))
        outcome: _Outcome = child.receive(_Outcome)
    except EOFError:
        files = ", ".join(each.file for each in books[0].hosted_code)
        raise BookError(f"{files}: the process that loads this code has died; see its output above") from None
    finally:
        child.close()

    if outcome.error:
        raise (ValueError if outcome.is_value_error else BookError)(outcome.error)
    kind: Any = returns
    result: T = msgspec.json.decode(outcome.result, type=kind)
    return result


def _serve(pipe: Connection, handover: Handover) -> None:
    """Run the one call that the parent sends."""
    handover.accept()
    function, arguments = pipe.recv()
    try:
        outcome = _Outcome(result=msgspec.json.encode(function(*arguments)))
    except QuorumError as error:
        outcome = _Outcome(error=str(error))
    except ValueError as error:
        outcome = _Outcome(error=str(error) or "ValueError", is_value_error=True)
    reply(pipe, outcome)
