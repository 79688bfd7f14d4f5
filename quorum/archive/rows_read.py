"""What a run or a sweep stores about the rows that it has read, so that it can be repeated on the same ones.

None of it depends on how the archive's files are cut, on other instruments, or on rows before or after the run's own.
"""

import msgspec


class Covered(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The part of an archive that a backtest really read. Times are those of observation, in ns; ends are exclusive."""

    prices_from: int
    prices_until: int
    inputs_from: int
    inputs_until: int
    """Texts, actions and other inputs may precede the first price, and go on until the mark after the last."""
    warm_from: int = 0
    """Where the data before the start began. If there was none, that is the start."""
    text_keys: tuple[str, ...] | None = None
    """The subjects that had texts. None if the book names the ones that it reads."""
    ends_delisted: bool = False
    """Whether an instrument was delisted at the last price. The archive may date that a few days later."""


class InputRows(msgspec.Struct, frozen=True, omit_defaults=True):
    """All rows of one kind, such as `bars` or `news`, that a backtest read from the archive at `path`."""

    path: str
    kind: str
    rows: int = 0
    digests: dict[str, str] = {}
    """A checksum for each instrument, subject or series."""
    files: int = 0
    bytes: int = 0
    sha256: str = ""
    """A run without `covered` describes its files instead, with the SHA-256 of their sorted lines `SHA-256  NAME`."""


class RowsRead(msgspec.Struct, frozen=True):
    """The two facts of a summary that identify its data. Earlier releases stored no `covered`."""

    archive: tuple[InputRows, ...] = ()
    covered: Covered | None = None

    @property
    def digests(self) -> dict[tuple[str, str], str]:
        """Each digest by kind and key, wherever the archive was. That of a kind's files has an empty key."""
        return {
            (inputs.kind, key): digest
            for inputs in self.archive
            for key, digest in (inputs.digests or {"": inputs.sha256}).items()
        }

    def differs_from(self, other: RowsRead) -> bool:
        """Return whether two runs are known to have read different data. Files cannot be compared with rows."""
        return (self.covered is None) == (other.covered is None) and self.digests != other.digests
