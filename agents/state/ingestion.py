"""Ingestion's state: the latest prices, the built-in indicators, and the recent news items and tweets."""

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

    It is a dataclass, which is faster to update than a `Struct`. Snapshots store its fields under these names.
    """

    # The last price
    price: float = 0.0
    """The last trade's price, quote's midpoint or bar's close; 0 until there is one."""
    price_before: float = 0.0
    """The price before the last one."""
    priced_at: int = 0
    """When the last price occurred at its source."""
    seen_at: int = 0
    """When the book observed the last price."""
    bar_delay: int = 0
    """How long after its end the bar with the last price was observed, in ns. It is 0 for a tick and in a backtest."""

    # Bars
    bars: int = 0
    """The number of bars that have closed."""
    closed_until: int = 0
    """The end of the last closed bar, in s."""
    closed_at: int = 0
    """When the last closed bar's close occurred. For a daily bar, that is the end of the session, not of the date."""
    forming: Candle | None = None
    """The unfinished bar that is being built from ticks or shorter bars."""
    parts_until: int = 0
    """The end of the last shorter bar that was offered for building bars, in s."""
    source: int = 0
    """The kind of market data that the bars are built from: one of the `FROM_` constants of `ingestion.bars`."""
    row: Row | None = None
    """The last market event."""
    quote: Row | None = None
    """The last quote, however old."""
    close: float = 0.0
    """The close of the last closed bar."""
    close_before: float = 0.0
    """The close of the bar before that."""

    # Swings: the price range of `Desk.bars_per_day` consecutive bars
    swing_from: float = 0.0
    """The last close before the present swing began."""
    swing_high: float = 0.0
    swing_low: float = 0.0
    swing_before: tuple[float, float, float, float] = (0.0, 0.0, 0.0, 0.0)
    """The first price, the high, the low and the last close of the previous swing."""

    # Indicators, which are updated only if `Desk.computes_indicators` is set
    atr: float = 0.0
    variance: float = 0.0
    """The recent variance of the returns per bar."""
    usual_variance: float = 0.0
    """The variance of the returns per bar, averaged over far more bars."""
    ema_fast: float = 0.0
    ema_slow: float = 0.0
    gain: float = 0.0
    """The average rise per bar, for the RSI."""
    loss: float = 0.0
    """The average fall per bar, for the RSI."""
    anchor: float = 0.0
    """The close of the latest of every thirtieth bar."""
    anchor_before: float = 0.0
    """The previous `anchor`, which is 30 to 59 bars old. Trends are measured from it."""
    peak: float = 0.0
    """The highest close."""

    # Rolls and corporate actions
    spread: float | None = None
    """For a future: how much more the next contract cost when both last had a price at the same time."""
    actions: dict[str, int] = dataclasses.field(default_factory=dict)
    """The time of the last corporate action of each kind."""
    adjusted_until: int = 0
    """The time up to which the warm-up bars already include corporate actions; 0 without such bars."""

    @property
    def move(self) -> float:
        """The return of the last bar."""
        return (self.close - self.close_before) / abs(self.close_before) if self.close_before else 0.0


class ComparedText(msgspec.Struct, kw_only=True):
    """What is kept of a news item or a tweet to detect its copies and confirmations."""

    id: str
    key: str
    """The subject that the text is filed under: an instrument, a base symbol, the market, or anything else."""
    source: str
    observed_at: int
    sentiment: float
    claims: tuple[str, ...] = ()
    """The kinds of market-moving claims that the text makes, such as `hack`."""
    doubts: tuple[str, ...] = ()
    """The claims that the text denies or doubts, such as `not hack`."""
    is_article: bool = False
    is_repost: bool = False
    fingerprint: str = ""
    """The hash of its words, under which `Texts.fingerprints` remembers it."""
    wording_vector: bytes = msgspec.field(default=b"", name="sketch")
    """Its `similarity.wording_vector`; empty if the book detects only exact duplicates."""
    features: HeadlineFeatures | None = msgspec.field(default=None, name="gist")
    """None if the book detected only exact duplicates when the text came."""
    flag_reason: str = msgspec.field(default="", name="reason")
    """Why the text was flagged, while it waits for a person or a second source."""
    expires_at: int = 0
    """When that wait ends."""


class ClaimedMove(NamedTuple):
    """A price move that a news item or a tweet claims, and that the market data has not shown so far."""

    instrument: str
    claimed_at: int
    phrase: str
    """The words that make the claim."""
    side: int
    """1 for a rise, -1 for a fall."""
    min_confirming_pct: float
    """An actual move of this size confirms the claim."""


class UncheckedPriceClaim(NamedTuple):
    """A vetted text that claims a price move, and must be checked again once the prices up to its time arrive."""

    text: ComparedText
    excerpt: str
    move: ClaimedMove


class TextSentiment(NamedTuple):
    """The sentiment of a vetted text, and the weight of its source."""

    observed_at: int
    key: str
    score: float
    source_weight: float


class QuotableText(msgspec.Struct, kw_only=True):
    """A news item or a tweet that is kept for prompts. They may quote it once it is vetted."""

    id: str
    key: str
    """The subject that the text is filed under: an instrument, a base symbol, the market, or anything else."""
    observed_at: int
    source: str
    text: str
    sentiment: float = 0.0
    is_vetted: bool = msgspec.field(default=False, name="vetted")
    number: int = 0
    """Its serial number among all texts, from 1. A text that had to wait gets a new number when it is vetted."""
    title_chars: int = 0
    """The length of the headline that it begins with; 0 for a post."""
    story: int = 0
    """Once it is vetted: the `number` of the first text that told the same story."""
    delay_s: int = 0
    """How long after its publication it arrived. A short delay is stored as 0, unless the book asks on request."""
    copied_by: tuple[str, ...] = ()
    """The other sources that have carried it word for word. Their copies were discarded."""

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
    """How far the voters have read the texts about an instrument."""

    number: int = 0
    """The `number` of the last text that arrived before the last question."""
    unread: int = 0
    """How many texts about the instrument have arrived since."""


class Texts(msgspec.Struct, kw_only=True):
    """The state of the news filters: recent texts, and fingerprints for detecting duplicates."""

    fingerprints: dict[str, int] = msgspec.field(default_factory=dict, name="seen")
    """When each fingerprint was first observed, oldest first.

    A text about only some of the instruments has one key `FINGERPRINT/INSTRUMENT` for each of them.
    """
    sentiments: list[TextSentiment] = msgspec.field(default_factory=list, name="tones")
    """The sentiments of the vetted texts within `text.window_min`, oldest first."""
    quotable: list[QuotableText] = msgspec.field(default_factory=list, name="quoted")
    """In a book with voters: the texts that a question may still show, oldest first."""
    last_number: int = msgspec.field(default=0, name="numbered")
    """The highest `QuotableText.number` so far."""
    bookmarks: dict[str, Bookmark] = {}
    """The bookmark of each instrument, by its name."""
    vetted: list[ComparedText] = msgspec.field(default_factory=list)
    """The recent vetted texts, oldest first; empty if the book detects only exact duplicates."""
    waiting: dict[str, ComparedText] = msgspec.field(default_factory=dict)
    """The flagged texts that wait for a person or a second source, by id, oldest first."""
    unchecked_price_claims: list[UncheckedPriceClaim] = msgspec.field(default_factory=list, name="unpriced")
    """The vetted texts whose claims of a price move cannot be checked until later prices arrive."""
    source_by_skeleton: dict[str, str] = msgspec.field(default_factory=dict, name="names")
    """Unless the book lists its sources: the names of those with vetted texts, by their `disguise.skeleton`."""
