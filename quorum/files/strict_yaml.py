"""Parses YAML from untrusted sources: only data, each name once, in bounded time and space.

Full YAML is a small programming language. This parser accepts lists, maps, texts and numbers. Values may be shared
(`&name`, `*name`, `<<`) as long as the expanded result stays small. Dates are texts.
"""

import json
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple, NoReturn

import yaml
from yaml.constructor import SafeConstructor
from yaml.resolver import Resolver

MAX_BYTES = 500_000
"""Maximum size of a file. A book with the longest prompt has under 100,000 bytes."""
MAX_DEPTH = 32
MAX_VALUES = 50_000
"""Maximum number of values in a file. Shared values count each time they are used."""
MAX_NUMBER_CHARS = 100
_MERGE = "<<"
_resolve: Callable[..., str] = Resolver().resolve
_make = SafeConstructor()
_MAKERS: dict[str, Callable[[yaml.ScalarNode], Any]] = {
    "tag:yaml.org,2002:null": _make.construct_yaml_null,
    "tag:yaml.org,2002:bool": _make.construct_yaml_bool,
    "tag:yaml.org,2002:int": _make.construct_yaml_int,
    "tag:yaml.org,2002:float": _make.construct_yaml_float,
}
"""Constructors of plain words that are not texts."""

_MISREAD = re.compile(r"^[-+]?0[0-9_]|:")
"""Numbers that YAML 1.1 reads as octal, or as hours and minutes."""
_ODD_SPACE = "it has a no-break or wide space, as on a web page; type a plain space"
_MISTAKES = {
    r"^ *\t": "it has a tab; indent with spaces",
    r"^```": "it has a code fence (```); remove that line, and the last one",
    r"^[ -]*[\w.]*:?[\xa0\u202f\u3000]": _ODD_SPACE,
    r"^ *(- )?[\w.]+\uff1a": "it has a wide colon; type a plain colon and a space",
    r"^ *[\w.]+:[^\s:]": "a space is missing after the colon",
    r"^ *[\w.]+ ?=": "it has an equals sign; write NAME: VALUE",
    r': "[^"]*\\[^"\\]': "a backslash in double quotation marks starts an escape; use single ones, or forward slashes",
    r"[:-] [@%`]": "a text that begins with @, % or ` needs quotation marks",
}
"""Causes of a syntax error, by a pattern in its line."""
_UNCLOSED = {
    "while scanning a quoted scalar": "a quotation mark is not closed",
    "while parsing a flow sequence": "a list in [ ] is not closed, or lacks a comma",
    "while parsing a flow mapping": "a section in { } is not closed, or lacks a comma",
    "while scanning a simple key": "a colon and a space are missing after the name",
}
_PROBLEMS = {
    "mapping values are not allowed in this context": (
        "it is indented too far, or a text with a colon lacks quotation marks"
    ),
    "exceeded maximum nesting depth": f"it is nested deeper than {MAX_DEPTH} levels",
    "did not find expected key": "it is indented unlike the lines above it, or a quotation mark is misplaced",
}
"""Causes by the parser's words for what it was reading, and for what it found."""


class InvalidFileError(ValueError):
    """A file is invalid. The message completes a sentence that begins with the file's name."""


class _Shared(NamedTuple):
    """A named value, and the number of values in it."""

    value: Any
    size: int


def read_yaml(path: Path) -> Any:  # noqa: ANN401 - any value
    """Read a file. Raises OSError if it cannot be read, and InvalidFileError if it is not plain YAML."""
    return parse_yaml(read_text(path))


def read_text(path: Path) -> str:
    """Read a text file, with normalized line ends. It is in UTF-8, or in UTF-16 as PowerShell writes it.

    Raises OSError if it cannot be read, and InvalidFileError if it is too long or in another encoding.
    """
    with path.open("rb") as file:
        data = file.read(MAX_BYTES + 1)
    if len(data) > MAX_BYTES:
        raise InvalidFileError(f"is longer than {MAX_BYTES:,} bytes")
    try:
        text = data.decode(json.detect_encoding(data))  # YAML allows the same encodings as JSON
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        raise InvalidFileError(f"is not UTF-8 text in line {line}; save it as UTF-8") from None
    return text.replace("\r\n", "\n").replace("\r", "\n")


def parse_yaml(text: str, *, texts_only: bool = False) -> Any:  # noqa: ANN401
    """Return the value of a YAML text, or None if it is empty. With `texts_only`, every scalar is a text. Raises
    InvalidFileError.
    """
    try:
        return _Reader(yaml.parse(text, Loader=yaml.CSafeLoader), texts_only=texts_only).document()
    except yaml.MarkedYAMLError as error:
        raise InvalidFileError(f"not YAML: {_cause(text, error)}") from None
    except yaml.YAMLError:  # an invalid character, which is not quoted
        raise InvalidFileError("not YAML: it contains a control character") from None


def _cause(text: str, error: yaml.MarkedYAMLError) -> str:
    """Return the line and the cause of a syntax error. The parser often stops in the line after a typing mistake."""
    mark = error.problem_mark or error.context_mark
    if mark is None:
        return str(error.problem or error.context)
    lines = text.split("\n")
    for number in range(min(mark.line + 1, len(lines)), max(mark.line - 1, 0), -1):
        for pattern, cause in _MISTAKES.items():
            if re.search(pattern, lines[number - 1]):
                return f"line {number}: {cause}"
    if error.context_mark and error.context in _UNCLOSED:
        return f"line {error.context_mark.line + 1}: {_UNCLOSED[error.context]}"
    return f"line {mark.line + 1}: {_PROBLEMS.get(str(error.problem), error.problem or error.context)}"


class _Reader:
    """Builds values from the YAML parser's events one by one, so that parsing stops as soon as a limit is exceeded."""

    def __init__(self, events: Iterator[Any], *, texts_only: bool) -> None:
        self._events = events
        self._texts_only = texts_only
        self._shared: dict[str, _Shared | None] = {}
        """Shared values by name; None while the value is being read."""
        self._size = 0

    def document(self) -> Any:  # noqa: ANN401
        """Return the value of the only document, or None if there is none."""
        next(self._events)
        first_event = next(self._events)
        if isinstance(first_event, yaml.StreamEndEvent):
            return None
        value = self._value(next(self._events), 0)
        next(self._events)
        more = next(self._events)
        if not isinstance(more, yaml.StreamEndEvent):
            _refuse(more, "a second document starts here; a file may contain only one")
        return value

    def _value(self, event: Any, depth: int) -> Any:  # noqa: ANN401
        before = self._size
        self._size += 1
        if isinstance(event, yaml.AliasEvent):
            return self._alias(event)
        if event.tag is not None:
            _refuse(event, "tags (!) are not supported; write only the value")
        if depth > MAX_DEPTH:
            _refuse(event, f"is nested deeper than {MAX_DEPTH} levels")
        if event.anchor is not None:
            self._shared[event.anchor] = None
        value: Any
        if isinstance(event, yaml.ScalarEvent):
            value = event.value if self._texts_only else _scalar(event)
        elif isinstance(event, yaml.SequenceStartEvent):
            value = [self._value(each, depth + 1) for each in self._until(yaml.SequenceEndEvent)]
        else:
            value = self._map(depth, has_braces=event.flow_style)
        if event.anchor is not None:
            self._shared[event.anchor] = _Shared(value, self._size - before)
        self._require_few(event)
        return value

    def _alias(self, event: Any) -> Any:  # noqa: ANN401
        shared = self._shared.get(event.anchor)
        if shared is None:
            _refuse(event, f"*{event.anchor} does not refer to a complete value above it")
        self._size += shared.size
        self._require_few(event)
        return shared.value

    def _map(self, depth: int, *, has_braces: bool) -> dict[Any, Any]:
        entries: dict[Any, Any] = {}
        merged: dict[Any, Any] = {}
        for event in self._until(yaml.MappingEndEvent):
            if not isinstance(event, yaml.ScalarEvent):
                _refuse(event, "a name must be a plain word")
            following = next(self._events)
            if has_braces and event.value[:1].isdigit() and following.start_mark.index == following.end_mark.index:
                _refuse(event, "a comma within { } ends a number; write it as in 2.5 or 100000")
            name = self._value(event, depth + 1)
            if name in entries:
                _refuse(event, f"{_quoted(event.value)} is set twice; remove one")
            entries[name] = self._value(following, depth + 1)
            if name == _MERGE:
                merged = _merged(event, entries[name])
        entries.pop(_MERGE, None)
        return merged | entries

    def _until(self, end: type[Any]) -> Iterator[Any]:
        while True:
            event = next(self._events)
            if isinstance(event, end):
                return
            yield event

    def _require_few(self, event: Any) -> None:  # noqa: ANN401
        if self._size > MAX_VALUES:
            _refuse(event, f"there are more than {MAX_VALUES:,} values, counting shared ones each time they are used")


def _merged(event: Any, value: Any) -> dict[Any, Any]:  # noqa: ANN401
    """Return the entries that `<<` merges from one map or several. Earlier maps take precedence."""
    maps = value if isinstance(value, list) else [value]
    if not all(isinstance(each, dict) for each in maps):
        _refuse(event, "<< merges only maps, as in <<: *name")
    return {name: each for one in reversed(maps) for name, each in one.items()}


def _scalar(event: Any) -> Any:  # noqa: ANN401
    node = yaml.ScalarNode(_resolve(yaml.ScalarNode, event.value, event.implicit), event.value)
    make = _MAKERS.get(node.tag)
    if make is None:
        if not event.style and re.search(r"(^|^\w+:)[\xa0\u202f\u3000]|\xa0$", event.value):
            _refuse(event, _ODD_SPACE)
        return event.value
    if _MISREAD.search(event.value):
        _refuse(
            event,
            f"{_quoted(event.value)} would be read in base 8 or 60; write it in decimal, or quote it if it is text",
        )
    if len(event.value) > MAX_NUMBER_CHARS:
        _refuse(event, f"a number with {len(event.value):,} digits is too long")
    try:
        return make(node)
    except ValueError:
        _refuse(event, f"{_quoted(event.value)} is not a number; quote it if it is text")


def _quoted(word: str) -> str:
    return ascii(word)[:60]


def _refuse(event: Any, reason: str) -> NoReturn:  # noqa: ANN401
    raise InvalidFileError(f"line {event.start_mark.line + 1}: {reason}")
