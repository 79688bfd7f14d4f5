"""Results of several runs: two runs side by side, and the rows of a sweep."""

from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from quorum.display.formats import parse_iso
from quorum.reports.luck.significance import Significance
from quorum.reports.measures.sweep_outcomes import SweepOutcome, with_figures
from quorum.reports.pages.choice import NO_RESULT, read_choice
from quorum.reports.pages.compare import Finished
from quorum.reports.pages.compare import compare as compare_runs
from quorum.reports.pages.sweep import outcome_columns
from quorum.reports.pages.tables import AMOUNT, TEXT, TIME, attributes
from quorum.research.books import Location
from quorum.research.charts import Figure, returns_chart, sweep_chart
from quorum.research.experiments.summary import Experiment
from quorum.research.out_of_sample import OutOfSample
from quorum.research.run import Run
from quorum.research.table import Displayed, Table
from quorum.runs.caveat import Caveat, CaveatSentence
from quorum.runs.remarks import Remarks, by_weight, warnings_of
from quorum.schemas.errors import BookError

_SETTINGS = attributes(setting=TEXT, a=TEXT, b=TEXT)
_METRICS = attributes(metric=TEXT, a=AMOUNT, b=AMOUNT, difference=AMOUNT)


def compare(a: Run | Location, b: Run | Location) -> Comparison:
    """Compare the settings and the metrics of two runs.

    Args:
        a: The baseline: a `Run` or its folder.
        b: The run to compare with the baseline, or its folder.

    Returns:
        A `Comparison`, whose differences are b minus a.

    Raises:
        ArchiveError: A folder has no finished run.
    """
    return Comparison(*(run if isinstance(run, Run) else Run(run) for run in (a, b)))


def luck(result: Run | Sweep | Location, *, other_trials: int = 0) -> Significance:
    """Test whether luck could explain a result, given how many backtests you have run on the same data.

    Quorum counts those backtests in its log of trials. See docs/results.md.

    Args:
        result: A `Run`, a `Sweep`, or the folder of a run, a sweep or an experiment. Of several runs, the best is
            tested.
        other_trials: Number of further backtests on this data that Quorum has not counted, such as those in another
            tool.

    Returns:
        A `Significance` with the conclusion and its statistics.

    Raises:
        ArchiveError: The folder has no daily returns.
    """
    return read_choice(result.folder if isinstance(result, Run | Sweep) else Path(result)).significance(other_trials)


class Comparison(Displayed):
    """The settings and metrics of two runs side by side, as `quorum.compare` returns them.

    Attributes:
        settings: A `Table` of the settings that differ, with the columns `setting`, `a` and `b`.
        metrics: A `Table` with the columns `metric`, `a`, `b` and `difference`, which is b minus a.
        caveats: Sentences on what makes the comparison unfair, such as different periods, and each run's own caveats.
    """

    def __init__(self, a: Run, b: Run) -> None:
        compared = compare_runs(*(Finished(run.folder, run.book, run.summary) for run in (a, b)))
        self._runs = {f"A: {a.folder.name}": a, f"B: {b.folder.name}": b}
        self.settings = Table.of(_SETTINGS, compared.settings)
        self.metrics = Table.of(_METRICS, compared.metrics)
        self.caveats = tuple(compared.caveats)

    def plot(self) -> Figure:
        """Draw the returns of both runs over time.

        Returns:
            A plotly figure. This needs the extra `research`.
        """
        return returns_chart({name: run.marks for name, run in self._runs.items()})

    def _parts(self) -> Sequence[str | Table]:
        return ", ".join(self._runs), *self.caveats, self.settings or "The books have the same settings.", self.metrics


class Sweep(Displayed):
    """The results of a grid search, as `quorum.sweep` returns them.

    Attributes:
        folder: Path of the folder with `sweep.csv`, `sweep.html` and `daily_returns.parquet`. With `validation` or
            `rank_by`, the page is also there as `experiment.html`.
        significance: A `Significance` on whether the best combination is more than luck.
        results: A `Table` with the settings and all measures of each combination, the best first. `excluded` says why
            one cannot win. Those that failed or were refused are last, have no measures, and say why under `failure`.
        caveats: Sentences on failures, on runs that stopped trading early, and on settings that changed nothing.
        notes: Every sentence on the sweep: those caveats, the significance's, and what Quorum has assumed.
        out_of_sample: With `validation`, an `OutOfSample` with what the winners of the training days earned on the test
            days; otherwise None. All other attributes are about the whole period, and so flatter the best combination.
    """

    def __init__(
        self,
        folder: Path,
        experiment: Experiment,
        how_ranked: str,
        of_frames: Sequence[Caveat] | None = None,
        zone: str | None = None,
    ) -> None:
        summary = experiment.summary
        significance = summary.significance or replace(NO_RESULT, sentence=summary.conclusion)
        self.significance = replace(significance, caveats=experiment.uncoded_caveats)
        self.folder = folder.absolute()
        self._rows = experiment.rows
        self._first = experiment.ranking[0]
        self._how_ranked = how_ranked

        columns = {**outcome_columns(self._rows), "stopped_at": (TIME, lambda x: x.stopped and parse_iso(x.stopped.at))}
        columns["failure"] = TEXT, partial(_failure, has_frames=of_frames is not None)
        self.results = Table.of(columns, experiment.ranking)
        self.out_of_sample = OutOfSample(experiment, zone) if summary.paths else None

        caveats = experiment.caveats
        if of_frames is not None:
            caveats = [each.for_frames() for each in (*of_frames, *caveats)]
        self.caveats = tuple(map(CaveatSentence.of, by_weight(caveats)))
        self._remarks = Remarks.of(summary.assumed, warnings_of(caveats, "python", experiment.uncoded_caveats))
        self.notes = self._remarks.in_full()

    @property
    def best(self) -> dict[str, Any]:
        """The settings of the best combination, ready for `quorum.backtest(book, **swept.best)`.

        Reading this raises BookError if no combination has traded to the end of the period and met the constraint.
        """
        best = self._first
        if best.excluded:
            advice = "the column `excluded` of `results` has the reasons"
            raise BookError(f"every combination is excluded, so none is the best; {advice}", code="no_winner")
        return best.setting | ({"replay.allow": list(best.allow)} if best.allow else {})

    def plot(self) -> Figure:
        """Draw the results: lines if one setting was varied, and heat maps if several were.

        Returns:
            A plotly figure. This needs the extra `research`.
        """
        return sweep_chart(with_figures(self._rows))

    def _parts(self) -> Sequence[str | Table]:
        tested = self.out_of_sample
        unseen = (tested.sentence, tested.splits) if tested else ()
        remarks = self._remarks.shown("swept.notes")
        return *unseen, self.significance.sentence, self._how_ranked, *remarks, self.results


def _failure(outcome: SweepOutcome, *, has_frames: bool) -> str | None:
    """Return why a row has no figures, with the way out of a refusal as it is written in Python."""
    if not outcome.refusal:
        return outcome.failure or None
    refusal = outcome.refusal.for_frames() if has_frames else outcome.refusal
    return f"refused: {refusal.refusal('python')}"
