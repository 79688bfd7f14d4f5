"""The settings that a book runs with, and the software that decides for it."""

from __future__ import annotations

from quorum.schemas.base import Event
from quorum.schemas.fields import Blob, Count, Label, Name, Note, SettingsText


class BookChanged(Event, frozen=True, kw_only=True):
    """The book runs with these settings from journal entry `seq` on."""

    settings: SettingsText
    file: Blob = b""
    """The request's `file`, with which the next start compares the book's file."""


class BookChangeRefused(Event, frozen=True, kw_only=True):
    """A change of the book's settings, or its retirement, was refused. The book continues as before."""

    reason: Note


class BookRetired(Event, frozen=True, kw_only=True):
    """The book has ended. It had no open position and no working order."""


class SoftwareChanged(Event, frozen=True, kw_only=True):
    """This software decides for the book after journal entry `seq`.

    The desk's host writes this event; it is not derived from the journal.
    """

    version: Name
    code_sha256: Name
    """Hash of the modules that make decisions."""
    commit: Label = ""
    """Its git commit, followed by `-dirty` if it had uncommitted changes; empty if the build does not know it."""
    previous_version: Label = ""
    previous_code_sha256: Label = ""
    state: Blob = b""
    """Compressed snapshot that the previous software left after entry `seq`; empty when the book starts."""
    state_sha256: Label = ""
    part: Count = 0
    """A snapshot that is too large for one event is split over several, numbered from 0."""
