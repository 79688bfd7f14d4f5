"""A user's Python file as part of a book, so that the log records exactly which code decided."""

import re
from collections.abc import Callable, Iterator
from hashlib import sha256
from typing import Annotated

from msgspec import Meta, Struct, convert, structs

from quorum.schemas.book.weights import ModelFile
from quorum.schemas.fields import Length, Name

MAX_SOURCE_CHARS = 50_000
_MARKS_WEIGHTS = re.compile(r"^@(quorum\.)?(portfolio\b|columns\((.|\n\s)*\bweights ?= ?True)", re.MULTILINE)


class Code(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """A Python file that is embedded in a book's settings, with its name, source code and SHA-256.

    In a book's YAML file, you write the file's path instead, relative to the YAML file.
    """

    file: Name
    """Name of the file, without its folder."""
    sha256: Name
    source: Annotated[str, Meta(extra={"length": Length(0, MAX_SOURCE_CHARS, lines=True)})]
    files: tuple[ModelFile, ...] | None = None
    """The files that its `@columns` names; None if it loads no model."""

    def __post_init__(self) -> None:
        """Refuse a source that does not match the digest, because code is trusted by its digest."""
        if sha256(self.source.encode()).hexdigest() != self.sha256:
            raise ValueError("the source does not match its sha256")

    def __str__(self) -> str:
        """Return the name and a short digest, for people to read."""
        return " + ".join([f"{self.file} ({self.sha256[:8]})", *map(str, self.files or ())])

    @property
    def trust_command(self) -> str:
        """The command that trusts the file. An odd name becomes FILE, because a stranger's log may have chosen it."""
        name = self.file if re.fullmatch(r"\w[\w .-]*\.py", self.file) else "FILE"
        return f'quorum strategy trust "{name}"' if " " in name else f"quorum strategy trust {name}"

    @property
    def has_portfolio(self) -> bool:
        """Whether the file's strategy returns portfolio weights, judged from its source without running it."""
        return _MARKS_WEIGHTS.search(self.source) is not None

    @property
    def sees_symbols(self) -> bool:
        """Whether the file's portfolio reads instruments by symbol. If so, it may not return weights by index."""
        return re.search(r"\bacross\(|\.(symbols|held|last)\b", self.source) is not None

    @property
    def reads_places(self) -> bool:
        """Whether the file's rule may refer to instruments by their index in the book, so that their order matters."""
        return re.search(r"(?<!entry)\.instrument\b|(?<!def )\bother\(", self.source) is not None

    @classmethod
    def of(cls, file: str, source: str) -> Code:
        """Build a `Code` from a file's name and its source code, and compute the SHA-256 of the source."""
        return cls(file=file, sha256=sha256(source.encode()).hexdigest(), source=source)


def code_in(settings: object) -> Iterator[Code]:
    """Yield every Python file in a book or in a part of it, in the order of the settings."""
    if isinstance(settings, Code):
        yield settings
    elif isinstance(settings, Struct):
        yield from code_in(structs.astuple(settings))
    elif isinstance(settings, dict):
        yield from code_in(tuple(settings.values()))
    elif isinstance(settings, tuple):
        for part in settings:
            yield from code_in(part)


def with_code_as(settings: object, shown: Callable[[Code], object]) -> object:
    """Return the output of `msgspec.to_builtins` with each Python file replaced by `shown(file)`."""
    if not isinstance(settings, dict):
        return settings
    if tuple(settings)[:3] == ("file", "sha256", "source") and isinstance(settings["source"], str):
        return shown(convert(settings, Code))
    return {name: with_code_as(part, shown) for name, part in settings.items()}
