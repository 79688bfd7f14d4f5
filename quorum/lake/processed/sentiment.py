"""Measures the sentiment of texts. The worker and the batch builder share this rule.

A text counts once, in the hour in which it was observed, regardless of when it was written. The figures therefore
contain nothing that was unknown at the end of the hour. They use word lists that need no network
(`connectors/voters/lexicons`).
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import groupby
from math import fsum
from typing import Any, NamedTuple

import pyarrow as pa

from quorum.connectors.voters.finance.model import FINANCE
from quorum.connectors.voters.lexicons import VADER, TextVoter, steady
from quorum.lake.processed.bars import LATENESS_NS
from quorum.schemas.base import NS_PER_HOUR, NS_PER_S, market_id
from quorum.schemas.events.texts import NewsPublished, SentimentMeasured, TweetPosted
from quorum.schemas.fields import MAX_ITEMS

INTERVAL_NS = NS_PER_HOUR
LEXICONS: tuple[TextVoter, ...] = (VADER, FINANCE)
TEXT_COLUMNS = pa.schema(
    [
        ("id", pa.string()),
        ("key", pa.string()),
        ("observed_at", pa.int64()),
        ("topic", pa.string()),
        ("source", pa.string()),
        ("text", pa.string()),
    ]
)
"""Columns that the rule reads. `source` is an author or publisher; for news, `text` is title and text."""
SCHEMA = pa.schema(
    [
        ("id", pa.string()),
        ("key", pa.dictionary(pa.int32(), pa.string())),
        ("occurred_at", pa.int64()),
        ("observed_at", pa.int64()),
        ("lexicon", pa.string()),
        ("interval_ns", pa.int64()),
        ("tweets", pa.int64()),
        ("news", pa.int64()),
        ("mean_score", pa.float64()),
        ("positive_share", pa.float64()),
        ("negative_share", pa.float64()),
        ("sources", pa.map_(pa.string(), pa.int64())),
    ]
)
"""Columns of `processed/sentiment/`: the fields of SentimentMeasured."""

Row = dict[str, Any]


def text_row(event: TweetPosted | NewsPublished) -> Row:
    """Extract from a news item or a tweet the fields that the hourly measurement of sentiment needs."""
    row = {"id": event.id, "key": event.key, "observed_at": event.observed_at}
    if isinstance(event, TweetPosted):
        return row | {"topic": "tweets", "source": event.author, "text": event.text}
    return row | {"topic": "news", "source": event.source, "text": article_text(event.title, event.text)}


def article_text(title: str, text: str) -> str:
    """Return an article as one text, with its title as the first sentence."""
    return f"{title}. {text}" if text else title


class Hour(NamedTuple):
    """The texts of one key observed in one hour, without duplicates."""

    key: str
    opened: int
    rows: list[Row]


def sentiment_of(texts: pa.Table) -> Iterator[SentimentMeasured]:
    """Measure texts given in `TEXT_COLUMNS`, in any order, by hour, key and lexicon. Hours without texts have no
    result.

    A text counts as positive or negative if its score reaches the lexicon's voting threshold.
    """
    for hour in hours_of(texts):
        for each in LEXICONS:
            yield measured(each.lexicon, each.threshold, hour, [each.score(row["text"]) for row in hour.rows])


def hours_of(texts: pa.Table) -> Iterator[Hour]:
    """Yield texts grouped by hour and key. If several texts have the same id, the one observed first counts."""
    rows = texts.select(TEXT_COLUMNS.names).to_pylist()
    unique: dict[str, Row] = {}
    for row in sorted(rows, key=lambda each: (each["observed_at"], each["id"])):
        unique.setdefault(row["id"], row)
    ordered = sorted(unique.values(), key=lambda row: (_opened(row), row["key"], row["id"]))
    for (opened, key), found in groupby(ordered, key=lambda row: (_opened(row), row["key"])):
        yield Hour(key, opened, list(found))


def _opened(row: Row) -> int:
    return int(row["observed_at"] - row["observed_at"] % INTERVAL_NS)


def measurement_id(lexicon: str, hour: Hour) -> str:
    """Return the id of a lexicon's measurement of an hour."""
    return market_id(hour.key, f"sentiment{INTERVAL_NS // NS_PER_S}-{lexicon.lower()}", hour.opened)


def measured(lexicon: str, threshold: float, hour: Hour, scores: Sequence[float]) -> SentimentMeasured:
    """Return the sentiment of an hour from the scores of its texts, in their order. `threshold` separates positive and
    negative from neutral.
    """
    counts = Counter(row["source"] for row in hour.rows if row["source"])
    top_sources = sorted(counts.items(), key=lambda each: (-each[1], each[0]))[:MAX_ITEMS]
    tweets = sum(row["topic"] == "tweets" for row in hour.rows)
    end = hour.opened + INTERVAL_NS
    return SentimentMeasured(
        id=measurement_id(lexicon, hour),
        key=hour.key,
        occurred_at=end,
        observed_at=end + LATENESS_NS,
        lexicon=lexicon,
        interval_ns=INTERVAL_NS,
        tweets=tweets,
        news=len(hour.rows) - tweets,
        mean_score=steady(fsum(scores) / len(scores)),
        positive_share=steady(sum(score >= threshold for score in scores) / len(scores)),
        negative_share=steady(sum(score <= -threshold for score in scores) / len(scores)),
        sources=dict(sorted(top_sources)),
    )
