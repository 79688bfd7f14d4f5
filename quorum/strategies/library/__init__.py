"""Rules that a book can name, and that `quorum new FILE.py --rule` copies."""

from functools import cache
from pathlib import Path

from quorum.connectors.files.code import read_source
from quorum.schemas.book.code import Code


@cache
def library() -> dict[str, Code]:
    """Return the rules that come with Quorum, by name."""
    return {path.stem: read_source(path) for path in sorted(Path(__file__).parent.glob("[a-z]*.py"))}
