"""The layout that a training gets on cards of stated sizes. None of this needs PyTorch."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorum.research.learning.lora.memory import (
    GIB,
    Gpu,
    Layout,
    ModelShape,
    Workload,
    choose_layout,
    larger_layout,
    micro_batches,
    needed_bytes,
    smaller_layout,
)
from quorum.schemas.errors import ArchiveError


def llama(hidden, inner, layers, keys, embeddings=2, vocabulary=128_256):
    """Return the shape of a Llama with an adapter of rank 16."""
    return ModelShape(
        linear_weights=layers * hidden * (2 * hidden + 2 * keys + 3 * inner),
        other_weights=embeddings * vocabulary * hidden,
        largest_matrix=hidden * inner,
        adapter_weights=16 * layers * (9 * hidden + 2 * keys + 3 * inner),
        trained_layers=layers,
        hidden_size=hidden,
        activations=4 * hidden + 2 * keys + 4 * inner,
        norm_activations=2 * hidden,
        vocabulary=vocabulary,
    )


SHAPES = {
    "1B": llama(2048, 8192, 16, 512, embeddings=1),
    "3B": llama(3072, 8192, 28, 1024, embeddings=1),
    "8B": llama(4096, 14336, 32, 1024),
    "70B": llama(8192, 28672, 80, 1024),
}
SHORT = Workload(longest_tokens=110, answer_share=0.03, batch=16)
LONG = Workload(longest_tokens=4_000, answer_share=0.01, batch=16)


def card(gib, has_bfloat16=True):
    """Return a card of this size, of which the driver and a desktop take 1 GiB."""
    return Gpu("the card", int((gib - 1) * GIB), has_bfloat16)


@pytest.mark.parametrize(
    ("model", "workload", "gpu", "precision", "checkpointing", "is_split"),
    [
        ("1B", SHORT, card(16), "bfloat16", False, False),
        ("3B", SHORT, card(6), "nf4", False, True),
        ("8B", SHORT, card(12), "nf4", False, True),
        ("8B", SHORT, card(16), "nf4", False, True),
        ("8B", SHORT, card(16, has_bfloat16=False), "nf4", False, True),
        ("8B", LONG, card(16), "nf4", True, True),
        ("8B", SHORT, card(24), "bfloat16", False, True),
        ("8B", LONG, card(24), "bfloat16", True, True),
        ("8B", SHORT, card(80), "bfloat16", False, False),
        ("1B", SHORT, card(16, has_bfloat16=False), "float32", False, False),
        ("70B", SHORT, card(80), "nf4", False, True),
        ("70B", LONG, None, "float32", False, False),
    ],
)
def test_the_layout_suits_the_card(model, workload, gpu, precision, checkpointing, is_split):
    layout = choose_layout(model, SHAPES[model], workload, gpu)
    assert (layout.precision, layout.checkpointing) == (precision, checkpointing)
    assert (layout.micro_batch_tokens < workload.batch * workload.longest_tokens) == is_split


@given(st.sampled_from(list(SHAPES)), st.floats(1, 100), st.integers(2, 8_000), st.booleans())
def test_a_layout_fits_and_a_refusal_names_memory_that_is_enough(model, gib, longest, has_bfloat16):
    shape = SHAPES[model]
    workload = SHORT._replace(longest_tokens=longest)
    gpu = card(gib, has_bfloat16)
    try:
        choose_layout(model, shape, workload, gpu)
    except ArchiveError as refusal:
        named = int(float(re.search(r"needs ([\d.]+) GiB", str(refusal))[1]) * GIB) + 1
        gpu = gpu._replace(free_bytes=named)
    layout = choose_layout(model, shape, workload, gpu)
    assert needed_bytes(shape, workload, gpu, layout) <= gpu.free_bytes
    assert layout.micro_batch_tokens >= longest


def test_a_refusal_names_what_would_fit():
    with pytest.raises(ArchiveError, match=r"70B: needs 4\d.* but the card has 15.0 GiB free; use a card") as refusal:
        choose_layout("70B", SHAPES["70B"], SHORT, card(16))
    assert 8 < float(re.search(r"about ([\d.]+) billion", str(refusal.value))[1]) < 20


def test_a_layout_shrinks_to_one_example_with_checkpointing():
    layouts = [Layout("nf4", checkpointing=False, micro_batch_tokens=1_000)]
    while smaller := smaller_layout(layouts[-1], 110):
        layouts.append(smaller)
    assert layouts[-2:] == [Layout("nf4", False, 110), Layout("nf4", True, 110)]


def test_a_micro_batch_leaves_memory_to_other_programs():
    layout = choose_layout("8B", SHAPES["8B"], SHORT, card(16))
    assert needed_bytes(SHAPES["8B"], SHORT, card(16), layout) < card(16).free_bytes - GIB // 2


@pytest.mark.parametrize("workload", [SHORT, LONG])
def test_a_shrunk_layout_grows_back_to_the_chosen_one(workload):
    chosen = choose_layout("8B", SHAPES["8B"], workload, card(16))
    smallest = Layout("nf4", checkpointing=True, micro_batch_tokens=workload.longest_tokens)
    assert larger_layout(SHAPES["8B"], workload, card(16), smallest) == chosen
    assert larger_layout(SHAPES["8B"], workload, card(16), chosen) is None


@pytest.mark.parametrize("gib", [4, 9, 15.5, 16.5])
def test_a_layout_stays_unless_clearly_more_memory_is_free(gib):
    chosen = choose_layout("8B", SHAPES["8B"], SHORT, card(16))
    assert larger_layout(SHAPES["8B"], SHORT, card(gib), chosen) is None


def test_a_growing_layout_keeps_the_precision_of_the_loaded_weights():
    chosen = choose_layout("8B", SHAPES["8B"], SHORT, card(16))
    assert larger_layout(SHAPES["8B"], SHORT, card(80), chosen) == Layout("nf4", False, SHORT.batch_tokens)


@given(st.lists(st.integers(1, 300), min_size=1, max_size=40), st.integers(1, 3_000))
def test_micro_batches_hold_each_example_once_and_stay_within_their_size(lengths, max_tokens):
    passes = [lengths[rows] for rows in micro_batches(lengths, max_tokens)]
    assert [length for rows in passes for length in rows] == lengths
    assert all(len(rows) == 1 or len(rows) * max(rows) <= max_tokens for rows in passes)
    assert len(passes) == 1 or len(lengths) * max(lengths) > max_tokens


def test_micro_batches_are_of_equal_size():
    assert micro_batches([100] * 16, 1_500) == [slice(0, 8), slice(8, 16)]
