"""Describes a sweep, and turns its axes into candidates, and a candidate into the books and the inputs to replay.

Books, models and parameters can be chosen, so each combination is a candidate. Periods, seeds and samples cannot: a
candidate is judged on all of them together.
"""

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from itertools import chain, product
from pathlib import Path
from random import Random
from typing import Any, Literal, NamedTuple, Self

from msgspec.structs import replace

from quorum.books.combinations import Build, settings_of
from quorum.books.deciding import require_stop
from quorum.replay.cassette.find_questions import asked_outside
from quorum.replay.settings import Period, Sources
from quorum.reports.measures.sweep_goal import Goal
from quorum.reports.measures.sweep_outcomes import Setting, values_in_words
from quorum.research.experiments.matrix_schema import Matrix
from quorum.research.experiments.shared_data import archive_settings
from quorum.runs.caveat import Caveat
from quorum.runs.study import Resumption
from quorum.schemas.book.book import Book
from quorum.schemas.book.idle import in_sweep
from quorum.schemas.book.parse import Scalar, with_values
from quorum.schemas.book.strategy import LARGEST_PARAMETER
from quorum.schemas.errors import BookError, QuorumError
from quorum.strategies.library import FOLLOWERS, follower, suffix_of

PARAMETER = "strategy.with."
SEEDED = ("slippage_bps", "latency_ms", "stop_overrun_pct")
"""Settings of the simulated exchange that a seed varies."""


class Window(NamedTuple):
    """The period of one backtest in an experiment, in ns. The end is exclusive; None leaves it to the book."""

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
    sources: Callable[[Book, Period], Sources]
    """`Sources.of` with the user's options. Each combination's book gets the inputs that its own replay would have."""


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
    """A sweep: its books, what it varies, its periods, and what it looks for."""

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
    goal: Goal = field(default_factory=Goal)
    cassette: Path | None = None
    """Where missing answers of models are recorded. Without it, no model is asked."""
    kind: Literal["sweep", "experiment"] = "experiment"
    """What its folder and its page are called."""
    fails_fast: bool = False
    """Whether an invalid combination, unreadable data or a missing answer ends the sweep. In a matrix, which may run
    unattended for days, each fails only its own rows."""
    resumption: Resumption | None = None
    _sources: dict[object, Sources] = field(default_factory=dict, init=False)
    _built: dict[Configuration, Book] = field(default_factory=dict, init=False)
    _first_of_kind: dict[object, Book] = field(default_factory=dict, init=False)
    _files: dict[tuple[str, ...], object] = field(default_factory=dict, init=False)

    @classmethod
    def of_book(cls, file: BookFile, varied: Mapping[str, Sequence[Scalar]], period: Period, **more: Any) -> Self:
        """Describe a sweep of one book. `more` has other fields, such as the `goal`. Raises BookError."""
        settings = settings_of(varied)
        file = file._replace(data=in_sweep(file.data, varied))
        book = file.build(file.data)
        fields: dict[str, Any] = {
            "matrix": Matrix(books=("",), timeout_s=None),
            "cassette": file.sources(book, period).cassette,
            "kind": "sweep",
            "fails_fast": True,
        }
        return cls(
            name=book.name,
            books={"": file},
            settings=settings,
            periods=(Window(*period),),
            periods_per_year=book.periods_per_year,
            **fields | more,
        )

    def check(self) -> None:
        """Raise BookError if the goal has an unknown name or leaves nothing to run, or a book fails fast."""
        candidates = self.candidates()
        if self.matrix.search:
            searched = {path: self.varied[path][0] for path in self.matrix.search.parameters}
            self.goal.check_names(candidates[0].setting | searched)
        else:
            self.goal.allowed(candidate.setting for candidate in candidates[:1])
        for candidate in candidates if self.fails_fast else ():
            try:
                self.book(candidate)
            except BookError as error:
                if candidate.setting:
                    error.reworded(f"{error} (with {values_in_words(candidate.setting)})")
                raise

    def count_candidates(self) -> int:
        """Return the number of configurations, including those that a search will add."""
        return len(self._candidates) * (self.matrix.search.trials if self.matrix.search else 1)

    @property
    def chains_runs(self) -> bool:
        """Whether a configuration is measured over several backtests in turn."""
        return len(self.periods) > 1 or self.matrix.validation is not None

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
        """Return every combination of book, models and listed parameters that no constraint rules out."""
        return self._candidates

    @cached_property
    def _candidates(self) -> list[Configuration]:
        axes = product(self.books, list(self.matrix.models) or [""], self.settings)
        listed = [Configuration(book, models, tuple(setting.items())) for book, models, setting in axes]
        if self.matrix.search:  # a constraint may name a parameter that the search has yet to choose
            return listed
        return [candidate for candidate in listed if not self.goal.rules_out(candidate.setting)]

    def sources(self, candidate: Configuration, window: Window) -> Sources:
        """Return the archive, the period and the recorded answers of a backtest. Raises QuorumError."""
        book = self.book(candidate)
        traded = tuple(instrument.traded for instrument in book.instruments)
        asks = bool(asked_outside(book))
        key = candidate.book, window[:2], book.replay, book.asks_outside, asks, traded, archive_settings(book)
        if key not in self._sources:
            sources = self.books[candidate.book].sources(book, (window.start, window.end))
            self._sources[key] = replace(sources, cassette=self.cassette if asks else None)
        return self._sources[key]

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
