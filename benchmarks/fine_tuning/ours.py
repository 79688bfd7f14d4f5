"""Times Quorum's training, with the layout that it chooses."""

import gc
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from time import perf_counter
from typing import NamedTuple

import torch

from benchmarks.fine_tuning.bases import DEVICE
from quorum.research.learning.data.examples import TrainingExample
from quorum.research.learning.lora.blueprint import Blueprint, Encoded
from quorum.research.learning.lora.gpu import find_gpu, used_bytes
from quorum.research.learning.lora.loop import TrainingProgress, fit
from quorum.research.learning.lora.memory import Layout, choose_layout
from quorum.research.learning.lora.network import Network
from quorum.research.learning.lora.settings import LoraSettings


class Timing(NamedTuple):
    """What a training took."""

    chosen: Layout
    final: Layout
    """Smaller than the chosen layout if the memory ran out."""
    examples_per_s: float
    """After the first epoch, which warms up."""
    total_s: float
    """With loading, validations and checkpoints."""
    peak_bytes: int


def release_memory() -> None:
    """Free what the last training has left on the card, and forget its peak."""
    gc.collect()
    if DEVICE == "cuda":
        torch.cuda.empty_cache()
        torch.cuda.reset_peak_memory_stats()


def load_network(blueprint: Blueprint, base: Path, encoded: Sequence[Encoded]) -> Network:
    """Load a base in the layout that suits the free memory."""
    gpu = find_gpu()
    layout = choose_layout(base.name, blueprint.shape, blueprint.workload(encoded), gpu)
    return Network(blueprint, base, layout, gpu)


def time_quorum(
    base: Path, train: Sequence[TrainingExample], validation: Sequence[TrainingExample], settings: LoraSettings
) -> Timing:
    """Train as `quorum models train lora` does, up to the finished adapter."""
    release_memory()
    started = perf_counter()
    blueprint = Blueprint(base.name, base, settings)
    encoded = blueprint.encode(train)
    network = load_network(blueprint, base, encoded)
    layout = network.layout
    ended_at: dict[int, float] = {}

    def on_progress(progress: TrainingProgress) -> None:
        ended_at.setdefault(progress.step, perf_counter())

    with TemporaryDirectory() as scratch:
        fit(network, encoded, validation, Path(scratch, "checkpoint.pt"), on_progress)
    steps = len(ended_at)
    speed = len(train) * (settings.epochs - 1) / (ended_at[steps] - ended_at[steps // settings.epochs])
    return Timing(layout, network.layout, speed, perf_counter() - started, used_bytes(DEVICE))
