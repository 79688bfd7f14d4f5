"""Tiny base models with random weights, one for each family.

llama.cpp accepts a byte-level tokenizer only if it is a published one, so by default they use SentencePiece.
"""

import json
from pathlib import Path

import sentencepiece
import torch
import transformers

from tests.support.training.examples import made_up

SIZES = {"hidden_size": 256, "intermediate_size": 256, "num_attention_heads": 4, "num_key_value_heads": 2}
LLAMA_3_ROPE = {
    "rope_type": "llama3",
    "rope_theta": 500_000.0,
    "factor": 8.0,
    "low_freq_factor": 1.0,
    "high_freq_factor": 4.0,
    "original_max_position_embeddings": 64,
}
FAMILIES = {
    "llama": {"rope_parameters": LLAMA_3_ROPE},
    "qwen3": {},
    "mistral": {},
    # Low caps, so that ignoring them would show.
    "gemma2": {"query_pre_attn_scalar": 64, "attn_logit_softcapping": 2.0, "final_logit_softcapping": 8.0},
    "gemma3": {"query_pre_attn_scalar": 64},
}


def write_base(folder: Path, family: str = "llama", published: Path | None = None) -> Path:
    """Write a model of a family, with the tokenizer of the model in `published` if that is given."""
    folder.mkdir(exist_ok=True)
    if published:
        tokenizer = transformers.PreTrainedTokenizerFast.from_pretrained(published)
        tokenizer.save_pretrained(folder)
        vocabulary = len(tokenizer)
    else:
        vocabulary = _write_tokenizer(folder, is_gemma=family.startswith("gemma"))
    text = SIZES | FAMILIES[family] | {"num_hidden_layers": 2, "head_dim": 64, "initializer_range": 0.05}
    text |= {"vocab_size": vocabulary, "bos_token_id": 1, "eos_token_id": 2, "max_position_embeddings": 8192}
    torch.manual_seed(0)
    if family == "gemma3":  # it also reads images, from 4B on
        vision = {"hidden_size": 32, "intermediate_size": 32, "num_hidden_layers": 3, "num_attention_heads": 2}
        config = transformers.Gemma3Config(text_config=text, vision_config=vision)
        model = transformers.AutoModelForImageTextToText.from_config(config)
    else:
        model = transformers.AutoModelForCausalLM.from_config(transformers.AutoConfig.for_model(family, **text))
    model.to(torch.bfloat16).save_pretrained(folder, max_shard_size="1MB" if family == "mistral" else "1GB")
    return folder


def _write_tokenizer(folder: Path, *, is_gemma: bool) -> int:
    """Write a tokenizer, and return the size of its vocabulary. Only Gemma's puts no space before a text."""
    with (folder / "tokenizer.model").open("wb") as file:
        sentencepiece.SentencePieceTrainer.train(
            sentence_iterator=(example.prompt + example.answer for example in made_up(30, 0)),
            model_writer=file,
            model_type="bpe",
            vocab_size=512,
            hard_vocab_limit=False,
            byte_fallback=True,
            split_digits=True,
            normalization_rule_name="identity",
            remove_extra_whitespaces=False,
            add_dummy_prefix=not is_gemma,
            minloglevel=2,
        )
    settings = {"add_bos_token": True, "bos_token": "<s>", "eos_token": "</s>", "unk_token": "<unk>"}
    config = folder / "tokenizer_config.json"
    config.write_text(json.dumps(settings))
    tokenizer = transformers.LlamaTokenizer.from_pretrained(folder, add_prefix_space=not is_gemma)
    tokenizer.backend_tokenizer.save(str(folder / "tokenizer.json"))
    config.write_text(json.dumps(settings | {"tokenizer_class": "PreTrainedTokenizerFast"}))
    return len(tokenizer)
