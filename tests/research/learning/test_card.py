"""A card is read back as written, and only while it describes the file beside it."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from quorum.files.untrusted_paths import file_sha256
from quorum.replay.code_version import this_software
from quorum.research.learning.card import CARD, Card, Measurement, read_card, training_software, write_card
from quorum.schemas.errors import ArchiveError


@pytest.fixture
def card(tmp_path: Path) -> Card:
    (tmp_path / "m.gguf").write_bytes(b"GGUF")
    card = Card(
        file="m.gguf",
        sha256=file_sha256(tmp_path / "m.gguf"),
        base="a/b",
        data_sha256="0" * 64,
        data_until=1_700_000_000_000_000_001,
        software=training_software(),
        seed=1,
        settings={"rank": 16, "learning_rate": 0.001},
        metrics={"accuracy": Measurement(0.5, 0.4, 0.6, 100)},
    )
    write_card(tmp_path, card)
    return card


def test_a_card_is_read_as_written(tmp_path: Path, card: Card) -> None:
    assert read_card(tmp_path) == card
    assert card.software.code_sha256 != this_software().code_sha256


def test_a_changed_model_is_refused(tmp_path: Path, card: Card) -> None:
    (tmp_path / card.file).write_bytes(b"GGUF, but another")
    with pytest.raises(ArchiveError, match="has changed since it was trained"):
        read_card(tmp_path)


def test_a_card_cannot_name_a_file_outside_its_folder(tmp_path: Path, card: Card) -> None:
    (tmp_path / "inner").mkdir()
    write_card(tmp_path / "inner", replace(card, file="../m.gguf"))
    with pytest.raises(ArchiveError, match="not a file in its folder"):
        read_card(tmp_path / "inner")


def test_a_missing_or_damaged_card_is_refused(tmp_path: Path) -> None:
    with pytest.raises(ArchiveError, match=r"has no card\.json"):
        read_card(tmp_path)
    (tmp_path / CARD).write_text("{}")
    with pytest.raises(ArchiveError, match="missing required field `file`"):
        read_card(tmp_path)
