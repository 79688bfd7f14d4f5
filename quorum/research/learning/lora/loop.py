"""The training loop: resumable, with early stopping. On a CPU, a resumed training ends in the same bytes."""

from collections.abc import Callable, Sequence
from math import isfinite
from pathlib import Path
from statistics import fmean
from typing import Any, NamedTuple

import msgspec
import torch

from quorum.files.atomic_writes import atomic_write
from quorum.research.learning.data.examples import KINDS, TrainingExample
from quorum.research.learning.lora.network import Network
from quorum.research.learning.lora.settings import CurvePoint, LoraSettings, batches_of, best_of, should_stop
from quorum.schemas.errors import ArchiveError

WARM_UP_SHARE = 0.05
MAX_GRADIENT_NORM = 1.0


class TrainingProgress(NamedTuple):
    """The progress of a LoRA training: the current step, the total number, and the validation results so far."""

    step: int
    steps: int
    checks: Sequence[CurvePoint]


def fit(
    network: Network,
    train: Sequence[TrainingExample],
    validation: Sequence[TrainingExample],
    settings: LoraSettings,
    checkpoint: Path,
    on_step: Callable[[TrainingProgress], None],
) -> list[CurvePoint]:
    """Train a network's LoRA adapter with early stopping, and return the points of the learning curve.

    Training resumes from `checkpoint` if that file exists. The network is left with the adapter that had the lowest
    validation loss. Raises ArchiveError if the loss is not finite.
    """
    encoded = [network.encode(example) for example in train]
    batches = batches_of([len(each.prompt) + len(each.answer) for each in encoded], settings)
    tensors = list(network.parameters().values())
    optimizer = torch.optim.AdamW(tensors, weight_decay=0.0, fused=True)
    checks: list[CurvePoint] = []
    best = network.copy()
    if checkpoint.exists():
        saved = torch.load(checkpoint, map_location="cpu", weights_only=True)
        network.restore(saved["adapter"])
        optimizer.load_state_dict(saved["optimizer"])
        checks = msgspec.json.decode(saved["checks"], type=list[CurvePoint])
        best = saved["best"]
    losses: list[float] = []
    for step in range(checks[-1].step + 1 if checks else 1, len(batches) + 1):
        if should_stop(checks, settings.patience):
            break
        optimizer.param_groups[0]["lr"] = settings.learning_rate * _schedule(step, len(batches))
        loss = network.losses([encoded[i] for i in batches[step - 1]]).mean()
        losses.append(loss.item())
        if not isfinite(losses[-1]):
            raise ArchiveError(f"the loss is {losses[-1]} at step {step}; train again with a lower --learning-rate")
        optimizer.zero_grad()
        loss.backward()
        torch.nn.utils.clip_grad_norm_(tensors, MAX_GRADIENT_NORM)
        optimizer.step()
        if step % settings.check_every == 0 or step == len(batches):
            checks.append(_check(step, losses, validation, network.measured(validation, settings.batch)))
            best = network.copy() if best_of(checks) is checks[-1] else best
            losses = []
            state = {"adapter": network.copy(), "best": best, "optimizer": optimizer.state_dict()}
            _save(checkpoint, state | {"checks": msgspec.json.encode(checks).decode()})
        on_step(TrainingProgress(step, len(batches), checks))
    network.restore(best)
    return checks


def _schedule(step: int, steps: int) -> float:
    """Return the share of the learning rate: it rises linearly, then falls linearly towards 0."""
    warm = max(1.0, WARM_UP_SHARE * steps)
    return min(step / warm, (steps + 1 - step) / (steps + 1 - warm))


def _check(
    step: int, trained: Sequence[float], validation: Sequence[TrainingExample], losses: Sequence[float]
) -> CurvePoint:
    pairs = list(zip(validation, losses, strict=True))
    by_kind = {kind: [loss for example, loss in pairs if example.kind == kind] for kind in KINDS}
    return CurvePoint(
        step, fmean(trained), fmean(losses), {kind: fmean(each) for kind, each in by_kind.items() if each}
    )


def _save(path: Path, state: dict[str, Any]) -> None:
    with atomic_write(path) as part, part.open("wb") as file:
        torch.save(state, file)
