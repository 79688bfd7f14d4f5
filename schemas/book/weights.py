"""A model's file as part of a book. It is too large for the log, which records its digest instead."""

from msgspec import Struct

from quorum.schemas.fields import Name, PositiveInt, TimeOrZero


class Trained(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The metadata that `quorum models train` stores in a GGUF model file: prompt form, horizon and data cutoff."""

    form: Name
    """How the model must be asked."""
    horizon_ms: PositiveInt
    data_until: TimeOrZero
    """Time of the last outcome that training used; 0 if it used none with a date."""


class ModelFile(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """The path and SHA-256 of a model file: a local voter's GGUF weights, or a file that a `@columns` strategy loads.

    In a book's YAML file, you write only the path, relative to the YAML file.
    """

    path: Name
    """Absolute path on the machine that runs the model."""
    sha256: Name
    trained: Trained | None = None

    def __str__(self) -> str:
        """Return the name and a short digest, for people to read."""
        return f"{self.path.rpartition('/')[2]} ({self.sha256[:8]})"
