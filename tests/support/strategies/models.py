"""Books whose rule is a small model."""

from pathlib import Path
from typing import Any

import yaml

from quorum.archive.reader.archive import open_archive
from quorum.market.frame import Frame
from quorum.schemas.book.book import Book
from tests.support.cli.commands import EXAMPLES

BTC = "BTC/USD@synthetic"
ETH = "ETH/USD@synthetic"
SOURCE = """\
import numpy as np
from quorum import columns
from quorum.indicators import close, rank, rsi, sentiment, window

@columns(frame="numpy", files=["level.txt"], load=np.loadtxt)
def wanted(bar, fitted, strength={feature}, size=1.0):
    return {answer}
"""


def write_model(
    folder: Path, answer: str = "size * (strength < fitted)", feature: str = "rsi(14)", **settings: Any
) -> Path:
    """Write a model, its file and its book, and return the book's path."""
    (folder / "dip.py").write_text(SOURCE.format(answer=answer, feature=feature))
    (folder / "level.txt").write_text("40")
    book = {"name": "dip", "archive": str(EXAMPLES / "archive"), "instruments": [{"id": BTC}], **settings}
    book["strategy"] = {"rule": "dip.py", **settings.get("strategy", {})}
    (folder / "dip.yaml").write_text(yaml.safe_dump(book))
    return folder / "dip.yaml"


def first_rows(book: Book, count: int) -> Frame:
    """Return the start of the sample archive."""
    return next(iter(open_archive(EXAMPLES / "archive", book, None, None).frames())).cut(0, count)
