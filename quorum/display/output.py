"""Guards standard output and standard error, so that no printed text can send control codes to the terminal.

Commands can therefore print file names, news texts and service responses directly. Our own colors and progress bars
bypass the guard through `console`.
"""

import json  # orjson cannot escape to ASCII
import sys
from collections.abc import Iterable
from decimal import Decimal
from io import TextIOWrapper
from typing import IO, Any
from unicodedata import category

_BLANK = frozenset("\u034f\u115f\u1160\u17b4\u17b5\u2800\u3164\uffa0")
"""Characters that are invisible although Unicode counts them as printable."""


def guard_output() -> None:
    """Escape terminal control codes in all further text on standard output and standard error; see `visible`."""
    for name in ("stdout", "stderr"):
        stream = getattr(sys, name)
        if isinstance(stream, TextIOWrapper) and stream.errors == "strict":
            stream.reconfigure(errors="backslashreplace")  # on Windows, a pipe's encoding lacks most characters
        if not isinstance(stream, _Guarded):
            setattr(sys, name, _Guarded(stream))


def is_guarded() -> bool:
    """Return whether terminal control codes in printed text are being escaped, as they are in the command line only."""
    return isinstance(sys.stdout, _Guarded)


def visible(text: str) -> str:
    r"""Escape characters that control the terminal, change the writing direction or are invisible.

    The escapes are those of JSON, such as `\u001b`, so printed JSON keeps its meaning. Line breaks and tabs stay.
    """
    if text.isascii() and text.replace("\n", "").isprintable():
        return text
    return "".join(c if _is_shown(c) else json.dumps(c)[1:-1] for c in text)


def printable(text: str) -> str:
    """Return a text with unprintable characters escaped, so that none can control a terminal or end the line."""
    return "".join(c if c.isprintable() or category(c) == "Zs" else c.encode("unicode_escape").decode() for c in text)


def _is_shown(c: str) -> bool:
    return c in "\n\t" or (c.isprintable() and c not in _BLANK) or category(c) == "Zs"


def unguarded(stream: IO[str]) -> IO[str]:
    """Return the original output stream, which does not escape control codes. Use it for files and for escaped text."""
    while below := getattr(stream, "below", None) or getattr(stream, "rich_proxied_file", None):
        stream = below
    return stream


def data_output() -> IO[str]:
    """Return standard output for CSV and YAML, which JSON's escapes would corrupt.

    A file or a pipe gets the exact bytes; a terminal gets escaped text.
    """
    return sys.stdout if sys.stdout.isatty() else unguarded(sys.stdout)


def json_text(document: object) -> str:
    """Return indented JSON that ends with a line break. The document may contain structs and decimals."""
    import msgspec  # few commands print JSON

    return msgspec.json.format(msgspec.json.encode(document)).decode() + "\n"


class _Guarded:
    """A stream whose text passes through `visible`."""

    def __init__(self, below: IO[str]) -> None:
        self.below = below

    def write(self, text: str) -> int:
        self.below.write(visible(text))
        return len(text)

    def writelines(self, lines: Iterable[str]) -> None:
        for line in lines:
            self.write(line)

    def __getattr__(self, name: str) -> Any:  # noqa: ANN401 - any attribute of the stream
        return getattr(self.below, name)


def dollars(amount: Decimal) -> str:
    """Format an amount without exponent or trailing zeros."""
    text = f"{amount:f}"
    return f"${text.rstrip('0').rstrip('.') if '.' in text else text}"
