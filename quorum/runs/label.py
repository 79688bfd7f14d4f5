"""The name and the note that a user gives a run or a study.

They are in a file of their own, which no audit reads. A run's report shows them as plain text, which an audit skips.
"""

import html
import re
from pathlib import Path
from typing import Annotated

import msgspec

from quorum.display.output import printable
from quorum.files.atomic_writes import atomic_write
from quorum.files.untrusted_paths import check_plain
from quorum.files.written import amending
from quorum.schemas.codec import UNREADABLE
from quorum.schemas.errors import ArchiveError

LABEL = "label.json"
MAX_TITLE_CHARS = 80
MAX_NOTE_CHARS = 2_000
_TITLE = re.compile('(?<=<h1>)<bdi id="named">([^<]*)</bdi>( · )'.encode())
_NOTE = re.compile(rb'<p id="noted" dir="auto" style="white-space: pre-line">[^<]*</p>(?=</header>)')
"""Neither admits markup, so nothing but text can hide from an audit."""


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

    def show_in(self, report: Path) -> None:
        """Show the label in a run's report, if there is one, in place of any earlier label. Raises ArchiveError."""
        if not report.is_file():
            return
        try:
            with amending(report), atomic_write(report) as part:
                part.write_bytes(self._added_to(without_label(report.read_bytes())))
        except OSError as error:
            raise ArchiveError(f"{report}: cannot be written: {error.strerror}") from None

    def _added_to(self, page: bytes) -> bytes:
        if title := _as_html(self.title):
            page = page.replace(b"<title>", f"<title>{title} · ".encode(), 1)
            page = page.replace(b"<h1>", f'<h1><bdi id="named">{title}</bdi> · '.encode(), 1)
        if note := _as_html(self.note):
            paragraph = f'<p id="noted" dir="auto" style="white-space: pre-line">{note}</p>'
            page = page.replace(b"</header>", f"{paragraph}</header>".encode(), 1)
        return page


def without_label(page: bytes) -> bytes:
    """Return a report as its run has written it."""
    if title := _TITLE.search(page):
        page = page.replace(title[0], b"", 1).replace(b"<title>" + title[1] + title[2], b"<title>", 1)
    return _NOTE.sub(b"", page, count=1)


def _as_html(text: str) -> str:
    return html.escape("\n".join(map(printable, text.splitlines())))
