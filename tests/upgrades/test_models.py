"""A model that 0.5.0 trained and registered is still listed, accepted and served."""

import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from quorum.books.files import load_book
from quorum.research.learning.card import read_card, write_card
from quorum.research.learning.lora.settings import LoraSettings, settings_of
from quorum.schemas.book.weights import Trained
from tests.support.cli.commands import EXAMPLES, quorum

RECORDED = Path(__file__).parents[1] / "golden" / "registry-0.5.0.zip"
VERSION = "tiny-076efe7b"
FOLDER = Path("registry", VERSION)


@pytest.fixture(autouse=True)
def _unpacked(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    shutil.unpack_archive(RECORDED)


def test_its_version_enters_a_book_and_keeps_the_settings_for_retraining():
    assert quorum("models", "list").out.split()[0] == VERSION
    assert settings_of(read_card(FOLDER)) == LoraSettings(learning_rate=0.01, epochs=4)
    shutil.copy(EXAMPLES / "btc.yaml", "btc.yaml")
    assert quorum("models", "accept", VERSION, "btc.yaml", "--replaces", "vader").code == 0
    trained = load_book(Path("btc.yaml")).models[VERSION].weights.trained
    assert trained == Trained(form="short-1", horizon_ms=60_000, data_until=1_704_074_400_000_000_000)


def test_it_still_answers_its_test_set():
    pytest.importorskip("xllamacpp", reason="`make training` runs this test")
    write_card(FOLDER, replace(read_card(FOLDER), metrics={}))
    assert quorum("models", "train", "evaluate", FOLDER, "--data", "data").code == 0
    assert read_card(FOLDER).metrics["headline.macro_f1"].value == 1
