"""Versions never change, and enter a book only as candidates."""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from quorum.books.files import load_book
from quorum.files.untrusted_paths import file_sha256
from quorum.replay.code_version import Software
from quorum.research.learning.card import Card, Measurement, read_card, write_card
from quorum.research.learning.evaluation.scores import objection
from quorum.research.learning.lora.settings import LoraSettings, settings_of
from quorum.schemas.book.rollout import Candidate
from tests.support.cli.commands import EXAMPLES, quorum, refusal


@pytest.fixture(autouse=True)
def _in_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def trained(folder: str, weights: bytes = b"GGUF one") -> Path:
    path = Path(folder)
    path.mkdir()
    (path / "model.gguf").write_bytes(weights)
    card = Card(
        file="model.gguf",
        sha256=file_sha256(path / "model.gguf"),
        base="tiny",
        data_sha256="d" * 64,
        data_until=1_700_000_000 * 10**9,
        software=Software(),
        seed=7,
        settings={"rank": 16},
        metrics={"macro_f1": Measurement(0.7, 0.65, 0.75, 300), "serving.valid": Measurement(1.0, 0.99, 1.0, 300)},
    )
    write_card(path, card)
    return path


def registered(folder: Path) -> str:
    result = quorum("models", "register", folder, "--name", "smol")
    assert result.code == 0, result
    return result.out.strip()


@pytest.mark.slow
def test_a_version_outlives_its_training_folder_and_is_never_replaced() -> None:
    folder = trained("a")
    first = registered(folder)
    assert registered(folder) == first
    second = registered(trained("b", b"GGUF two"))
    (folder / "model.gguf").write_bytes(b"GGUF three")

    assert sorted(line.split()[0] for line in quorum("models", "list").out.splitlines()) == sorted([first, second])
    shown = " ".join(quorum("models", "list", first).out.split())
    assert "seed 7" in shown
    assert "macro_f1 0.7 (0.65 to 0.75) in 300 cases" in shown


@pytest.mark.slow
def test_a_changed_version_is_refused_even_with_a_matching_card() -> None:
    name = registered(trained("a"))
    other = trained("b", b"GGUF two")
    (other / "model.gguf").replace(Path("registry", name, "model.gguf"))
    assert "has changed since it was trained" in refusal("models", "list", name)
    (other / "card.json").replace(Path("registry", name, "card.json"))
    assert "card.json: has changed" in refusal("models", "list", name)


def test_a_changed_metric_is_refused() -> None:
    folder = Path("registry", registered(trained("a")))
    write_card(folder, replace(read_card(folder), metrics={"macro_f1": Measurement(0.9, 0.85, 0.95, 300)}))
    assert "card.json: has changed" in refusal("models", "list", folder.name)


@pytest.mark.slow
def test_only_an_evaluated_model_with_a_plain_name_is_registered() -> None:
    folder = trained("a")
    assert "cannot name a model" in refusal("models", "register", folder, "--name", "../up")
    write_card(folder, replace(read_card(folder), metrics={"concept.perplexity": Measurement(2.0, 1.0, 3.0, 40)}))
    assert "has not been evaluated" in refusal("models", "register", folder)
    assert "it has none" in refusal("models", "list", "smol-12345678")


@pytest.mark.slow
def test_accepting_adds_a_candidate_and_changes_nothing_else() -> None:
    path = Path("btc.yaml")
    text = (EXAMPLES / "btc.yaml").read_text()
    path.write_text(text)
    before = load_book(path)
    name = registered(trained("a"))
    assert "is not in `analysts.models`" in refusal("models", "accept", name, path, "--replaces", "nobody")
    assert path.read_text() == text

    assert quorum("models", "accept", name, path, "--replaces", "vader").code == 0
    after = load_book(path)
    assert after.rollout.candidates == (Candidate(model=name, replaces="vader"),)
    assert str(after.models[name].weights) == f"model.gguf ({read_card(Path('a')).sha256[:8]})"
    assert replace(after, rollout=before.rollout, models=before.models) == before
    assert path.read_text().count("#") == text.count("#")
    assert "already" in refusal("models", "accept", name, path, "--replaces", "vader")

    (trained("b", b"GGUF two") / "model.gguf").replace(Path("registry", name, "model.gguf"))
    assert "does not match the sha256" in refusal("replay", path, "--out", "run")


@pytest.mark.slow
def test_a_backtest_shows_its_candidates_and_passes_its_audit() -> None:
    Path("book.yaml").write_text(
        f"""
        name: trial
        archive: {EXAMPLES / "archive"}
        instruments: [{{id: BTC/USD@synthetic}}]
        models: {{old: {{kind: vader}}, new: {{kind: trend}}}}
        analysts: {{models: [old]}}
        consensus: {{agree: 1}}
        rollout: {{candidates: [{{model: new, replaces: old}}]}}
        """
    )
    assert quorum("replay", "book.yaml", "--out", "run", "--to", "2024-01-03").code == 0
    [status] = json.loads(quorum("models", "list", "--candidates", "./run", "--json").out)
    assert (status["stage"], status["incumbent"]) == ("shadow", "old")
    assert 10 < status["performance"]["outcomes"] <= 48
    assert "It cannot be promoted: it has" in quorum("models", "list", "--candidates", "./run").out
    assert "new is asked, but has no vote" in Path("run/report.html").read_text()
    assert quorum("audit", "run").code == 0
    assert "voters change during a rollout" in refusal("explain", "run", "--voters")
    assert quorum("replay", "run", "--without", "new", "--out", "alone").code == 0
    assert "has no candidates" in refusal("models", "list", "--candidates", "./alone")


def test_a_card_has_the_settings_to_train_again() -> None:
    settings = LoraSettings(seed=3, depth=15, learning_rate=0.002, take={"outcome": 400})
    card = replace(read_card(trained("a")), seed=3, settings=settings.flat() | {"device": "cpu"})
    assert settings_of(card) == settings


@pytest.mark.parametrize(
    ("headline", "outcome", "valid", "reason"),
    [
        (0.05, -0.05, 1.0, ""),
        (0.0, -0.05, 1.0, "is ahead in nothing"),
        (0.5, -0.2, 1.0, "is clearly behind in profit_bps on examples of kind outcome"),
        (0.5, 0.5, 0.5, "gives clearly fewer valid answers"),
    ],
)
def test_a_new_model_is_proposed_only_if_ahead(headline: float, outcome: float, valid: float, reason: str) -> None:
    def about(value: float) -> Measurement:
        return Measurement(value, value - 0.1, value + 0.1, 100)

    tables = {
        "headline": {"old": {"lead": about(headline)}},
        "outcome": {"old": {"lead": about(outcome)}},
        "serving": {"new": {"valid": about(valid)}, "old": {"valid": about(1.0)}},
    }
    assert objection(tables, "new", "old") == reason
