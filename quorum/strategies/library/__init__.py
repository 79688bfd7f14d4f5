"""Rules that a book can name, and that `quorum new FILE.py --rule` copies."""

import re
from ast import literal_eval
from contextlib import suppress
from functools import cache
from pathlib import Path

from quorum.schemas.book.code import Code
from quorum.user_code.code import read_source

FOLLOWERS = {"signal": "follow_signal", "weights": "follow_weights"}
"""The rules that follow what another program has computed, by the argument of `quorum.backtest` that passes it."""
_QUOTED_SERIES = re.compile(r"""series\(('(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*")""")


@cache
def library() -> dict[str, Code]:
    """Return the rules that come with Quorum, by name."""
    return {path.stem: read_source(path) for path in sorted(Path(__file__).parent.glob("[a-z]*.py"))}


def file_of_rule(rule: str | Code) -> Code | None:
    """Return the file behind a book's `strategy.rule`; None if the vote or another program decides."""
    return library().get(rule) if isinstance(rule, str) else rule


def suffix_of(name: object) -> str:
    """Return the suffix `[name]` that tells apart the series of alternative signals in a sweep."""
    return f"[{name}]"


def follower(name: str, suffix: str) -> Code:
    """Return a copy of one of `FOLLOWERS` that reads other series: with the suffix `[a]`, it reads `signal[a]`."""
    code = library()[name]
    return Code.of(code.file, re.sub(r'series\("(\w+)"', lambda found: f"series({found[1] + suffix!r}", code.source))


def built_in_name(code: Code) -> str:
    """Return the name of the library's rule that a file is, or "" if it is none. A copy by `follower` counts too.

    The file may be a stranger's. So such a copy is made again from the library, and must be equal to it.
    """
    name = code.file.removesuffix(".py")
    if library().get(name) == code:
        return name
    if name in FOLLOWERS.values() and code == follower(name, followed_suffix(code)):
        return name
    return ""


def followed_signal(code: Code | None) -> str:
    """Return the name of the series that holds the positions if this code follows a finished signal, or else ""."""
    return f"signal{followed_suffix(code)}" if code and built_in_name(code) == FOLLOWERS["signal"] else ""


def followed_suffix(code: Code) -> str:
    """Return the suffix with which `follower` has made this code."""
    quoted = _QUOTED_SERIES.search(code.source)
    with suppress(SyntaxError, ValueError):
        return re.sub(r"^\w+", "", literal_eval(quoted[1])) if quoted else ""
    return ""
