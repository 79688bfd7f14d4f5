"""Writes base models with random weights, in the shapes of published ones, and invents examples for them."""

from pathlib import Path
from random import Random
from typing import Any

import tokenizers
import torch
import transformers

from quorum.connectors.models.own.short_prompt import VOTES
from quorum.research.learning.data.examples import TrainingExample

WORDS = [f"w{number}" for number in range(2_000)]
SIZES = "hidden_size intermediate_size num_hidden_layers num_attention_heads num_key_value_heads vocab_size".split()
SHAPES: dict[str, tuple[str, tuple[int, ...], dict[str, int]]] = {
    "llama-3-8b": ("llama", (4096, 14336, 32, 32, 8, 128256), {}),
    "qwen-3-14b": ("qwen3", (5120, 17408, 40, 40, 8, 151936), {"head_dim": 128}),
    "mistral-7b": ("mistral", (4096, 14336, 32, 32, 8, 32768), {}),
    "gemma-2-9b": ("gemma2", (3584, 14336, 42, 16, 8, 256000), {"head_dim": 256}),
    "small": ("llama", (512, 1536, 8, 8, 4, 2048), {}),
    "tiny": ("llama", (64, 128, 2, 4, 2, 2048), {}),
}
DEVICE = "cuda" if torch.cuda.is_available() else "cpu"


def random_model(shape: str) -> Any:
    """Return a model of one of the `SHAPES` in the CPU's memory, since it may be too large for the card."""
    family, sizes, others = SHAPES[shape]
    config = transformers.AutoConfig.for_model(family, **dict(zip(SIZES, sizes, strict=True)), **others)
    with torch.device("meta"):
        model = transformers.AutoModelForCausalLM.from_config(config, dtype=torch.bfloat16)
    model.to_empty(device="cpu").tie_weights()
    torch.manual_seed(0)
    for tensor in model.parameters():
        is_matrix = tensor.ndim > 1
        tensor.data.copy_(torch.empty_like(tensor, device=DEVICE).normal_(std=0.02) if is_matrix else 1)
    return model


def write_base(model: Any, folder: Path) -> None:
    """Write a model with a tokenizer that has one token for each word."""
    vocabulary = ["<end>", "Action", ":", *(vote.strip() for vote in VOTES.values()), *WORDS]
    words = tokenizers.models.WordLevel({word: number for number, word in enumerate(vocabulary)}, unk_token="<end>")  # noqa: S106
    tokenizer = tokenizers.Tokenizer(words)
    tokenizer.pre_tokenizer = tokenizers.pre_tokenizers.Whitespace()
    transformers.PreTrainedTokenizerFast(tokenizer_object=tokenizer, eos_token="<end>").save_pretrained(folder)  # noqa: S106
    model.save_pretrained(folder, max_shard_size="5GB")


def headline(words: list[str], vote: str) -> TrainingExample:
    """Return an example whose prompt has two tokens more than `words`."""
    return TrainingExample(kind="headline", prompt=f"{' '.join(words)} Action:", answer=vote, source="", events=())


def random_examples(count: int, lengths: range, seed: int = 0) -> list[TrainingExample]:
    """Return examples whose prompts have evenly distributed lengths, in tokens."""
    random = Random(seed)  # noqa: S311 - not for secrets
    votes = list(VOTES.values())
    return [headline(random.choices(WORDS, k=random.choice(lengths) - 2), random.choice(votes)) for _ in range(count)]
