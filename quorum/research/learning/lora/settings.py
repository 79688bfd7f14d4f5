"""Settings of a LoRA training, and the order in which it reads its examples. Neither needs PyTorch."""

from collections.abc import Sequence
from random import Random
from typing import NamedTuple

import msgspec

from quorum.research.learning.card import Card
from quorum.research.learning.data.examples import Kind

BUCKET_BATCHES = 32
"""Examples of so many batches are sorted by length together, so that little of a batch is padding."""


class LoraSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The hyperparameters of a LoRA training. With the base model, the data and the code, they determine its result."""

    seed: int = 0
    rank: int = 16
    alpha: int = 32
    depth: int = 0
    """Number of the base model's layers to keep, from the bottom; 0 keeps all."""
    layers: int = 0
    """Number of top layers to train; 0 trains all."""
    epochs: int = 1
    batch: int = 16
    learning_rate: float = 5e-4
    check_every: int = 100
    """Steps between two validations, each followed by a checkpoint."""
    patience: int = 3
    """Training stops after so many validations in a row without a new lowest loss."""
    take: dict[Kind, int] = {}
    """Maximum number of training examples, by kind."""

    def flat(self) -> dict[str, int | float | str]:
        """Return the settings, without the seed, as a flat dict for a model card."""
        plain = {name: value for name, value in msgspec.structs.asdict(self).items() if name not in ("seed", "take")}
        return plain | {f"take.{kind}": count for kind, count in self.take.items()}


class Hardware(NamedTuple):
    """Limits on what a training may use of this machine. None means all of it."""

    threads: int | None = None
    gpu_memory_gib: float | None = None


def settings_of(card: Card) -> LoraSettings:
    """Return the settings that a model was trained with."""
    take = {name.removeprefix("take."): count for name, count in card.settings.items() if name.startswith("take.")}
    return msgspec.convert({**card.settings, "seed": card.seed, "take": take}, LoraSettings)


class CurvePoint(msgspec.Struct, frozen=True):
    """One point of the learning curves. Losses are in nats per token of an answer."""

    step: int
    train_loss: float
    """Mean since the previous check."""
    validation_loss: float
    by_kind: dict[Kind, float]
    """The validation loss of each kind."""


def batches_of(lengths: Sequence[int], settings: LoraSettings) -> list[list[int]]:
    """Return the indexes of the examples in each training batch, shuffled, with similar token `lengths` together.

    The order depends only on the arguments, so a resumed training gets the same batches.
    """
    random = Random(settings.seed)  # noqa: S311 - not for secrets
    size = settings.batch
    steps: list[list[int]] = []
    for _ in range(settings.epochs):
        order = random.sample(range(len(lengths)), len(lengths))
        batches = []
        for start in range(0, len(order), size * BUCKET_BATCHES):
            bucket = sorted(order[start : start + size * BUCKET_BATCHES], key=lengths.__getitem__)
            batches += [bucket[i : i + size] for i in range(0, len(bucket), size)]
        steps += random.sample(batches, len(batches))
    return steps


def best_of(checks: Sequence[CurvePoint]) -> CurvePoint:
    """Return the first point of a training's learning curve that has the lowest validation loss."""
    return min(checks, key=lambda check: check.validation_loss)


def should_stop(checks: Sequence[CurvePoint], patience: int) -> bool:
    """Return whether the last `patience` checks have brought no improvement."""
    return bool(checks) and len(checks) - 1 - checks.index(best_of(checks)) >= patience
