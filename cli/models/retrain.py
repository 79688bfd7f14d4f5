"""Trains a version's successor on new examples, and proposes it if it measures better."""

from __future__ import annotations

import sys
from pathlib import Path

import typer

from quorum.cli.models.evaluate import evaluate_and_print
from quorum.cli.models.lora import train_and_print
from quorum.cli.models.takes import parse_takes
from quorum.learning import registry as versions
from quorum.learning.card import CARD, read_card
from quorum.learning.data.examples import read_manifest
from quorum.learning.lora.settings import settings_of
from quorum.learning.proposal import objection
from quorum.schemas.errors import ArchiveError

NO_PROPOSAL = 1


def retrain(name: str, registry: Path, data: Path, out: Path, take: list[str] | None, threads: int | None) -> None:
    """Train with a version's base, settings and seed, and register the result. Exits 1 unless it measures better."""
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
        sys.stdout.write(f"No proposal: the new model {reason}. {name} stays.\n")
        raise typer.Exit(NO_PROPOSAL)
    new = versions.register(registry, out, old.family)
    sys.stdout.write(
        f"Proposal: {new.name} measured better than {name}. To start its trial in shadow mode, run\n"
        f"  quorum models accept {new.name} BOOK.yaml --replaces MODEL --registry {registry}\n"
    )
