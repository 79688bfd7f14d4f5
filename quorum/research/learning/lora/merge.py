"""Adds an adapter to the base model's weights, one file at a time, so that the whole model is never in memory.

The result keeps the base's layout and tokenizer files, which are what converters and servers are tested with.
"""

import json
import re
from collections.abc import Mapping
from pathlib import Path
from shutil import copyfile
from typing import Any

import safetensors.torch
import torch

from quorum.connectors.models.own.short_prompt import CHAT_TEMPLATE
from quorum.research.learning.lora.base import CONFIG, DESCRIPTION, INDEX, WEIGHTS
from quorum.research.learning.lora.blueprint import NOT_TEXT, PROMPT_END, Blueprint
from quorum.research.learning.lora.fused import matrix_of
from quorum.research.learning.lora.memory import Gpu
from quorum.schemas.errors import ArchiveError

_IN_LAYER = re.compile(r"layers\.(?P<index>\d+)\..+")
"""The end of a tensor's name. Its beginning differs between a file and the loaded model."""


def merged_type(gpu: Gpu | None) -> Any:
    """Return the type of the merged weights. The CPU merges them, so a card without bfloat16 needs no more disk."""
    return torch.bfloat16 if gpu else torch.float32


def write_merged(
    blueprint: Blueprint, base: Path, adapter: Mapping[str, Any], dtype: Any, out: Path, quantized: Mapping[str, Any]
) -> None:
    """Write the base model with the adapter of `Network.copy` added to it, as a folder in the format of transformers.

    The `quantized` layers replace the original ones, because the adapter has learned to correct their rounding.
    Raises ArchiveError if the files lack a matrix that the adapter changes.
    """
    out.mkdir(exist_ok=True)
    pending = {match[0]: tensor for name, tensor in adapter.items() if (match := _IN_LAYER.search(name))}
    file_of: dict[str, str] = {}
    for path in sorted(base.glob(WEIGHTS)):
        if tensors := _merged_file(blueprint, path, pending, quantized, dtype):
            safetensors.torch.save_file(tensors, out / path.name, metadata={"format": "pt"})
            file_of |= dict.fromkeys(tensors, path.name)
        del tensors  # before the next file is read
    if pending:
        raise ArchiveError(f"{blueprint.name}: has no weights for {next(iter(pending))}; restore its files")
    if (base / INDEX).exists():
        _write_json(out / INDEX, {"metadata": {}, "weight_map": file_of})
    _describe(blueprint, base, dtype, out)


def _merged_file(
    blueprint: Blueprint, path: Path, pending: dict[str, Any], quantized: Mapping[str, Any], dtype: Any
) -> dict[str, Any]:
    """Return the tensors of one file, and remove what was added to them from `pending`."""
    scale = blueprint.settings.alpha / blueprint.settings.rank
    tensors = {}
    for name, stored in safetensors.torch.load_file(path).items():
        in_layer = None if re.fullmatch(NOT_TEXT, name) else _IN_LAYER.search(name)
        if in_layer and blueprint.is_cut and int(in_layer["index"]) >= blueprint.depth:
            continue
        module = in_layer[0].removesuffix(".weight") if in_layer else ""
        tensor = matrix_of(quantized[module]).cpu() if module in quantized else stored
        down = pending.pop(f"{module}.lora_A.default.weight", None)
        if down is None:
            tensors[name] = tensor.to(dtype) if tensor.is_floating_point() else tensor
        else:
            up = pending.pop(f"{module}.lora_B.default.weight")
            tensors[name] = (tensor.float() + up @ down * scale).to(dtype)
    return tensors


def _describe(blueprint: Blueprint, base: Path, dtype: Any, out: Path) -> None:
    for name in DESCRIPTION:
        if (base / name).is_file():
            copyfile(base / name, out / name)

    config = json.loads((base / CONFIG).read_bytes())
    config |= {key: str(dtype).removeprefix("torch.") for key in ("dtype", "torch_dtype") if key in config}
    if blueprint.is_cut:
        text = config.get("text_config", config)
        text["num_hidden_layers"] = blueprint.depth
        if text.get("layer_types"):
            del text["layer_types"][blueprint.depth :]
    _write_json(out / CONFIG, config)

    # llama.cpp's converter reads the template in the settings, and vLLM that in the file.
    settings = out / "tokenizer_config.json"
    if settings.is_file():
        _write_json(settings, json.loads(settings.read_bytes()) | {"chat_template": CHAT_TEMPLATE})
    (out / "chat_template.jinja").write_text(_text_start(blueprint.tokenizer) + CHAT_TEMPLATE, "utf-8")


def _text_start(tokenizer: Any) -> str:
    """Return what the tokenizer puts before a text. Unlike llama.cpp, vLLM leaves that to the chat template."""
    tokens = tokenizer.encode(PROMPT_END)
    starts = (tokenizer.bos_token or "", f"{tokenizer.bos_token} ")
    return next((x for x in starts if tokenizer.encode(x + PROMPT_END, add_special_tokens=False) == tokens), "")


def _write_json(path: Path, value: object) -> None:
    # orjson refuses the integer of 100 bits with which tokenizers say that they have no maximum length.
    path.write_text(json.dumps(value, indent=2) + "\n", "utf-8")
