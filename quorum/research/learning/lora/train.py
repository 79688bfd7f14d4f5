"""Trains a model into a folder, from the examples to the file that is served."""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

import msgspec
import numpy as np
import torch

from quorum.connectors.models.own.short_prompt import FORM
from quorum.files.atomic_writes import atomic_write
from quorum.files.locks import lock_file
from quorum.reports.pages.figures import Line, LineChart
from quorum.reports.pages.run_report import write_page
from quorum.research.learning.card import CARD, Card, Measurement, training_software, write_card
from quorum.research.learning.data.examples import KINDS, VOTING, TrainingExample, read_manifest, read_split, sample
from quorum.research.learning.evaluation.metrics import Draws
from quorum.research.learning.lora.base import find_base
from quorum.research.learning.lora.loop import TrainingProgress, fit
from quorum.research.learning.lora.network import Network
from quorum.research.learning.lora.serving import GGUF, MERGED, Quantization, is_convertible, write_served
from quorum.research.learning.lora.settings import CurvePoint, LoraSettings, best_of
from quorum.runs.atomic_folder import check_new
from quorum.schemas.book.weights import Trained
from quorum.schemas.errors import ArchiveError

PLAN = "training.json"
CHECKPOINT = "checkpoint.pt"
ADAPTER = "adapter"
QUANTIZATION: Quantization = "Q8_0"
VALIDATION_EXAMPLES = 256
"""About so many are read at each check, in the proportions of the training examples."""
FEWEST_OF_A_KIND = 4
PERPLEXITY_EXAMPLES = 40
CURVES = "curves.html"


class TrainingPlan(msgspec.Struct, frozen=True):
    """The inputs and settings of a training. An interrupted training resumes only if they are unchanged."""

    base: str
    data: str
    settings: LoraSettings


class TrainingResult(NamedTuple):
    """The learning curve and the model card of a finished LoRA training."""

    checks: Sequence[CurvePoint]
    card: Card | None
    """None if the base model cannot be converted to GGUF."""


def train_lora(
    base_name: str,
    data: Path,
    out: Path,
    settings: LoraSettings,
    threads: int | None,
    on_step: Callable[[TrainingProgress], None],
) -> TrainingResult:
    """Train a model, or resume its training. Raises ArchiveError if `out` contains anything else."""
    manifest = read_manifest(data)
    train = sample(read_split(data, "train"), settings.take)
    validation = _validation(train, read_split(data, "validation"))
    if not validation:
        raise ArchiveError(f"{data}: --take leaves no kind with examples for both training and validation; take more")
    base = find_base(base_name)
    if threads:
        torch.set_num_threads(threads)
    network = Network(base.folder, settings)
    with _claimed(out, TrainingPlan(base.name, manifest.digest, settings)):
        checks = fit(network, train, validation, settings, out / CHECKPOINT, on_step)
        if checks:
            write_curves(out, checks)
        metrics = _perplexities(network, sample(read_split(data, "test"), settings.take), settings.batch)
        network.save(out / ADAPTER, out / MERGED)
        if not is_convertible(base.folder):
            return TrainingResult(checks, None)
        until = max(example.until for example in (*train, *validation)) if checks else 0  # validation chose the adapter
        trained = Trained(form=FORM, horizon_ms=manifest.horizon_ms, data_until=until)
        card = Card(
            file=GGUF,
            sha256=write_served(out / MERGED, out, QUANTIZATION, trained),
            base=base.name,
            data_sha256=manifest.digest,
            data_until=until,
            software=training_software(),
            seed=settings.seed,
            settings=settings.flat() | {"device": network.device, "quantization": QUANTIZATION},
            metrics=metrics,
        )
        write_card(out, card)
    return TrainingResult(checks, card)


def _validation(train: Sequence[TrainingExample], candidates: Sequence[TrainingExample]) -> list[TrainingExample]:
    counts = Counter(example.kind for example in train)
    shares = {kind: max(FEWEST_OF_A_KIND, VALIDATION_EXAMPLES * count // len(train)) for kind, count in counts.items()}
    return sample(candidates, dict.fromkeys(KINDS, 0) | shares)


@contextmanager
def _claimed(out: Path, plan: TrainingPlan) -> Iterator[None]:
    """Lock a folder that is new, or that an unfinished training with the same plan has left."""
    path = out / PLAN
    written = msgspec.json.format(msgspec.json.encode(plan, order="deterministic")) + b"\n"
    if (out / CARD).exists():
        raise ArchiveError(f"{out}: contains a finished model; choose another folder")
    if not path.exists():
        check_new(out)
        out.mkdir(parents=True, exist_ok=True)
        with atomic_write(path) as part:
            part.write_bytes(written)
    with path.open("rb") as file:
        if file.read() != written:
            raise ArchiveError(f"{out}: was begun with another base, data or settings; see {PLAN}, or use a new folder")
        try:
            lock_file(file)
        except BlockingIOError:
            raise ArchiveError(f"{out}: another command is training there; wait until it ends") from None
        yield
        (out / CHECKPOINT).unlink(missing_ok=True)


def _perplexities(network: Network, test: Sequence[TrainingExample], batch: int) -> dict[str, Measurement]:
    """Measure the kinds that are answered with a sentence. llama.cpp's server cannot score a given answer."""
    found = {}
    for kind in KINDS:
        examples = sample(test, dict.fromkeys(KINDS, 0) | {kind: PERPLEXITY_EXAMPLES})
        if examples and kind not in VOTING:
            losses = np.array(network.measured(examples, batch))
            found[f"{kind}.perplexity"] = Draws(len(losses)).perplexity(losses).metric()
    return found


def write_curves(folder: Path, checks: Sequence[CurvePoint]) -> None:
    """Write `curves.html` and `curves.json`."""
    best = best_of(checks)
    steps = [check.step for check in checks]
    lines = [
        Line("training", "c0", "line", steps, [check.train_loss for check in checks]),
        Line("validation", "c1", "line", steps, [check.validation_loss for check in checks]),
    ]
    for n, kind in enumerate(checks[0].by_kind, start=len(lines)):
        lines.append(Line(kind, f"c{n}", "dotted", steps, [check.by_kind[kind] for check in checks]))
    chart = LineChart("Step", "Loss", lines, marked=best.step)
    write_page("curves", folder / CURVES, [chart], {"name": folder.resolve().name, "best": best})
    (folder / CURVES).with_suffix(".json").write_bytes(msgspec.json.format(msgspec.json.encode(checks)) + b"\n")
