"""Small libraries, with counts of words for embeddings. `tests/local` has the real model."""

import json
import re
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any
from unittest.mock import patch
from zlib import crc32

import numpy as np

from quorum.schemas.book.book import Book
from tests.support.agents.builders import BTC, ETH, make_book
from tests.support.cli.commands import quorum

PLAYBOOK = "In a calm market, trade small."


def word_counts() -> AbstractContextManager[object]:
    def embed(text: str) -> np.ndarray:
        return np.bincount([crc32(word.encode()) % 256 for word in re.findall(r"\w+", text.lower())], minlength=256)

    return patch("quorum.connectors.documents.embeddings.embedder", lambda _: embed)


def imported(folder: Path, *documents: dict[str, str]) -> Path:
    """Add documents to a folder's library, and return its path."""
    (lines := folder / "documents.jsonl").write_text("\n".join(map(json.dumps, documents)))
    result = quorum("import", "documents", lines, "--into", folder, "--key", "market", "--known-at", "2020-01-01")
    assert result.code == 0, result
    return folder / "documents.sqlite"


def reading_book(folder: Path, *, mask: bool = False, **sections: Any) -> Book:
    analysts = {"prompt": {"name": "p", "version": 1, "text": "Vote."}, "mask": mask}
    documents = {"library": str(imported(folder, {"text": PLAYBOOK}))}
    return make_book((BTC, ETH), analysts=analysts, documents=documents, **sections)
