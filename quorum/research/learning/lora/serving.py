"""Writes the files that serve a trained model: GGUF for `kind: local`, a Modelfile for Ollama, and the card.

Only Llama models with SmolLM's tokenizer are converted. llama.cpp's converter knows many more, but is not a package.
"""

import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Literal

import gguf
import msgspec
import numpy as np
import orjson
from msgspec.structs import replace
from numpy.typing import NDArray

from quorum.connectors.models.own.short_prompt import CHAT_TEMPLATE
from quorum.files.atomic_writes import atomic_write
from quorum.files.untrusted_paths import file_sha256
from quorum.research.learning.card import CARD, Card, read_card, write_card
from quorum.runs.atomic_folder import NewFolder, check_new
from quorum.schemas.book.weights import Trained
from quorum.schemas.errors import ArchiveError
from quorum.user_code.weights import TRAINED_KEY, read_weights

Quantization = Literal["F16", "Q8_0", "Q5_K_M", "Q4_K_M"]
QUANTIZER = "llama-quantize"
_MATRIX = 2
MERGED = "merged"
GGUF = "model.gguf"
MODELFILE = "Modelfile"
_MODELFILE = f'FROM ./{GGUF}\nTEMPLATE "{{{{ .Prompt }}}}"\nPARAMETER temperature 0\n'


def is_convertible(folder: Path) -> bool:
    """Return whether `write_gguf` knows the architecture and the tokenizer of a model."""
    if not (folder / "tokenizer.json").is_file():
        return False
    config = _json(folder / "config.json")
    tokenizer = _json(folder / "tokenizer.json")
    steps = [step["type"] for step in (tokenizer.get("pre_tokenizer") or {}).get("pretokenizers", ())]
    is_plain = _rope(config).get("rope_type", "default") == "default" and not config.get("rope_scaling")
    return config["model_type"] == "llama" and is_plain and steps == ["Digits", "ByteLevel"]


def write_gguf(folder: Path, path: Path, quantization: Quantization, trained: Trained | None = None) -> None:
    """Write a model as GGUF. Raises ArchiveError if it needs llama.cpp's quantizer, and that is missing or fails."""
    with atomic_write(path) as part:
        if quantization in ("F16", "Q8_0"):
            _write(folder, part, quantization, trained)
            return
        program = shutil.which(QUANTIZER)
        if program is None:
            raise ArchiveError(f"{quantization} needs {QUANTIZER} on the PATH; install llama.cpp, or choose Q8_0")
        whole = part.with_suffix(".f16")
        try:
            _write(folder, whole, "F16", trained)
            command = [program, str(whole), str(part), quantization]
            ended = subprocess.run(command, capture_output=True, text=True, errors="replace", check=False)  # noqa: S603
        finally:
            whole.unlink(missing_ok=True)
        if ended.returncode:
            last = "".join(ended.stderr.splitlines()[-1:])
            raise ArchiveError(f"{QUANTIZER} failed with exit code {ended.returncode}: {last}")


def _write(folder: Path, path: Path, quantization: str, trained: Trained | None) -> None:
    config = _json(folder / "config.json")
    heads = {"q_proj": config["num_attention_heads"], "k_proj": config["num_key_value_heads"]}
    writer = gguf.GGUFWriter(path, "llama")
    if trained is None:
        writer.add_chat_template(_json(folder / "tokenizer_config.json")["chat_template"])
    else:
        writer.add_string(TRAINED_KEY, msgspec.json.encode(trained).decode())
        writer.add_chat_template(CHAT_TEMPLATE)
    writer.add_file_type(gguf.LlamaFileType[f"MOSTLY_{quantization}"])
    writer.add_block_count(config["num_hidden_layers"])
    writer.add_context_length(config["max_position_embeddings"])
    writer.add_embedding_length(config["hidden_size"])
    writer.add_feed_forward_length(config["intermediate_size"])
    writer.add_head_count(heads["q_proj"])
    writer.add_head_count_kv(heads["k_proj"])
    writer.add_layer_norm_rms_eps(config["rms_norm_eps"])
    writer.add_rope_freq_base(_rope(config)["rope_theta"])
    writer.add_bos_token_id(config["bos_token_id"])
    writer.add_eos_token_id(config["eos_token_id"])
    _add_tokenizer(writer, folder)
    names = gguf.get_tensor_name_map(gguf.MODEL_ARCH.LLAMA, config["num_hidden_layers"])
    for name, tensor in _tensors(folder):
        count = heads.get(name.split(".")[-2])
        # llama.cpp rotates neighboring rows of a head, where transformers rotates its two halves.
        rows = tensor.reshape(count, 2, -1, tensor.shape[1]).swapaxes(1, 2).reshape(tensor.shape) if count else tensor
        kind = gguf.GGMLQuantizationType[quantization if tensor.ndim == _MATRIX else "F32"]
        writer.add_tensor(names.get_name(name, [".weight"]), gguf.quantize(rows, kind), raw_dtype=kind)
    writer.write_header_to_file()
    writer.write_kv_data_to_file()
    writer.write_tensors_to_file()
    writer.close()


def _rope(config: dict[str, Any]) -> dict[str, Any]:
    """Return the settings of the rotary embedding, which transformers 5 moved into a section."""
    return config.get("rope_parameters") or config


def _add_tokenizer(writer: Any, folder: Path) -> None:
    tokenizer = _json(folder / "tokenizer.json")
    tokens = sorted(tokenizer["model"]["vocab"], key=tokenizer["model"]["vocab"].get)
    special = {token["content"] for token in tokenizer["added_tokens"]}
    writer.add_tokenizer_model("gpt2")
    writer.add_tokenizer_pre("smollm")
    writer.add_token_list(tokens)
    writer.add_token_types([gguf.TokenType["CONTROL" if token in special else "NORMAL"] for token in tokens])
    writer.add_token_merges(
        [pair if isinstance(pair, str) else " ".join(pair) for pair in tokenizer["model"]["merges"]]
    )


def _tensors(folder: Path) -> Iterator[tuple[str, NDArray[np.float32]]]:
    """Yield the tensors of all shards. numpy has no bfloat16, which is the upper half of a float32."""
    for path in sorted(folder.glob("model*.safetensors")):
        with path.open("rb") as file:
            header = orjson.loads(file.read(int.from_bytes(file.read(8), "little")))
            data = np.memmap(file, mode="r", offset=file.tell())
        header.pop("__metadata__", None)
        for name, tensor in header.items():
            stored: NDArray[Any] = np.asarray(data[slice(*tensor["data_offsets"])])
            if tensor["dtype"] == "BF16":
                stored = stored.view(np.uint16).astype(np.uint32) << 16
            yield name, stored.view(np.float32).reshape(tensor["shape"])


def _json(path: Path) -> Any:
    return orjson.loads(path.read_bytes())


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
