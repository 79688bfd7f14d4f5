"""Finds the files of a base model, in a folder or at Hugging Face. Only safetensors are read, which contain no code."""

import sys
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

import huggingface_hub.errors
import huggingface_hub.utils

from quorum.files.untrusted_paths import file_sha256
from quorum.schemas.errors import ArchiveError

CONFIG = "config.json"
DESCRIPTION = (
    CONFIG,
    "generation_config.json",
    "preprocessor_config.json",
    "processor_config.json",
    "tokenizer.json",
    "tokenizer.model",
    "tokenizer_config.json",
    "special_tokens_map.json",
    "added_tokens.json",
    "chat_template.jinja",
)
"""The small files, which tell whether a model can be trained and served."""
WEIGHTS = "model*.safetensors"
INDEX = "model.safetensors.index.json"


class Base(NamedTuple):
    """The model that training starts from."""

    folder: Path
    name: str
    """Its name, and the digests of its weights: a name alone may mean other weights tomorrow."""


def find_description(name: str) -> Path:
    """Return a folder with a model's `DESCRIPTION`, without downloading its weights. Raises ArchiveError."""
    folder = _fetch(name, DESCRIPTION)
    if not (folder / CONFIG).is_file():
        raise ArchiveError(f"{name}: has no {CONFIG}; name a model in the format of transformers")
    return folder


def find_base(name: str) -> Base:
    """Return the model in a folder, or download it. Raises ArchiveError if there is none."""
    folder = _fetch(name, (*DESCRIPTION, WEIGHTS, INDEX))
    weights = sorted(folder.glob(WEIGHTS))
    if not weights:
        raise ArchiveError(f"{name}: has no model.safetensors; name a model in the format of transformers")
    return Base(folder, f"{name} ({', '.join(file_sha256(path)[:12] for path in weights)})")


def _fetch(name: str, patterns: Sequence[str]) -> Path:
    if Path(name).is_dir():
        return Path(name)
    if not sys.stderr.isatty():
        huggingface_hub.utils.disable_progress_bars()
    try:
        return Path(huggingface_hub.snapshot_download(name, allow_patterns=list(patterns)))
    except huggingface_hub.errors.GatedRepoError:
        raise ArchiveError(f"{name}: is gated; accept its license at Hugging Face, and run `hf auth login`") from None
    except Exception as error:  # noqa: BLE001 - the hub's client and its HTTP library have no common error
        raise ArchiveError(
            f"{name}: is no folder, and Hugging Face does not serve it ({type(error).__name__}); check the name"
        ) from None
