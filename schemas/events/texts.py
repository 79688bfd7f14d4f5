"""Text from outside. It is always treated as data, never as instructions."""

from typing import Annotated

from quorum.schemas.base import Event
from quorum.schemas.fields import FEW, Count, Label, Name, Note, PositiveInt, Score, Share, Text

FILINGS = "SEC EDGAR"
"""The `source` of a company's own filings."""


class TweetPosted(Event, frozen=True, kw_only=True):
    """A post on X or a similar service. `key` is its subject, such as `BTC`."""

    author: Label
    """Name of the account that posted it."""
    text: Text
    """Text of the post. It must not be blank."""
    followers: Count = 0
    """Number of the author's followers."""
    retweets: Count = 0
    """Number of times the post was shared."""
    is_retweet: bool = False
    """Whether the post shares another post."""
    url: Note = ""
    """Link to the original; empty if there is none."""

    def contradiction(self) -> tuple[str, str] | None:
        """Return (field, reason) if the text is blank, and otherwise None."""
        return None if self.text.strip() else ("text", "is empty")


class NewsPublished(Event, frozen=True, kw_only=True):
    """A news article or headline. `key` is its subject, such as `BTC`, or `market` for all instruments."""

    source: Label
    """Author or publisher of the text."""
    title: Note
    """The headline. It must not be blank."""
    text: Text = ""
    """Body or summary of the article; empty if there is only a headline."""
    url: Note = ""
    """Link to the original; empty if there is none."""

    def contradiction(self) -> tuple[str, str] | None:
        """Return (field, reason) if the title is blank, and otherwise None."""
        return None if self.title.strip() else ("title", "is empty")


class SentimentMeasured(Event, frozen=True, kw_only=True):
    """The aggregate sentiment of the texts about one subject (`key`) in one interval.

    `occurred_at` is the end of the interval.
    """

    lexicon: Name
    """The scoring method: `VADER`, `finance` (Quorum's own), or `Comprehend` (Amazon's paid service, if a
    worker is set to use it)."""
    interval_ns: PositiveInt
    """Length of the interval."""
    tweets: Count
    """Number of posts."""
    news: Count
    """Number of articles and headlines."""
    mean_score: Score
    """Mean score of the texts, all weighted equally."""
    positive_share: Share
    """Share of positive texts: those that score at or above the method's threshold."""
    negative_share: Share
    """Share of negative texts: those that score at or below the negative of the threshold."""
    sources: Annotated[dict[Name, Count], FEW]
    """Number of texts by author or publisher, for the 100 with the most texts."""
