"""Digests of everything besides its book that a backtest depends on: code, market data and recorded answers."""

from __future__ import annotations

from contextlib import suppress
from functools import cache
from hashlib import file_digest, sha256
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path

import quorum
from quorum.replay.settings import Sources
from quorum.schemas.book.book import Book
from quorum.storage.archive.sources import open_archive
from quorum.storage.cassette import SUFFIX

LIBRARIES = ("numpy", "numba", "textblob", "vaderSentiment", "scikit-learn", "xgboost", "lightgbm", "torch")
"""Libraries whose version may change what a voter or a user's model answers."""


@cache
def code_digest() -> str:
    """Return a digest of all that a replay runs. Unlike `this_software`, it covers exchange, voters and metrics."""
    digest = sha256()
    for package in ("schemas", "agents", "strategies", "connectors", "storage", "replay", "reports"):
        root = Path(quorum.__file__).parent / package
        for path in sorted(root.rglob("[!.]*")):
            if path.is_file() and "__pycache__" not in path.parts:
                digest.update(path.relative_to(root).as_posix().encode() + _of_file(path))
    for name in LIBRARIES:
        with suppress(PackageNotFoundError):
            digest.update(f"{name} {version(name)}".encode())
    return digest.hexdigest()


def data_digest(sources: Sources, warm_from_ns: int | None, book: Book) -> str:
    """Return a digest of a time span and the files that a book reads in it or may warm up on. Raises ArchiveError."""
    span = sources.start_ns, sources.end_ns, warm_from_ns
    first = sources.start_ns if warm_from_ns is None else warm_from_ns
    archive = open_archive(sources.archive, book, first, sources.end_ns)
    files = [(each.kind, each.sha256) for each in archive.inputs()]
    return sha256(repr((span, files, sorted(archive.refused.items()))).encode()).hexdigest()


def cassette_history(cassette: Path | None) -> list[str]:
    """Return a digest of each state that a cassette has been in, oldest first. Every recording adds one file."""
    history = [""]
    for path in sorted(cassette.glob(f"*{SUFFIX}")) if cassette else ():
        history.append(sha256(history[-1].encode() + _of_file(path)).hexdigest())
    return history


def _of_file(path: Path) -> bytes:
    with path.open("rb") as file:
        return file_digest(file, "sha256").digest()
