"""Adds a registered version to a book's file, and keeps the file's comments."""

from __future__ import annotations

from io import StringIO
from os.path import relpath
from pathlib import Path
from shutil import copymode

from ruamel.yaml import YAML

from quorum.connectors.files.strictyaml import read_yaml
from quorum.connectors.files.wholefile import atomic_write
from quorum.research.learning.registry import Version
from quorum.schemas.errors import BookError
from quorum.storage.book.files import build_book, load_book


def add_candidate(path: Path, version: Version, replaces: str) -> None:
    """Make a version a candidate to replace a voter. Raises BookError, and changes nothing, if that is invalid."""
    before = load_book(path)
    if path.suffix == ".json":
        raise BookError(f"{path}: cannot be edited; name a BOOK.yaml")
    if version.name in before.models:
        raise BookError(f"{path}: has a model {version.name} already")
    yaml, text = YAML(), StringIO()
    yaml.preserve_quotes, yaml.width = True, 120
    yaml.indent(sequence=4, offset=2)
    settings = yaml.load(path.read_text("utf-8"))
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
