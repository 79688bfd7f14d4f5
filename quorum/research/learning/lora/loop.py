"""The training loop: resumable, with early stopping. On a CPU, a resumed training ends in the same bytes."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from math import isfinite
from pathlib import Path
from statistics import fmean
from time import monotonic
from typing import NamedTuple

import msgspec
import torch

from quorum.files.atomic_writes import atomic_write
from quorum.research.learning.data.examples import KINDS, TrainingExample
from quorum.research.learning.lora.blueprint import Encoded
from quorum.research.learning.lora.gpu import used_bytes
from quorum.research.learning.lora.memory import Layout
from quorum.research.learning.lora.network import Network
from quorum.research.learning.lora.settings import CurvePoint, batches_of, best_of, should_stop
from quorum.schemas.errors import ArchiveError

WARM_UP_SHARE = 0.05
MAX_GRADIENT_NORM = 1.0


class TrainingProgress(NamedTuple):
    """The progress of a LoRA training, after a step or a validation."""

    step: int
    steps: int
    check: CurvePoint | None
    """The result, if this is a validation."""
    remaining_s: float
    """Time until the last step, at the pace so far."""
    used_bytes: int
    layout: Layout


class _Training:
    """All that a checkpoint holds."""

    def __init__(self, network: Network) -> None:
        self.network = network
        self.tensors = list(network.parameters().values())
        self.optimizer = torch.optim.AdamW(self.tensors, weight_decay=0.0, fused=True)
        self.step = 0
        self.losses: list[float] = []
        """Those of the steps since the last validation."""
        self.checks: list[CurvePoint] = []
        self.best = network.copy()
        self.is_whole = True
        """False in the middle of a change, when the state must not be saved."""

    def learn(self, batch: Sequence[Encoded], learning_rate: float) -> None:
        loss = self.network.backpropagate(batch)
        if not isfinite(loss):
            raise ArchiveError(f"the loss is {loss} at step {self.step + 1}; train again with a lower --learning-rate")
        torch.nn.utils.clip_grad_norm_(self.tensors, MAX_GRADIENT_NORM)
        self.optimizer.param_groups[0]["lr"] = learning_rate
        with self._changing():
            self.optimizer.step()
            self.losses.append(loss)
            self.step += 1

    def validate(self, examples: Sequence[TrainingExample], encoded: Sequence[Encoded]) -> CurvePoint:
        check = _check(self.step, self.losses, examples, self.network.measured(encoded))
        with self._changing():
            self.checks.append(check)
            self.losses = []
            if best_of(self.checks) is check:
                self.best = self.network.copy()
        return check

    @contextmanager
    def _changing(self) -> Iterator[None]:
        self.is_whole = False
        yield
        self.is_whole = True

    def save(self, path: Path) -> None:
        state = {
            "adapter": self.network.copy(),
            "best": self.best,
            "optimizer": self.optimizer.state_dict(),
            "checks": msgspec.json.encode(self.checks).decode(),
            "losses": self.losses,
            "precisions": self.network.precisions,
        }
        with atomic_write(path) as part, part.open("wb") as file:
            torch.save(state, file)

    def load(self, path: Path) -> None:
        saved = torch.load(path, map_location="cpu", weights_only=True)
        self.network.restore(saved["adapter"])
        self.optimizer.load_state_dict(saved["optimizer"])
        self.best = saved["best"]
        self.checks = msgspec.json.decode(saved["checks"], type=list[CurvePoint])
        self.network.precisions = list(dict.fromkeys(saved.get("precisions", []) + self.network.precisions))
        self.losses = saved.get("losses", [])
        self.step = (self.checks[-1].step if self.checks else 0) + len(self.losses)


def fit(
    network: Network,
    train: Sequence[Encoded],
    validation: Sequence[TrainingExample],
    checkpoint: Path,
    on_progress: Callable[[TrainingProgress], None],
) -> list[CurvePoint]:
    """Train a network's LoRA adapter with early stopping, and return the points of the learning curve.

    Training resumes from `checkpoint` if that file exists. It is written after each validation, on Ctrl-C, and when
    PyTorch fails, as it does on a full GPU. The network is left with the adapter that had the lowest validation loss.
    Raises ArchiveError if the loss is not finite.
    """
    settings = network.blueprint.settings
    batches = batches_of([tokens.length for tokens in train], settings)
    encoded_validation = network.blueprint.encode(validation)
    workload = network.blueprint.workload([*train, *encoded_validation])
    steps = len(batches)
    training = _Training(network)
    if checkpoint.exists():
        training.load(checkpoint)
    first_step = training.step
    started = monotonic()

    def report(check: CurvePoint | None) -> None:
        step_s = (monotonic() - started) / max(1, training.step - first_step)
        remaining_s = step_s * (steps - training.step)
        used = used_bytes(network.device)
        on_progress(TrainingProgress(training.step, steps, check, remaining_s, used, network.layout))

    try:
        while not should_stop(training.checks, settings.patience):
            if training.losses and (training.step % settings.check_every == 0 or training.step == steps):
                check = training.validate(validation, encoded_validation)
                training.save(checkpoint)
                report(check)
            elif training.step < steps:
                batch = [train[i] for i in batches[training.step]]
                training.learn(batch, settings.learning_rate * _schedule(training.step + 1, steps))
                report(None)
                network.grow(workload)
            else:
                break
    except KeyboardInterrupt, RuntimeError:
        if training.is_whole:
            training.save(checkpoint)
        raise
    network.restore(training.best)
    return training.checks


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
