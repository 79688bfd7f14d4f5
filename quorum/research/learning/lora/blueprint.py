"""What a base model's configuration and tokenizer tell about a training, before any weights are there."""

from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple

import torch
import transformers

from quorum.connectors.models.own.short_prompt import VOTES
from quorum.research.learning.data.examples import VOTING, TrainingExample
from quorum.research.learning.lora.memory import ModelShape, Workload
from quorum.research.learning.lora.settings import LoraSettings
from quorum.schemas.errors import ArchiveError

TARGETS = ("q_proj", "k_proj", "v_proj", "o_proj", "gate_proj", "up_proj", "down_proj")
"""The linear layers of a block, as Llama and its relatives name them."""
NOT_TEXT = r".*(vision|visual|audio|mtp)[_.].*"
"""Modules that a vote does not pass, although their layers have the same names."""
PROMPT_END = "Action:"


class Encoded(NamedTuple):
    """The tokens of an example."""

    prompt: list[int]
    answer: list[int]

    @property
    def length(self) -> int:
        """Number of tokens of both."""
        return len(self.prompt) + len(self.answer)


class Blueprint:
    """A base model without its weights, cut to the depth of the settings."""

    def __init__(self, name: str, folder: Path, settings: LoraSettings) -> None:
        """Read the model's description. Raises ArchiveError if such a model cannot be trained."""
        transformers.logging.disable_progress_bar()
        if settings.depth:
            transformers.logging.set_verbosity_error()  # it would list every tensor of the dropped layers
        self.name = name
        self.settings = settings
        try:
            self.config = transformers.AutoConfig.from_pretrained(folder, trust_remote_code=False)
            self.tokenizer = transformers.AutoTokenizer.from_pretrained(folder, trust_remote_code=False)
            self.text_config = self.config.get_text_config()
            self.is_cut = 0 < settings.depth < self.depth
            if self.is_cut:
                self._cut(settings.depth)
            self.shape = self._measure()
        except (OSError, ValueError, AttributeError) as error:
            raise ArchiveError(f"{name}: cannot be trained: {str(error).splitlines()[0]}") from None

        if getattr(self.config, "quantization_config", None):
            raise ArchiveError(f"{name}: is quantized, so no adapter can be merged into it; name its 16-bit original")
        if not self.shape.adapter_weights:
            raise ArchiveError(f"{name}: has no layers like Llama's; choose a Llama, Qwen, Mistral or Gemma")
        if any(len(self._tokens(PROMPT_END, vote).answer) != 1 for vote in VOTES.values()):
            raise ArchiveError(f"{name}: has no single tokens for buy, sell and hold; choose another base model")

    @property
    def model_class(self) -> Any:
        """The class that loads the model. Recent Gemmas, Mistrals and Qwens also read images."""
        if self.text_config is self.config:
            return transformers.AutoModelForCausalLM
        return transformers.AutoModelForImageTextToText

    @property
    def depth(self) -> int:
        """Number of layers that are kept."""
        return int(self.text_config.num_hidden_layers)

    @property
    def trained_layers(self) -> list[int]:
        """Indexes of the layers that get an adapter."""
        return list(range(self.depth))[-self.settings.layers :]

    @property
    def caps_attention(self) -> bool:
        """Whether the model caps its attention scores, as Gemma 2 does. PyTorch's fast attention would skip that."""
        return bool(getattr(self.text_config, "attn_logit_softcapping", None))

    def encode(self, examples: Sequence[TrainingExample]) -> list[Encoded]:
        """Return the tokens of examples. A vote is one token; a sentence is followed by the end of the text."""
        encoded = [self._tokens(example.prompt, example.answer) for example in examples]
        for example, tokens in zip(examples, encoded, strict=True):
            if example.kind not in VOTING:
                tokens.answer.append(self.tokenizer.eos_token_id)
        return encoded

    def workload(self, encoded: Sequence[Encoded]) -> Workload:
        """Return the sizes of these examples."""
        answer_share = max(len(tokens.answer) / tokens.length for tokens in encoded)
        return Workload(max(tokens.length for tokens in encoded), answer_share, self.settings.batch)

    def _tokens(self, prompt: str, answer: str) -> Encoded:
        # Alone, an answer would get the space that SentencePiece puts before every text.
        end = self.tokenizer.encode(PROMPT_END, add_special_tokens=False)
        continued = self.tokenizer.encode(PROMPT_END + answer, add_special_tokens=False)
        return Encoded(self.tokenizer.encode(prompt), continued[len(end) :])

    def _cut(self, depth: int) -> None:
        if layer_types := getattr(self.text_config, "layer_types", None):
            self.text_config.layer_types = layer_types[:depth]
        self.text_config.num_hidden_layers = depth

    def _measure(self) -> ModelShape:
        """Count the sizes in a copy of the model whose tensors take no memory."""
        with torch.device("meta"):
            model = self.model_class.from_config(self.config)
        head = model.get_output_embeddings()
        matrices = [m.weight.numel() for m in model.modules() if isinstance(m, torch.nn.Linear) and m is not head]
        layers = [model.get_decoder().layers[index] for index in self.trained_layers]
        adapted = [module for layer in layers for name, module in layer.named_modules() if name.endswith(TARGETS)]
        return ModelShape(
            linear_weights=sum(matrices),
            other_weights=sum(tensor.numel() for tensor in model.parameters()) - sum(matrices),
            largest_matrix=max(matrices),
            adapter_weights=sum(self.settings.rank * (m.in_features + m.out_features) for m in adapted),
            trained_layers=len(layers),
            hidden_size=self.text_config.hidden_size,
            activations=max(map(self._activations, layers)),
            norm_activations=max(map(self._norm_activations, layers)),
            vocabulary=head.out_features,
            scored_heads=self.text_config.num_attention_heads if self.caps_attention else 0,
        )

    def _activations(self, layer: Any) -> int:
        """Count the output of every matrix, the attention's result, and the gate's activation and product."""
        linear = {name: module for name, module in layer.named_modules() if isinstance(module, torch.nn.Linear)}
        outputs = sum(module.out_features + self.settings.rank for module in linear.values())
        attended = sum(module.in_features for name, module in linear.items() if name.endswith("o_proj"))
        gated = sum(2 * module.in_features for name, module in linear.items() if name.endswith("down_proj"))
        return int(outputs + attended + gated)

    def _norm_activations(self, layer: Any) -> int:
        """Count the inputs of a layer's norms. A narrow one normalizes each attention head."""
        hidden = self.text_config.hidden_size
        sizes = [tensor.numel() for name, tensor in layer.named_parameters() if "norm" in name]
        return sum(size if size == hidden else size * self.text_config.num_attention_heads for size in sizes)
