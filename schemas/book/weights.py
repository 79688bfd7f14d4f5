"""A model's file as part of a book. It is too large for the log, which records its digest instead."""

from __future__ import annotations

from msgspec import Struct

from quorum.schemas.fields import Name, PositiveInt, TimeOrZero


class Trained(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """What `quorum models train` has written into a GGUF file about its model."""

    form: Name
    """How the model must be asked."""
    horizon_ms: PositiveInt
    data_until: TimeOrZero
    """Time of the last outcome that training used; 0 if it used none with a date."""


class Weights(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """A GGUF file, or a file of a `@columns`. In a BOOK.yaml, a path relative to the book stands in its place."""

    path: Name
    """Absolute path on the machine that runs the model."""
    sha256: Name
    trained: Trained | None = None

    def __str__(self) -> str:
        """Return the name and a short digest, for people to read."""
        return f"{self.path.rpartition('/')[2]} ({self.sha256[:8]})"
