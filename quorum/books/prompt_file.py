"""Reads prompt files: optional front matter with name, version and digest, then the text that the model reads.

Prompts in `quorum/books/prompts` ship with Quorum and are referred to by name. See docs/prompts.md.
"""

import re
from pathlib import Path
from typing import Any

import msgspec

from quorum.books.read_errors import reading
from quorum.files.strict_yaml import InvalidFileError, parse_yaml, read_text
from quorum.schemas.errors import BookError
from quorum.schemas.mismatch import Mismatch
from quorum.schemas.prompts import Prompt

SHIPPED = Path(__file__).parent / "prompts"
DRAFT = "draft"
_FRONT = re.compile(r"\s*---[ \t]*\n(?P<front>.*?)^---[ \t]*\n(?P<text>.*)", re.DOTALL | re.MULTILINE)


class _Front(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The front matter of a prompt file."""

    name: str
    version: int
    shows: tuple[str, ...]
    sha256: str


def prompt_of(reference: str, folder: Path) -> dict[str, Any]:
    """Read the prompt that a book names: a shipped one, or a file relative to the book's folder.

    Raises BookError if the file is unusable, or if its text changed without a new version.
    """
    shipped = {path.stem: path for path in sorted(SHIPPED.glob("*.md"))}
    path = shipped.get(reference, folder / reference)
    prompt = _read(path, ", ".join(shipped))
    built_in = shipped.get(prompt.name)
    if built_in is not None and path != built_in:
        known = _read(built_in, "")
        if known.version == prompt.version and known.digest != prompt.digest:
            raise BookError(
                f"{path}: {known.name}@{known.version} is a built-in prompt with a different text; rename yours"
            )
    return {name: getattr(prompt, name) for name in ("name", "version", "shows", "text")}


def _read(path: Path, shipped: str) -> Prompt:
    with reading(path, f"no such prompt; create the file, or use a built-in prompt: {shipped}"):
        if path.exists() and not path.is_file():
            raise BookError(f"{path}: cannot be read: not a file")
        content = read_text(path)
    found = _FRONT.fullmatch(content)
    if found is None and content.lstrip().startswith("---"):
        raise BookError(f"{path}: its front matter has no end; close it with a line `---`")
    try:
        front = _draft(path)
        if found:
            front = msgspec.convert(parse_yaml(found["front"], texts_only=True), _Front, strict=False)
        text = (found["text"] if found else content).strip()
        prompt = msgspec.convert(
            {"name": front.name, "version": front.version, "shows": front.shows, "text": text}, Prompt
        )
    except InvalidFileError as error:
        raise BookError(f"{path}: front matter: {error}") from None
    except msgspec.ValidationError as error:
        raise BookError(f"{path}: {Mismatch.of(error).sentence}") from None
    _check_seal(path, prompt, front.sha256)
    return prompt


def _draft(path: Path) -> _Front:
    """Return the front matter that a file without any stands for."""
    name = re.sub(r"[^a-z0-9]+", "-", path.stem.lower()).strip("-")[:63]
    return _Front(name or DRAFT, 1, ("price", "texts"), DRAFT)


def _check_seal(path: Path, prompt: Prompt, sealed: str) -> None:
    """Raise BookError if the text doesn't match the digest in its front matter. Drafts are not checked."""
    if sealed not in (DRAFT, prompt.digest):
        raise BookError(
            f"{path}: the text of {prompt.name}@{prompt.version} no longer matches its sha256 ({sealed});"
            f" set a new version and sha256: {prompt.digest}, or sha256: {DRAFT} while you edit"
        )
