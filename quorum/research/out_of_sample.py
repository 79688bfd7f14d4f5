"""What a sweep with `validation` has earned on days that played no part in its choices."""

from collections.abc import Sequence

import numpy as np
import pyarrow as pa

from quorum.reports.measures.metrics import CURVE_METRICS
from quorum.research.experiments.summary import Experiment, SplitResult
from quorum.research.table import Displayed, Metrics, Returns, Table

_METRICS = [each.name for each in CURVE_METRICS]


class OutOfSample(Displayed):
    """The test windows of a sweep, each traded by the winner of its training days, and joined end to end.

    If cross-validation gives several such paths, `metrics` and `returns` are those of the median one.

    Attributes:
        sentence: The result beside that of buy and hold, and whether it could be luck.
        metrics: Performance figures of the path and of buy and hold, as in `metrics["sharpe"]`. They are None if a
            backtest on the path has failed.
        returns: The return of each test day, as a fraction.
        splits: A `Table` with a row for each split: its `train` and `test` days, the values that won, and their
            metrics on the test days. A split without a winner stays in cash, and has no values.
    """

    def __init__(self, experiment: Experiment, zone: str | None) -> None:
        summary = experiment.summary
        self.sentence = summary.out_of_sample
        self.splits = Table(pa.Table.from_pylist([_row(each, experiment) for each in summary.splits]))

        median = summary.median_path
        own, held = (summary.paths[median.path], median.buy_and_hold) if median else ({}, {})
        self.metrics = Metrics.beside(_METRICS, book=own, buy_and_hold=held)

        path = experiment.findings.folds.paths[median.path] if median else []
        tests = [experiment.findings.tested[each][0] for each in path]
        days = np.array([day for test in tests for day in test.days], np.int64)
        self.returns = Returns(days, {"return": np.array([x for test in tests for x in test.returns], float)}, zone)

    def _parts(self) -> Sequence[str | Table]:
        return self.sentence, self.metrics, self.splits


def _row(split: SplitResult, experiment: Experiment) -> dict[str, object]:
    chosen = split.chosen.setting if split.chosen else {}
    values = {name: chosen.get(name) for name in experiment.summary.ranking[0].setting}
    metrics = {name: split.out_of_sample.get(name) for name in _METRICS}
    return {"train": ", ".join(split.train), "test": ", ".join(split.test), **values, **metrics}
