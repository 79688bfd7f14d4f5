"""Finds the files of a base model, in a folder or at Hugging Face. Only safetensors are read, which contain no code."""

import sys
from pathlib import Path
from typing import NamedTuple

import huggingface_hub.utils

from quorum.files.untrusted_paths import file_sha256
from quorum.schemas.errors import ArchiveError

FILES = ("config.json", "tokenizer*.json", "model*.safetensors", "model.safetensors.index.json")


class Base(NamedTuple):
    """The model that training starts from."""

    folder: Path
    name: str
    """Its name, and the digests of its weights: a name alone may mean other weights tomorrow."""


def find_base(name: str) -> Base:
    """Return the model in a folder, or download it. Raises ArchiveError if there is none."""
    folder = Path(name)
    if not folder.is_dir():
        if not sys.stderr.isatty():
            huggingface_hub.utils.disable_progress_bars()
        try:
            folder = Path(huggingface_hub.snapshot_download(name, allow_patterns=list(FILES)))
        except Exception as error:  # noqa: BLE001 - the hub's client and its HTTP library have no common error
            raise ArchiveError(
                f"{name}: is no folder, and Hugging Face does not serve it ({type(error).__name__}); check the name"
            ) from None
    weights = sorted(folder.glob("model*.safetensors"))
    if not weights:
        raise ArchiveError(f"{name}: has no model.safetensors; name a model in the format of transformers")
    return Base(folder, f"{name} ({', '.join(file_sha256(path)[:12] for path in weights)})")
