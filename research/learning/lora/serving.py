"""Writes the files that serve a trained model: GGUF for `kind: local`, a Modelfile for Ollama, and the card."""

from __future__ import annotations

from pathlib import Path

from msgspec.structs import replace

from quorum.connectors.files.plain import file_sha256
from quorum.connectors.files.weights import read_weights
from quorum.research.learning.card import CARD, Card, read_card, write_card
from quorum.research.learning.lora.convert import Quantization, write_gguf
from quorum.schemas.book.weights import Trained
from quorum.schemas.errors import ArchiveError
from quorum.storage.newfolder import NewFolder, check_new

MERGED, GGUF, MODELFILE = "merged", "model.gguf", "Modelfile"
_MODELFILE = f'FROM ./{GGUF}\nTEMPLATE "{{{{ .Prompt }}}}"\nPARAMETER temperature 0\n'


def write_served(merged: Path, out: Path, quantization: Quantization, trained: Trained | None) -> str:
    """Write the GGUF file and the Modelfile of a merged model. Return the digest of the former."""
    write_gguf(merged, out / GGUF, quantization, trained)
    (out / MODELFILE).write_text(_MODELFILE, "utf-8")
    return file_sha256(out / GGUF)


def quantize(model: Path, out: Path, quantization: Quantization) -> Card:
    """Write a model at another precision into a new folder. Its card has no metrics, because it answers differently."""
    card = read_card(model)
    if not (model / MERGED).is_dir():
        raise ArchiveError(f"{model}: has no folder {MERGED}; name the folder that `quorum models train lora` wrote")
    check_new(out)
    with NewFolder(out, (GGUF, MODELFILE, CARD)) as new:
        sha256 = write_served(model / MERGED, new.path, quantization, read_weights(model / card.file).trained)
        card = replace(card, sha256=sha256, settings=card.settings | {"quantization": quantization}, metrics={})
        write_card(new.path, card)
        new.publish()
    return card
