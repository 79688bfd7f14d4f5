"""Results of several runs: two runs side by side, and the rows of a sweep."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from quorum.display.formats import parse_iso
from quorum.reports.measures.sweep_outcomes import HOW_RANKED, Outcome, ranked, sweep_caveats
from quorum.reports.pages.compare import Finished
from quorum.reports.pages.compare import compare as compare_runs
from quorum.reports.pages.sweep import outcome_columns
from quorum.reports.pages.tables import AMOUNT, TEXT, TIME, attributes
from quorum.research.books import Location
from quorum.research.charts import Figure, returns_chart, sweep_chart
from quorum.research.luck.choice import NO_RESULT, read_choice
from quorum.research.luck.verdict import Verdict
from quorum.research.run import Run
from quorum.research.table import Displayed, Table
from quorum.schemas.errors import BookError

_SETTINGS = attributes(setting=TEXT, a=TEXT, b=TEXT)
_METRICS = attributes(metric=TEXT, a=AMOUNT, b=AMOUNT, difference=AMOUNT)


def compare(a: Run | Location, b: Run | Location) -> Comparison:
    """Compare two runs, or the folders of two. Raises ArchiveError if a folder has no finished run."""
    return Comparison(*(run if isinstance(run, Run) else Run(run) for run in (a, b)))


def luck(result: Run | Sweep | Location, *, other_trials: int = 0) -> Verdict:
    """Judge a run, or the best row of a sweep or an experiment, against all trials made on its data so far.

    `other_trials` are backtests that the log lacks. Raises ArchiveError if the folder has no daily returns.
    """
    return read_choice(result.folder if isinstance(result, Run | Sweep) else Path(result)).verdict(other_trials)


class Comparison(Displayed):
    """Two runs side by side.

    Attributes:
        settings: The settings that differ.
        metrics: Every metric of both runs, and the difference b - a.
        caveats: What makes the comparison unfair, such as different periods, and each run's own caveats.
    """

    def __init__(self, a: Run, b: Run) -> None:
        compared = compare_runs(*(Finished(run.folder, run.book, run.summary) for run in (a, b)))
        self._runs = {f"A: {a.folder.name}": a, f"B: {b.folder.name}": b}
        self.settings = Table.of(_SETTINGS, compared.settings)
        self.metrics = Table.of(_METRICS, compared.metrics)
        self.caveats = tuple(compared.caveats)

    def plot(self) -> Figure:
        """Return a plotly figure of both runs' returns over time."""
        return returns_chart({name: run.marks for name, run in self._runs.items()})

    def _parts(self) -> Sequence[str | Table]:
        return ", ".join(self._runs), *self.caveats, self.settings or "The books have the same settings.", self.metrics


class Sweep(Displayed):
    """The results of `quorum.sweep`.

    Attributes:
        folder: Where sweep.csv, sweep.html and daily_returns.parquet are.
        verdict: Whether the best row is more than luck: its `sentence`, `finding` and `figures`.
        results: One row per combination, the best first. Failed ones are last and have no figures.
        caveats: Failures, runs that did not trade to the end, and settings that changed nothing.
    """

    def __init__(self, folder: Path, outcomes: Sequence[Outcome], verdict: Verdict = NO_RESULT) -> None:
        self.verdict = verdict
        self._outcomes = outcomes
        self.folder = folder.absolute()
        columns = {**outcome_columns(outcomes), "stopped_at": (TIME, lambda x: x.stopped and parse_iso(x.stopped.at))}
        self.results = Table.of(columns, [*ranked(outcomes), *(outcome for outcome in outcomes if outcome.failure)])
        self.caveats = tuple(_caveats(outcomes))

    @property
    def best(self) -> dict[str, Any]:
        """The first row's settings: `quorum.replay(book, **sweep.best)`. Raises BookError if none traded to the end."""
        done = ranked(self._outcomes)
        if not done or not done[0].traded_to_the_end:
            raise BookError("no combination traded to the end, so none is the best; `results` has the reasons")
        return dict(done[0].setting)

    def plot(self) -> Figure:
        """Return the chart of sweep.html as a plotly figure: lines for one varied setting, heat maps for more."""
        return sweep_chart([outcome for outcome in self._outcomes if not outcome.failure])

    def _parts(self) -> Sequence[str | Table]:
        return self.verdict.sentence, *self.verdict.caveats, HOW_RANKED, *self.caveats, self.results


def _caveats(outcomes: Sequence[Outcome]) -> Iterator[str]:
    for failure, count in Counter(one.failure for one in outcomes if one.failure).items():
        yield f"{count} of {len(outcomes)} settings failed: {failure}"
    if idle := sum(not one.failure and not one.traded_to_the_end for one in outcomes):
        yield f"{idle} of {len(outcomes)} settings stopped trading early, or never traded."
    yield from sweep_caveats(outcomes)
