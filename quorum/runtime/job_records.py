"""What the commands of a job tell the server that has started them. A page shows these, and never parses their output.

Each record is one line on standard error. Outside a job, nothing is sent.
"""

import json  # msgspec refuses the lone surrogates of a path that is not UTF-8
import os
from contextlib import suppress
from typing import Any, Literal

import msgspec

from quorum.runtime.environment import is_job

RECORD_MARK = "\x05"
"""Begins a line with a record. Printed text cannot forge it, because control characters are escaped."""
MAX_RECORD_BYTES = 4 << 20


class WayOut(msgspec.Struct, frozen=True):
    """A change with which a job that was refused, or has failed, may succeed."""

    kind: Literal["setting", "confirmation", "option", "files"]
    """Change a setting of the book, confirm a caveat, give an option of the import, or add files to the data."""
    name: str = ""
    """The setting's path, the caveat's code, or the option without its dashes."""
    value: str = ""
    """Empty if the user must choose it."""
    about: str = ""
    """What a confirmation states, or which values an option takes."""
    choices: tuple[str, ...] = ()
    """All values that an option may take, if they are known."""
    instruments: tuple[str, ...] = ()
    """Those that a setting of `instruments` is to be changed for."""
    settings: tuple[str, ...] = ()
    """The `settings` of a draft that take the value, or `true` for a confirmation. The server fills them in."""


class Failed(msgspec.Struct, frozen=True, tag=True):
    """Why a command has ended without a result."""

    sentence: str
    code: str = "error"
    """That of the caveat, if one has refused the run, and else that of the error."""
    facts: dict[str, Any] = {}
    ways_out: tuple[WayOut, ...] = ()
    is_refusal: bool = False
    """Whether a caveat has refused the run."""
    install: str = ""
    """The command that installs what was missing. The sentence then does not repeat it."""


class Warned(msgspec.Struct, frozen=True, tag=True):
    """Something that a command has warned of."""

    sentence: str


class Imported(msgspec.Struct, frozen=True, tag=True):
    """What has become of one file of an import."""

    source: str
    content: str
    """What it was recognized as, with its instruments."""
    rows_kept: int
    rows_dropped: int
    first: str
    last: str
    notes: list[str]


class ModelCost(msgspec.Struct, frozen=True):
    """What the unanswered questions to one model would cost."""

    model: str
    questions: int
    likely_usd: float
    max_usd: float


class Estimated(msgspec.Struct, frozen=True, tag=True):
    """What a book's unanswered questions would cost, and how far that can be known."""

    costs: list[ModelCost]
    remarks: list[str]


class Serving(msgspec.Struct, frozen=True, tag=True):
    """A paper book has started."""

    url: str


JobRecord = Failed | Warned | Imported | Estimated | Serving


def send(record: JobRecord) -> None:
    """Pass a record to the server, if this process belongs to a job."""
    if is_job():
        # The first line break ends whatever a strategy has printed without one.
        line = f"\n{RECORD_MARK}{json.dumps(msgspec.to_builtins(record))}\n"
        with suppress(BrokenPipeError):
            os.write(2, line.encode())


def received(line: str) -> JobRecord:
    """Return the record in a line that begins with the mark. Raises ValueError."""
    fields = json.loads(line.removeprefix(RECORD_MARK))
    printable = json.dumps(fields, ensure_ascii=False).encode(errors="replace")
    record: JobRecord = msgspec.json.decode(printable, type=JobRecord)
    return record
