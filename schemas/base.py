"""The envelope that every event carries, and event ids.

An event is a frozen record; the name of its type is its tag on the wire. Inputs bring their id from the source. The id
of a derived event is a hash of its cause, so the same log produces the same ids on every machine and redelivery is
harmless.
"""

import re
from collections.abc import Iterable
from hashlib import blake2b
from typing import Any

import msgspec

from quorum.schemas.fields import Count, Label, Name, PositiveInt, Time

NS_PER_MS = 1_000_000
NS_PER_S = 1_000_000_000
NS_PER_MIN = 60 * NS_PER_S
NS_PER_HOUR = 60 * NS_PER_MIN
NS_PER_DAY = 86_400 * NS_PER_S
MARKET = "market"
"""Key of a text or a series that concerns every instrument."""
_WITH_EXCHANGE = re.compile(r"(.+)\.(?:US|OQ|NS|BO)|(?!000\d+\.(?:SS|SH|XSHG))([A-Z]*\d\w*)\.[A-Z]{1,4}")
"""Symbols that mean the same without their suffix. `BA.L` is not `BA`, and the index `000001.SS` is not `000001`."""


class Record(
    msgspec.Struct,
    frozen=True,
    kw_only=True,
    gc=False,
    omit_defaults=True,
    forbid_unknown_fields=True,
):
    """A part of an event: immutable, compared by value. Unknown fields are refused.

    Fields at their default are left off the wire. Adding a field, always with a default, therefore changes no byte of
    the events written before it, and an old log keeps its hash.
    """


class Event(Record, frozen=True, kw_only=True, tag_field="type", tag=True):
    """The fields that every event has.

    Times are 64-bit integers: nanoseconds since 1970, UTC. Market data and texts are ordered by `observed_at`. A book's
    journal, which is the list of all its inputs, is ordered by `seq`.
    """

    id: Name
    """Unique id of the event, never reused. An input such as a bar or a news item gets its id from its source."""
    key: Name
    """What the event is about: an instrument (`BTC/USDT@binance`), the symbol of a text (`BTC`) or a book."""
    occurred_at: Time
    """When the event happened at its source, such as the exchange's timestamp of a trade."""
    observed_at: Time
    """When the event could first be known to Quorum. A backtest does not show it to a strategy before this time."""
    book: Label = ""
    """Name of the book that the event belongs to. Empty on market data and texts, which all books share."""
    seq: Count = 0
    """Sequence number in the book's journal of inputs. A decision carries the number of the input that led to it."""
    cause: Label = ""
    """Id of the event that led to this one; empty on raw inputs."""
    v: PositiveInt = 1
    """Schema version of this event type. It is omitted from the JSON while it is 1."""

    def contradiction(self) -> tuple[str, str] | None:
        """Return (field name, reason) if the event breaks a rule of its type, such as a bid above the ask; else None.

        Each field's own bounds are checked elsewhere. Subclasses override this method, which here finds nothing.
        """
        return None


_BLAKE2B_128 = blake2b(digest_size=16)


def derived_id(cause: str, agent: str, index: int) -> str:
    """Return the id of the `index`-th event that `agent` emits in response to the event `cause`.

    The agent of a book is named `BOOK/AGENT`, so two books that see the same market events never produce the same id.

    The id is 32 hex digits: 128 bits of BLAKE2b.
    """
    digest = _BLAKE2B_128.copy()  # cheaper than creating one
    digest.update(f"{cause}|{agent}|{index}".encode())
    return digest.hexdigest()


def derived_event[E: Event](
    kind: type[E],
    origin: str,
    author: str,
    index: int,
    /,
    *,
    book: str,
    at: int,
    **fields: Any,  # noqa: ANN401
) -> E:
    """Build an event of the class `kind`, with an id that is the same in every replay.

    The id is a hash of `origin` (the id of the event that led to it), `author` (the component that emits it) and
    `index` (its number among that component's responses). `at` is when it happened and was observed, in ns.
    """
    envelope: dict[str, Any] = {"key": book, "book": book} | fields
    return kind(id=derived_id(origin, author, index), occurred_at=at, observed_at=at, **envelope)


def market_id(key: str, kind: str, number: int) -> str:
    """Return the id of a market event as `KEY/KIND/NUMBER`, such as `BTC/USD@binance/trade/42`.

    `key` is the instrument, and `kind` is `trade`, `quote`, or `bar` with the bar's length in seconds. `number` is the
    exchange's trade or update id; for a bar, its opening time in ns.
    """
    return f"{key}/{kind}/{number}"


def base_of(instrument: str) -> str:
    """Return an instrument's base symbol: `BTC` for `BTC/USD@binance`, `SPY` for `SPY@lean`."""
    return instrument.partition("@")[0].partition("/")[0]


def text_keys_of(instrument: str) -> tuple[str, ...]:
    """Return the names by which the `key` of a news item or a tweet may refer to an instrument.

    They are its id, its base symbol, and that symbol without an exchange code: `7203.T@yahoo`, `7203.T` and `7203`.
    """
    base = base_of(instrument)
    found = _WITH_EXCHANGE.fullmatch(base)
    return (instrument, base, found[1] or found[2]) if found else (instrument, base)


def by_text_key(instruments: Iterable[str]) -> dict[str, dict[str, int]]:
    """Map each text key, such as `BTC`, to the instruments that it refers to, as {instrument id: index}."""
    named: dict[str, dict[str, int]] = {}
    for k, name in enumerate(instruments):
        for key in text_keys_of(name):
            named.setdefault(key, {})[name] = k
    return named


def quote_of(instrument: str) -> str:
    """Return the quote currency of an instrument: `USD` for `BTC/USD@binance`, an empty string for `SPY@lean`."""
    return instrument.partition("@")[0].partition("/")[2].partition(":")[0]


def venue_of(instrument: str) -> str:
    """Return the venue of an instrument: `binance` for `BTC/USD@binance`."""
    return instrument.partition("@")[2]
