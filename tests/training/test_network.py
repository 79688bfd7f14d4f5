"""Every layout learns the same: micro-batches, checkpointing and the fused layers change no gradient."""

import pytest

from quorum.research.learning.lora.memory import WORKING_LAYERS, Gpu, Layout, needed_bytes
from quorum.research.learning.lora.settings import LoraSettings
from tests.support.training.examples import made_up

torch = pytest.importorskip("torch", reason="TRAINING IS NOT TESTED HERE: `make training` builds its environment")

from quorum.research.learning.lora import network as networks  # noqa: E402 - needs torch, like the next
from quorum.research.learning.lora.blueprint import Blueprint, Encoded  # noqa: E402
from quorum.research.learning.lora.fused import fuse  # noqa: E402
from quorum.research.learning.lora.merge import write_merged  # noqa: E402
from tests.support.training.bases import FAMILIES, write_base  # noqa: E402

PLAIN = Layout("float32", checkpointing=False, micro_batch_tokens=10_000)
EXAMPLES = made_up(6, 0)


@pytest.fixture(scope="module", params=FAMILIES)
def base(request, tmp_path_factory):
    return write_base(tmp_path_factory.mktemp(request.param), request.param)


def network_of(base, layout=PLAIN, **settings):
    """Return a network whose adapter is not zero, as in the middle of a training."""
    network = networks.Network(Blueprint("tiny", base, LoraSettings(**settings)), base, layout, None)
    torch.manual_seed(1)
    network.restore({name: 0.02 * torch.randn_like(tensor) for name, tensor in network.copy().items()})
    return network


def gradients(network):
    loss = network.backpropagate(network.blueprint.encode(EXAMPLES))
    return loss, {name: tensor.grad for name, tensor in network.parameters().items()}


@pytest.mark.parametrize("checkpointing", [False, True])
def test_fused_micro_batches_have_the_gradients_of_the_whole_batch(base, checkpointing):
    network = network_of(base, Layout("float32", checkpointing, micro_batch_tokens=50))
    fuse(network._model)
    torch.testing.assert_close(gradients(network), gradients(network_of(base)), rtol=1e-3, atol=1e-5)


def test_fused_layers_in_4_bits_have_the_gradients_of_bitsandbytes(base, monkeypatch):
    layout = PLAIN._replace(precision="nf4")
    fused = network_of(base, layout)
    monkeypatch.setattr(networks, "fuse", lambda _: None)
    plain = network_of(base, layout)
    plain._model.train()  # otherwise it would repack the weights for inference, on some processors
    torch.testing.assert_close(gradients(fused), gradients(plain), rtol=1e-3, atol=1e-5)
    assert gradients(fused)[0] != pytest.approx(gradients(network_of(base))[0], abs=1e-4)


@pytest.mark.parametrize("precision", ["bfloat16", "nf4"])
def test_computing_in_bfloat16_as_a_gpu_does_keeps_the_direction_of_the_gradient(base, monkeypatch, precision):
    layout = PLAIN._replace(precision=precision)
    _, exact = gradients(network_of(base, layout))
    monkeypatch.setattr(networks, "float_type", lambda _: torch.bfloat16)
    network = network_of(base, layout._replace(checkpointing=True))
    fuse(network._model)
    _, rounded = gradients(network)
    vectors = [torch.cat([tensor.flatten() for tensor in named.values()]) for named in (exact, rounded)]
    assert vectors[1].dtype == torch.float32
    assert torch.cosine_similarity(*vectors, dim=0) > 0.99


@pytest.mark.parametrize("settings", [{}, {"depth": 1}, {"layers": 1}], ids=str)
@pytest.mark.parametrize("precision", ["float32", "nf4"])
def test_the_merged_model_has_the_logits_that_were_trained(base, tmp_path, settings, precision):
    network = network_of(base, PLAIN._replace(precision=precision), **settings)
    blueprint = network.blueprint
    assert blueprint.shape.adapter_weights == sum(tensor.numel() for tensor in network.parameters().values())
    write_merged(blueprint, base, network.copy(), torch.float32, tmp_path, network.quantized_layers())
    merged = blueprint.model_class.from_pretrained(tmp_path, attn_implementation="eager")
    batch = blueprint.encode(EXAMPLES)
    whole = [merged(torch.tensor([prompt + answer])).logits[0, len(prompt) - 1 : -1] for prompt, answer in batch]
    network._model.train()  # as above
    torch.testing.assert_close(network.logits(batch), torch.cat(whole), rtol=1e-3, atol=1e-3)


@pytest.mark.parametrize("precision", ["float32", "nf4"])
def test_the_estimate_of_the_activations_is_enough_and_not_wasteful(base, precision):
    layout = PLAIN._replace(precision=precision)
    network = network_of(base, layout)
    fuse(network._model)
    shape = network.blueprint.shape
    batch = [Encoded([5] * 100, [6])] * 4
    weights = {tensor.untyped_storage().data_ptr() for tensor in network._model.parameters()}
    kept = {}

    def count(tensor):
        storage = tensor.untyped_storage()
        if storage.data_ptr() not in weights:
            kept[storage.data_ptr()] = storage.nbytes()
        return tensor

    with torch.autograd.graph.saved_tensors_hooks(count, lambda tensor: tensor):
        network.losses(batch)

    def estimate(tokens):
        gpu = Gpu("old card", 0, has_bfloat16=False)
        return needed_bytes(shape, network.blueprint.workload(batch), gpu, layout._replace(micro_batch_tokens=tokens))

    for_kept_layers = (estimate(400) - estimate(0)) * shape.trained_layers / (shape.trained_layers + WORKING_LAYERS)
    assert 0.6 < sum(kept.values()) / for_kept_layers < 1.05  # the last norm and the logits are kept too
