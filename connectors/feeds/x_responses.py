"""Typed responses of X's API v2, reduced to the fields that the feed reads.

Their structure follows https://docs.x.com/x-api/posts: filtered stream, its rules, and recent search.
"""

from msgspec import Struct

from quorum.connectors.feeds.http import ServiceProblem
from quorum.schemas.base import NS_PER_MS

_EPOCH_MS = 1_288_834_974_657
"""Epoch of X's ids. An id consists of the ms since then and 22 bits for machine and sequence."""
_MACHINE_BITS = 22
_MOST_DIGITS = 19


class PostMetrics(Struct, frozen=True):
    """Reach of a post or its author."""

    retweet_count: int = 0
    followers_count: int = 0


class Reference(Struct, frozen=True):
    """Another post that this one reposts, quotes or replies to."""

    type: str = ""


class Note(Struct, frozen=True):
    """Full text of a long post."""

    text: str = ""


class Tweet(Struct, frozen=True):
    """A post."""

    id: str
    text: str
    created_at: str = ""
    author_id: str = ""
    public_metrics: PostMetrics = PostMetrics()
    referenced_tweets: tuple[Reference, ...] = ()
    note_tweet: Note = Note()


class User(Struct, frozen=True):
    """Author of a post."""

    id: str
    username: str = ""
    public_metrics: PostMetrics = PostMetrics()


class Includes(Struct, frozen=True):
    """Objects that posts refer to."""

    users: tuple[User, ...] = ()


class StreamLine(ServiceProblem, frozen=True):
    """A line of the stream: a post, or the reason why the stream ends."""

    data: Tweet | None = None
    includes: Includes = Includes()
    errors: tuple[ServiceProblem, ...] = ()


class StreamRule(Struct, frozen=True):
    """A rule of the filtered stream. It belongs to the account's app, not to a connection."""

    id: str
    value: str
    tag: str = ""


class Rules(Struct, frozen=True):
    """The existing rules, or the result of adding or deleting some."""

    data: tuple[StreamRule, ...] = ()
    errors: tuple[ServiceProblem, ...] = ()


class Meta(Struct, frozen=True):
    """Pagination of a search."""

    next_token: str = ""


class SearchPage(Struct, frozen=True):
    """One page of a search, newest post first."""

    data: tuple[Tweet, ...] = ()
    includes: Includes = Includes()
    meta: Meta = Meta()


def is_id(text: str) -> bool:
    """Return whether a text can be a post's id."""
    return text.isascii() and text.isdigit() and len(text) <= _MOST_DIGITS


def id_at(at_ns: int) -> int:
    """Return the lowest id that a post of this time can have."""
    return max(at_ns // NS_PER_MS - _EPOCH_MS, 0) << _MACHINE_BITS


def at_id(id_: int) -> int:
    """Return the time of a post in ns from its id, exact to the ms."""
    return ((id_ >> _MACHINE_BITS) + _EPOCH_MS) * NS_PER_MS
