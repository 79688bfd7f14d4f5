"""The rules of `schemas.checks` for whole columns of market data.

Importers count and drop rows that break a rule; a replay rejects the file. Both use the same table of rules.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from quorum.schemas.checks import EARLIEST_NS, LATEST_NS, MAX_CLOCK_SKEW_NS
from quorum.schemas.fields import FUNDING_RATE, POSITIVE_INT, PRICE, SIZE, SIZE_OR_ZERO, Range

Columns = Mapping[str, npt.NDArray[Any]]
Mask = npt.NDArray[np.bool_]


class Rule(NamedTuple):
    """A condition on one column."""

    field: str
    reason: str
    """Reason why a value breaks the rule, worded to follow the value in a sentence."""
    broken: Callable[[Columns], Mask]
    is_interval: bool = False
    """Whether a column keeps the rule if its minimum and maximum do. Finding those is faster than building a mask."""


def _time(field: str) -> Rule:
    return Rule(
        field,
        "is not a time in nanoseconds since 1970 (before 2100)",
        lambda c: (c[field] <= EARLIEST_NS) | (c[field] >= LATEST_NS),
        is_interval=True,
    )


def _bounded(field: str, bounds: Range) -> Rule:
    return Rule(
        field, bounds.refusal, lambda c: ~((c[field] >= bounds.low) & (c[field] <= bounds.high)), is_interval=True
    )


def _in_range(field: str) -> Rule:
    return Rule(field, "lies outside low to high", lambda c: (c[field] < c["low"]) | (c[field] > c["high"]))


def _skewed(columns: Columns) -> Mask:
    observed_at, occurred_at = columns["observed_at"], columns["occurred_at"]
    is_early: Mask = observed_at < occurred_at  # mostly none is, which saves a column of differences
    return observed_at < occurred_at - MAX_CLOCK_SKEW_NS if is_early.any() else is_early


_TIMES = (
    _time("occurred_at"),
    _time("observed_at"),
    Rule(
        "observed_at",
        f"lies more than {MAX_CLOCK_SKEW_NS / 1e9:g} s before occurred_at",
        _skewed,
    ),
)

RULES: dict[str, tuple[Rule, ...]] = {
    "bars": (
        *_TIMES,
        *(_bounded(field, PRICE) for field in ("open", "high", "low", "close")),
        _bounded("interval_ns", POSITIVE_INT),
        _bounded("volume", SIZE_OR_ZERO),
        Rule("high", "is below low", lambda c: c["high"] < c["low"]),
        _in_range("open"),
        _in_range("close"),
    ),
    "funding": (*_TIMES, _bounded("rate", FUNDING_RATE)),
    "trades": (
        *_TIMES,
        _bounded("price", PRICE),
        _bounded("size", SIZE),
        Rule("side", "is not 1, -1 or 0", lambda c: (c["side"] < -1) | (c["side"] > 1), is_interval=True),
    ),
    "quotes": (
        *_TIMES,
        _bounded("bid", PRICE),
        _bounded("ask", PRICE),
        _bounded("bid_size", SIZE_OR_ZERO),
        _bounded("ask_size", SIZE_OR_ZERO),
        Rule("bid", "is above ask: a crossed quote", lambda c: c["bid"] > c["ask"]),
    ),
}
"""Rules by kind of row."""


def faults(kind: str, columns: Columns) -> Iterator[tuple[Rule, Mask]]:
    """Yield each rule that is broken, with the mask of the rows that break it. Columns are named as in the archive."""
    for rule in RULES[kind]:
        column = columns[rule.field]
        if rule.is_interval and len(column):
            extremes = np.array([column.min(), column.max()])  # NaN, if the column has one
            if not rule.broken({rule.field: extremes}).any():
                continue
        broken = rule.broken(columns)
        if broken.any():
            yield rule, broken
