"""Calls a model, and refuses answers that are no positions or that depend on other rows of their batch."""

from __future__ import annotations

import warnings
from bisect import bisect_left
from collections.abc import Callable
from functools import lru_cache
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import numpy as np

from quorum.agents.common.frame import Floats, Ints
from quorum.agents.series import bars as b
from quorum.connectors.files.code import copy_verified
from quorum.schemas.book.code import Code
from quorum.schemas.book.weights import Weights
from quorum.schemas.errors import BookError
from quorum.strategies.model.define import first_line, model_in
from quorum.strategies.model.features import FEATURES, FeatureRows

SPOT_CHECKS = 8
"""Number of rows per batch that are asked again alone, of each kind: suspects, turns, and any rows."""
TOLERANCE = 1e-4
"""Largest difference between two positions that counts as rounding."""
NUDGE = 1e-6
"""Relative change of a feature that counts as rounding: about eight steps of a 32-bit float."""


class Fitted:
    """A model with its files loaded."""

    def __init__(self, code: Code, features: FeatureRows, locate: Callable[[Weights], Path]) -> None:
        """Load the files from where `locate` finds them. Raises BookError if that fails, or a digest differs."""
        self._definition, self._features = model_in(code).definition, features
        self._fitted = _loaded(code, locate)

    def positions(self, rows: Floats) -> Floats:
        """Return the position for each row. Raises BookError if the function fails or returns anything else."""
        (bar, named), name = self._features.columns(rows), self._definition.name
        try:
            answer = self._definition.function(bar, self._fitted, **named, **self._features.settings)
            found = np.atleast_1d(answer)
        except (Exception, SystemExit) as error:  # noqa: BLE001 - whatever a user's function raises
            raise BookError(first_line(error)) from None
        if found.dtype.kind not in "biuf" or np.ma.is_masked(found):
            raise BookError(f"{name} returned a {type(answer).__name__} without numbers; return one position per row")
        if found.shape not in ((len(rows),), (len(rows), 1)):
            raise BookError(
                f"{name} returned shape {found.shape} instead of ({len(rows)},); return one position per row"
            )
        positions: Floats = found.astype(np.float64).ravel() + 0.0
        for wrong in positions[~(np.abs(positions) <= 1.0)]:
            raise BookError(f"{name} returned {wrong} as a position, which must be from -1 to 1")
        return positions

    def first_failing(self, rows: Floats) -> int:
        """Return the row that makes a batch fail."""
        return bisect_left(range(1, len(rows)), 1, key=lambda n: int(np.isnan(self._tried(rows[:n])[0])))

    def check_rows_alone(self, rows: Floats, positions: Floats, spots: int = SPOT_CHECKS) -> None:
        """Raise BookError if an answer depends on other rows. In a replay they are the future; live there are none.

        Every row is asked again, in half of the batch and in reverse order. That finds even a rare leak. Rows that
        differ, and some others, are then asked alone.
        """
        halves = [half for half in np.array_split(rows, 2) if len(half)]
        again = np.concatenate([self._tried(half[::-1])[::-1] for half in halves])
        suspects = np.flatnonzero(~_agree(again, positions))
        turns = np.flatnonzero(np.diff(np.sign(positions))) + 1
        for i in dict.fromkeys(i for some in (suspects, turns, np.arange(len(rows))) for i in _spread(some, spots)):
            alone = self._tried(rows[i : i + 1]).item()
            for together in (positions[i], again[i]):
                if not _agree(alone, together) and not self._is_rounding(rows[i], alone, together):
                    raise BookError(
                        f"{self._definition.name} looks at other rows, or is random: for the bar of"
                        f" {np.datetime64(int(rows[i, b.TIME]), 's')} it {_did(together)} in a batch and {_did(alone)}"
                        " alone; declare lags and averages as features, and fit scalers when you train"
                    )

    def _is_rounding(self, row: Floats, alone: float, together: float) -> bool:
        """Return whether a row lies on a threshold. Libraries add in another order for a batch, which can tip it."""
        steps = NUDGE * np.eye(len(row))[FEATURES]
        nudged = (self._tried((row * (1.0 + step))[None]).item() for step in (*steps, *-steps))
        return not np.isnan(alone) and any(_agree(each, together) for each in nudged)

    def _tried(self, rows: Floats) -> Floats:
        """Return the positions, or NaN for all rows if the function fails."""
        try:
            with warnings.catch_warnings(action="ignore"):
                return self.positions(rows)
        except BookError:
            return np.full(len(rows), np.nan)


def _agree(one: Floats | float, other: Floats | float) -> Any:
    """Return whether positions differ only by rounding. However small, a position on another side is another trade."""
    return (np.abs(one - other) <= TOLERANCE) & (np.sign(one) == np.sign(other))


def _spread(rows: Ints, count: int) -> list[int]:
    return [int(i) for i in rows[np.linspace(0, len(rows) - 1, min(count, len(rows))).astype(np.int64)]]


def _did(position: float) -> str:
    return "failed" if np.isnan(position) else f"answered {position:g}"


@lru_cache(maxsize=4)
def _loaded(code: Code, locate: Callable[[Weights], Path]) -> object:
    """Load private copies of the files, so that what was verified is what is loaded, even during a new training."""
    load = model_in(code).load
    with TemporaryDirectory(prefix="quorum-model-") as folder:
        copies = {Path(folder, Path(each.path).name): each for each in code.files or ()}
        for copy, each in copies.items():
            copy_verified(each, locate(each), copy)
        try:
            return None if load is None else load(*map(str, copies))
        except (Exception, SystemExit) as error:  # noqa: BLE001 - whatever the library raises
            raise BookError(f"{code.file}: its files cannot be loaded: {first_line(error)}") from None
