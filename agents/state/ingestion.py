"""What ingestion knows: the latest prices, the built-in indicators, and the recent news items and tweets."""

import dataclasses
from typing import NamedTuple

import msgspec

from quorum.agents.text.headlines import HeadlineFeatures
from quorum.market.bars import Candle
from quorum.market.frame import Row
from quorum.schemas.events.texts import FILINGS


class LiveBar(NamedTuple):
    """The newest bar from a live feed, which unlike a backtest's arrives after its end. Zeros if there is none."""

    ended_at: int = 0
    observed_at: int = 0


@dataclasses.dataclass(slots=True)
class MarketState:
    """An instrument's latest prices and built-in indicators.

    It is a plain class, which is faster to update than a `Struct`.
    """

    price: float = 0.0
    price_before: float = 0.0
    priced_at: int = 0
    """When the last price occurred at its source."""
    seen_at: int = 0
    """When it was observed."""
    bar_delay: int = 0
    """How long after its end the bar with that price was observed; 0 if the price is a tick's."""
    bars: int = 0
    """Number of bars that have closed."""
    closed_until: int = 0
    """End of the last one, in s."""
    closed_at: int = 0
    """When its close occurred. For a daily bar, that is the end of the session and not of the date."""
    forming: Candle | None = None
    parts_until: int = 0
    """End of the last shorter bar that has become a part of one, in s."""
    source: int = 0
    """What its bars are built from; see `ingestion.bars`."""
    row: Row | None = None
    """The last market event."""
    quote: Row | None = None
    """The last quote, however old."""
    close: float = 0.0
    """Of the last bar."""
    close_before: float = 0.0
    swing_from: float = 0.0
    """The close before the present run of `Desk.bars_per_day` bars. `swing_high` and `swing_low` span that run."""
    swing_high: float = 0.0
    swing_low: float = 0.0
    swing_before: tuple[float, float, float, float] = (0.0, 0.0, 0.0, 0.0)
    """The first price, the high, the low and the last close of the run before."""
    atr: float = 0.0
    """This and the other indicators down to `peak` are kept only if `Desk.measures_bars`."""
    variance: float = 0.0
    """Of the returns per bar. `usual_variance` is averaged over far more bars."""
    usual_variance: float = 0.0
    ema_fast: float = 0.0
    ema_slow: float = 0.0
    gain: float = 0.0
    """The average rise, for the RSI. `loss` is the average fall."""
    loss: float = 0.0
    anchor: float = 0.0
    """The close of every thirtieth bar. `anchor_before` is the one before, so it is 30 to 60 bars old."""
    anchor_before: float = 0.0
    peak: float = 0.0
    """The highest close."""
    spread: float | None = None
    """For a future: how much more the next contract cost when both last had a price at the same time."""
    actions: dict[str, int] = dataclasses.field(default_factory=dict)
    """Time of the last corporate action of each kind."""
    adjusted_until: int = 0
    """Time up to which the history that preceded its first price includes corporate actions; 0 without one."""

    @property
    def move(self) -> float:
        """The return of the last bar."""
        return (self.close - self.close_before) / abs(self.close_before) if self.close_before else 0.0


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
    """Those of them that it denies or doubts; see `agents.text.headlines.doubts_in`."""
    is_article: bool = False
    is_repost: bool = False
    fingerprint: str = ""
    """Its key in `Texts.seen`."""
    wording: bytes = msgspec.field(default=b"", name="sketch")
    """Its `similarity.wording_vector`; empty if the book compares only words."""
    features: HeadlineFeatures | None = msgspec.field(default=None, name="gist")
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

    compared: ComparedText
    excerpt: str
    move: DoubtedMove


class Tone(NamedTuple):
    """The sentiment of a vetted text, and the weight of its source."""

    observed_at: int
    key: str
    score: float
    weight: float


class QuotableText(msgspec.Struct, kw_only=True):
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
    delay_s: int = 0
    """How long after its publication it arrived. Unless the book asks on request, only a long delay counts."""
    copied_by: tuple[str, ...] = ()
    """Other sources that have carried it word for word. Their copies were discarded."""

    @property
    def is_article(self) -> bool:
        """Whether it has a headline, which a post lacks."""
        return self.title_chars > 0

    @property
    def is_filing(self) -> bool:
        """Whether it is a company's own filing."""
        return self.source == FILINGS and self.is_article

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
    one item `FINGERPRINT/INSTRUMENT` for each of them.
    """

    seen: dict[str, int] = {}
    tones: list[Tone] = []
    """Of the vetted texts within the window, oldest first."""
    quoted: list[QuotableText] = []
    """In a book with voters: the wording of the texts that a question may still show, oldest first."""
    numbered: int = 0
    """The last `QuotableText.number`."""
    bookmarks: dict[str, Bookmark] = {}
    """By instrument."""
    vetted: list[ComparedText] = msgspec.field(default_factory=list)
    """Vetted texts, oldest first; empty if the book compares only words."""
    waiting: dict[str, ComparedText] = msgspec.field(default_factory=dict)
    """Waiting texts by id, oldest first."""
    unpriced: list[UnpricedText] = []
    names: dict[str, str] = msgspec.field(default_factory=dict)
    """Skeleton of each vetted source's name to the name, if the book does not list its sources."""
