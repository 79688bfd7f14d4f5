"""Puts the errors of a user's code into words."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from traceback import format_exception, walk_tb
from types import FrameType

from quorum.runtime.environment import VARIABLES
from quorum.schemas.errors import BookError, QuorumError, StoppedError
from quorum.schemas.fields import as_name
from quorum.strategies.host.habits import advice_on

USER_MODULE = "quorum_strategy_"
"""How the module name of a user's file begins."""
SHORTEST_SECRET = 8


class StrategyAnswerError(QuorumError):
    """A strategy or a risk file has returned something that it may not."""

    exit_code = StoppedError.exit_code


def described(error: BaseException) -> str:
    """Return an error with its line in the user's file, without addresses, keys, or a library's pages of advice."""
    text = "it needs too much memory" if isinstance(error, MemoryError) else str(getattr(error, "msg", None) or error)

    # A message may quote a secret, so the name of its environment variable takes its place.
    for name, value in VARIABLES.items():
        if len(value) >= SHORTEST_SECRET and re.search("KEY|SECRET|TOKEN|PASS", name.upper()):
            text = text.replace(value, f"${name}")

    if not text or not isinstance(error, TypeError | ValueError | SyntaxError | QuorumError):
        text = f"{type(error).__name__}: {text}".removesuffix(": ")
    first_line = "".join(filter(str.isprintable, text.strip().partition("\n")[0]))
    return _line_of(error) + re.sub(r"://\S+", "://...", first_line)


def for_topic(error: BaseException) -> str:
    """Describe an error for publishing on Kafka.

    For the user's own code only its type is given, as a message may hold secrets.
    """
    raised = error.__context__ if isinstance(error, BookError) and error.__context__ else error
    if line := _line_of(raised):
        return f"{line}{type(raised).__name__}; `quorum strategy check` shows such errors in full"
    return printable(described(error))


def own_traceback(error: BaseException) -> str:
    """Return an error's traceback from the user's file on, or an empty string if it has not passed through one."""
    start = error.__traceback__
    while start and not _is_users(start.tb_frame):
        start = start.tb_next
    if start is None:
        return ""
    advice = advice_on(error)
    return "".join(format_exception(type(error), error, start)) + (f"Hint: {advice}\n" if advice else "")


def _is_users(frame: FrameType) -> bool:
    return str(frame.f_globals.get("__name__")).startswith(USER_MODULE)


def _line_of(error: BaseException) -> str:
    """Return the last line of the user's file that an error has passed through, as a prefix."""
    frames = walk_tb(error.__traceback__)
    lines = [number for frame, number in frames if _is_users(frame)]
    if lines:
        line = lines[-1]
    elif isinstance(error, SyntaxError):
        line = error.lineno or 0
    else:
        line = 0
    return f"line {line}: " if line else ""


def printable(text: str) -> str:
    """Clean a user's text for the log, removing memory addresses, which would differ when the run is repeated."""
    return as_name(re.sub(r" at 0x[0-9a-fA-F]+", "", text))


def locate(error: BaseException, file: str, when: str) -> None:
    """Add to an error in which file and when it was raised. Its traceback stays its own.

    Raises StrategyAnswerError in place of a SystemExit, which would end the host as if all were well.
    """
    if isinstance(error, SystemExit):
        raise StrategyAnswerError(f"{file}, {when}: {described(error)}; return an answer instead of exiting") from error
    if isinstance(error, StrategyAnswerError):
        error.reworded(f"{file}, {when}: {error}")
    else:
        error.add_note(f"{file} failed {when}.")


@contextmanager
def as_book_error(file: str) -> Iterator[None]:
    """Turn whatever a user's file raises within the block into a BookError."""
    try:
        yield
    except QuorumError:
        raise
    except (Exception, SystemExit) as error:  # noqa: BLE001 - whatever the file raises
        advice = advice_on(error)
        raise BookError(f"{described(error)}{advice and f'; {advice}'}", code="code_failed").in_file(file) from None
