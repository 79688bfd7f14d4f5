"""Keeps trained models as versions that never change. A version is a read-only folder, named after its card's digest.

The card contains the digest of the weights, so the name covers both.
"""

import re
from io import StringIO
from os.path import relpath
from pathlib import Path
from shutil import copyfile, copymode
from tempfile import TemporaryDirectory
from typing import NamedTuple

from ruamel.yaml import YAML

from quorum.books.files import build_book, load_book
from quorum.files.atomic_writes import atomic_write
from quorum.files.strict_yaml import read_text, read_yaml
from quorum.files.untrusted_paths import file_sha256
from quorum.research.learning.card import CARD, Card, read_card
from quorum.schemas.book.weights import ModelFile
from quorum.schemas.errors import ArchiveError, BookError
from quorum.user_code.code import copy_verified

DIGITS = 8
READ_ONLY = 0o444
EVALUATED = "serving.valid"
"""A metric that every evaluation puts on a card. Training alone adds only perplexities."""


class Version(NamedTuple):
    """One unchangeable version of a trained model in the registry. Its `name` includes a digest, so it is unique."""

    folder: Path
    card: Card

    @property
    def name(self) -> str:
        """The family and the start of the digest, such as smol-3fa9c2d1."""
        return self.folder.name

    @property
    def family(self) -> str:
        """The name without the digest."""
        return self.name.rpartition("-")[0]

    @property
    def file(self) -> Path:
        """The path of the model's GGUF file."""
        return self.folder / self.card.file


def register(registry: Path, trained: Path, family: str) -> Version:
    """Copy an evaluated model into the registry, unless it is there. Raises ArchiveError if it cannot be a voter."""
    card = read_card(trained)
    if not re.fullmatch(r"[a-z][a-z0-9-]{0,30}", family):
        raise ArchiveError(f"{family!r} cannot name a model; use up to 31 lower-case letters, digits and hyphens")
    if not card.file.endswith(".gguf"):
        raise ArchiveError(f"{trained}: serves {card.file}, but only a GGUF file can vote")
    if EVALUATED not in card.metrics:
        raise ArchiveError(f"{trained}: has not been evaluated; run `quorum models train evaluate` first")
    folder = registry / f"{family}-{file_sha256(trained / CARD)[:DIGITS]}"
    if not folder.exists():
        registry.mkdir(parents=True, exist_ok=True)
        with TemporaryDirectory(prefix=".", dir=registry) as aside:
            new = Path(aside, folder.name)
            source = trained / card.file
            new.mkdir()
            copy_verified(ModelFile(path=str(source), sha256=card.sha256), source, new / card.file)
            copyfile(trained / CARD, new / CARD)
            for file in new.iterdir():
                file.chmod(READ_ONLY)
            new.rename(folder)
    return version(registry, folder.name)


def version(registry: Path, name: str) -> Version:
    """Return a version after checking its digest. Raises ArchiveError if it is unknown or has changed."""
    known = names(registry)
    if name not in known:
        raise ArchiveError(f"{registry}: has no version {name!r}; it has {', '.join(known) or 'none'}")
    folder = registry / name
    if not name.endswith(f"-{file_sha256(folder / CARD)[:DIGITS]}"):
        raise ArchiveError(f"{folder / CARD}: has changed; delete the folder and register the model again")
    return Version(folder, read_card(folder))


def names(registry: Path) -> list[str]:
    """Return the names of all versions, oldest first."""
    cards = [each for each in registry.glob(f"*/{CARD}") if re.search(rf"-[0-9a-f]{{{DIGITS}}}$", each.parent.name)]
    return [each.parent.name for each in sorted(cards, key=lambda each: (each.stat().st_mtime_ns, each))]


def add_candidate(path: Path, version: Version, replaces: str) -> None:
    """Add a version to a book's file as a candidate to replace a voter, and keep the file's comments.

    Raises BookError, and changes nothing, if that is invalid.
    """
    before = load_book(path)
    if path.suffix == ".json":
        raise BookError(f"{path}: cannot be edited; name a BOOK.yaml")
    if version.name in before.models:
        raise BookError(f"{path}: has a model {version.name} already")
    yaml = YAML()
    text = StringIO()
    yaml.preserve_quotes = True
    yaml.width = 120
    yaml.indent(sequence=4, offset=2)
    settings = yaml.load(read_text(path))
    weights = {"path": relpath(version.file, path.parent), "sha256": version.card.sha256}
    settings.setdefault("models", {})[version.name] = {"kind": "local", "weights": weights}
    settings.setdefault("rollout", {}).setdefault("candidates", []).append(
        {"model": version.name, "replaces": replaces}
    )
    yaml.dump(settings, text)
    with atomic_write(path.resolve()) as part:
        part.write_text(text.getvalue(), "utf-8")
        copymode(path, part)
        build_book(read_yaml(part), path)
