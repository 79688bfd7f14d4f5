"""What is known of the market: prices, indicators, and the texts that have been vetted."""

from __future__ import annotations

from functools import cached_property
from typing import NamedTuple

import msgspec
import numpy as np

from quorum.agents.common.frame import Floats
from quorum.agents.common.records import PRICE
from quorum.agents.common.snapshot import State
from quorum.agents.text.gist import Gist
from quorum.schemas.book.book import Book


class Quote(NamedTuple):
    """The best bid and ask, and their time at the source."""

    bid: float
    ask: float
    occurred_at: int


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
    """Its key in `IngestionState.seen`."""
    sketch: bytes = b""
    """Feature vector, see `agents.text.similarity`; empty if the book compares only words."""
    gist: Gist | None = None
    """None if the book compared only words when the text came."""
    reason: str = ""
    expires_at: int = 0


class IngestionState(State, kw_only=True):
    """`seen` maps the fingerprint of a text's words to the time at which it was first observed, oldest first.

    If the text does not concern all instruments, there is an entry `FINGERPRINT/INSTRUMENT` for each that it concerns.
    """

    seen: dict[str, int]
    vetted: list[ComparedText] = msgspec.field(default_factory=list)
    """Vetted texts, oldest first; empty if the book compares only words."""
    waiting: dict[str, ComparedText] = msgspec.field(default_factory=dict)
    """Waiting texts by id, oldest first."""
    names: dict[str, str] = msgspec.field(default_factory=dict)
    """Skeleton of each vetted source's name to the name, if the book does not list its sources."""


class Tone(NamedTuple):
    """The sentiment of a vetted text, and the weight of its source."""

    observed_at: int
    key: str
    score: float
    weight: float


class MarketState(State, kw_only=True):
    """`rows` is float64[instruments, COLUMNS]; `seen` is int64[instruments, 5], the SEEN_ values of the last event."""

    by_instrument = ("rows", "seen", "quotes")

    rows: np.ndarray
    seen: np.ndarray
    quotes: list[Quote | None]
    """Last quote by instrument, however old. Only a book with a price collar keeps them."""
    ids: dict[str, str] = {}
    """Id of each instrument's last event, if its producer assigned it."""
    tones: list[Tone] = []
    """Vetted texts within the window, oldest first."""
    actions: dict[str, int] = {}
    """Time of the last corporate action, by `KIND INSTRUMENT`."""
    began_at: int = 0
    """When a live book began. Earlier corporate actions do not concern it."""
    ingestion: IngestionState

    @cached_property
    def prices(self) -> Floats:
        """Last prices, by instrument: a view of `rows`."""
        return self.rows[:, PRICE]


def bars_needed(book: Book) -> int:
    """Return how many bars of an instrument must close before the book's rule gives a signal.

    A rule from a file has indicators of its own. It needs only the ATR from here, for the book's stop and target.
    """
    if not isinstance(book.strategy.rule, str):
        return book.features.atr
    return book.features.ema_slow if book.strategy.rule == "ema_cross" else 1
