"""What a sweep looks for: the objective by which it ranks combinations, and the constraints that they must meet.

A constraint is a comparison such as `fast < slow`, or a function. Its text is parsed, and never evaluated as Python.
"""

import operator
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from difflib import get_close_matches
from functools import partial
from math import isfinite, nan
from typing import Any, NamedTuple, Self

import numpy as np

from quorum.books.overrides import parse_scalar
from quorum.reports.measures.metrics import METRICS, Metric
from quorum.reports.measures.sweep_outcomes import Setting
from quorum.schemas.errors import BookError

Measures = Mapping[str, float | None]
USUAL_RANK_BY = "total_return_pct"
OBJECTIVE = Metric("objective", "Objective", "ratio", "The value of the user's function", lambda _: nan)
LOWER_IS_BETTER = frozenset(
    (
        *("volatility_pct", "sharpe_standard_error", "max_drawdown_pct", "max_drawdown_days", "beta"),
        *("longest_losing_streak", "turnover", "time_in_market_pct", "gross_exposure_pct"),
        *("fees_paid", "slippage_paid", "slippage_bps", "stop_cost", "stop_slippage"),
    )
)
"""Measures of risk and of cost."""
_OPERATORS = {
    "<=": operator.le,
    ">=": operator.ge,
    "==": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    ">": operator.gt,
}
_COMPARISON = re.compile(rf"\s*([\w.@/+-]+)\s*({'|'.join(_OPERATORS)})\s*([\w.@/+-]+)\s*")
_PARAMETER = "strategy.with."


class _NotMeasuredError(Exception):
    """A constraint has asked for a measure before the backtest."""


class Row:
    """One combination, as a user's function sees it: `row.fast`, `row["risk.order_pct"]` or `row.sharpe`.

    A measure without a value is NaN, and so meets no bound.
    """

    def __init__(self, setting: Setting, measures: Measures | None) -> None:
        """`measures` is None before the backtest."""
        self._setting = setting
        self._measures = measures

    def __getitem__(self, name: str) -> Any:  # noqa: ANN401 - a number or a text
        """Return a varied setting or a measure. Raises BookError for any other name."""
        if path := _path_of(name, self._setting):
            return self._setting[path]
        if self._measures is None:
            raise _NotMeasuredError
        value = self._measures.get(name)
        return np.float64(nan if value is None else value)  # which can be divided by 0

    def __getattr__(self, name: str) -> Any:  # noqa: ANN401 - a number or a text
        if name.startswith("_"):
            raise AttributeError(name)
        return self[name]


def _path_of(name: str, varied: Collection[str]) -> str:
    """Return the varied setting that a name stands for, or "" for a measure. Raises BookError for neither.

    The end of a path will do, unless that is also a measure: `max_drawdown_pct` is not the breaker.
    """
    for path in (name, f"{_PARAMETER}{name}"):
        if path in varied:
            return path
    if name in METRICS:
        return ""
    paths = [path for path in varied if path.endswith(f".{name}")]
    if len(paths) == 1:
        return paths[0]
    meant = paths or get_close_matches(str(name), [*varied, *METRICS], n=1)
    advice = f"did you mean {' or '.join(meant)}?" if meant else "docs/results.md lists the measures"
    raise BookError(f"{name} is not a measure or a varied setting; {advice}", code="unknown_measure", name=name)


class Constraint(NamedTuple):
    """A condition on a combination's settings or measures, and the words for it."""

    text: str
    holds: Callable[[Row], object]

    @classmethod
    def of(cls, given: object) -> Self:
        """Take a function of a `Row`, or parse a comparison. Raises BookError."""
        if callable(given):
            return cls("the constraint", given)
        if not (isinstance(given, str) and (parts := _COMPARISON.fullmatch(given))):
            problem = f"constraint {given!r} is not one comparison"
            raise BookError(f"{problem}; write 'fast < slow' or 'max_drawdown_pct <= 10'", code="bad_constraint")
        left, sign, right = parts.groups()
        return cls(f"{left} {sign} {right}", partial(_compare, left, sign, right))


def _compare(left: str, sign: str, right: str, row: Row) -> bool:
    first = _operand(left, row)
    is_word = isinstance(first, str) and sign in ("==", "!=")  # as in `strategy.mode != advisory`
    second = right if is_word else _operand(right, row)
    if isinstance(first, str) != isinstance(second, str):
        raise BookError(f"constraint '{left} {sign} {right}' compares a text with a number", code="bad_constraint")
    return bool(_OPERATORS[sign](first, second))


def _operand(word: str, row: Row) -> Any:  # noqa: ANN401 - a number or a text
    value = parse_scalar(word)
    return row[word] if isinstance(value, str) else value


def listed(constraints: object) -> list[object]:
    """Return what a user has given as no, one or several constraints."""
    if isinstance(constraints, list | tuple):
        return list(constraints)
    return [] if constraints is None else [constraints]


class Goal(NamedTuple):
    """The objective of a sweep and its constraints. They decide its winner, and that of each train/test split."""

    objective: str | Callable[[Row], Any] = USUAL_RANK_BY
    """The name of a measure, or a function whose highest value wins."""
    constraints: tuple[Constraint, ...] = ()

    @classmethod
    def of(cls, rank_by: object, constraints: object) -> Self:
        """Read what a user has given: an objective or None, and no, one or several constraints. Raises BookError."""
        objective = USUAL_RANK_BY if rank_by is None else rank_by
        if not (callable(objective) or (isinstance(objective, str) and objective in METRICS)):
            meant = get_close_matches(str(objective), METRICS, n=1)
            advice = f"did you mean {meant[0]}?" if meant else f"use one of {', '.join(METRICS)}"
            raise BookError(f"rank_by cannot be {objective!r}; {advice}", code="unknown_measure", name=str(objective))
        return cls(objective, tuple(map(Constraint.of, listed(constraints))))

    @property
    def metric(self) -> Metric:
        """The measure by which combinations are ranked."""
        return METRICS[self.objective] if isinstance(self.objective, str) else OBJECTIVE

    def check_names(self, setting: Setting) -> None:
        """Raise BookError for a misspelled name, which would otherwise show only after all the backtests."""
        row = Row(setting, dict.fromkeys(METRICS, 1.0))
        for function in self._functions():
            with np.errstate(all="ignore"), suppress(ArithmeticError, ValueError):  # the measures are made up
                function(row)

    def _functions(self) -> Iterator[Callable[[Row], object]]:
        yield from (constraint.holds for constraint in self.constraints)
        if callable(self.objective):
            yield self.objective

    def allowed(self, settings: Iterable[Setting]) -> list[Setting]:
        """Return the combinations that must run. Raises BookError if none is left, or the goal has an unknown name."""
        allowed = [setting for setting in settings if not self.rules_out(setting)]
        if not allowed:
            raise BookError("no combination meets the constraint; loosen it, or try other values", code="all_ruled_out")
        self.check_names(allowed[0])
        return allowed

    def rules_out(self, setting: Setting) -> bool:
        """Return whether a combination breaks a constraint whatever its measures are, and so need not run."""
        for constraint in self.constraints:
            with suppress(_NotMeasuredError):
                if not constraint.holds(Row(setting, None)):
                    return True
        return False

    def broken(self, setting: Setting, measures: Measures) -> Constraint | None:
        """Return the first constraint that a combination does not meet."""
        row = Row(setting, measures)
        with np.errstate(all="ignore"):
            return next((constraint for constraint in self.constraints if not constraint.holds(row)), None)

    def value(self, setting: Setting, measures: Measures) -> float | None:
        """Return a combination's objective, or None if it has none. Raises BookError if that is not a number."""
        if isinstance(self.objective, str):
            return measures.get(self.objective)
        with np.errstate(all="ignore"):
            value = self.objective(Row(setting, measures))
        if not isinstance(value, int | float | np.number | np.bool_ | None):
            raise BookError(f"rank_by must return a number, not {type(value).__name__}", code="bad_objective")
        return None if value is None or not isfinite(value) else float(value)

    def merit(self, measures: Measures) -> float | None:
        """Return the objective among a combination's measures, signed so that higher is better."""
        name = self.metric.name
        value = measures.get(name)
        return -value if value and name in LOWER_IS_BETTER else value

    def in_words(self) -> str:
        """Return the rule of the ranking as a sentence."""
        name = self.metric.name
        order = ", the lowest first" * (name in LOWER_IS_BETTER)
        reasons = "failed, was refused, stopped early or never traded"
        if self.constraints:
            texts = dict.fromkeys(constraint.text for constraint in self.constraints)
            reasons = f"failed, was refused, stopped early, never traded or breaks {' or '.join(texts)}"
        return f"Ranked by {name}{order}; a row that {reasons} cannot be the best."
