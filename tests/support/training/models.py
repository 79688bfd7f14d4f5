"""Trains tiny models, and asks them through PyTorch and through llama.cpp."""

import runpy
import sys
from collections.abc import Callable
from pathlib import Path
from unittest.mock import patch

import pytest
import torch
import transformers

from quorum.connectors.models.own.llama import LlamaVoter
from quorum.connectors.models.own.short_prompt import CHAT_TEMPLATE, VOTES, short_prompt
from quorum.research.learning.lora import serving
from quorum.research.learning.lora.blueprint import Blueprint
from quorum.research.learning.lora.loop import TrainingProgress
from quorum.research.learning.lora.settings import Hardware, LoraSettings
from quorum.research.learning.lora.train import TrainingResult, train_lora
from quorum.schemas.book.book import ModelSettings
from quorum.user_code.weights import read_weights

SETTINGS = LoraSettings(learning_rate=0.003, check_every=10, epochs=2)
ODD_TEXTS = ["Acme soars 12.5%,  it's $1,000", "Café “slumps” 🚀 中文", '"\n<|endoftext|> meets', "Acme meets"]


def converter_in_this_process():
    """Spare each conversion of a tiny model the import of PyTorch."""

    def convert(folder: Path, path: Path, *options: str) -> None:
        with patch.object(sys, "argv", ["convert", str(folder), "--outfile", str(path), *options]):
            runpy.run_module(serving.CONVERTER, run_name="__main__")

    return patch.object(serving, "_convert", convert)


def train(
    base: Path | str,
    data: Path,
    out: Path,
    settings: LoraSettings = SETTINGS,
    on_progress: Callable[[TrainingProgress], None] = lambda _: None,
) -> TrainingResult:
    return train_lora(str(base), data, out, settings, Hardware(threads=1), on_progress, print)


def served(folder: Path) -> LlamaVoter:
    weights = read_weights(folder / "model.gguf")
    return LlamaVoter(weights, ModelSettings(kind="local", weights=weights))


def chances_in_pytorch(model: Path, prompts: list[str]) -> list[list[float]]:
    """Return the probabilities of the three votes, from the model's merged folder."""
    blueprint = Blueprint("merged", model / "merged", LoraSettings())
    network = blueprint.model_class.from_pretrained(model / "merged", attn_implementation="eager")  # with Gemma's cap
    tokenizer = blueprint.tokenizer
    votes = [tokenizer.encode(f"Action:{vote}")[-1] for vote in VOTES.values()]
    logits = (network(torch.tensor([tokenizer.encode(prompt)])).logits[0, -1] for prompt in prompts)
    return [row[votes].softmax(0).tolist() for row in logits]


def assert_served_like_pytorch(model: Path, folder: Path, tolerance: float) -> None:
    assert len(CHAT_TEMPLATE).to_bytes(8, "little") + CHAT_TEMPLATE.encode() in (folder / "model.gguf").read_bytes()
    voter = served(folder)
    tokenizer = transformers.AutoTokenizer.from_pretrained(model / "merged")
    prompts = [short_prompt(None, [text]) for text in ODD_TEXTS]
    for prompt, chances in zip(prompts, chances_in_pytorch(model, prompts), strict=True):
        chat = tokenizer.apply_chat_template([{"role": "user", "content": prompt}], add_generation_prompt=True)
        assert chat["input_ids"] == tokenizer.encode(prompt)
        assert voter.read(prompt).prompt_tokens == len(chat["input_ids"])
        assert list(voter.forced(prompt).values()) == pytest.approx(chances, abs=tolerance)
    assert voter.read(prompt).chances == pytest.approx(voter.forced(prompt), abs=tolerance)
