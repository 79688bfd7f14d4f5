"""Proposes parameters with Optuna's ask-and-tell interface.

Batches have a fixed size, and scores arrive in the order of asking. So the proposals depend only on the seed and the
scores, not on the number of workers, and a resumed search retraces its steps from the stored rows.
"""

from collections.abc import Iterable
from math import inf

import optuna

from quorum.research.experiments.matrix_schema import Search, SearchRange
from quorum.research.experiments.plan import Configuration
from quorum.schemas.book.parse import Scalar

BATCH = 8
DIGITS = 4
"""Significant digits of a proposed number, so that people can copy it into a book."""


class OptunaSearch:
    """One Optuna search for parameters. It sees only the scores that it is given, and no market data."""

    def __init__(self, search: Search, base: Configuration) -> None:
        """Search the parameters to add to `base`."""
        optuna.logging.set_verbosity(optuna.logging.WARNING)
        sampler = optuna.samplers.TPESampler(seed=search.seed, n_startup_trials=BATCH)
        self._study = optuna.create_study(direction="maximize", sampler=sampler)
        self._space = search.parameters
        self._base = base
        self._left = search.trials
        self._asked: list[optuna.Trial] = []

    def ask(self) -> list[Configuration]:
        """Return the next batch of configurations that Optuna wants tested; an empty list after the last trial."""
        self._asked = [self._study.ask() for _ in range(min(BATCH, self._left))]
        self._left -= len(self._asked)
        proposed = [tuple((path, self._value(trial, path)) for path in self._space) for trial in self._asked]
        return [self._base._replace(parameters=self._base.parameters + each) for each in proposed]

    def tell(self, merits: Iterable[float | None]) -> None:
        """Give Optuna the score of each configuration of the last batch, in order. Higher is better; None is worst."""
        for trial, merit in zip(self._asked, merits, strict=True):
            self._study.tell(trial, -inf if merit is None else merit)

    def _value(self, trial: optuna.Trial, path: str) -> Scalar:
        values = self._space[path]
        if not isinstance(values, SearchRange):
            return values[trial.suggest_categorical(path, range(len(values)))]
        low = values.low
        high = values.high
        if isinstance(low, int) and isinstance(high, int):
            return trial.suggest_int(path, low, high, log=values.log)
        rounded = float(f"{trial.suggest_float(path, low, high, log=values.log):.{DIGITS}g}")
        return float(min(high, max(low, rounded)))
