"""The name and the note that a user gives a run or a study. They are in a file of their own, which no audit reads."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import msgspec

from quorum.connectors.files.atomic_writes import atomic_write
from quorum.connectors.files.untrusted_paths import check_plain
from quorum.schemas.codec import UNREADABLE
from quorum.schemas.errors import ArchiveError

LABEL = "label.json"
MAX_TITLE_CHARS = 80
MAX_NOTE_CHARS = 2_000


class Label(msgspec.Struct, frozen=True, omit_defaults=True):
    """What a user calls a run or a study, and their note on it. Without a title, it goes by its folder's name."""

    title: Annotated[str, msgspec.Meta(max_length=MAX_TITLE_CHARS)] = ""
    note: Annotated[str, msgspec.Meta(max_length=MAX_NOTE_CHARS)] = ""

    @classmethod
    def read(cls, folder: Path) -> Label:
        """Read the label in a folder that `check_plain` has accepted. A damaged file gives a note that says so."""
        try:
            return msgspec.json.decode((folder / LABEL).read_bytes(), type=cls)
        except FileNotFoundError:
            return cls()
        except (OSError, *UNREADABLE):
            return cls(note=f"The name and the note in {LABEL} cannot be read.")

    def write(self, folder: Path) -> None:
        """Write the label into a folder. Raises ArchiveError."""
        try:
            check_plain(folder)
            with atomic_write(folder / LABEL) as part:
                part.write_bytes(msgspec.json.encode(self) + b"\n")
        except OSError as error:
            raise ArchiveError(f"{folder / LABEL}: cannot be written: {error.strerror}") from None
