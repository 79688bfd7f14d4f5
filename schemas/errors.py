"""Errors that a user can fix. Each message is one sentence: what is wrong, where, and what to do.

The sentence is for people alone. Code that must tell two errors apart reads their `code`, and code that needs a part of
one, such as a setting or a path, reads its `facts`.

QuorumError
├── RefusedError      an event or a row is invalid
├── BookError         a BOOK.yaml is invalid
├── ArchiveError      an archive, file or folder cannot be read or written
├── StoreError        a bucket or folder of a lake cannot be reached, read or written
├── FeedError         a feeds.yaml is invalid, or a source fails temporarily
│   └── UnreachableError  an exchange does not give a book its markets or history
├── ProxyError        a variable such as HTTPS_PROXY is invalid
├── SecretError       a key is missing, or may not be sent where a file says
├── VenueError        an exchange cannot be reached, or does not answer a request
│   └── OutageError   it is down or busy, so waiting may help
├── QueryError        a query cannot be run
├── DatabaseError     a PostgreSQL server cannot be reached
├── NotFoundError     a request names a book or an event that does not exist
├── LogError          a live book's log cannot be read or written
│   └── KafkaError    a Kafka cluster cannot be reached, or a setting is invalid
├── StoppedError      an agent raised an exception: the book stopped and skipped nothing
├── ReplacedError     another executor has taken over an account
└── DivergedError     a rebuilt log differs from the recorded one
"""

import re
from collections.abc import Iterator
from typing import Any, Literal, Self

from quorum.schemas.logins import without_logins


class QuorumError(Exception):
    """An error that the user can fix. The command line prints only its message.

    A program reads `code`, which names the case, and `facts`, which holds its details by name. The wording of the
    message may change in any release.
    """

    code = "error"
    exit_code = 2
    _without_path = ""

    def __init_subclass__(cls) -> None:
        """Name the default code after the class: that of `NotFoundError` is "not_found"."""
        if "code" not in cls.__dict__:
            cls.code = "_".join(re.findall("[A-Z][a-z0-9]*", cls.__name__.removesuffix("Error"))).lower()

    def __init__(self, message: str = "", *, code: str = "", **facts: object) -> None:
        """Create the error. A `code` names a case that the class alone does not tell apart."""
        super().__init__(message)
        self.code = code or self.code
        self.facts: dict[str, Any] = facts

    def __str__(self) -> str:
        """Return the message without any API key or login of a URL, because many messages quote what the user wrote."""
        return without_logins(super().__str__())

    @property
    def problem(self) -> str:
        """What is wrong, without the place and the remedy if the error states them apart, for another front end."""
        return without_logins(self.facts.get("problem", "")) or self.without_path

    @property
    def without_path(self) -> str:
        """The message without the file that `in_file` has named."""
        return self._without_path or str(self)

    def reworded(self, message: str, **facts: object) -> Self:
        """Replace the error's message, add facts, and return the error. Its class and code do not change."""
        self.args = (message,)
        self._without_path = ""
        self.facts |= facts
        return self

    def in_file(self, path: object) -> Self:
        """Begin the message with the file that the error is about, unless it does already, and return the error."""
        message = str(self)
        if self.facts.get("path") != str(path) and not message.startswith(str(path)):
            self.reworded(f"{path}: {message}", path=str(path))
            self._without_path = message
        return self


def causes(error: BaseException | None) -> Iterator[BaseException]:
    """Yield an error, and then each one during whose handling the last was raised."""
    while error is not None:
        yield error
        error = error.__context__


class RefusedError(QuorumError, ValueError):
    """An event was refused. The error names the event, the field and the reason.

    All parts are available as attributes. Text quoted from the event is shortened and its control characters are
    escaped, so that it is safe in a terminal, a log and a dead letter.
    """

    def __init__(
        self,
        event: str,
        field: str,
        reason: str,
        event_id: str = "",
        *,
        code: str = "",
        facts: dict[str, Any] | None = None,
    ) -> None:
        """Create the error. `event` is "record" if the type is unknown. `schemas.refusals` lists the codes."""
        self.event, self.field, self.event_id = (_quotable(part, 200) for part in (event, field, event_id))
        self.reason = _quotable(reason, 500)
        where = f"{self.event}.{self.field}" if field else self.event
        super().__init__(f"{where}{f' (id {self.event_id})' if event_id else ''}: {self.reason}")
        self.code = code or ("unreadable" if event == "record" else "invalid")
        self.facts = {"event": self.event, "field": self.field}
        for name, value in (facts or {}).items():
            self.facts[name] = _quotable(value, 200) if isinstance(value, str) else value


def _quotable(text: str, limit: int) -> str:
    shown = (c if c.isprintable() else c.encode("unicode_escape").decode() for c in text[:limit])
    return "".join(shown) + ("…" if len(text) > limit else "")


class BookError(QuorumError):
    """A book is invalid. The message names the field, and so does the fact `setting` where it is known."""

    @classmethod
    def at(cls, setting: str, problem: str, *, code: str = "") -> Self:
        """Return the error about one setting, which is given as a dotted path."""
        return cls(f"{problem}, at `{setting}`", code=code, setting=setting, problem=problem)


class IdleSettingError(BookError):
    """A book states a setting that would have no effect. The message says what it needs."""


class ArchiveError(QuorumError):
    """An archive, file or folder cannot be read or written. The message names its path."""


class StoreError(QuorumError):
    """An object store cannot be reached or refuses a request. The message names the location, but no secret."""


class FeedError(QuorumError):
    """A feeds.yaml is invalid, or a source fails temporarily. The message contains no secret."""

    def __init__(self, message: str, retry_after_s: float = 0.0, *, code: str = "", **facts: object) -> None:
        """Create the error. `retry_after_s` is how long the source asks clients to wait."""
        super().__init__(message, code=code, **facts)
        self.retry_after_s = retry_after_s


class UnreachableError(FeedError):
    """A request to an exchange for its list of markets or its price history failed. The message names the exchange."""

    def __init__(self, message: str, feed: str, retry_after_s: float = 0.0) -> None:
        """Create the error. `feed` is the name of the feed that has asked."""
        super().__init__(message, retry_after_s, feed=feed)
        self.feed = feed


class DeniedError(UnreachableError):
    """An exchange refuses the API key, the user's country or the request. Unlike an outage, waiting will not help."""


class ProxyError(QuorumError):
    """A variable such as HTTPS_PROXY is invalid. The message names it, never its value."""


class SecretError(QuorumError):
    """An API key is missing, or may not be sent to the configured host.

    The message names the key's environment variable, never its value.
    """


class VenueError(QuorumError):
    """An exchange cannot be reached or does not answer a request. The message names the exchange."""


class UnprotectedError(QuorumError):
    """An executor has ended, and may have left a position without its stop."""


class OutageError(VenueError):
    """An exchange is down or busy, or the network is. The same request may work later."""


class ThrottledError(OutageError):
    """An exchange has turned a request away because of its rate limit."""


class UnreadableError(VenueError):
    """A venue has answered, and its adapter does not understand the answer. The message contains it."""


class UnreadableOutageError(UnreadableError, OutageError):
    """A venue answered with a web page or an unknown error code, as during maintenance. A later retry may work."""


class QueryError(QuorumError):
    """A query cannot be run. The message includes the database's error."""


class DatabaseError(QuorumError):
    """A PostgreSQL server cannot be reached, or the connection is lost. The message contains no password."""

    exit_code = 3


class NotFoundError(QuorumError):
    """A request names a book or an event that does not exist."""


class LogError(QuorumError):
    """A live book's event log cannot be read or written. The message names the log's location."""

    exit_code = 3


class KafkaError(LogError):
    """A Kafka cluster cannot be reached or rejects a record, or a Kafka setting is invalid."""


class BlockedError(KafkaError):
    """A Kafka partition has unread records but delivers none of them, although the broker is reachable."""


class RecreatedError(KafkaError):
    """A topic was deleted and created again while it was being read, so the reader's offsets mean nothing."""


class UnconfirmedError(KafkaError):
    """The broker has neither confirmed nor rejected a record, so it may have arrived."""


class StoppedError(QuorumError):
    """A book has stopped, because one of its components (`agent`) could not process a journal record.

    The error names the component, the event, its position in the journal and the reason.
    """

    exit_code = 4

    def __init__(self, agent: str, event: str, seq: int, reason: str) -> None:
        """Create the error. `event` is the id of the event that `agent` failed on, `seq` its journal position."""
        self.agent = agent
        self.event = event
        self.seq = seq
        self.reason = reason
        message = f"the book has stopped at journal record {seq}: agent {agent} failed on {event}: {reason}"
        super().__init__(message, agent=agent, event=event, seq=seq)


class ReplacedError(QuorumError):
    """Another executor has taken over a book's account. A supervisor should not restart this one."""

    exit_code = 8


class DivergedError(QuorumError):
    """A rebuilt log differs from the recorded one. The message names the first difference."""

    exit_code = 1


class FileAccess:
    """A context manager that turns an OSError into an error that names the file, by default an ArchiveError."""

    def __init__(self, place: object, done: Literal["read", "written"], kind: type[QuorumError] = ArchiveError) -> None:
        self._place = place
        self._done = done
        self._kind = kind

    def __enter__(self) -> None: ...

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        if isinstance(error, OSError):
            message = f"cannot be {self._done}: {error.strerror or error}"
            code = "unreadable" if self._done == "read" else "unwritable"
            raise self._kind(message, code=code).in_file(self._place) from None
