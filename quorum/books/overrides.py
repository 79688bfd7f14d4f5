"""Changes a book's settings from outside its file: by `--set`, by `--vary`, and from the environment.

The variable `QUORUM_RISK_ORDER_PCT=5` sets `risk.order_pct`.
"""

import re
import sys
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from decimal import Decimal, InvalidOperation
from difflib import get_close_matches
from functools import cache
from math import floor
from pathlib import Path
from types import NoneType
from typing import TYPE_CHECKING, Any, get_args, get_type_hints

from quorum.display.idle_options import IdleOption, unused_notes
from quorum.runtime.environment import VARIABLES
from quorum.schemas.book.assignment import split_assignment
from quorum.schemas.errors import BookError
from quorum.schemas.logins import has_login, without_logins

if TYPE_CHECKING:
    from quorum.schemas.book.parse import Scalar

MAX_VALUES = 100_000
MAX_DIGITS = 30
GROUP_DIGITS = 3
PREFIX = "QUORUM_"
SHORT_NAMES = {
    "CONFIDENCE_THRESHOLD": "risk.confidence_threshold",
    "MIN_SIMILAR_TRADES": "rag.min_similar_trades",
    "MIN_WEIGHTED_WIN_RATE": "rag.min_weighted_win_rate",
}
_FIXED = ("strategy.rule", "risk.code", "analysts.prompt")
"""No variable may choose the code that runs, or what is sent to whom."""
_SHARED = {"venue"}
"""Sections whose prefix has other uses: `QUORUM_VENUE_…` also holds API keys."""
_TYPO_LIKENESS = 0.9
_ONE_LETTER_OFF = 0.94


def overridden(data: dict[str, Any], path: Path) -> dict[str, Any]:
    """Return a book's settings with overrides from environment variables, such as `QUORUM_RISK_ORDER_PCT=5`.

    Each override is reported on standard error, with `path` as the book's file. Raises BookError.
    """
    variables = _variables(VARIABLES)
    if not variables:
        return data
    from quorum.schemas.book.parse import with_values

    for setting, name in variables.items():
        sys.stderr.write(f"quorum: {path}: {name} sets {setting} to {without_logins(VARIABLES[name])}\n")
    return with_values(data, environment_values())


def environment_values() -> dict[str, Scalar | None]:
    """Return the values that the environment sets, by their paths in a book. Raises BookError."""
    return {setting: parse_value(VARIABLES[name]) for setting, name in _variables(VARIABLES).items()}


def _variables(environment: Mapping[str, str]) -> dict[str, str]:
    """Return the variable that overrides each setting. An empty one counts as unset, as Compose passes those."""
    known = SHORT_NAMES | {
        PREFIX + path.replace(".", "_").upper(): path for path in setting_paths() if path not in _FIXED
    }
    found: dict[str, str] = {}
    for name, value in sorted(environment.items()):
        if value and name in known:
            other = found.setdefault(known[name], name)
            if environment[other] != value:
                raise BookError(f"{other} and {name} give {known[name]} different values; unset one")
        elif value:
            _refuse_typo(name, known)
    return found


@cache
def setting_paths() -> tuple[str, ...]:
    """Return the path of every setting in a section of the book."""
    from quorum.schemas.book.book import Book

    return tuple(
        f"{section}.{name}"
        for section, hint in get_type_hints(Book).items()
        if section != "origins"
        for kind in (get_args(hint) if NoneType in get_args(hint) else (hint,))
        for name in getattr(kind, "__struct_encode_fields__", ())
    )


def _refuse_typo(name: str, known: Mapping[str, str]) -> None:
    """Raise BookError if a variable looks like an override. Its value may be a secret, and is never shown."""
    if name.startswith(PREFIX):
        rest = name.removeprefix(PREFIX).lower()
        sections = {path.partition(".")[0] for path in known.values()} - _SHARED
        is_in_section = rest.partition("_")[0] in sections or rest == "cash"
        close = [each for each, path in known.items() if path.endswith(f".{rest}") and "_" in rest]
        close += get_close_matches(name, known, n=1, cutoff=_TYPO_LIKENESS)
    else:
        is_in_section = False
        close = get_close_matches(name, SHORT_NAMES, n=1, cutoff=_ONE_LETTER_OFF)
    if close or is_in_section:
        advice = f"did you mean {close[0]}?" if close else "unset it, or see docs/books.md"
        raise BookError(f"the variable {name} names no setting that can be overridden; {advice}")


def assignments(texts: Iterable[str]) -> dict[str, Any]:
    """Parse each `PATH=VALUE` of `--set`; a list or a section is written as in YAML. Raises BookError."""
    from quorum.files.strict_yaml import InvalidFileError, parse_yaml

    values: dict[str, Any] = {}
    for text in texts:
        path, value = split_assignment(text)
        if not path:
            raise BookError(f"--set {text!r}: write PATH=VALUE, as in risk.order_pct=5")
        try:
            parsed: Any = parse_yaml(value) if value.startswith(("[", "{", '"', "'")) else parse_value(value)
        except InvalidFileError as error:
            raise BookError(f"--set {path}: {error}") from None

        # As in Python, a section changes only the settings that it names. The book's other limits must stay.
        is_section = isinstance(parsed, dict) and parsed and any(x.startswith(f"{path}.") for x in setting_paths())
        stated = {f"{path}.{name}": inner for name, inner in parsed.items()} if is_section else {path: parsed}
        if twice := sorted(stated.keys() & values.keys()):
            raise BookError(f"--set {twice[0]} is given twice; keep one")
        values |= stated
    return values


def variations(texts: Iterable[str]) -> dict[str, Sequence[Scalar]]:
    """Parse each `--vary`, and return the values by path. Raises BookError, also if a path is given twice."""
    varied: dict[str, Sequence[Scalar]] = {}
    for place, values in map(parse_vary, texts):
        if place in varied:
            raise BookError(f"--vary {place} is given twice; list its values once, as in {place}=A,B,C")
        varied[place] = values
    return varied


def parse_vary(text: str, called: str = "--vary") -> tuple[str, Sequence[Scalar]]:
    """Parse `PATH=FROM:TO:STEP`, both ends inclusive, or `PATH=A,B,C`.

    Raises BookError on anything else. `called` is the reader's word for such a text.
    """
    place, values = split_assignment(text)
    if not (place and values):
        raise BookError(f"{called} {text!r}: write PATH=FROM:TO:STEP or PATH=A,B,C, as in risk.order_pct=1:20:1")
    if has_login(values):  # before the text is cut at its commas and colons
        from quorum.schemas.book.logins import refuse_logins

        refuse_logins({place: values})
    if "=" in values:
        raise BookError(f"{called} {text!r}: give each setting its own {called}")
    if question := doubt_about_commas(values):
        raise BookError(f"{called} {text!r}: {question}")
    parts = values.split(":")
    if len(parts) == 1:
        return place, [parse_scalar(value.strip()) for value in values.split(",")]
    try:
        first, last, step = numbers = [Decimal(each) for each in parts]
        if any(abs(each.adjusted()) > MAX_DIGITS for each in numbers):  # counting to 1e999999 would take minutes
            raise BookError(f"{called} {text!r}: write numbers between 1e-{MAX_DIGITS} and 1e{MAX_DIGITS}, or 0")
        count = floor((last - first) / step) + 1
    except InvalidOperation, ValueError, ZeroDivisionError, OverflowError:
        raise BookError(f"{called} {text!r}: FROM, TO and STEP must be numbers, and STEP not zero") from None
    if not 1 <= count <= MAX_VALUES:
        raise BookError(f"{called} {text!r}: gives {max(count, 0):,} values; it must give 1 to {MAX_VALUES:,}")
    return place, [parse_scalar(format(first + n * step, "f")) for n in range(count)]


def doubt_about_commas(values: str) -> str:
    """Return a question if a list's commas or spaces may be parts of its numbers, as in `10,500, 20,250`; else ""."""
    between_digits = set(re.findall(r"(?<=\d)(?:,| +)(?=\d)", values))
    has_others = re.search(r",\s|\s,|[;:]|\b(to|by)\b", values)
    is_mixed = len(between_digits) + bool(has_others) > 1
    has_padded_group = re.search(r"\d[, ]0\d\d(?!\d)", values)  # the end of 10,000 or 1 050
    if not (is_mixed or has_padded_group):
        return ""
    joined = re.search(r"(\d+)[, ]+(\d+)", re.sub(r",\s|\s,", ";", values))
    assert joined  # noqa: S101 - it has matched above
    whole, rest = joined.groups()
    number = whole + rest if len(rest) == GROUP_DIGITS and whole != "0" else f"{whole}.{rest}"
    return f"is {joined[0]} one number or two? Write it as {number}, or put a comma and a space between all values"


def overruled_by_sweep(overrides: Sequence[str] | None, varied: Iterable[str]) -> list[str]:
    """Return a sentence for each `--set` that is unused, because the sweep varies its setting."""
    both = sorted(assignments(overrides or ()).keys() & set(varied))
    return unused_notes([IdleOption(f"--set {path}", "names a setting that the sweep varies") for path in both])


def parse_value(text: str) -> Scalar | None:
    """Parse the value of a setting that may be turned off with `null`."""
    return None if text == "null" else parse_scalar(text)


def parse_scalar(text: str) -> Scalar:
    """Parse the value of a setting: true, false, a number, or else text."""
    if text in ("true", "false"):
        return text == "true"
    for kind in (int, float):
        with suppress(ValueError):
            return kind(text)
    return text
