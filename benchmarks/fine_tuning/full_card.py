"""Trains while a second process takes the card's memory, gives it back, and then takes all of it."""

from collections.abc import Callable, Sequence
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import torch

from benchmarks.fine_tuning.ours import load_network, release_memory
from quorum.research.learning.data.examples import TrainingExample
from quorum.research.learning.lora.blueprint import Blueprint
from quorum.research.learning.lora.gpu import explaining_shortage
from quorum.research.learning.lora.loop import TrainingProgress, fit
from quorum.research.learning.lora.memory import GIB, Layout, describe_layout
from quorum.research.learning.lora.settings import LoraSettings
from quorum.schemas.errors import ArchiveError

LEFT_BYTES_AFTER_STEP = {5: 2 * GIB, 15: None, 70: 0}
"""What the second process leaves free. With None, it holds nothing."""
PAGE_BYTES = 2**21

_held: list[Any] = []


def leave_free(left_bytes: int | None) -> None:
    """Take the card's memory until only so much is free, or with None give it all back."""
    _held.clear()
    torch.cuda.empty_cache()
    size = 8 * GIB
    while left_bytes is not None and size >= PAGE_BYTES:
        free, _ = torch.cuda.mem_get_info()
        if free - size < left_bytes or not _take(size):
            size //= 2


def _take(size: int) -> bool:
    try:
        _held.append(torch.empty(size, dtype=torch.uint8, device="cuda"))
    except torch.OutOfMemoryError:
        return False
    return True


def train_on_full_card(base: Path, train: Sequence[TrainingExample]) -> None:
    """Print each change of the layout, how the training ends, and where it resumes."""
    layouts: list[Layout] = []

    def show(progress: TrainingProgress) -> None:
        if layouts[-1:] != [progress.layout]:
            print(f"step {progress.step}: {describe_layout(progress.layout)}")
        layouts.append(progress.layout)

    with TemporaryDirectory() as scratch:
        checkpoint = Path(scratch, "checkpoint.pt")
        with ProcessPoolExecutor(1, get_context("spawn")) as neighbor:

            def crowd(progress: TrainingProgress) -> None:
                show(progress)
                if progress.step in LEFT_BYTES_AFTER_STEP:
                    torch.cuda.empty_cache()  # the worst case: otherwise the training keeps what it has used before
                    neighbor.submit(leave_free, LEFT_BYTES_AFTER_STEP[progress.step]).result()
                    print(f"step {progress.step}: {torch.cuda.mem_get_info()[0] / GIB:.2f} GiB are left free")

            _train(base, train, checkpoint, crowd)

        print("again, with the card to itself")
        layouts.clear()
        _train(base, train, checkpoint, show)


def _train(
    base: Path, train: Sequence[TrainingExample], checkpoint: Path, on_progress: Callable[[TrainingProgress], None]
) -> None:
    release_memory()
    blueprint = Blueprint(base.name, base, LoraSettings())
    encoded = blueprint.encode(train)
    try:
        with explaining_shortage():
            checks = fit(load_network(blueprint, base, encoded), encoded, train[:1], checkpoint, on_progress)
    except ArchiveError as error:
        print(f"stopped {'with' if checkpoint.exists() else 'without'} a checkpoint: {error}")
    else:
        print(f"finished after step {checks[-1].step}")
