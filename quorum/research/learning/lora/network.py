"""A language model with a LoRA adapter (Hu et al. 2021), and its loss on the answers of examples."""

from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple

import peft
import torch
import transformers

from quorum.connectors.models.own.short_prompt import CHAT_TEMPLATE, VOTES
from quorum.research.learning.data.examples import VOTING, TrainingExample
from quorum.research.learning.lora.settings import LoraSettings
from quorum.schemas.errors import ArchiveError

TARGETS = ("q_proj", "k_proj", "v_proj", "o_proj", "gate_proj", "up_proj", "down_proj")
"""The linear layers of a block, as Llama and its relatives name them."""


class Encoded(NamedTuple):
    """The tokens of an example."""

    prompt: list[int]
    answer: list[int]


class Network:
    """A language model with a LoRA adapter to train, on a GPU if there is one."""

    def __init__(self, folder: Path, settings: LoraSettings) -> None:
        """Load a base model and add a new adapter. Raises ArchiveError if the model cannot be trained."""
        transformers.logging.disable_progress_bar()
        if settings.depth:
            transformers.logging.set_verbosity_error()  # it would list every tensor of the dropped layers
        self.device = "cuda" if torch.cuda.is_available() else "cpu"
        dtype = torch.bfloat16 if self.device == "cuda" and torch.cuda.is_bf16_supported() else torch.float32
        torch.manual_seed(settings.seed)
        try:
            self.tokenizer = transformers.AutoTokenizer.from_pretrained(folder)
            shape = transformers.AutoConfig.from_pretrained(folder)
            depth = shape.num_hidden_layers = min(settings.depth or shape.num_hidden_layers, shape.num_hidden_layers)
            base = transformers.AutoModelForCausalLM.from_pretrained(
                folder, config=shape, dtype=dtype, use_safetensors=True
            )
            top = list(range(depth))[-settings.layers :]
            config = peft.LoraConfig(
                r=settings.rank, lora_alpha=settings.alpha, target_modules=list(TARGETS), layers_to_transform=top
            )
            self._model = peft.get_peft_model(base, config).to(self.device).eval()  # no dropout, so no state to resume
        except (OSError, ValueError) as error:
            raise ArchiveError(f"{folder}: cannot be trained: {str(error).splitlines()[0]}") from None
        self._base = base
        if any(len(self.tokenizer.tokenize(token)) != 1 for token in VOTES.values()):
            raise ArchiveError(f"{folder}: has no single tokens for buy, sell and hold; choose another base model")

    def encode(self, example: TrainingExample) -> Encoded:
        """Return the tokens of an example. A vote is one token; a sentence is followed by the end of the text."""
        answer = self.tokenizer.encode(example.answer, add_special_tokens=False)
        end = [] if example.kind in VOTING else [self.tokenizer.eos_token_id]
        return Encoded(self.tokenizer.encode(example.prompt), answer + end)

    def logits(self, batch: Sequence[Encoded]) -> Any:
        """Return the logits of every token of the answers. Those of the prompts are never computed."""
        rows = [each.prompt + each.answer[:-1] for each in batch]
        width = max(map(len, rows))
        # No token attends to a later one, so padding at the end needs no mask.
        ids = torch.tensor([row + [0] * (width - len(row)) for row in rows], device=self.device)
        hidden = self._base.get_decoder()(input_ids=ids, use_cache=False).last_hidden_state
        answers = [hidden[i, len(each.prompt) - 1 : len(rows[i])] for i, each in enumerate(batch)]
        return self._base.get_output_embeddings()(torch.cat(answers)).float()

    def losses(self, batch: Sequence[Encoded]) -> Any:
        """Return the mean loss per token of each answer, so that a sentence weighs as much as a vote."""
        targets = torch.tensor([token for each in batch for token in each.answer], device=self.device)
        losses = torch.nn.functional.cross_entropy(self.logits(batch), targets, reduction="none")
        return torch.stack([part.mean() for part in losses.split([len(each.answer) for each in batch])])

    def measured(self, examples: Sequence[TrainingExample], size: int) -> list[float]:
        """Return the loss of each example, computed in batches of `size`, without training on them."""
        encoded = [self.encode(example) for example in examples]
        order = sorted(range(len(encoded)), key=lambda i: sum(map(len, encoded[i])))
        found: dict[int, float] = {}
        with torch.no_grad():
            for start in range(0, len(order), size):
                rows = order[start : start + size]
                found |= zip(rows, self.losses([encoded[i] for i in rows]).tolist(), strict=True)
        return [found[i] for i in range(len(encoded))]

    def parameters(self) -> dict[str, Any]:
        """Return the adapter's tensors, by name."""
        return {name: tensor for name, tensor in self._model.named_parameters() if tensor.requires_grad}

    def copy(self) -> dict[str, Any]:
        """Return a copy of the adapter."""
        return {name: tensor.detach().to("cpu", copy=True) for name, tensor in self.parameters().items()}

    def restore(self, adapter: dict[str, Any]) -> None:
        """Set the adapter's weights to those that `copy` returned earlier."""
        for name, tensor in self.parameters().items():
            tensor.data.copy_(adapter[name])

    def save(self, adapter: Path, merged: Path) -> None:
        """Write the adapter, then add it to the base model and write that. The network cannot learn afterwards."""
        self._model.save_pretrained(adapter)
        self._model.merge_and_unload().save_pretrained(merged)
        self.tokenizer.chat_template = CHAT_TEMPLATE
        self.tokenizer.save_pretrained(merged)
