"""These types describe a MATRIX.yaml."""

from typing import Annotated, Any

import msgspec
from msgspec import Meta

from quorum.reports.measures.sweep_goal import USUAL_RANK_BY
from quorum.schemas.book.parse import Scalar
from quorum.schemas.book.settings import Amount, Section

Count = Annotated[int, Meta(ge=1, le=100_000)]
Days = Annotated[int, Meta(ge=0, le=100_000)]
Values = Annotated[list[Scalar], Meta(min_length=1)]


class Period(Section, frozen=True, kw_only=True):
    """Dates or times in UTC; the end is exclusive. The default is the book's `replay.from` or `replay.to`."""

    start: str | None = msgspec.field(default=None, name="from")
    end: str | None = msgspec.field(default=None, name="to")


class SearchRange(Section, frozen=True, kw_only=True):
    """The range in which a parameter is searched, including both ends. Values are integers if both ends are."""

    low: int | float
    high: int | float
    log: bool = False

    def __post_init__(self) -> None:
        """Refuse a range from which nothing can be drawn."""
        if not (0 if self.log else float("-inf")) < self.low < self.high < float("inf"):
            raise ValueError("low must be below high, and above 0 with log")


class Search(Section, frozen=True, kw_only=True):
    """A parameter search with Optuna: the ranges or values to try, by path in the book, and the number of trials."""

    parameters: Annotated[dict[str, SearchRange | Values], Meta(min_length=1)]
    trials: Count
    seed: Annotated[int, Meta(ge=0, lt=2**32)] = 0


class WalkForward(Section, frozen=True, kw_only=True, tag_field="method", tag="walk_forward"):
    """The settings of walk-forward validation: choose the best on training days, trade the following
    days, and roll on.
    """

    train_days: Count
    test_days: Count
    purge_days: Days = 0
    anchored: bool = False
    """Train on all days from the first one."""


class CrossValidation(Section, frozen=True, kw_only=True, tag_field="method", tag="cross_validation"):
    """Cuts the days into groups, and tests on every combination of `test_groups` of them."""

    groups: Annotated[int, Meta(ge=2, le=20)]
    test_groups: Count = 1
    purge_days: Days = 1
    embargo_days: Days = 1

    def __post_init__(self) -> None:
        """Refuse splits without training days."""
        if self.test_groups >= self.groups:
            raise ValueError("test_groups must be fewer than groups")


class Matrix(Section, frozen=True, kw_only=True):
    """The contents of an experiment's YAML file: what to vary, and how to validate. Paths are relative to that file."""

    books: Annotated[tuple[str, ...], Meta(min_length=1)]
    archive: str = ""
    """Replaces the archives of the books."""
    models: dict[str, dict[str, Any]] = msgspec.field(default_factory=dict)
    """Named panels of voters, each as the settings that it changes."""
    parameters: dict[str, Values | str] = msgspec.field(default_factory=dict)
    """Values by their path in the book: a list, or "FROM:TO:STEP"."""
    periods: Annotated[tuple[Period, ...], Meta(min_length=1)] = (Period(),)
    seeds: Count = 1
    samples: Count = 1
    search: Search | None = None
    validation: WalkForward | CrossValidation | None = None
    rank_by: str = USUAL_RANK_BY
    constraint: str | tuple[str, ...] = ()
    """Comparisons of varied settings, measures and numbers, such as `max_drawdown_pct < 10`."""
    cassette: str = ""
    """The default is `cassette` in the experiment's folder."""
    budget_usd: Amount | None = None
    """Cap on all model calls of the experiment and its resumes. In a file that you trust, it is your consent."""
    timeout_s: Count | None = 3600
    """Longest time that one backtest may take; null for no limit."""

    def __post_init__(self) -> None:
        """Refuse axes that contradict each other."""
        paths = [*self.parameters, *(self.search.parameters if self.search else ())]
        paths += sorted({path for panel in self.models.values() for path in panel})
        for names in (paths, self.books):
            if twice := [name for name in names if names.count(name) > 1]:
                raise ValueError(f"{twice[0]} is varied twice; remove one")
        if self.validation and len(self.periods) > 1:
            raise ValueError("validation splits one period; list only one")
        if self.budget_usd is not None and (not self.budget_usd.is_finite() or self.budget_usd < 0):
            raise ValueError("budget_usd must be an amount of 0 or more")
