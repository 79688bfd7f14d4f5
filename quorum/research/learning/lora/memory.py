"""Chooses how a training uses a GPU's memory. It needs neither PyTorch nor the base model's weights."""

from collections.abc import Iterator, Sequence
from math import ceil
from typing import Literal, NamedTuple

from quorum.schemas.errors import ArchiveError

Precision = Literal["float32", "bfloat16", "nf4"]
GIB = 2**30
NF4_BYTES = 0.5 + 4 / 64
"""Four bits a weight, and a float32 scale for every 64 weights."""
ADAPTER_BYTES = 18
"""A float32 weight, its gradient, AdamW's two moments, and a 16-bit copy to compute with."""
LOGIT_BYTES = 18
"""A logit, its float32 copy, its log probability, and their gradients."""
SCORE_BYTES = 10
"""An attention score and its probability, where they are stored."""
WORKING_LAYERS = 2
"""The gradients of the layer at work take up to as much as the activations of so many layers."""
RESERVE_BYTES = GIB // 2
"""For cuBLAS, for kernels that are loaded later, and for gaps between tensors."""
PLANNED_SHARE = 0.95
"""A larger micro-batch gains little, so it leaves the rest of the free memory to other programs, such as a desktop."""
LEAST_GROWTH = 1.25
"""A micro-batch grows by at least this factor, so that it does not follow every small change of the free memory."""


class Gpu(NamedTuple):
    """An NVIDIA card, and the memory that this process may use on it."""

    name: str
    free_bytes: int
    has_bfloat16: bool = True

    @property
    def float_bytes(self) -> int:
        """Size of the numbers that it computes with. Training in float16 would overflow."""
        return 2 if self.has_bfloat16 else 4

    @property
    def full_precision(self) -> Precision:
        """The precision of weights that are not quantized."""
        return "bfloat16" if self.has_bfloat16 else "float32"


class ModelShape(NamedTuple):
    """The sizes of a base model and its adapter that decide how much memory a training takes."""

    linear_weights: int
    """Number of weights that can be quantized."""
    other_weights: int
    """Embeddings, the output layer and norms."""
    largest_matrix: int
    adapter_weights: int
    trained_layers: int
    hidden_size: int
    activations: int
    """Number of values that one layer keeps of one token for the backward pass, apart from its norms."""
    norm_activations: int
    """The same for its norms, which compute in float32."""
    vocabulary: int
    scored_heads: int = 0
    """Number of attention heads that store a score for every pair of tokens."""


class Workload(NamedTuple):
    """The sizes of the examples."""

    longest_tokens: int
    answer_share: float
    """The largest share of an example's tokens that need logits."""
    batch: int

    @property
    def batch_tokens(self) -> int:
        """The most tokens that a batch can have, with padding."""
        return self.batch * self.longest_tokens


class Layout(NamedTuple):
    """How a training is fitted into memory. A step learns from the same batch in every layout."""

    precision: Precision
    """Of the base model's weights."""
    checkpointing: bool
    """Whether activations are computed again in the backward pass, which takes about half as long again."""
    micro_batch_tokens: int
    """Maximum number of tokens in one pass, with padding. A batch with more is split."""


def needed_bytes(shape: ModelShape, workload: Workload, gpu: Gpu, layout: Layout) -> int:
    """Estimate the peak memory of a training."""
    size = gpu.float_bytes
    if layout.precision == "nf4":
        # A matrix is expanded while it is used.
        linear = shape.linear_weights * NF4_BYTES + 2 * shape.largest_matrix * size
    else:
        linear = shape.linear_weights * size
    fixed = linear + shape.other_weights * size + shape.adapter_weights * ADAPTER_BYTES + RESERVE_BYTES

    scores = shape.scored_heads * workload.longest_tokens * SCORE_BYTES
    layer = shape.activations * size + shape.norm_activations * 4 + scores
    kept = shape.hidden_size * size if layout.checkpointing else layer
    logits = workload.answer_share * shape.vocabulary * LOGIT_BYTES
    token = shape.trained_layers * kept + WORKING_LAYERS * layer + logits
    return ceil(fixed + layout.micro_batch_tokens * token)


def choose_layout(base: str, shape: ModelShape, workload: Workload, gpu: Gpu | None) -> Layout:
    """Return the most exact layout that fits, and of those the fastest. Raises ArchiveError if none fits."""
    if gpu is None:
        return Layout("float32", checkpointing=False, micro_batch_tokens=workload.batch_tokens)

    for layout in _fitting_layouts(shape, workload, gpu):
        return layout
    raise ArchiveError(_refusal(base, shape, workload, gpu))


def _fitting_layouts(shape: ModelShape, workload: Workload, gpu: Gpu) -> Iterator[Layout]:
    """Yield the layouts that fit, best first, each with the largest micro-batch that it has room for."""
    for smallest in _smallest_layouts(workload, gpu):
        least = needed_bytes(shape, workload, gpu, smallest)
        if least <= gpu.free_bytes:
            fixed = needed_bytes(shape, workload, gpu, smallest._replace(micro_batch_tokens=0))
            planned = max(least, int(PLANNED_SHARE * gpu.free_bytes))
            tokens = workload.longest_tokens * (planned - fixed) // (least - fixed)
            yield smallest._replace(micro_batch_tokens=min(tokens, workload.batch_tokens))


def _smallest_layouts(workload: Workload, gpu: Gpu) -> Iterator[Layout]:
    """Yield the layouts that pass one example at a time, best first. Splitting a batch costs less than recomputing."""
    precisions: tuple[Precision, ...] = (gpu.full_precision, "nf4")
    for precision in precisions:
        for checkpointing in (False, True):
            yield Layout(precision, checkpointing, workload.longest_tokens)


def _refusal(base: str, shape: ModelShape, workload: Workload, gpu: Gpu) -> str:
    least = min(needed_bytes(shape, workload, gpu, layout) for layout in _smallest_layouts(workload, gpu))
    needed_gib = ceil(10 * least / GIB) / 10

    # All that training needs beside the weights is smaller for a smaller model, so this errs on the safe side.
    weights = shape.linear_weights + shape.other_weights
    billions = int(10 * weights * (gpu.free_bytes - RESERVE_BYTES) / (least - RESERVE_BYTES) / 1e9 * 0.8) / 10
    smaller = f"a base of about {billions:g} billion weights, " if billions > 0 else ""
    return (
        f"{base}: needs {needed_gib:g} GiB even in 4 bits, but {gpu.name} has {gpu.free_bytes / GIB:.1f} GiB free;"
        f" use a card with that much free, {smaller}or the CPU (set CUDA_VISIBLE_DEVICES=-1)"
    )


def describe(layout: Layout, gpu: Gpu | None) -> str:
    """Return where and how a training runs, in words."""
    if gpu is None:
        return f"{layout.precision} on the CPU"
    return f"{describe_layout(layout)}, on {gpu.name} with {gpu.free_bytes / GIB:.1f} GiB free"


def describe_layout(layout: Layout) -> str:
    """Return a layout in words."""
    precision = "4 bits (QLoRA)" if layout.precision == "nf4" else layout.precision
    checkpointing = "with" if layout.checkpointing else "without"
    return f"{precision}, {checkpointing} checkpointing, up to {layout.micro_batch_tokens:,} tokens at a time"


def smaller_layout(layout: Layout, longest_tokens: int) -> Layout | None:
    """Return the layout to try after the memory has run out, or None if only another precision could need less."""
    if layout.micro_batch_tokens > longest_tokens:
        return layout._replace(micro_batch_tokens=max(longest_tokens, layout.micro_batch_tokens * 2 // 3))
    return None if layout.checkpointing else layout._replace(checkpointing=True)


def larger_layout(shape: ModelShape, workload: Workload, gpu: Gpu, layout: Layout) -> Layout | None:
    """Return a layout of the same precision that fits and is clearly faster, or None if there is none."""
    best = next((each for each in _fitting_layouts(shape, workload, gpu) if each.precision == layout.precision), None)
    if best is None or best == layout:
        return None
    if best.checkpointing != layout.checkpointing:
        return None if best.checkpointing else best
    worthwhile_tokens = min(LEAST_GROWTH * layout.micro_batch_tokens, workload.batch_tokens)
    return best if best.micro_batch_tokens >= worthwhile_tokens else None


def micro_batches(lengths: Sequence[int], max_tokens: int) -> list[slice]:
    """Split a batch into the fewest passes of about equal size, each with at most `max_tokens` after padding.

    An example that is longer than that has a pass to itself.
    """
    passes = _filled(lengths, max_tokens, len(lengths))
    even = _filled(lengths, max_tokens, ceil(len(lengths) / len(passes)))
    return even if len(even) == len(passes) else passes


def _filled(lengths: Sequence[int], max_tokens: int, max_rows: int) -> list[slice]:
    passes = []
    start = 0
    for end in range(1, len(lengths)):
        rows = end + 1 - start
        if rows > max_rows or rows * max(lengths[start : end + 1]) > max_tokens:
            passes.append(slice(start, end))
            start = end
    return [*passes, slice(start, len(lengths))]
