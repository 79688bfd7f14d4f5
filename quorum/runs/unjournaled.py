"""The inputs that a live book's journal lacks, stored in its export, because an audit cannot see the topics."""

from pathlib import Path

import msgspec

from quorum.runs.rundir import UNJOURNALED
from quorum.schemas.codec import UNREADABLE, encode
from quorum.schemas.errors import ArchiveError


class Unjournaled(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """The records that are on a book's input topics, but not in its journal."""

    missing: str = ""
    """Names those for which there is no reason. They fail the audit."""
    unchecked: str = ""
    """Names those for which there may be a reason, and gives it."""

    @classmethod
    def read(cls, run_dir: Path) -> Unjournaled:
        """Read what the export of a session has found. Raises ArchiveError if that cannot be read."""
        path = run_dir / UNJOURNALED
        try:
            return msgspec.json.decode(path.read_bytes(), type=cls)
        except FileNotFoundError:
            return cls()
        except (OSError, *UNREADABLE) as error:
            raise ArchiveError(f"{path}: cannot be read: {error}; export the session again") from None

    def write(self, run_dir: Path) -> None:
        """Write `unjournaled.json` into a session's folder, unless the journal lacks nothing."""
        if self.missing or self.unchecked:
            (run_dir / UNJOURNALED).write_bytes(msgspec.json.format(encode(self), indent=2) + b"\n")
