"""The settings that a book runs with, and the software that decides for it."""

from quorum.schemas.base import Event
from quorum.schemas.fields import Blob, Count, Label, Name, Note, SettingsText


class BookChanged(Event, frozen=True, kw_only=True):
    """The book runs with these settings from journal record `seq` on."""

    settings: SettingsText
    """All settings of the book, as JSON."""
    file: Blob = b""
    """Copy of `file` from the `BookChangeRequested`. The next start compares the book's YAML file with it to find your
    edits."""


class BookChangeRefused(Event, frozen=True, kw_only=True):
    """A change of the book's settings, or its retirement, was refused. The book continues as before."""

    reason: Note
    """Why the change was refused."""


class BookRetired(Event, frozen=True, kw_only=True):
    """The book has ended. It had no open position and no working order."""


class SoftwareChanged(Event, frozen=True, kw_only=True):
    """Records which version of Quorum makes the book's decisions after journal record `seq`.

    The process that runs the book writes this event. Unlike a decision, it cannot be recomputed from the journal.
    """

    version: Name
    """Quorum's version number."""
    code_sha256: Name
    """Hash of the modules that make decisions."""
    commit: Label = ""
    """Git commit of the software, followed by `-dirty` if it had uncommitted changes; empty if it is not known."""
    previous_version: Label = ""
    """Version that ran the book until now; empty when the book starts."""
    previous_code_sha256: Label = ""
    """`code_sha256` of the previous version."""
    state: Blob = b""
    """Compressed snapshot that the previous software left after entry `seq`; empty when the book starts."""
    state_sha256: Label = ""
    """Hash of the snapshot."""
    part: Count = 0
    """Which part of the snapshot this event carries, counted from 0. A large snapshot is split over several events."""
