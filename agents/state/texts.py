"""What `ingestion` remembers of texts."""

from __future__ import annotations

from typing import NamedTuple

import msgspec

from quorum.agents.text.gist import Gist


class ComparedText(msgspec.Struct, kw_only=True):
    """A text kept for comparison. While it waits, `reason` says why and `expires_at` until when."""

    id: str
    key: str
    source: str
    observed_at: int
    sentiment: float
    claims: tuple[str, ...] = ()
    """Kinds of claims that the text makes."""
    doubts: tuple[str, ...] = ()
    """Those of them that it denies or doubts; see `agents.text.gist.doubts_in`."""
    is_article: bool = False
    is_repost: bool = False
    fingerprint: str = ""
    """Its key in `Texts.seen`."""
    sketch: bytes = b""
    """Feature vector, see `agents.text.similarity`; empty if the book compares only words."""
    gist: Gist | None = None
    """None if the book compared only words when the text came."""
    reason: str = ""
    expires_at: int = 0


class Tone(NamedTuple):
    """The sentiment of a vetted text, and the weight of its source."""

    observed_at: int
    key: str
    score: float
    weight: float


class SeenText(msgspec.Struct, kw_only=True):
    """A text that the book has received; `vetted` once it has passed the fact check."""

    id: str
    key: str
    observed_at: int
    source: str
    text: str
    sentiment: float = 0.0
    vetted: bool = False


class Texts(msgspec.Struct, kw_only=True):
    """`seen` maps the fingerprint of a text's words to the time at which it was first observed, oldest first.

    If the text does not concern all instruments, there is an entry `FINGERPRINT/INSTRUMENT` for each that it concerns.
    """

    seen: dict[str, int] = {}
    tones: list[Tone] = []
    """Of the vetted texts within the window, oldest first."""
    quoted: list[SeenText] = []
    """In a book with voters: the wording of the texts within the window, oldest first."""
    vetted: list[ComparedText] = msgspec.field(default_factory=list)
    """Vetted texts, oldest first; empty if the book compares only words."""
    waiting: dict[str, ComparedText] = msgspec.field(default_factory=dict)
    """Waiting texts by id, oldest first."""
    names: dict[str, str] = msgspec.field(default_factory=dict)
    """Skeleton of each vetted source's name to the name, if the book does not list its sources."""
