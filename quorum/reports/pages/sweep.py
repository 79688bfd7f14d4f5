"""The outcomes of a sweep or an experiment as a table, and those of a sweep as a chart.

One varied parameter is drawn as lines and two as a heat map. More are drawn as one heat map per combination of the
others or, if those are too many, as one panel per parameter.
"""

from collections.abc import Callable, Sequence
from functools import partial
from itertools import product
from statistics import median

import pyarrow as pa

from quorum.reports.measures.metrics import ACTIVITY_METRICS, CURVE_METRICS, PESSIMISTIC
from quorum.reports.measures.sweep_outcomes import SweepOutcome
from quorum.reports.pages.figures import HeatMap, Line, LineChart
from quorum.reports.pages.tables import AMOUNT, COUNT, TEXT, Columns
from quorum.schemas.book.parse import Scalar

MAX_PANELS = 12
"""Maximum number of heat maps on a page."""
PANELS_ACROSS = 4
MAX_LABELLED = 16
"""Maximum number of cells side by side that have room for their figures."""
STOPPED = "\N{MULTIPLICATION SIGN}"
"""Marks a run that stopped trading early, or never traded."""


def _of_outcome(name: str, outcome: SweepOutcome) -> object:
    return None if outcome.failure else outcome.metrics.get(name, getattr(outcome, name, None))


def outcome_columns(outcomes: Sequence[SweepOutcome], **more: pa.DataType) -> Columns[SweepOutcome]:
    """Define the columns of a sweep's table: the varied settings, counts, metrics, and why a run stopped or failed.

    `more` adds further fields of `SweepOutcome`, each with its type. A failed run has no figures.
    """
    figures = dict.fromkeys(("orders", "fills", "breakers"), COUNT) | dict.fromkeys(("fees", "end_equity"), AMOUNT)
    measures = *CURVE_METRICS, PESSIMISTIC, *ACTIVITY_METRICS
    measured = {name: None for outcome in outcomes for name in outcome.metrics}  # a user's objective is among them
    figures |= dict.fromkeys((*(metric.name for metric in measures), *measured), AMOUNT)
    for name in (metric.name for metric in measures if metric.unit == "count"):
        if not any(isinstance(outcome.metrics.get(name), float) for outcome in outcomes):  # as a mean over seeds is
            figures[name] = COUNT
    figures |= more
    return {
        **{place: _setting_column(place, outcomes) for place in _places(outcomes)},
        **{name: (kind, partial(_of_outcome, name)) for name, kind in figures.items()},
        "proved": (pa.bool_(), lambda x: None if x.failure else x.is_proved),
        "stopped_at": (TEXT, lambda x: x.stopped and x.stopped.at),
        "stopped_why": (TEXT, lambda x: x.stopped and x.stopped.why),
        "excluded": (TEXT, lambda x: x.excluded or None),
        "failure": (TEXT, lambda x: x.failure or None),
    }


def _setting_column(
    place: str, outcomes: Sequence[SweepOutcome]
) -> tuple[pa.DataType, Callable[[SweepOutcome], Scalar]]:
    """Return the column of a setting, as texts if its values have no common type."""
    try:
        return pa.array([outcome.setting[place] for outcome in outcomes]).type, lambda x: x.setting[place]
    except pa.ArrowException, OverflowError:
        return TEXT, lambda x: str(x.setting[place])


def sweep_charts(outcomes: Sequence[SweepOutcome]) -> Sequence[LineChart | HeatMap]:
    """Return the charts of a sweep's returns: lines for one varied setting, heat maps for more.

    With too many heat maps, each setting gets a line chart instead.
    """
    values = {place: list(dict.fromkeys(o.setting[place] for o in outcomes)) for place in _places(outcomes)}
    values = {place: tried for place, tried in values.items() if len(tried) > 1}  # a matrix also names its one book
    if len(values) <= 1:
        return [_lines(outcomes, place) for place in values or _places(outcomes)[-1:]]

    # The two settings with the most values are the axes. Each combination of the others gets a heat map.
    *others, up, across = sorted(values, key=lambda place: len(values[place]))
    combinations = list(product(*(values[place] for place in others)))
    if len(combinations) > MAX_PANELS:
        return [_bands(outcomes, place, values[place]) for place in values]

    found = {tuple(o.setting[place] for place in (*others, up, across)): o for o in outcomes}
    is_labelled = len(values[across]) * min(len(combinations), PANELS_ACROSS) <= MAX_LABELLED
    largest_pct = max(abs(_return(outcome)) for outcome in outcomes)

    def heat_map(fixed: tuple[Scalar, ...]) -> HeatMap:
        cells = [[found.get((*fixed, y, x)) for x in values[across]] for y in values[up]]
        return HeatMap(
            title=", ".join(f"{place} {value}" for place, value in zip(others, fixed, strict=True)),
            x_label=across,
            y_label=up,
            x=list(map(str, values[across])),
            y=list(map(str, values[up])),
            returns_pct=[[one.metrics.get("total_return_pct") if one else None for one in row] for row in cells],
            texts=[[_cell_text(one, is_labelled=is_labelled) for one in row] for row in cells],
            largest_pct=largest_pct,
            is_labelled=is_labelled,
        )

    return list(map(heat_map, combinations))


def _places(outcomes: Sequence[SweepOutcome]) -> list[str]:
    return list(outcomes[0].setting) if outcomes else []


def _return(outcome: SweepOutcome) -> float:
    return outcome.metrics.get("total_return_pct") or 0.0


def _lines(outcomes: Sequence[SweepOutcome], place: str) -> LineChart:
    """Return a chart of return and drawdown over the only parameter that varies."""
    x = [outcome.setting[place] for outcome in outcomes]
    lines = [
        Line("return %", "book", "line", x, [one.metrics.get("total_return_pct") for one in outcomes]),
        Line("max drawdown %", "loss", "line", x, [one.metrics.get("max_drawdown_pct") for one in outcomes]),
    ]
    return LineChart(place, "%", lines, crossed=[n for n, one in enumerate(outcomes) if not one.traded_to_the_end])


def _cell_text(outcome: SweepOutcome | None, *, is_labelled: bool) -> str:
    """Return the text of a heat map's cell. If there is no room for figures, only the runs that stopped are marked."""
    if outcome is None:
        return ""
    mark = "" if outcome.traded_to_the_end else STOPPED
    value = _return(outcome)
    decimals = 1 if abs(value) >= 10 else 2  # noqa: PLR2004 - 4 places
    return f"{value:+.{decimals}f}{mark}" if is_labelled else mark


def _bands(outcomes: Sequence[SweepOutcome], place: str, values: list[Scalar]) -> LineChart:
    """Return a chart of the median return at each value of a parameter, with the lowest and the highest."""
    x = list(map(str, values))
    returns = [[_return(o) for o in outcomes if o.setting[place] == value] for value in values]
    lines = [
        Line("lowest", "hold", "dotted", x, [min(each) for each in returns]),
        Line("highest", "hold", "dotted", x, [max(each) for each in returns]),
        Line("median", "book", "line", x, [median(each) for each in returns]),
    ]
    return LineChart(place, "return %", lines)
