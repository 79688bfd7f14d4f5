"""Trains a tiny Llama with random weights, and serves it through llama.cpp. `make training` runs these tests."""

import json
import re
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from quorum.connectors.models.own.short_prompt import short_prompt
from quorum.research.learning.card import read_card
from quorum.research.learning.data.examples import SPLITS, ExamplesManifest, write_examples
from quorum.research.learning.lora.settings import best_of
from quorum.runs.log import JOURNAL
from quorum.runs.rundir import RunDir
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.verdicts import VerdictGiven
from quorum.user_code.weights import read_weights
from tests.support.cli.commands import SESSION, CommandResult, quorum, refusal
from tests.support.connectors.models.asking import question
from tests.support.training.examples import made_up, write_data

torch = pytest.importorskip("torch", reason="TRAINING IS NOT TESTED HERE: `make training` builds its environment")

from quorum.research.learning.lora.loop import TrainingProgress  # noqa: E402 - needs torch, like the next
from tests.support.training.bases import write_base  # noqa: E402
from tests.support.training.models import SETTINGS, assert_served_like_pytorch, converter_in_this_process, served, train  # noqa: E402


@pytest.fixture(scope="module", autouse=True)
def _quick_converter() -> Iterator[None]:
    with converter_in_this_process():
        yield


@pytest.fixture(scope="module")
def base(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return write_base(tmp_path_factory.mktemp("base"))


@pytest.fixture(scope="module")
def data(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return write_data(tmp_path_factory.mktemp("data"))


@pytest.fixture(scope="module")
def model(base: Path, data: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    out = tmp_path_factory.mktemp("model")
    train(base, data, out)
    return out


def adapter(folder: Path) -> bytes:
    return (folder / "adapter" / "adapter_model.safetensors").read_bytes()


def stop_at(step: int) -> Callable[[TrainingProgress], None]:
    def on_step(now: TrainingProgress) -> None:
        if now.step == step:
            raise KeyboardInterrupt

    return on_step


def test_training_beats_the_untrained_model(base: Path, data: Path, model: Path, tmp_path: Path) -> None:
    assert (
        quorum("models", "train", "lora", "--base", base, "--data", data, "--out", tmp_path, "--epochs", "0").code == 0
    )
    result = quorum("models", "train", "evaluate", model, "--data", data, "--beside", tmp_path, "--json")
    tables = json.loads(result.out)["tables"]
    assert tables["headline"][str(tmp_path)]["lead"]["low"] > 0.2
    assert tables["serving"][str(tmp_path)]["valid"]["value"] < 0.5
    metrics = read_card(model).metrics
    assert (metrics["headline.macro_f1"].value, metrics["serving.valid"].value) == (1, 1)
    assert metrics["concept.perplexity"].value < read_card(tmp_path).metrics["concept.perplexity"].value
    assert "lowest at step" in (model / "curves.html").read_text()
    assert served(tmp_path).answer(question()).said.reason == "unparsable"  # type: ignore[union-attr]


def test_a_resumed_training_ends_in_the_same_bytes(base: Path, data: Path, model: Path, tmp_path: Path) -> None:
    for step in (3, 20, 25):  # before any validation, just before one, and between two
        with pytest.raises(KeyboardInterrupt):
            train(base, data, tmp_path, on_progress=stop_at(step))
    with pytest.raises(ArchiveError, match="was begun with another base, data or settings"):
        train(base, data, tmp_path, replace(SETTINGS, seed=1))
    steps: list[TrainingProgress] = []
    train(base, data, tmp_path, on_progress=steps.append)
    assert steps[0].step == 26
    assert adapter(tmp_path) == adapter(model)
    assert read_card(tmp_path).sha256 == read_card(model).sha256
    assert (tmp_path / "curves.json").read_bytes() == (model / "curves.json").read_bytes()
    assert not (tmp_path / "checkpoint.pt").exists()


def test_a_person_sees_the_layout_the_memory_and_the_time_left(base: Path, data: Path, tmp_path: Path) -> None:
    out = quorum(
        "models", "train", "lora", "--base", base, "--data", data, "--out", tmp_path, "--check-every", "10"
    ).out
    assert "float32 on the CPU" in out
    assert re.search(r"step 10 of 20: loss .* in validation; \d+\.\d GiB, \d.*s left", out)


def test_another_seed_gives_another_adapter(base: Path, data: Path, model: Path, tmp_path: Path) -> None:
    train(base, data, tmp_path, replace(SETTINGS, seed=1))
    assert adapter(tmp_path) != adapter(model)


def test_training_stops_early_and_keeps_the_best_adapter(base: Path, tmp_path: Path) -> None:
    data = write_data(tmp_path / "data", shift=1)  # the more it learns, the worse it validates
    checks, _ = train(base, data, tmp_path / "out", replace(SETTINGS, epochs=20, check_every=5, patience=2))
    assert best_of(checks) == checks[-3]
    validation = made_up(30, 1, shift=1)[:-1]
    voter = served(tmp_path / "out")
    losses = [-torch.tensor(voter.forced(each.prompt)[each.action]).log() for each in validation]
    assert sum(losses) / len(losses) < best_of(checks).by_kind["headline"] + 0.05 < checks[-1].by_kind["headline"]


def test_lower_layers_can_be_dropped_or_frozen(base: Path, data: Path, tmp_path: Path) -> None:
    train(base, data, tmp_path / "cut", replace(SETTINGS, depth=1))
    assert b"blk.1." not in (tmp_path / "cut" / "model.gguf").read_bytes()
    assert served(tmp_path / "cut").read(short_prompt(None, ["Acme 5 soars"])).chances["BUY"] > 0.5
    train(base, data, tmp_path / "top", replace(SETTINGS, layers=1, epochs=0))
    assert (b"layers.0." in adapter(tmp_path / "top"), b"layers.1." in adapter(tmp_path / "top")) == (False, True)


@pytest.mark.parametrize(("precision", "most"), [("F16", 0.005), ("Q8_0", 0.05), ("Q5_K_M", 0.2), ("Q4_K_M", 0.3)])
def test_what_is_served_is_what_was_trained(model: Path, tmp_path: Path, precision: str, most: float) -> None:
    if "_K_" in precision and not shutil.which("llama-quantize"):
        assert "install llama.cpp" in refusal(
            "models", "train", "quantize", model, "--to", precision, "--out", tmp_path
        )
        pytest.skip("llama-quantize is not on the PATH")
    assert quorum("models", "train", "quantize", model, "--to", precision, "--out", tmp_path).code == 0
    assert read_card(tmp_path).metrics == {}
    assert read_weights(tmp_path / "model.gguf").trained == read_weights(model / "model.gguf").trained
    assert_served_like_pytorch(model, tmp_path, most)


def test_the_model_votes_in_a_replay_that_knows_its_training_period(model: Path, tmp_path: Path) -> None:
    book = {
        "name": "trained",
        "archive": str(SESSION / "archive"),
        "instruments": [{"id": "BTC/USD@test"}],
        "models": {"m": {"kind": "local", "weights": str(model / "model.gguf")}},
        "analysts": {"models": ["m"], "deadline_s": 600},
        "consensus": {"agree": 1},
    }
    (tmp_path / "book.yaml").write_text(json.dumps(book))
    run = tmp_path / "run"
    replay = ("replay", tmp_path / "book.yaml", "--cassette", tmp_path / "c", "--out", run, "--no-report")
    assert "'m' was trained on data until 2024-01-01 02:00" in refusal(*replay)
    assert quorum(*replay, "--allow", "look_ahead").code == 0
    given = [each for each in RunDir(run).events(JOURNAL, VerdictGiven) if each.prompt_tokens]
    assert given
    assert all(each.reasoning.startswith("Probabilities") for each in given)
    assert quorum("audit", run).code == 0


def test_mistakes_get_one_sentence(base: Path, data: Path, model: Path, tmp_path: Path) -> None:
    command = ("models", "train", "lora", "--base", base, "--data", data, "--out")
    assert "contains a finished model" in refusal(*command, model)
    assert "is not empty" in refusal(*command, data)
    assert "take more" in refusal(*command, tmp_path, "--take", "headline=0", "--take", "concept=0")
    assert "is not a folder of examples" in refusal(*command, tmp_path, "--data", base)
    assert "has no config.json" in refusal(*command, tmp_path, "--base", data)
    assert list(tmp_path.iterdir()) == []


def test_retraining_proposes_a_model_only_if_the_world_has_changed(data: Path, model: Path, tmp_path: Path) -> None:
    registry = ("--registry", tmp_path / "registry")
    assert quorum("models", "train", "evaluate", model, "--data", data).code == 0
    old = quorum("models", "register", model, "--name", "tiny", *registry).out.strip()
    assert "was trained on these" in refusal(
        "models", "train", "lora", "--from", old, "--data", data, "--out", tmp_path, *registry
    )

    def retrain(shift: int) -> CommandResult:
        splits = [made_up(count, 7 + count, shift) for count in (319, 30, 31)]
        manifest = ExamplesManifest(horizon_ms=60_000, sources={}, validation_from=0, test_from=0, dropped={})
        write_examples(tmp_path / f"data-{shift}", dict(zip(SPLITS, splits, strict=True)), manifest)
        folders = "--data", tmp_path / f"data-{shift}", "--out", tmp_path / f"model-{shift}"
        return quorum("models", "train", "lora", "--from", old, *folders, "--threads", "1", *registry)

    same = retrain(0)
    assert (same.code, same.out.splitlines()[-1]) == (
        1,
        f"No proposal: the new model is ahead in nothing. {old} stays.",
    )
    proposal = retrain(1).out.splitlines()[-1].split()
    assert proposal[:3] == ["quorum", "models", "accept"]
    assert [line.split()[0] for line in quorum("models", "list", *registry).out.splitlines()] == [old, proposal[3]]
    assert read_card(tmp_path / "model-1").settings == read_card(model).settings
