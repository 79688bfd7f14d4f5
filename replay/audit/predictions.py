"""Gives an audit the answers of a `@model` from the run's journal. The model is never run."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from quorum.agents.frame import Frame
from quorum.schemas.events.predictions import PositionPredicted, Prediction, PredictionFailed
from quorum.storage.log import JOURNAL
from quorum.storage.rundir import RunDir
from quorum.strategies.model.predictor import LATENCY_NS


class JournaledPredictions:
    """The answers of a replay. See `replay.ports.Predictor`."""

    def __init__(self, run: RunDir) -> None:
        """Open the journal."""
        self._rest: Iterator[Prediction] = run.events(JOURNAL, PositionPredicted, PredictionFailed)
        self._next = next(self._rest, None)

    def answers(self, frame: Frame) -> Iterator[Prediction]:
        """Yield the answers up to the end of a frame, each at the time at which a replay would have it."""
        while self._next is not None and self._next.occurred_at <= frame.observed_at[-1]:
            yield replace(self._next, observed_at=self._next.occurred_at + LATENCY_NS)
            self._next = next(self._rest, None)

    def snapshot(self) -> bytes:
        """Refuse: an audit always starts at the beginning."""
        raise NotImplementedError

    def restore(self, data: bytes) -> None:
        """Refuse, like `snapshot`."""
        raise NotImplementedError


def trusted_predictions(counts: Mapping[str, int]) -> Iterator[str]:
    """Yield what an audit takes on trust of a model, given the journal's entries by type."""
    if count := counts.get(PositionPredicted.__name__, 0) + counts.get(PredictionFailed.__name__, 0):
        yield f"{count:,} answers of the book's @model, which an audit never runs"
