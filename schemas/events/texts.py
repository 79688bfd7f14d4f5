"""Text from outside. It is always treated as data, never as instructions."""

from __future__ import annotations

from typing import Annotated

from quorum.schemas.base import Event
from quorum.schemas.fields import FEW, Count, Label, Name, Note, PositiveInt, Score, Share, Text


class TweetPosted(Event, frozen=True, kw_only=True):
    """A post on X or a similar service."""

    author: Label
    text: Text
    followers: Count = 0
    retweets: Count = 0
    is_retweet: bool = False
    url: Note = ""

    def contradiction(self) -> tuple[str, str] | None:
        """Refuse a blank text."""
        return None if self.text.strip() else ("text", "is empty")


class NewsPublished(Event, frozen=True, kw_only=True):
    """An article or a headline."""

    source: Label
    title: Note
    text: Text = ""
    url: Note = ""

    def contradiction(self) -> tuple[str, str] | None:
        """Refuse a blank title."""
        return None if self.title.strip() else ("title", "is empty")


class SentimentMeasured(Event, frozen=True, kw_only=True):
    """Sentiment of the texts with one key in an interval, by one lexicon. `occurred_at` is the end of the interval."""

    lexicon: Name
    """`VADER`, `TextBlob`, `finance` (Quorum's own), or `Comprehend` (Amazon's paid service, if a worker is set to
    use it)."""
    interval_ns: PositiveInt
    tweets: Count
    """Number of posts."""
    news: Count
    """Number of articles and headlines."""
    mean_score: Score
    """Mean score of the texts, all weighted equally."""
    positive_share: Share
    """Share of texts that score at or above the lexicon's threshold."""
    negative_share: Share
    """Share of texts that score at or below minus the threshold."""
    sources: Annotated[dict[Name, Count], FEW]
    """Number of texts by author or publisher, for the 100 with the most texts."""
