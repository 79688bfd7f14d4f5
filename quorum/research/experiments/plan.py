"""Turns the axes of a matrix into candidates, and a candidate into the books to replay.

Books, models and parameters can be chosen, so each combination is a candidate. Periods, seeds and samples cannot: a
candidate is judged on all of them together.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from itertools import chain, product
from random import Random
from typing import Any, NamedTuple

from msgspec.structs import replace

from quorum.archive.reader.files import Place
from quorum.books.deciding import require_stop
from quorum.reports.measures.sweep_outcomes import Setting
from quorum.research.experiments.combinations import Build
from quorum.research.experiments.matrix_schema import Matrix
from quorum.runs.caveat import Caveat
from quorum.schemas.book.book import Book
from quorum.schemas.book.idle import in_sweep
from quorum.schemas.book.parse import Scalar, with_values
from quorum.schemas.book.strategy import LARGEST_PARAMETER
from quorum.schemas.errors import QuorumError
from quorum.strategies.library import FOLLOWERS, follower, suffix_of

PARAMETER = "strategy.with."
SEEDED = ("slippage_bps", "latency_ms", "stop_overrun_pct")
"""Settings of the simulated exchange that a seed varies."""


class Window(NamedTuple):
    """The period of one backtest in an experiment, in ns. The end is exclusive; None is the archive's start or end."""

    start: int | None
    end: int | None
    warm_from: int = 0
    """Earliest time whose prices may warm the indicators."""
    days: tuple[int, int] = (0, 0)
    """First and last day, since 1970, whose returns belong to a training or test window."""


class BookFile(NamedTuple):
    """A book's settings as read from its file, before an experiment varies them."""

    data: dict[str, Any]
    build: Build
    archive: Place
    zone: str = ""
    """As in `Sources`."""


class Configuration(NamedTuple):
    """One configuration that an experiment can choose: a combination of a book, models and parameters."""

    book: str
    models: str
    parameters: tuple[tuple[str, Scalar], ...]

    @property
    def setting(self) -> Setting:
        """The configuration's value of each thing that the experiment varies."""
        named = {"book": self.book, "models": self.models}
        return {axis: name for axis, name in named.items() if name} | dict(self.parameters)


class PlannedRun(NamedTuple):
    """One backtest of an experiment: a configuration with its period, seed and sample."""

    candidate: Configuration
    window: Window
    seed: int
    sample: int


@dataclass(frozen=True)
class ExperimentPlan:
    """An experiment's definition, with the books that it names loaded and its dates parsed."""

    name: str
    matrix: Matrix
    books: Mapping[str, BookFile]
    settings: Sequence[Setting]
    periods: tuple[Window, ...]
    periods_per_year: int
    refused: Mapping[tuple[str, Scalar], Caveat] = field(default_factory=dict)
    """Why a parameter's value is refused before any backtest, such as one of several tables of weights."""
    is_budget_agreed: bool = False
    """Whether the matrix has a `budget_usd`, and the user trusts its file."""
    _built: dict[Configuration, Book] = field(default_factory=dict, init=False)
    _first_of_kind: dict[object, Book] = field(default_factory=dict, init=False)
    _files: dict[tuple[str, ...], object] = field(default_factory=dict, init=False)

    def count_candidates(self) -> int:
        """Return the number of configurations, including those that a search will add."""
        listed = len(self.books) * (len(self.matrix.models) or 1) * len(self.settings)
        return listed * (self.matrix.search.trials if self.matrix.search else 1)

    @cached_property
    def varied(self) -> dict[str, list[Scalar]]:
        """The values that each parameter takes; of a range that is searched, its ends."""
        values = defaultdict[str, list[Scalar]](list)
        for setting in self.settings:
            for place, value in setting.items():
                values[place].append(value)
        for place, searched in self.matrix.search.parameters.items() if self.matrix.search else ():
            values[place] += searched if isinstance(searched, list) else [searched.low, searched.high]
        return dict(values)

    def candidates(self) -> list[Configuration]:
        """Return every combination of book, models and listed parameters."""
        axes = product(self.books, list(self.matrix.models) or [""], self.settings)
        return [Configuration(book, models, tuple(setting.items())) for book, models, setting in axes]

    def repeats(self, candidate: Configuration, windows: Sequence[Window]) -> list[list[PlannedRun]]:
        """Return a configuration's backtests over some periods, as one list for each seed and sample."""
        draws = product(range(self.matrix.seeds), range(self.matrix.samples))
        return [[PlannedRun(candidate, window, seed, sample) for window in windows] for seed, sample in draws]

    def rows(self, candidate: Configuration, windows: Sequence[Window]) -> list[PlannedRun]:
        """Return all of a configuration's backtests over some periods."""
        return [row for repeat in self.repeats(candidate, windows) for row in repeat]

    def book(self, candidate: Configuration) -> Book:
        """Return the book of one configuration, with its models and parameters applied. Raises QuorumError.

        Books that differ only in their strategy's parameters, or in the signal that they follow, are built only once.
        """
        if candidate not in self._built:
            own = {path: value for path, value in candidate.parameters if _is_of_strategy(path, value)}
            others = tuple((path, None if path in own else value) for path, value in candidate.parameters)
            kind = candidate.book, candidate.models, others
            if kind not in self._first_of_kind:
                self._first_of_kind[kind] = self._build(candidate)
            self._built[candidate] = _with_strategy(self._first_of_kind[kind], own)
        return self._built[candidate]

    def _build(self, candidate: Configuration) -> Book:
        file = self.books[candidate.book]
        with_models = with_values(file.data, self.matrix.models.get(candidate.models, {}))
        parameters = dict(candidate.parameters)
        varied = chain(parameters, *self.matrix.models.values())
        book = file.build(in_sweep(with_values(with_models, parameters), varied))
        require_stop(book)

        # A search builds books for hours, and must not compare two edits of a file.
        names = tuple(
            str(value) for path, value in candidate.setting.items() if type(value) is str or path in FOLLOWERS
        )
        files = book.code, book.analysts.prompt
        if self._files.setdefault(names, files) != files:
            raise QuorumError(f"{book.name}: its code or prompt was edited during the experiment; run it again")
        return book


def _is_of_strategy(path: str, value: Scalar) -> bool:
    is_number = not isinstance(value, str) and abs(value) <= LARGEST_PARAMETER
    return path in FOLLOWERS or (path.startswith(PARAMETER) and is_number)


def _with_strategy(book: Book, values: Setting) -> Book:
    """Return a book with other values for what `_is_of_strategy` accepts. No other setting depends on those."""
    strategy = book.strategy
    for path, value in values.items():
        if path in FOLLOWERS:
            strategy = replace(strategy, rule=follower(FOLLOWERS[path], suffix_of(value)))
        else:
            strategy = replace(strategy, settings=strategy.settings | {path.removeprefix(PARAMETER): float(value)})
    return replace(book, strategy=strategy)


def drawn(book: Book, seed: int, sample: int) -> Book:
    """Return a book with random variations, to test robustness. Seed 0 and sample 0 leave it unchanged.

    A seed multiplies each execution cost by its own factor from 0.5 to 1.5, the same for all configurations. A sample
    gets fresh answers from external models and coin-flip voters; the other voters are deterministic.
    """
    if sample and (book.asks_outside or any(book.models[name].kind == "coin" for name in book.asked)):
        book = replace(book, analysts=replace(book.analysts, sample=book.analysts.sample + sample))
    if not seed:
        return book
    random = Random(seed)  # noqa: S311 - it must be reproducible
    slippage, latency, overrun = ((getattr(book.venue, name) or 0) * (0.5 + random.random()) for name in SEEDED)
    venue = replace(
        book.venue,
        slippage_bps=round(slippage, 4),
        latency_ms=round(latency),
        stop_overrun_pct=book.venue.stop_overrun_pct and min(100.0, round(overrun, 2)),
    )
    return replace(book, venue=venue)
