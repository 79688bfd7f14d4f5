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
from quorum.files.overwriting import check_new_folder
from quorum.reports.pages.figures import Line, LineChart
from quorum.reports.pages.run_report import write_page
from quorum.research.learning.card import CARD, Card, Measurement, training_software, write_card
from quorum.research.learning.data.examples import KINDS, VOTING, TrainingExample, read_manifest, read_split, sample
from quorum.research.learning.evaluation.metrics import Draws
from quorum.research.learning.lora.base import WEIGHTS, find_base, find_description
from quorum.research.learning.lora.blueprint import Blueprint
from quorum.research.learning.lora.gpu import explaining_shortage, find_gpu
from quorum.research.learning.lora.loop import TrainingProgress, fit
from quorum.research.learning.lora.memory import Gpu, choose_layout, describe
from quorum.research.learning.lora.merge import merged_type, write_merged
from quorum.research.learning.lora.network import Network
from quorum.research.learning.lora.rehearsal import check_description, rehearse
from quorum.research.learning.lora.serving import GGUF, MERGED, Quantization, write_served
from quorum.research.learning.lora.settings import CurvePoint, Hardware, LoraSettings, best_of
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
    card: Card


@explaining_shortage()
def train_lora(
    base_name: str,
    data: Path,
    out: Path,
    settings: LoraSettings,
    hardware: Hardware,
    on_progress: Callable[[TrainingProgress], None],
    on_stage: Callable[[str], None],
) -> TrainingResult:
    """Train a model, or resume its training.

    Raises ArchiveError if `out` contains anything else, or if the base does not fit the GPU or cannot be served.
    """
    manifest = read_manifest(data)
    train = sample(read_split(data, "train"), settings.take)
    validation = _validation(train, read_split(data, "validation"))
    if not validation:
        raise ArchiveError(f"{data}: --take leaves no kind with examples for both training and validation; take more")
    test = _written_answers(sample(read_split(data, "test"), settings.take))
    _check_unfinished(out)
    if hardware.threads:
        torch.set_num_threads(hardware.threads)

    # The weights are many gigabytes, so all that can be refused without them is refused first.
    description = find_description(base_name)
    blueprint = Blueprint(base_name, description, settings)
    encoded = blueprint.encode(train)
    gpu = find_gpu(hardware.gpu_memory_gib)
    workload = blueprint.workload(encoded + blueprint.encode([*validation, *test]))
    expected = choose_layout(base_name, blueprint.shape, workload, gpu)
    if not any(description.glob(WEIGHTS)):
        check_description(blueprint, description)
    on_stage(f"{base_name}: {describe(expected, gpu)}")

    base = find_base(base_name)
    if not (out / PLAN).exists():
        on_stage("checking that the base can be served")
        rehearse(blueprint, base.folder, merged_type(gpu), out)

    # The download and the rehearsal can take an hour, in which other programs take or free memory.
    gpu = find_gpu(hardware.gpu_memory_gib)
    layout = choose_layout(base_name, blueprint.shape, workload, gpu)
    if layout != expected:
        on_stage(f"the free memory has changed: {describe(layout, gpu)}")

    with _claimed(out, TrainingPlan(base.name, manifest.digest, settings)):
        network = Network(blueprint, base.folder, layout, gpu)
        checks = fit(network, encoded, validation, out / CHECKPOINT, on_progress)
        if checks:
            write_curves(out, checks)
        metrics = _perplexities(network, test)

        on_stage("merging the adapter, and converting the model")
        network.save(out / ADAPTER)
        write_merged(blueprint, base.folder, network.copy(), merged_type(gpu), out / MERGED, network.quantized_layers())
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
            settings=settings.flat() | _choices(network, gpu) | {"quantization": QUANTIZATION},
            metrics=metrics,
        )
        write_card(out, card)
    return TrainingResult(checks, card)


def _choices(network: Network, gpu: Gpu | None) -> dict[str, int | str]:
    """Return how a training was fitted to the machine, for its card."""
    if gpu is None:
        return {"device": network.device}
    return {
        "device": network.device,
        "gpu": gpu.name,
        "precision": ", then ".join(network.precisions),
        "checkpointing": "on" if network.layout.checkpointing else "off",
        "micro_batch_tokens": network.layout.micro_batch_tokens,
    }


def _validation(train: Sequence[TrainingExample], candidates: Sequence[TrainingExample]) -> list[TrainingExample]:
    counts = Counter(example.kind for example in train)
    shares = {kind: max(FEWEST_OF_A_KIND, VALIDATION_EXAMPLES * count // len(train)) for kind, count in counts.items()}
    return sample(candidates, dict.fromkeys(KINDS, 0) | shares)


def _check_unfinished(out: Path) -> None:
    if (out / CARD).exists():
        raise ArchiveError(f"{out}: contains a finished model; choose another folder")
    if not (out / PLAN).exists():
        check_new_folder(out)


@contextmanager
def _claimed(out: Path, plan: TrainingPlan) -> Iterator[None]:
    """Lock a folder that is new, or that an unfinished training with the same plan has left."""
    path = out / PLAN
    written = msgspec.json.format(msgspec.json.encode(plan, order="deterministic")) + b"\n"
    _check_unfinished(out)
    if not path.exists():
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


def _written_answers(test: Sequence[TrainingExample]) -> list[TrainingExample]:
    return sample(test, {kind: 0 if kind in VOTING else PERPLEXITY_EXAMPLES for kind in KINDS})


def _perplexities(network: Network, test: Sequence[TrainingExample]) -> dict[str, Measurement]:
    """Measure the kinds that are answered with a sentence. llama.cpp's server cannot score a given answer."""
    metrics = {}
    for kind in KINDS:
        if examples := [example for example in test if example.kind == kind]:
            losses = np.array(network.measured(network.blueprint.encode(examples)))
            metrics[f"{kind}.perplexity"] = Draws(len(losses)).perplexity(losses).metric()
    return metrics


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
