"""`quorum models train lora` and `quorum models train quantize`: train an adapter, and write the model for serving."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from quorum.cli.models.evaluate import Takes, evaluate_and_print, parse_takes
from quorum.cli.models.versions import DEFAULT_REGISTRY, REGISTRY
from quorum.cli.options import refuse_options
from quorum.cli.printing import fail, say
from quorum.schemas.errors import ArchiveError, BookError

if TYPE_CHECKING:
    from quorum.research.learning.lora.settings import Settings


def lora(
    ctx: typer.Context,
    data: Annotated[Path, typer.Option(help="Folder from `quorum models train data`.")],
    base: Annotated[str, typer.Option(help="Model to start from: a folder, or its name at Hugging Face.")] = "",
    version: Annotated[
        str, typer.Option("--from", metavar="VERSION", help="Instead of --base: train this version again.")
    ] = "",
    registry: Annotated[Path, REGISTRY] = DEFAULT_REGISTRY,
    out: Annotated[Path, typer.Option(help="New folder for the model, or that of an interrupted training.")] = Path(
        "runs/model"
    ),
    take: Takes = None,
    rank: Annotated[int, typer.Option(min=1, max=512, help="Rank of the adapter.")] = 16,
    alpha: Annotated[int, typer.Option(min=1, help="The adapter is scaled by alpha / rank.")] = 32,
    depth: Annotated[
        int, typer.Option(min=0, help="Keep only so many bottom layers: faster votes, but no sentences; 0: all.")
    ] = 0,
    layers: Annotated[int, typer.Option(min=0, help="Train only so many top layers, which is faster; 0: all.")] = 0,
    epochs: Annotated[int, typer.Option(min=0, help="Passes over the examples; 0 writes the untrained model.")] = 1,
    batch: Annotated[int, typer.Option(min=1, help="Examples per step.")] = 16,
    learning_rate: Annotated[float, typer.Option(help="Highest learning rate.")] = 5e-4,
    check_every: Annotated[int, typer.Option(min=1, help="Steps between validations and checkpoints.")] = 100,
    patience: Annotated[int, typer.Option(min=1, help="Stop after so many validations without improvement.")] = 3,
    seed: Annotated[int, typer.Option(min=0, max=2**32, help="Decides the first adapter and the examples' order.")] = 0,
    threads: Annotated[int | None, typer.Option(min=1, help="CPU threads; use 1 on a busy machine. [all]")] = None,
) -> None:
    """Train a LoRA adapter, merge it, and write the model as GGUF.

    Training uses a GPU if there is one. Repeat the command to resume after an interruption. The folder then contains
    model.gguf for `kind: local`, a Modelfile for Ollama, merged/ for vLLM, the learning curves and the model's card.

    With --from, base, settings and seed are the version's, and both models answer the new test split, which --take
    limits. The new one is registered if it is ahead and nowhere clearly behind; otherwise the exit code is 1. No book
    changes until a person runs `quorum models accept`, so this is safe to run every night.

    Example: quorum models train lora --base HuggingFaceTB/SmolLM2-135M-Instruct --data runs/examples

    Example: quorum models train lora --from smol-3fa9c2d1 --data nightly/examples --out nightly/model
    """
    from quorum.research.learning.lora.settings import Settings

    if bool(base) == bool(version):
        raise BookError("give either --base, to train a new model, or --from, to train a version again")
    if version:
        refuse_options(ctx, "--from, which keeps the version's settings", *set(Settings.__struct_fields__) - {"take"})
        _retrain(version, registry, data, out, take, threads)
        return
    refuse_options(ctx, "--base", "registry")
    if not 0 < learning_rate <= 1:
        raise BookError(f"--learning-rate {learning_rate} is not above 0 and at most 1; try 0.0005")
    settings = Settings(
        seed=seed,
        rank=rank,
        alpha=alpha,
        depth=depth,
        layers=layers,
        epochs=epochs,
        batch=batch,
        learning_rate=learning_rate,
        check_every=check_every,
        patience=patience,
        take=parse_takes(take),
    )
    if train_and_print(base, data, out, settings, threads):
        say(f"next: quorum models train evaluate {out} --data {data}")


def _retrain(name: str, registry: Path, data: Path, out: Path, take: list[str] | None, threads: int | None) -> None:
    """Train with a version's base, settings and seed, and register the result. Exits 1 unless it measures better."""
    from quorum.research.learning import registry as versions
    from quorum.research.learning.card import CARD, read_card
    from quorum.research.learning.data.examples import read_manifest
    from quorum.research.learning.lora.settings import settings_of
    from quorum.research.learning.proposal import objection

    old, most, digest = versions.version(registry, name), parse_takes(take), read_manifest(data).digest
    if digest == old.card.data_sha256:
        raise ArchiveError(
            f"{data}: {name} was trained on these examples; make new ones with `quorum models train data`"
        )
    if not (out / CARD).exists():
        train_and_print(old.card.base.rpartition(" (")[0], data, out, settings_of(old.card), threads)
    if read_card(out).data_sha256 != digest:
        raise ArchiveError(f"{out}: contains a model that was trained on other examples; choose a new folder")
    if reason := objection(evaluate_and_print([out, old.folder], data, most).tables, str(out), str(old.folder)):
        say(f"No proposal: the new model {reason}. {name} stays.")
        fail()
    new = versions.register(registry, out, old.family)
    say(
        f"Proposal: {new.name} measured better than {name}. To start its trial in shadow mode, run\n"
        f"  quorum models accept {new.name} BOOK.yaml --replaces MODEL --registry {registry}"
    )


def train_and_print(base: str, data: Path, out: Path, settings: Settings, threads: int | None) -> bool:
    """Train a model with a progress bar. Return whether it has a card."""
    from quorum.console import Bar
    from quorum.research.learning.lora.curves import CURVES
    from quorum.research.learning.lora.loop import Progress
    from quorum.research.learning.lora.serving import MERGED
    from quorum.research.learning.lora.settings import best_of
    from quorum.research.learning.lora.train import train_lora

    with Bar() as bar:
        task = bar.add_task("training", total=None)

        def on_step(now: Progress) -> None:
            bar.update(task, completed=now.step, total=now.steps)
            if now.checks and (check := now.checks[-1]).step == now.step:
                losses = f"loss {check.train_loss:.3f} in training, {check.validation_loss:.3f} in validation"
                say(f"step {now.step:,} of {now.steps:,}: {losses}")
                sys.stdout.flush()

        checks, card = train_lora(base, data, out, settings, threads, on_step)
    if checks:
        say(f"kept the adapter of step {best_of(checks).step:,}; curves: {out / CURVES}")
    if card is None:
        say(f"{out / MERGED}: serve it with vLLM; Quorum writes GGUF and cards only for SmolLM models")
    else:
        say(out / card.file)
    return card is not None


def quantize(
    model: Annotated[Path, typer.Argument(help="Folder from `quorum models train lora`.")],
    to: Annotated[
        Literal["F16", "Q8_0", "Q5_K_M", "Q4_K_M"],
        typer.Option(help="Precision. The last two need llama.cpp's llama-quantize on the PATH."),
    ],
    out: Annotated[Path, typer.Option(help="New folder for the file and its card.")],
) -> None:
    """Write a trained model at another precision.

    The result answers a little differently, so it gets its own card. Evaluate it before it votes.

    Example: quorum models train quantize runs/model --to Q4_K_M --out runs/model-q4
    """
    from quorum.research.learning.lora.serving import quantize as write

    path = out / write(model, out, to).file
    say(f"{path}: {path.stat().st_size / 1e6:,.0f} MB")
