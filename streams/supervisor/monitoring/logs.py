"""Logging to standard error: one JSON object per line, or plain lines on a terminal.

An object contains `time`, `level`, `logger`, `message` and `worker`, then the fields of `extra` (`book`, `event`,
`seq`, `partition`, ...), and `error` and `trace` if an exception was logged. Text from outside is escaped, so a record
is always one line. Secrets that are passed to `configure` never appear, nor does a proxy's password.
"""

import json  # orjson cannot escape to ASCII, which keeps a line safe for terminals
import logging
import sys
import traceback
from collections import Counter
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime
from typing import TextIO

from quorum.connectors.proxy import proxy_passwords
from quorum.display.output import printable

CLIENT_LOG = logging.getLogger("librdkafka")
"""Logger for messages of the Kafka clients, which otherwise write to standard error directly."""
HIDDEN = "***"
QUORUM_LOGGER = "quorum"
EVERY_S = 10.0
MAX_MESSAGES = 1_000
"""Maximum number of library messages remembered."""
MIN_SECRET_CHARS = 4
"""Minimum length of a secret to hide. A shorter one would garble most lines, and is easy to guess anyway."""
_STANDARD_ATTRIBUTES = frozenset(vars(logging.makeLogRecord({}))) | {"message", "asctime", "taskName"}
"""Attributes of a log record without `extra`."""
_MIN_LEVELS = {
    "faust": logging.WARNING,
    "mode": logging.WARNING,
    "aiokafka": logging.WARNING,
    "aiohttp": logging.WARNING,
    "httpx": logging.WARNING,  # these two log every address, and an address may contain a secret
    "httpx2": logging.WARNING,
    "quorum.streams": logging.WARNING,
}
"""Minimum level by library. Faust logs under the names of the modules that extend it."""


def configure(
    worker: str, *, level: int = logging.INFO, secrets: Iterable[str] = (), stream: TextIO | None = None
) -> None:
    """Send all logs of this process to `stream`, by default standard error, with `secrets` hidden.

    Each call replaces the previous setup.
    """
    out = stream or sys.stderr
    formatter_class = PlainFormatter if out.isatty() else JsonFormatter
    _install_handler(logging.StreamHandler(out), formatter_class(worker, secrets), level)


def configure_command(*, secrets: Iterable[str] = (), stream: TextIO | None = None) -> None:
    """Send warnings and errors of an interactive command to standard error, one plain line each."""
    _install_handler(logging.StreamHandler(stream), PlainFormatter("", secrets), logging.WARNING)


def _install_handler(handler: logging.Handler, formatter: logging.Formatter, level: int) -> None:
    """Make `handler` the only one of this process, with the filters and minimum levels for noisy libraries."""
    handler.setFormatter(formatter)
    handler.addFilter(_demote_fencing)
    handler.addFilter(Repeats())
    logging.basicConfig(level=level, handlers=[handler], force=True)
    logging.captureWarnings(capture=True)
    for name, min_level in _MIN_LEVELS.items():
        logging.getLogger(name).setLevel(max(level, min_level))


def _demote_fencing(record: logging.LogRecord) -> bool:
    """Turn a Kafka client's fatal error into a warning if its worker was only replaced, as in every takeover."""
    if record.name == CLIENT_LOG.name and record.levelno > logging.WARNING and "fenced" in record.getMessage().lower():
        record.levelno = logging.WARNING
        record.levelname = "WARNING"
    return True


class Repeats(logging.Filter):
    """Passes each message of a library once per `EVERY_S`: while a broker is away, its client logs 50 times a second.

    The next such line contains the number of suppressed ones as `repeated`. Loggers under `exempt` always pass.
    """

    def __init__(self, exempt: str = QUORUM_LOGGER) -> None:
        """`exempt` names the top-level logger whose messages are never suppressed."""
        super().__init__()
        self._exempt = exempt
        self._last_logged_s: dict[tuple[str, ...], float] = {}
        self._suppressed: Counter[tuple[str, ...]] = Counter()

    def filter(self, record: logging.LogRecord) -> bool:
        """Return whether to write the line."""
        if record.name.partition(".")[0] == self._exempt:
            return True

        # Messages count as the same if their template is. Those of the Kafka clients all share one template, whose
        # first argument is the kind, such as FAIL.
        message_key: tuple[str, ...] = (record.name, str(record.msg))
        if record.name == CLIENT_LOG.name and isinstance(record.args, tuple):
            message_key += (str(record.args[0]),)
        if record.created - self._last_logged_s.get(message_key, 0.0) < EVERY_S:
            self._suppressed[message_key] += 1
            return False

        # A library that puts values into its templates would otherwise fill the memory.
        if len(self._last_logged_s) >= MAX_MESSAGES:
            self._last_logged_s.clear()
            self._suppressed.clear()
        self._last_logged_s[message_key] = record.created
        if suppressed_count := self._suppressed.pop(message_key, 0):
            record.repeated = suppressed_count
        return True


class _Formatter(logging.Formatter):
    def __init__(self, worker: str, secrets: Iterable[str] = ()) -> None:
        """`secrets` are texts that no line may contain."""
        super().__init__()
        self._worker = worker
        long_secrets = {secret for secret in (*secrets, *proxy_passwords()) if len(secret) >= MIN_SECRET_CHARS}
        escaped_secrets = {json.dumps(secret)[1:-1] for secret in long_secrets}  # as they would stand in JSON
        # The longest go first, so that no secret is left half visible because it contains another.
        self._secrets = sorted(long_secrets | escaped_secrets, key=len, reverse=True)

    def format(self, record: logging.LogRecord) -> str:
        """Return the line for a record, with secrets hidden."""
        line = self._line(record)
        for secret in self._secrets:
            line = line.replace(secret, HIDDEN)
        return line

    def _line(self, record: logging.LogRecord) -> str:
        """Return the text for a record, before secrets are hidden."""
        raise NotImplementedError


class JsonFormatter(_Formatter):
    """Formats a record as one line of ASCII JSON, in which no byte can control a terminal or end the line."""

    def _line(self, record: logging.LogRecord) -> str:
        """Return a record as a JSON object, with its extra fields and the traceback of its exception, if any."""
        fields: dict[str, object] = {
            "time": _time(record).isoformat(timespec="milliseconds"),
            "level": record.levelname.lower(),
            "logger": record.name,
            "message": record.getMessage(),
            "worker": self._worker,
        }
        fields |= {name: value for name, value in extra_fields(record).items() if name not in fields}
        error_class, error, trace = record.exc_info or (None, None, None)
        if error_class is not None:
            fields["error"] = f"{error_class.__name__}: {error}"
            fields["trace"] = "".join(traceback.format_exception(error_class, error, trace))
        return json.dumps(fields, default=str)


class PlainFormatter(_Formatter):
    """Formats a record for people: time, level, logger, message, then the extra fields as `name=value`."""

    def _line(self, record: logging.LogRecord) -> str:
        """Return a record as a line of plain text, followed by the indented traceback of its exception, if any."""
        extra = "".join(f" {name}={_field_text(value)}" for name, value in extra_fields(record).items())
        at = _time(record).strftime("%H:%M:%S")
        line = f"{at} {record.levelname:<8} {record.name}: {printable(record.getMessage())}{extra}"
        error_class, error, trace = record.exc_info or (None, None, None)
        if error_class is not None:
            lines = "".join(traceback.format_exception(error_class, error, trace)).splitlines()
            line += "".join(f"\n    {printable(trace_line)}" for trace_line in lines)
        return line


def _time(record: logging.LogRecord) -> datetime:
    """Return when a record was logged, in UTC."""
    return datetime.fromtimestamp(record.created, UTC)


def extra_fields(record: logging.LogRecord) -> Mapping[str, object]:
    """Return what the caller passed as `extra`, without the private attributes that Ray adds to every record."""
    return {
        name: value
        for name, value in vars(record).items()
        if name not in _STANDARD_ATTRIBUTES and not name.startswith("_")
    }


def _field_text(value: object) -> str:
    """Return a number as it is, and any other value quoted and escaped, so that it cannot break the line."""
    return str(value) if isinstance(value, int | float) else json.dumps(str(value))
