"""The card of a trained model: which file to serve, what it was made from, and how it measured."""

from pathlib import Path

import msgspec

from quorum import connectors
from quorum.files.atomic_writes import atomic_write
from quorum.files.untrusted_paths import file_sha256
from quorum.replay.code_version import PURE_PACKAGES, Software, software_of
from quorum.research import learning
from quorum.schemas.errors import ArchiveError

CARD = "card.json"


class Measurement(msgspec.Struct, frozen=True):
    """A measured value with its 95 % interval, and the number of cases behind it."""

    value: float
    low: float
    high: float
    count: int


class Card(msgspec.Struct, frozen=True, kw_only=True):
    """A model card: which file holds a trained model, what it was trained on, and how it scored."""

    file: str
    """Name of the file to serve, relative to the folder."""
    sha256: str
    base: str
    """The model that training started from."""
    data_sha256: str
    data_until: int
    """Time of the last outcome that training used, in ns. A backtest is honest only after it."""
    software: Software
    seed: int
    settings: dict[str, int | float | str]
    metrics: dict[str, Measurement] = {}
    """Empty until the model is evaluated."""


def training_software() -> Software:
    """Return the release, and the digest of the modules that build examples, train and serve."""
    return software_of(*PURE_PACKAGES, connectors, learning)


def write_card(folder: Path, card: Card) -> None:
    """Write or replace the card of a folder."""
    with atomic_write(folder / CARD) as part:
        part.write_bytes(msgspec.json.format(msgspec.json.encode(card)) + b"\n")


def read_card(folder: Path) -> Card:
    """Read the card of a folder. Raises ArchiveError if it is missing or invalid, or the model has changed."""
    path = folder / CARD
    if not path.is_file():
        raise ArchiveError(f"{folder}: has no {CARD}; name a folder that `quorum models train` has finished")
    try:
        card = msgspec.json.decode(path.read_bytes(), type=Card)
    except msgspec.DecodeError as error:
        raise ArchiveError(f"{path}: is not a model's card: {error}") from None
    model = folder / card.file
    if Path(card.file).name != card.file or not model.is_file():
        raise ArchiveError(f"{path}: names {card.file}, which is not a file in its folder; restore the file")
    if file_sha256(model) != card.sha256:
        raise ArchiveError(f"{model}: has changed since it was trained; restore it from a copy, or train again")
    return card
