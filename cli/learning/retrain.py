"""`quorum model retrain`: trains a version's successor on new examples, and proposes it if it measures better."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Annotated

import typer

from quorum.cli.learning.model import DEFAULT_REGISTRY, REGISTRY, VERSION
from quorum.cli.learning.takes import Takes
from quorum.schemas.errors import ArchiveError

NO_PROPOSAL = 1


def register(group: typer.Typer) -> None:
    """Add the command to `quorum model`."""
    group.command("retrain")(retrain)


def retrain(
    name: Annotated[str, VERSION],
    data: Annotated[Path, typer.Option(help="New examples from `quorum train data`.")],
    out: Annotated[Path, typer.Option(help="New folder for the training, or that of an interrupted one.")],
    take: Takes = None,
    registry: Annotated[Path, REGISTRY] = DEFAULT_REGISTRY,
    threads: Annotated[int | None, typer.Option(min=1, help="CPU threads; use 1 on a busy machine. [all]")] = None,
) -> None:
    """Train a version again on new examples, and propose the result.

    The base model, the settings and the seed are the version's. Both models then answer the new test split, which
    --take limits. The new one is registered if it is ahead and nowhere clearly behind; otherwise the exit code is 1.
    No book changes until a person runs `quorum model accept`, so this is safe to run every night.

    Example: quorum model retrain smol-3fa9c2d1 --data nightly/examples --out nightly/model
    """
    from quorum.cli.learning.evaluate import evaluate_and_print
    from quorum.cli.learning.lora import train_and_print
    from quorum.cli.learning.takes import parse_takes
    from quorum.learning import registry as versions
    from quorum.learning.card import CARD, read_card
    from quorum.learning.data.examples import read_manifest
    from quorum.learning.lora.settings import settings_of
    from quorum.learning.proposal import objection

    old, most, digest = versions.version(registry, name), parse_takes(take), read_manifest(data).digest
    if digest == old.card.data_sha256:
        raise ArchiveError(f"{data}: {name} was trained on these examples; make new ones with `quorum train data`")
    if not (out / CARD).exists():
        train_and_print(old.card.base.rpartition(" (")[0], data, out, settings_of(old.card), threads)
    if read_card(out).data_sha256 != digest:
        raise ArchiveError(f"{out}: contains a model that was trained on other examples; choose a new folder")
    if reason := objection(evaluate_and_print([out, old.folder], data, most).tables, str(out), str(old.folder)):
        sys.stdout.write(f"No proposal: the new model {reason}. {name} stays.\n")
        raise typer.Exit(NO_PROPOSAL)
    new = versions.register(registry, out, old.family)
    sys.stdout.write(
        f"Proposal: {new.name} measured better than {name}. To start its trial in shadow mode, run\n"
        f"  quorum model accept {new.name} BOOK.yaml --replaces MODEL --registry {registry}\n"
    )
