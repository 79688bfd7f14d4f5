"""What a training does when other programs take and free the GPU's memory. The CPU computes, and imitates the card."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from quorum.research.learning.card import read_card
from quorum.research.learning.lora.memory import GIB, Gpu, Layout
from quorum.schemas.errors import ArchiveError
from tests.support.training.examples import write_data

torch = pytest.importorskip("torch", reason="TRAINING IS NOT TESTED HERE: `make training` builds its environment")

from quorum.research.learning.lora import network as networks  # noqa: E402 - needs torch, like the next
from quorum.research.learning.lora import train as training  # noqa: E402
from quorum.research.learning.lora.blueprint import Blueprint  # noqa: E402
from quorum.research.learning.lora.gpu import explaining_shortage  # noqa: E402
from tests.support.training.bases import write_base  # noqa: E402
from tests.support.training.models import SETTINGS, converter_in_this_process, train  # noqa: E402

ONE_EPOCH = replace(SETTINGS, epochs=1)
SHORTAGES = [
    torch.OutOfMemoryError("CUDA out of memory. Tried to allocate 20.00 MiB."),
    torch.AcceleratorError("CUDA error: out of memory\nSearch for `cudaErrorMemoryAllocation'"),
    RuntimeError("CUDA error: CUBLAS_STATUS_ALLOC_FAILED when calling `cublasCreate(handle)`"),
    RuntimeError("CUDA error: CUBLAS_STATUS_EXECUTION_FAILED when calling `cublasGemmEx( handle, opa, opb)`"),
    RuntimeError("CUDA driver error: out of memory"),
]


@pytest.fixture(scope="module")
def base(tmp_path_factory):
    return write_base(tmp_path_factory.mktemp("base"))


@pytest.fixture(scope="module")
def data(tmp_path_factory):
    return write_data(tmp_path_factory.mktemp("data"))


@pytest.fixture
def card(monkeypatch):
    """Imitate a card without bfloat16, which raises `error` in a pass of more than `examples`."""
    card = SimpleNamespace(free_bytes=8 * GIB, examples=16, error=SHORTAGES[0], failures=0)

    class OnCard(networks.Network):
        def __init__(self, blueprint, folder, layout, gpu):
            super().__init__(blueprint, folder, layout, None)
            self.gpu = gpu

        def losses(self, batch):
            if len(batch) > card.examples:
                card.failures += 1
                raise card.error
            return super().losses(batch)

    monkeypatch.setattr(training, "Network", OnCard)
    monkeypatch.setattr(training, "find_gpu", lambda _: Gpu("T4", card.free_bytes, has_bfloat16=False))
    monkeypatch.setattr(networks, "usable_bytes", lambda: card.free_bytes)
    with converter_in_this_process():
        yield card


@pytest.mark.parametrize("error", SHORTAGES, ids=range(len(SHORTAGES)))
def test_a_full_card_shrinks_the_passes_then_stops_and_resumes(card, base, data, tmp_path, error):
    card.error = error
    card.examples = 5

    def fill_the_card(now):
        if now.step == 7:
            card.examples = 0

    with pytest.raises(ArchiveError) as refusal:
        train(base, data, tmp_path, ONE_EPOCH, fill_the_card)
    assert "\n" not in str(refusal.value)

    card.examples = 16
    steps = []

    def interrupt(now):
        steps.append(now.step)
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        train(base, data, tmp_path, ONE_EPOCH, interrupt)
    assert steps == [8]


def test_another_error_is_neither_retried_nor_blamed_on_the_memory(card, base, data, tmp_path):
    card.error = RuntimeError("mat1 and mat2 shapes cannot be multiplied")
    card.examples = 0
    with pytest.raises(RuntimeError, match="shapes"):
        train(base, data, tmp_path, ONE_EPOCH)
    assert card.failures == 1


def test_a_card_that_is_too_full_to_be_opened_is_refused(base, data, tmp_path, monkeypatch):
    def open_the_card(_):
        raise SHORTAGES[1]

    monkeypatch.setattr(training, "find_gpu", open_the_card)
    with pytest.raises(ArchiveError):
        train(base, data, tmp_path / "out")
    assert not (tmp_path / "out").exists()


def test_a_shortage_while_the_weights_are_quantized_is_recognized(base, monkeypatch):
    def quantize(*_, **__):
        raise SHORTAGES[0]

    monkeypatch.setattr("bitsandbytes.functional.quantize_4bit", quantize)
    layout = Layout("nf4", checkpointing=False, micro_batch_tokens=100)
    with pytest.raises(ArchiveError), explaining_shortage():
        networks.Network(Blueprint("tiny", base, SETTINGS), base, layout, None)


def test_the_layout_suits_the_memory_that_is_free_after_the_download(card, base, data, tmp_path, monkeypatch):
    find_base = training.find_base

    def download(name):
        card.free_bytes = int(0.53 * GIB)
        return find_base(name)

    monkeypatch.setattr(training, "find_base", download)
    untrained = replace(SETTINGS, epochs=0)
    train(base, data, tmp_path / "crowded", untrained)
    monkeypatch.setattr(training, "find_base", find_base)
    card.free_bytes = 8 * GIB
    train(base, data, tmp_path / "alone", untrained)
    crowded, alone = (read_card(tmp_path / name).settings["micro_batch_tokens"] for name in ("crowded", "alone"))
    assert crowded < alone


def test_the_layout_grows_again_once_the_memory_is_free(card, base, data, tmp_path):
    layouts = {}

    def crowd_the_card(now):
        layouts[now.step] = now.layout
        is_crowded = 2 <= now.step < 22
        card.examples = 4 if is_crowded else 16
        card.free_bytes = GIB // 2 if is_crowded else 8 * GIB

    train(base, data, tmp_path, replace(SETTINGS, patience=9), crowd_the_card)
    assert layouts[3].micro_batch_tokens < layouts[1].micro_batch_tokens
    assert layouts[22].micro_batch_tokens <= layouts[3].micro_batch_tokens
    assert layouts[40] == layouts[1]


def test_a_layout_that_fails_although_it_seems_to_fit_is_tried_ever_more_rarely(card, base, data, tmp_path):
    card.examples = 8
    failures = {}

    def count(now):
        failures[now.step] = card.failures

    train(base, data, tmp_path, replace(SETTINGS, patience=9, check_every=40), count)
    assert 1 <= sum(failures[step] > failures[step - 1] for step in range(2, 41)) <= 3


def test_the_merged_model_is_no_larger_than_its_base_on_a_card_without_bfloat16(card, base, data, tmp_path):
    train(base, data, tmp_path, replace(SETTINGS, epochs=0))
    merged = tmp_path / "merged" / "model.safetensors"
    assert merged.stat().st_size == pytest.approx((base / "model.safetensors").stat().st_size, rel=0.01)
