"""Turns a source's texts into events: finds the keys that each text belongs to, and reduces it to plain text within the
limits of the event's fields.

A text is published once under each matching key. One without a match is counted and dropped. Everything a source sends
is data: it is stripped and truncated here, and never interpreted.
"""

import re
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec

from quorum.connectors.external_data import utc
from quorum.connectors.feeds.protocol import Since, Sink, Stream
from quorum.connectors.text_cleaning import LIMITS, keyed_id, tidied
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.texts import NewsPublished, TweetPosted
from quorum.schemas.fields import EARLIEST_NS

TextEvent = TweetPosted | NewsPublished
OVERLAP_NS = 3_600 * NS_PER_S
"""Sources resend old texts, for example after a restart. A resent text this much older than the newest of its key
counts as published. Texts are seldom published later than that, and duplicates within the overlap are recognized by
their ids.
"""
REMEMBERED_TEXTS = 20_000
_LINK = re.compile(r"https?://\S+")


class Keys:
    """Finds the subjects of a text, such as `BTC`, by each subject's keywords.

    Only whole words match, regardless of case. Links in the text are ignored.
    """

    def __init__(self, keys: Mapping[str, Sequence[str]]) -> None:
        """`keys` contains the words and phrases of each key. A space in a phrase matches any whitespace."""
        self._patterns = {key: _pattern(words) for key, words in keys.items()}

    def of(self, *parts: str) -> list[str]:
        """Return the subjects whose keywords occur in any part of a text, in the order of the settings."""
        text = _LINK.sub(" ", "\n".join(parts))
        return [key for key, pattern in self._patterns.items() if pattern.search(text)]


def any_of(words: Sequence[str]) -> str:
    """Return the query for any of these words and phrases, in the syntax of X and NewsAPI."""
    return " OR ".join(f'"{word}"' for word in words)


def _pattern(words: Sequence[str]) -> re.Pattern[str]:
    phrases = (r"\s+".join(map(re.escape, word.split())) for word in words)
    return re.compile(rf"(?<!\w)(?:{'|'.join(phrases)})(?!\w)", re.IGNORECASE)


class TextPublisher:
    """Publishes texts to a sink, each under its matching keys."""

    def __init__(self, kind: type[TextEvent], keys: Mapping[str, Sequence[str]]) -> None:
        self.streams: list[Stream] = [(kind, key) for key in keys]
        self._kind = kind
        self._keys = Keys(keys)
        self._newest: dict[str, int] = {}
        self._mark: dict[str, int] = {}

    def resume(self, since: Since) -> None:
        """Note the newest published text of each key from `since`, so that old texts that are resent can be skipped."""
        for (kind, key), newest in since.items():
            if kind is self._kind:
                self._newest[key] = max(self._newest.get(key, 0), newest.occurred_at)
        self.remember_newest_times()

    def remember_newest_times(self) -> None:
        """Remember the time of each key's newest published text, as the reference for skipping resent texts."""
        self._mark = dict(self._newest)

    def publish(
        self, sink: Sink, event: TextEvent, keys: Sequence[str] | None = None, *, is_resent: bool = False
    ) -> int:
        """Publish a news item or a post once for each subject, such as `BTC`, and return the number of events.

        The subjects are `keys`, or by default those whose keywords occur in the text. `event` must have no key yet, and
        the id that its source gave it. Set `is_resent` if the source is resending old texts: one is then skipped if it
        is more than an hour older than the newest that was published before `remember_newest_times`.
        """
        parts = (event.text,) if isinstance(event, TweetPosted) else (event.title, event.text)
        if not parts[0].strip():
            sink.skip("says nothing")
            return 0
        matching = self._keys.of(*parts) if keys is None else keys
        if not matching:
            sink.skip("no key")
        published = 0
        first_key = dict[str, str | None]()
        for key in matching:
            keyed = msgspec.structs.replace(event, key=key, id=keyed_id(event.id, key, first_key))
            if is_resent and keyed.occurred_at < self._mark.get(key, 0) - OVERLAP_NS:
                sink.skip("already published")
                continue
            self._newest[key] = max(self._newest.get(key, 0), keyed.occurred_at)
            sink.put(keyed)
            published += 1
        return published


def text_event(kind: type[TextEvent], sink: Sink, published_at: int | None, **fields: Any) -> TextEvent:  # noqa: ANN401 - those of the event
    """Build the event of a news item or a post from `fields`, with an empty key and its texts cleaned and truncated.

    It occurs at `published_at`, in ns, or now if that time is missing, implausibly early or in the future.
    """
    received = sink.now()
    if kind is TweetPosted:
        fields["is_retweet"] = fields.get("is_retweet") or fields["text"].startswith("RT @")
        fields |= {name: max(0, fields.get(name, 0)) for name in ("followers", "retweets")}
    fields |= {name: tidied(name, fields[name]) for name in fields.keys() & LIMITS}
    fields |= {name: fields[name].strip() for name in fields.keys() & {"author", "source"}}
    occurred_at = received if published_at is None or published_at <= EARLIEST_NS else min(published_at, received)
    return kind(key="", occurred_at=occurred_at, observed_at=received, **fields)


def iso_ns(text: str) -> int | None:
    """Parse an ISO 8601 time to ns, as UTC if it has no zone. Returns None if it is not a time."""
    try:
        at = datetime.fromisoformat(text.strip())
        at = at.astimezone(UTC) if at.tzinfo else at.replace(tzinfo=UTC)
    except ValueError, OverflowError:
        return None
    return (at - datetime(1970, 1, 1, tzinfo=UTC)) // timedelta(microseconds=1) * 1_000


def iso(at_ns: int) -> str:
    """Format a time in ns as the services' APIs expect it: ISO 8601 in UTC, to the second."""
    return utc(at_ns - at_ns % NS_PER_S)
