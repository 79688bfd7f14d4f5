"""Tries a setting in a tiny book, to see whether it acts.

A case states a value for one setting, and compares what it can observe of the book with and without that value. By
default that is the log of a backtest of five hours in memory, which contains no record of the settings.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from copy import deepcopy
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from quorum.books.docstrings import setting_docs
from quorum.books.files import parse_settings
from quorum.market.frame import Frame
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.idle import without_mark
from quorum.schemas.book.jsonschema import book_schema, sections, settings_in
from quorum.schemas.book.origins import Origins
from quorum.schemas.book.parse import with_values
from quorum.schemas.errors import BookError
from quorum.schemas.events.control import Command
from quorum.strategies.host.errors import StrategyAnswerError
from tests.support.replay.market import IDS, Market, engine_of
from tests.support.replay.memorylog import MemoryLog

FOLDER = Path(__file__).parent
"""Where the files are that a case's settings name."""
PLAIN: dict[str, Any] = {
    "name": "test",
    "instruments": [{"id": name} for name in IDS],
    "features": {"ema_fast": 5, "ema_slow": 12},
}
VOTERS: dict[str, Any] = {
    "models": {"vader": {"kind": "vader"}, "trend": {"kind": "trend"}},
    "analysts.models": ["vader", "trend"],
    "consensus.agree": 1,
}
"""Gives the plain book a vote."""
MARKET = Market(seed=1, minutes=300)
FRAMES = tuple(MARKET.frames())
TEXTS = tuple(event for event in MARKET.inputs if not isinstance(event, Command))

type Settings = Mapping[str, object]
"""Values by dotted path, such as `risk.order_pct` or `instruments.0.kind`."""
type Observer = Callable[[Book], object]
NOTHING: Settings = {}


def logged(book: Book, frames: Sequence[Frame] = FRAMES, inputs: Sequence[Event] = TEXTS) -> dict[str, list[bytes]]:
    """Backtest a book, and return its log by topic."""
    log = MemoryLog()
    for _ in engine_of(book, log).run(frames, inputs):
        pass
    return log.lines


class Case(NamedTuple):
    """Shows that one setting acts."""

    value: object
    """Any value but the default."""
    needs: Settings = NOTHING
    """Other settings without which it is idle. Without one of them, it must be named as unused, or be refused."""
    scene: Settings = NOTHING
    """Other settings that only bring about the occasion, as a loan does for a rate of interest."""
    observe: Observer = logged
    """Returns the behavior that the setting changes."""
    entry: str = ""
    """The name or index that replaces `*` in the setting's path. The default is the first entry."""
    instead_of: object = None
    """The value to compare with, for a setting that is required."""


def every_setting() -> list[str]:
    """Return the path of every setting that is not a section, with `*` for the entries of a list or map."""
    paths = []
    for place, section in sections(book_schema(setting_docs())):
        prefix = place.replace("[]", ".*").replace(".NAME", ".*")
        names = [name for name, setting in settings_in(section).items() if not settings_in(setting)]
        paths += [f"{prefix}.{name}".removeprefix(".") for name in names]
    return [path for path in paths if not path.startswith(("origins.", "budget.agreed"))]  # records, and no settings


def book_with(*changes: Settings) -> Book:
    """Return the plain book with these settings, as if its file stated them all. Raises BookError."""
    return parse_settings(stating(*changes), FOLDER / "book.yaml")


def stating(*changes: Settings) -> dict[str, Any]:
    data = PLAIN
    for values in changes:
        data = with_values(data, deepcopy(values))
    return without_mark(data)


def faults_of(setting: str, case: Case) -> Iterator[str]:
    """Yield each way in which a setting is accepted and ignored: with all that it needs, with a part, or alone."""
    path = path_of(setting, case)
    if not _acts(path, case, case.needs):
        yield f"{path} changes nothing, although it has all that it needs"

    lacking = [[name] for name in case.needs] + ([list(case.needs)] if len(case.needs) > 1 else [])
    for left_out in lacking:
        needs = {name: value for name, value in case.needs.items() if name not in left_out}
        try:
            book = book_with(case.scene, needs, {path: case.value})
        except BookError:
            continue
        if not (_is_named_unused(book, setting, path) or _acts(path, case, needs)):
            yield f"{path} is accepted and ignored without {' and '.join(left_out)}"


def is_ignored_with(setting: str, case: Case, strategy: Settings) -> bool:
    """Return whether a book with another kind of strategy accepts a setting, and behaves the same."""
    case = case._replace(scene={**case.scene, **strategy})
    path = path_of(setting, case)
    try:
        book = book_with(case.scene, case.needs, {path: case.value})
        return not (_is_named_unused(book, setting, path) or _acts(path, case, case.needs))
    except BookError, StrategyAnswerError:
        return False


def _is_named_unused(book: Book, setting: str, path: str) -> bool:
    """Return whether a book names a setting as unused, or the section around it, or an entry in it."""
    names = [f"{name}." for name in book.origins.unused]
    return any(name.startswith(f"{own}.") or f"{own}.".startswith(name) for name in names for own in (setting, path))


def _acts(path: str, case: Case, needs: Settings) -> bool:
    before = book_with(case.scene, needs, {} if case.instead_of is None else {path: case.instead_of})
    after = book_with(case.scene, needs, {path: case.value})
    return observed(case.observe, before) != observed(case.observe, after)


def observed(observe: Observer, book: Book) -> object:
    """Return what an observer sees of a book. Books with the same values share one run."""
    return _observed(observe, msgspec.json.encode(msgspec.structs.replace(book, origins=Origins(stated=()))))


@cache  # many cases start from the same book
def _observed(observe: Observer, book: bytes) -> object:
    return observe(msgspec.json.decode(book, type=Book))


def path_of(setting: str, case: Case) -> str:
    """Return a setting's path with a name or an index in place of each `*`."""
    data: Any = stating(case.scene, case.needs)
    steps = []
    for name in setting.split("."):
        step = name
        if name == "*":
            step = case.entry or ("0" if isinstance(data, list) else next(iter(data)))
        steps.append(step)
        data = data[int(step)] if isinstance(data, list) else data.get(step) or {}
    return ".".join(steps)
