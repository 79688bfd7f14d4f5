"""Finds out before a training whether its result can be served, by exporting the untrained base and asking it."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import safetensors

from quorum.connectors.models.own.llama import LlamaVoter, check_installed
from quorum.connectors.models.own.short_prompt import short_prompt
from quorum.research.learning.lora.blueprint import Blueprint
from quorum.research.learning.lora.merge import write_merged
from quorum.research.learning.lora.serving import GGUF, MERGED, check_convertible, write_gguf
from quorum.runs.atomic_folder import NewFolder
from quorum.schemas.book.book import ModelSettings
from quorum.schemas.errors import ArchiveError, QuorumError
from quorum.user_code.weights import read_weights

PROMPT = short_prompt(None, ["Shares rise after the results"])


def check_description(blueprint: Blueprint, description: Path) -> None:
    """Raise ArchiveError if a model's configuration or tokenizer already shows that it cannot be served."""
    with _refusing(blueprint):
        check_convertible(description)


def rehearse(blueprint: Blueprint, base: Path, dtype: Any, out: Path) -> None:
    """Raise ArchiveError unless llama.cpp converts the base, runs it, and reads a prompt as the training does.

    The files are written in `out`, and removed again. They take about as much space as the real export.
    """
    check_installed()
    with NewFolder(out, ()) as scratch, _refusing(blueprint):
        write_merged(blueprint, base, {}, dtype, scratch.path / MERGED, {})
        write_gguf(scratch.path / MERGED, scratch.path / GGUF, "F16")
        weights = read_weights(scratch.path / GGUF)
        served = LlamaVoter(weights, ModelSettings(kind="local", weights=weights)).read(PROMPT).prompt_tokens
        trained = len(blueprint.tokenizer.encode(PROMPT))
        if served != trained:
            raise ArchiveError(f"llama.cpp splits a prompt into {served} tokens, and its own tokenizer into {trained}")


@contextmanager
def _refusing(blueprint: Blueprint) -> Iterator[None]:
    try:
        yield
    except (QuorumError, safetensors.SafetensorError) as error:
        raise ArchiveError(f"{blueprint.name}: was not trained, because it could not be served: {error}") from None
