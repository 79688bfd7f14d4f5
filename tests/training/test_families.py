"""Every usual family goes from examples to a vote, and a base that could not is refused before the training."""

import json
import runpy
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from quorum.connectors.models.own.short_prompt import short_prompt
from quorum.research.learning.card import read_card
from quorum.research.learning.lora.memory import GIB, Gpu
from quorum.schemas.errors import ArchiveError
from tests.support.cli.commands import quorum
from tests.support.local.programs import require
from tests.support.local.servers import MODEL, serving
from tests.support.training.examples import WORDS, write_data

torch = pytest.importorskip("torch", reason="TRAINING IS NOT TESTED HERE: `make training` builds its environment")

import huggingface_hub  # noqa: E402 - installed with torch, like the next

from quorum.research.learning.lora import train as training  # noqa: E402
from quorum.research.learning.lora.base import find_base  # noqa: E402
from tests.support.training.bases import FAMILIES, write_base  # noqa: E402
from tests.support.training.models import (  # noqa: E402
    SETTINGS,
    assert_served_like_pytorch,
    chances_in_pytorch,
    converter_in_this_process,
    train,
)

SERVED_VOTER = Path(__file__).parents[2] / "examples" / "served_voter.py"


@pytest.fixture(scope="module")
def data(tmp_path_factory):
    return write_data(tmp_path_factory.mktemp("data"))


def real_model():
    try:
        return find_base(MODEL).folder
    except ArchiveError as error:
        pytest.skip(str(error))


@pytest.fixture(scope="module", params=[*FAMILIES, "real-smollm2"])
def model(request, data, tmp_path_factory):
    family = request.param
    folder = tmp_path_factory.mktemp(family)
    if family in FAMILIES:
        # Ollama takes every Qwen's tokenizer for a byte-level one.
        base = write_base(folder / "base", family, real_model() if family == "qwen3" else None)
        with converter_in_this_process():
            train(base, data, folder / "model")
    else:
        train(real_model(), data, folder / "model", replace(SETTINGS, depth=4))
    return folder / "model"


def test_llama_cpp_agrees_with_pytorch(model):
    assert_served_like_pytorch(model, model, tolerance=0.05)


def test_the_model_is_evaluated_and_registered(model, data, tmp_path):
    assert quorum("models", "train", "evaluate", model, "--data", data).code == 0
    metrics = read_card(model).metrics
    assert (metrics["headline.macro_f1"].value, metrics["serving.valid"].value) == (1, 1)
    assert quorum("models", "register", model, "--name", "mine", "--registry", tmp_path).out.startswith("mine-")


def test_ollama_agrees_with_pytorch(model, tmp_path):
    require("ollama")
    texts = [f"Acme 7 {word}" for word in WORDS.values()]
    expected = chances_in_pytorch(model, [short_prompt(None, [text]) for text in texts])
    vote = runpy.run_path(str(SERVED_VOTER))["vote"]
    with serving("ollama", model / "model.gguf", tmp_path) as endpoint:
        vote.__globals__.update(URL=endpoint, MODEL="small")
        votes = [vote(SimpleNamespace(price=None, texts=[SimpleNamespace(text=text)])) for text in texts]
    assert [vote["action"] for vote in votes] == list(WORDS)
    assert [vote["confidence"] for vote in votes] == pytest.approx([max(chances) for chances in expected], abs=0.05)


@pytest.fixture
def hub(tmp_path, monkeypatch):
    """Serve a folder as the model `some/base`, and keep what is downloaded."""
    published = write_base(tmp_path / "published")
    downloaded = tmp_path / "downloaded"
    downloaded.mkdir()

    def download(name, allow_patterns):
        for pattern in allow_patterns:
            for path in published.glob(pattern):
                shutil.copy(path, downloaded)
        return downloaded

    monkeypatch.setattr(huggingface_hub, "snapshot_download", download)
    return SimpleNamespace(published=published, downloaded=downloaded)


def change(path, **values):
    path.write_text(json.dumps(json.loads(path.read_text()) | values))


@pytest.mark.parametrize(
    ("config", "reason"),
    [
        ({"intermediate_size": 2**20, "num_hidden_layers": 40}, "even in 4 bits, but RTX 4080 has 15.0 GiB free"),
        ({"architectures": ["NovelForCausalLM"]}, "could not be served.*NovelForCausalLM is not supported"),
        ({"model_type": "novel"}, "cannot be trained"),
        ({"quantization_config": {"quant_method": "gptq", "bits": 4}}, "name its 16-bit original"),
    ],
)
def test_a_base_is_refused_before_its_weights_are_downloaded(hub, data, tmp_path, monkeypatch, config, reason):
    change(hub.published / "config.json", **config)
    monkeypatch.setattr(training, "find_gpu", lambda _: Gpu("RTX 4080", 15 * GIB))
    with pytest.raises(ArchiveError, match=reason):
        train("some/base", data, tmp_path / "out")
    assert not list(hub.downloaded.glob("*.safetensors"))
    assert not (tmp_path / "out").exists()


def test_a_base_that_llama_cpp_would_read_differently_is_not_trained(data, tmp_path):
    base = write_base(tmp_path / "base")
    change(base / "tokenizer.json", normalizer={"type": "Replace", "pattern": {"String": "Shares"}, "content": ""})
    command = ("models", "train", "lora", "--base", base, "--data", data, "--out", tmp_path / "out")
    with converter_in_this_process(), pytest.raises(ArchiveError, match="splits a prompt into"):
        train(base, data, tmp_path / "out")
    (base / "model.safetensors").write_bytes(b"cut off")
    assert "was not trained" in quorum(*command).err
    assert not (tmp_path / "out").exists()
