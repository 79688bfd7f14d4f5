"""The state of the filters on news and tweets, and the recent items that have passed them."""

from __future__ import annotations

from typing import NamedTuple

import msgspec

from quorum.agents.text.gist import Gist


class ComparedText(msgspec.Struct, kw_only=True):
    """A news item or a tweet that is kept to detect copies and confirmations.

    If the item is being held back, `reason` says why and `expires_at` until when.
    """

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


class DoubtedMove(NamedTuple):
    """A price move that a news item or a tweet claims, and that the market data has not shown so far."""

    instrument: str
    claimed_at: int
    words: str
    side: int
    """1 for a rise, -1 for a fall."""
    needed_pct: float


class UnpricedText(NamedTuple):
    """An accepted news item or tweet that claims a price move, and must be checked again once the prices arrive."""

    entry: ComparedText
    excerpt: str
    move: DoubtedMove


class Tone(NamedTuple):
    """The sentiment of a vetted text, and the weight of its source."""

    observed_at: int
    key: str
    score: float
    weight: float


class SeenText(msgspec.Struct, kw_only=True):
    """A news item or a tweet that is kept for prompts. It may be quoted once it has passed the filters (`vetted`)."""

    id: str
    key: str
    observed_at: int
    source: str
    text: str
    sentiment: float = 0.0
    vetted: bool = False
    number: int = 0
    """Its place among all texts, from 1. One that had to wait gets a new place when it is vetted."""
    title_chars: int = 0
    """Length of the headline that it begins with; 0 for a post."""
    story: int = 0
    """Once it is vetted: the `number` of the first text with the same story."""

    @property
    def headline(self) -> str:
        """An article's title; empty for a post."""
        return self.text[: self.title_chars]


class Bookmark(msgspec.Struct):
    """How far the models have read an instrument's news: the last item before their last question, and
    the count since.
    """

    number: int = 0
    unread: int = 0


class Texts(msgspec.Struct, kw_only=True):
    """The state of the news filters: recent items, and fingerprints for detecting duplicates.

    `seen` maps each fingerprint to when it was first observed, oldest first. An item about only some instruments has
    one entry `FINGERPRINT/INSTRUMENT` for each of them.
    """

    seen: dict[str, int] = {}
    tones: list[Tone] = []
    """Of the vetted texts within the window, oldest first."""
    quoted: list[SeenText] = []
    """In a book with voters: the wording of the texts that a question may still show, oldest first."""
    numbered: int = 0
    """The last `SeenText.number`."""
    bookmarks: dict[str, Bookmark] = {}
    """By instrument."""
    vetted: list[ComparedText] = msgspec.field(default_factory=list)
    """Vetted texts, oldest first; empty if the book compares only words."""
    waiting: dict[str, ComparedText] = msgspec.field(default_factory=dict)
    """Waiting texts by id, oldest first."""
    unpriced: list[UnpricedText] = []
    names: dict[str, str] = msgspec.field(default_factory=dict)
    """Skeleton of each vetted source's name to the name, if the book does not list its sources."""
