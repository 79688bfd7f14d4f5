"""A language model with a LoRA adapter (Hu et al. 2021), and its loss on the answers of examples.

With a base in 4 bits, that is QLoRA (Dettmers et al. 2023).
"""

from collections.abc import Callable, Sequence
from functools import cached_property, partial
from itertools import batched
from pathlib import Path
from typing import Any

import peft
import safetensors
import torch
import torch.utils.checkpoint
import transformers

from quorum.research.learning.lora.blueprint import NOT_TEXT, TARGETS, Blueprint, Encoded
from quorum.research.learning.lora.fused import fuse
from quorum.research.learning.lora.gpu import may_be_shortage, usable_bytes
from quorum.research.learning.lora.memory import Gpu, Layout, Workload, larger_layout, micro_batches, smaller_layout
from quorum.schemas.errors import ArchiveError

FIRST_WAIT_STEPS = 8
LONGEST_WAIT_STEPS = 128
"""Steps between two looks at the free memory. Each shortage doubles them, since a larger layout may fail again."""


def float_type(gpu: Gpu | None) -> Any:
    """Return the type that a training computes in."""
    return getattr(torch, gpu.full_precision) if gpu else torch.float32


class Network:
    """A language model with a LoRA adapter to train."""

    def __init__(self, blueprint: Blueprint, folder: Path, layout: Layout, gpu: Gpu | None) -> None:
        """Load a base model's weights and add a new adapter. Raises ArchiveError if they cannot be read."""
        self.blueprint = blueprint
        self.layout = layout
        """Gets smaller if the memory runs out, and larger when there is room."""
        self.gpu = gpu
        self._wait_steps = FIRST_WAIT_STEPS
        self._waited_steps = 0
        self.precisions = [layout.precision]
        """All that the adapter was trained in. A training may be resumed on another card."""
        self.device = "cuda" if gpu else "cpu"
        settings = blueprint.settings
        torch.manual_seed(settings.seed)
        self._base = self._load(folder, float_type(gpu))
        config = peft.LoraConfig(
            r=settings.rank,
            lora_alpha=settings.alpha,
            target_modules=list(TARGETS),
            layers_to_transform=blueprint.trained_layers,
            exclude_modules=None if blueprint.text_config is blueprint.config else NOT_TEXT,
        )
        self._model = peft.get_peft_model(self._base, config).eval()  # no dropout, so no state to resume

        # On a CPU, the matrix products take all the time, and another rounding would only change the model's bytes.
        if gpu or layout.precision == "nf4":
            fuse(self._model)
        for layer in self._base.get_decoder().layers:
            layer.forward = partial(self._run_layer, layer.forward)

    def _load(self, folder: Path, dtype: Any) -> Any:
        options: dict[str, Any] = {"device_map": {"": self.device}}
        if self.layout.precision == "nf4":
            options["quantization_config"] = transformers.BitsAndBytesConfig(
                load_in_4bit=True, bnb_4bit_quant_type="nf4", bnb_4bit_compute_dtype=dtype
            )
        if self.blueprint.caps_attention:
            options["attn_implementation"] = "eager"
        try:
            return self.blueprint.model_class.from_pretrained(
                folder, config=self.blueprint.config, dtype=dtype, use_safetensors=True, **options
            )
        except (OSError, ValueError, safetensors.SafetensorError) as error:
            raise ArchiveError(f"{self.blueprint.name}: cannot be trained: {str(error).splitlines()[0]}") from None

    def _run_layer(self, forward: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        """Run one block. transformers' own checkpointing works only in training mode, which also turns on dropout."""
        if self.layout.checkpointing and torch.is_grad_enabled():
            return torch.utils.checkpoint.checkpoint(
                partial(forward, **kwargs), *args, use_reentrant=False, preserve_rng_state=False
            )
        return forward(*args, **kwargs)

    def logits(self, batch: Sequence[Encoded]) -> Any:
        """Return the logits of every token of the answers. Those of the prompts are never computed."""
        rows = [tokens.prompt + tokens.answer[:-1] for tokens in batch]
        width = max(map(len, rows))
        # No token attends to a later one, so padding at the end needs no mask.
        ids = self._tensor([row + [0] * (width - len(row)) for row in rows])
        answers = self._tensor(
            [i * width + at for i, tokens in enumerate(batch) for at in range(len(tokens.prompt) - 1, len(rows[i]))]
        )

        def select_answers(_: Any, inputs: Any) -> Any:
            return inputs[0].flatten(0, 1).index_select(0, answers)[None]

        # The model's own forward pass must run, because some families scale or cap their logits.
        with self._base.get_output_embeddings().register_forward_pre_hook(select_answers):
            return self._base(input_ids=ids, use_cache=False).logits[0].float()

    def _tensor(self, values: Any) -> Any:
        """Copy numbers to the device, without waiting for the work that is queued there."""
        return torch.tensor(values, pin_memory=self.device == "cuda").to(self.device, non_blocking=True)

    def losses(self, batch: Sequence[Encoded]) -> Any:
        """Return the mean loss per token of each answer, so that a sentence weighs as much as a vote."""
        targets = self._tensor([token for tokens in batch for token in tokens.answer])
        losses = torch.nn.functional.cross_entropy(self.logits(batch), targets, reduction="none")
        return torch.stack([answer.mean() for answer in losses.split([len(tokens.answer) for tokens in batch])])

    def backpropagate(self, batch: Sequence[Encoded]) -> float:
        """Set the adapter's gradients to those of the batch's mean loss, and return that loss."""

        def accumulate(passes: Sequence[Sequence[Encoded]]) -> list[float]:
            for tensor in self._adapter:
                tensor.grad = None
            shares = []
            for examples in passes:
                share = self.losses(examples).mean() * (len(examples) / len(batch))
                share.backward()
                shares.append(share.detach())
            return [share.item() for share in shares]

        return sum(self._within_memory(accumulate, batch))

    def measured(self, encoded: Sequence[Encoded]) -> list[float]:
        """Return the loss of each example, without training on them."""

        def measure(passes: Sequence[Sequence[Encoded]]) -> list[float]:
            return [loss for examples in passes for loss in self.losses(examples).tolist()]

        order = sorted(range(len(encoded)), key=lambda i: encoded[i].length)
        losses: dict[int, float] = {}
        with torch.no_grad():
            for rows in batched(order, self.blueprint.settings.batch, strict=False):
                losses |= zip(rows, self._within_memory(measure, [encoded[i] for i in rows]), strict=True)
        return [losses[i] for i in range(len(encoded))]

    def _within_memory(
        self, work: Callable[[Sequence[Sequence[Encoded]]], list[float]], batch: Sequence[Encoded]
    ) -> list[float]:
        """Call `work` with a batch's micro-batches, and again with a smaller layout while the memory runs out.

        Raises the last error if even the smallest fails.
        """
        lengths = [tokens.length for tokens in batch]
        while True:
            try:
                return work([batch[rows] for rows in micro_batches(lengths, self.layout.micro_batch_tokens)])
            except RuntimeError as error:
                smaller = smaller_layout(self.layout, max(lengths))
                if smaller is None or not may_be_shortage(error):
                    raise
            self._shrink(smaller)  # only now, because the error's traceback held the failed pass's tensors

    def _shrink(self, smaller: Layout) -> None:
        self.layout = smaller
        torch.cuda.empty_cache()  # the driver and cuBLAS cannot use what PyTorch keeps for later
        if self._waited_steps:
            self._wait_steps = min(2 * self._wait_steps, LONGEST_WAIT_STEPS)
        self._waited_steps = 0

    def grow(self, workload: Workload) -> None:
        """Count a step, and now and then take a larger layout if other programs have freed memory."""
        self._waited_steps += 1
        if self.gpu and self._waited_steps % self._wait_steps == 0:
            gpu = self.gpu._replace(free_bytes=usable_bytes())
            self.layout = larger_layout(self.blueprint.shape, workload, gpu, self.layout) or self.layout

    @cached_property
    def _adapter(self) -> list[Any]:
        return list(self.parameters().values())

    def parameters(self) -> dict[str, Any]:
        """Return the adapter's tensors, by name."""
        return {name: tensor for name, tensor in self._model.named_parameters() if tensor.requires_grad}

    def quantized_layers(self) -> dict[str, Any]:
        """Return the layers of the blocks that are kept in 4 bits, by a name such as `layers.0.mlp.up_proj`."""
        return {
            name.removesuffix(".base_layer"): module
            for name, module in self._base.get_decoder().named_modules()
            if hasattr(module._parameters.get("weight"), "quant_state")  # noqa: SLF001 - peft's layers forward `weight`
        }

    def copy(self) -> dict[str, Any]:
        """Return a copy of the adapter."""
        return {name: tensor.detach().to("cpu", copy=True) for name, tensor in self.parameters().items()}

    def restore(self, adapter: dict[str, Any]) -> None:
        """Set the adapter's weights to those that `copy` returned earlier."""
        for name, tensor in self.parameters().items():
            tensor.data.copy_(adapter[name])

    def save(self, folder: Path) -> None:
        """Write the adapter in peft's format."""
        self._model.save_pretrained(folder, save_embedding_layers=False)
