"""Types for the fields of events, with their bounds.

The bounds are defined only here. msgspec enforces most of them while decoding, `schemas.checks` enforces all of them,
and the published JSON Schema and reference page list them. A plain `float`, `int`, `str`, `Decimal`, `bytes`, list or
map has default bounds, but is slower to check than a type from this module.
"""

import re
from decimal import Decimal
from typing import Annotated, Any, Literal, NamedTuple

from msgspec import Meta

EARLIEST_NS = 31_536_000 * 1_000_000_000
"""1971-01-01. A current time in s, ms or µs that is mistaken for ns is earlier than this, and is refused."""
LATEST_NS = 4_102_444_800 * 1_000_000_000
"""2100-01-01."""
BOOK_NAME = re.compile(r"[a-z0-9][a-z0-9-]{0,62}")
"""Valid names of books, which also become folder names."""
MAX_FLOAT = 1.7976931348623157e308
MAX_NAME_CHARS = 512
MAX_NOTE_CHARS = 2_000
MAX_TEXT_CHARS = 20_000
MAX_SETTINGS_CHARS = 320_000
"""Maximum length of a book's settings, including its prompt."""
MAX_INSTRUMENTS = 10_000
"""Maximum number of instruments in a book."""
MAX_BLOB_BYTES = 700_000
"""Maximum size of binary data. In base64, it stays below the limit of a record."""
MAX_PROMPT_BYTES = 900_000
"""Maximum size of an encoded prompt, so that the request fits into a record."""
MAX_ITEMS = 100
"""Maximum number of items in a list or map."""
MAX_PAST_CALLS = 1_000
MAX_BARS = 5_000
"""Maximum number of bars in a history: enough for the longest average, and within the limit of a record."""
MAX_DECIMAL_DIGITS = 40
MAX_DECIMAL_PLACES = 40
MIN_PRICE = 1e-18
"""Below the price in bitcoin of a token worth 1e-12 dollars."""
MAX_PRICE = 1e12
"""Above the price of a Berkshire Hathaway share in Iranian rials. An index is around 1e7."""
MIN_PAID = 1e-20
MAX_PAID = 1e13
"""Bounds of a traded price. They are wider than those of market prices, because slippage is added."""
MIN_LEVEL = 1e-36
MAX_LEVEL = 1e24
"""Bounds of a stop or take-profit, which may be many ATRs away from the price."""
MIN_SIZE = 1e-18
"""One wei. A satoshi is 1e-8."""
MAX_SIZE = 1e18
"""A thousand times the supply of a token with 1e15 units."""
MIN_NOTIONAL = 1e-36
MAX_AMOUNT = 1e31
"""Maximum amount of money: MAX_PAID * MAX_SIZE, which 34 digits can represent to the cent."""
MAX_SETTING = 1e18
"""Maximum value of a risk limit, whether money, a percentage or a count."""


class Range(NamedTuple):
    """The numbers from `low` to `high`, both included."""

    low: float
    high: float
    allows: str
    """Description of the range in the documentation, such as "0 or more"."""
    refusal: str
    """Reason for refusing a number outside the range, such as "is negative"."""
    or_zero: bool = False
    """Whether zero is allowed as well, meaning none."""
    or_negative: bool = False
    """Whether the negatives of these numbers are allowed as well."""


class Length(NamedTuple):
    """Minimum and maximum number of characters in a text, and whether it may contain line breaks and tabs."""

    low: int
    high: int
    lines: bool


INT64_MAX = 2**63 - 1
ANY_INT = Range(-(2**63), INT64_MAX, "64 bits", "is beyond 64 bits")
ANY_FLOAT = Range(-MAX_FLOAT, MAX_FLOAT, "", "is not a finite number")
ANY_NAME = Length(0, MAX_NAME_CHARS, lines=False)


def _between(low: float, high: float, what: str = "") -> Range:
    """Return the range from `low` to `high`. `what` names the kind of number in a refusal."""
    first, last = (f"{bound:g}".replace("e+", "e") for bound in (low, high))
    return Range(low, high, f"{first} to {last}", f"is not {f'{what} ' if what else ''}between {first} and {last}")


def _signed(bounds: Range) -> Range:
    return bounds._replace(allows=f"{bounds.allows}, or as far below zero", or_negative=True)


ANY_DECIMAL = _between(-MAX_AMOUNT, MAX_AMOUNT)
_NOT_NEGATIVE = Range(0, MAX_FLOAT, "0 or more", "is negative")
_NOT_POSITIVE = Range(-MAX_FLOAT, 0, "0 or less", "is above zero")
_TIME = Range(
    EARLIEST_NS + 1,
    LATEST_NS - 1,
    "1971 to 2100",
    "is not a time in nanoseconds since 1970 (1971 to 2100 are taken)",
)
_COUNT = Range(0, INT64_MAX, "0 or more", "is negative")
POSITIVE_INT = Range(1, INT64_MAX, "above 0", "is not above zero")
_PRICE = _between(MIN_PRICE, MAX_PRICE, "a price")
PRICE = _signed(_PRICE)
"""A future may trade below zero. Zero itself stands for no price, here as in most files."""
_PAID = _between(MIN_PAID, MAX_PAID, "a price")
_LEVEL = _between(MIN_LEVEL, MAX_LEVEL, "a price level")
SIZE = _between(MIN_SIZE, MAX_SIZE, "a size")
SIZE_OR_ZERO = _between(0, MAX_SIZE, "a size")
_NOTIONAL = _between(MIN_NOTIONAL, MAX_AMOUNT, "a notional")
_AMOUNT = _between(0, MAX_AMOUNT, "an amount")
FUNDING_RATE = _between(-0.1, 0.1, "a funding rate")
_SETTING = _between(0, MAX_SETTING)


def _number(bounds: Range) -> Meta:
    """Return the bounds in a form that msgspec enforces. It cannot express a gap between zero and the lowest value."""
    if bounds.or_negative:
        low = -bounds.high
    elif bounds.or_zero:
        low = 0
    else:
        low = bounds.low
    limits: dict[str, Any] = {"ge": low, "le": bounds.high}
    return Meta(**limits, extra={"range": bounds})


def _text(bounds: Length) -> Meta:
    return Meta(min_length=bounds.low, max_length=bounds.high, extra={"length": bounds})


NonNegativeFloat = Annotated[float, _number(_NOT_NEGATIVE)]
NonPositiveFloat = Annotated[float, _number(_NOT_POSITIVE)]
FundingRate = Annotated[float, _number(FUNDING_RATE)]
Price = Annotated[float, _number(_PRICE)]
MarketPrice = Annotated[float, _number(PRICE)]
PriceOrZero = Annotated[float, _number(_between(0, MAX_PAID))]
Level = Annotated[float, _number(_LEVEL)]
Size = Annotated[float, _number(SIZE)]
SizeOrZero = Annotated[float, _number(SIZE_OR_ZERO)]
Setting = Annotated[float, _number(_SETTING)]
Share = Annotated[float, _number(_between(0, 1))]
Score = Annotated[float, _number(_between(-1, 1))]
Percentage = Annotated[float, _number(_between(0, 100))]
DecimalPrice = Annotated[Decimal, Meta(extra={"range": _signed(_PAID)})]
DecimalPriceOrZero = Annotated[Decimal, Meta(extra={"range": _between(0, _PAID.high)})]
DecimalChange = Annotated[Decimal, Meta(extra={"range": _between(-SIZE.high, SIZE.high)})]
"""A signed quantity."""
DecimalLevel = Annotated[Decimal, Meta(extra={"range": _LEVEL})]
DecimalSize = Annotated[Decimal, Meta(extra={"range": SIZE})]
DecimalSizeOrZero = Annotated[Decimal, Meta(extra={"range": SIZE_OR_ZERO})]
Notional = Annotated[Decimal, Meta(extra={"range": _NOTIONAL})]
Amount = Annotated[Decimal, Meta(extra={"range": _AMOUNT})]
"""An amount of money that is never negative."""
Count = Annotated[int, _number(_COUNT)]
PositiveInt = Annotated[int, _number(POSITIVE_INT)]
Time = Annotated[int, _number(_TIME)]
TimeOrZero = Annotated[int, _number(_TIME._replace(or_zero=True))]
Name = Annotated[str, _text(Length(1, MAX_NAME_CHARS, lines=False))]
"""An id or a name; required."""
Label = Annotated[str, _text(ANY_NAME)]
"""An id or a name; may be empty."""
Note = Annotated[str, _text(Length(0, MAX_NOTE_CHARS, lines=True))]
"""A title, a reason or an address."""
Text = Annotated[str, _text(Length(0, MAX_TEXT_CHARS, lines=True))]
"""Prose from a person, a model or a program."""
SettingsText = Annotated[str, _text(Length(2, MAX_SETTINGS_CHARS, lines=True))]
"""A book's settings as complete JSON, so that a later change of a default does not affect a running book."""
Fact = Note | int | float
"""A value that an alert or a refusal names. A decimal is a string, and names are joined by commas."""

FEW = Meta(max_length=MAX_ITEMS)
"""Limits the length of a list or map."""
PAST_CALLS = Meta(max_length=MAX_PAST_CALLS, extra={"items": MAX_PAST_CALLS})
BARS = Meta(max_length=MAX_BARS, extra={"items": MAX_BARS})
"""Limits the length of a history."""
MAX_LEVELS = 100
"""Maximum number of price levels on each side of a quote, including the best."""
MAX_DEPTH_ITEMS = 4 * (MAX_LEVELS - 1)
Depth = Annotated[tuple[SizeOrZero, ...], Meta(max_length=MAX_DEPTH_ITEMS, extra={"items": MAX_DEPTH_ITEMS})]
BAR_PRICES = 4
"""Number of a bar's prices: open, high, low and close."""
Spreads = Annotated[tuple[SizeOrZero, ...], Meta(max_length=BAR_PRICES, extra={"items": BAR_PRICES})]
MAX_PARTS = 5_000
PARTS = Meta(max_length=MAX_PARTS, extra={"items": MAX_PARTS})
"""Limits the number of parts in a question."""
PER_INSTRUMENT = Meta(max_length=MAX_INSTRUMENTS, extra={"items": MAX_INSTRUMENTS})
"""Limits the length of a map by instrument."""
Blob = Annotated[bytes, Meta(max_length=MAX_BLOB_BYTES)]

UNPRINTABLE_IN_NAME = r"[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]"
"""Control characters, line and paragraph separators, marks that change the writing direction, and lone surrogates.
In an id or a name they could only mislead readers of a terminal or log."""
UNPRINTABLE_IN_TEXT = r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f\ud800-\udfff]"
"""Control characters other than line breaks and tabs, which could manipulate a terminal, and lone surrogates."""
PLAIN_DECIMAL = r"-?(0|[1-9][0-9]{0,39})([.][0-9]{1,40})?(E-[1-9][0-9]?)?"
"""Format of a decimal. `0.0000001` is written as `1E-7`; both forms can be read."""


def as_name(text: str) -> str:
    """Return a text as a valid name: without forbidden characters, and cut to the maximum length."""
    return re.sub(UNPRINTABLE_IN_NAME, "", text)[:MAX_NAME_CHARS]


Regime = Literal["calm", "trending", "turbulent"]
"""State of an instrument's market: see `agents.ingestion.indicators.regime_of`."""
