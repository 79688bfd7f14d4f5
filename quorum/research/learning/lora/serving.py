"""Writes the files that serve a trained model: GGUF for `kind: local`, a Modelfile for Ollama, and the card.

llama.cpp's own programs convert and quantize it.
"""

import os
import shutil
import subprocess
import sys
from collections.abc import Sequence
from importlib.util import find_spec
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Literal

from msgspec.structs import replace

from quorum.connectors.extras import not_installed
from quorum.files.atomic_writes import atomic_write
from quorum.files.overwriting import check_new_folder
from quorum.files.untrusted_paths import file_sha256
from quorum.research.learning.card import CARD, Card, read_card, write_card
from quorum.runs.atomic_folder import NewFolder
from quorum.schemas.book.weights import Trained
from quorum.schemas.errors import ArchiveError
from quorum.user_code.weights import copy_marked, read_weights

Quantization = Literal["F16", "Q8_0", "Q5_K_M", "Q4_K_M"]
CONVERTER = "convert_hf_to_gguf"
QUANTIZER = "llama-quantize"
MERGED = "merged"
GGUF = "model.gguf"
MODELFILE = "Modelfile"
_MODELFILE = f'FROM ./{GGUF}\nTEMPLATE "{{{{ .Prompt }}}}"\nPARAMETER temperature 0\n'


def check_convertible(description: Path) -> None:
    """Raise ArchiveError unless llama.cpp knows a model's architecture and tokenizer. It needs no weights for that."""
    with TemporaryDirectory() as scratch:
        _convert(description, Path(scratch, GGUF), "--vocab-only")


def write_gguf(folder: Path, path: Path, quantization: Quantization, trained: Trained | None = None) -> None:
    """Write a model in the format of transformers as GGUF. Raises ArchiveError if a program is missing or fails."""
    with TemporaryDirectory(prefix=".", dir=path.parent) as scratch:
        converted = Path(scratch, GGUF)
        if quantization in ("F16", "Q8_0"):
            _convert(folder, converted, "--outtype", quantization.lower())
        else:
            _convert_and_quantize(folder, converted, quantization)
        with atomic_write(path) as new:
            if trained is None:
                converted.replace(new)
            else:
                copy_marked(converted, new, trained)


def _convert_and_quantize(folder: Path, path: Path, quantization: Quantization) -> None:
    program = shutil.which(QUANTIZER)
    if program is None:
        raise ArchiveError(f"{quantization} needs {QUANTIZER} on the PATH; install llama.cpp, or choose Q8_0")
    whole = path.with_suffix(".f16")
    _convert(folder, whole, "--outtype", "f16")
    _run(QUANTIZER, [program, str(whole), str(path), quantization])
    whole.unlink()


def _convert(folder: Path, path: Path, *options: str) -> None:
    """Run the converter. That of a clone of llama.cpp on the PATH comes first, because it may know newer models."""
    if script := shutil.which(f"{CONVERTER}.py"):
        program = [sys.executable, script]
    elif find_spec(CONVERTER):
        program = [sys.executable, "-P", "-m", CONVERTER]
    else:
        raise ArchiveError(not_installed(CONVERTER))
    _run("llama.cpp's converter", [*program, str(folder.absolute()), "--outfile", str(path.absolute()), *options])


def _run(name: str, command: Sequence[str]) -> None:
    # For some models, the converter would fetch and run their publisher's code.
    environment = os.environ | {"HF_HUB_OFFLINE": "1"}
    ended = subprocess.run(command, env=environment, capture_output=True, text=True, errors="replace", check=False)  # noqa: S603
    if ended.returncode:
        last = "".join(ended.stderr.strip().splitlines()[-1:])
        raise ArchiveError(f"{name} failed with exit code {ended.returncode}: {last}")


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
    check_new_folder(out)
    with NewFolder(out, (GGUF, MODELFILE, CARD)) as new:
        sha256 = write_served(model / MERGED, new.path, quantization, read_weights(model / card.file).trained)
        card = replace(card, sha256=sha256, settings=card.settings | {"quantization": quantization}, metrics={})
        write_card(new.path, card)
        new.publish()
    return card
