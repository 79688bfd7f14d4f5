"""Hypothesis strategies for events: `events()` draws valid events of all types, or of the given types.

The strategies are derived from the types of the fields, as the checks are, so new events and fields need no code here.
Only rules that connect several fields are written out.
"""

from collections.abc import Callable
from decimal import Decimal
from fractions import Fraction
from functools import cache
from math import ceil
from typing import Any, cast

import msgspec
from hypothesis import strategies as st
from hypothesis.strategies import SearchStrategy
from msgspec import inspect

from quorum.schemas.base import NS_PER_S, Event, Record
from quorum.schemas.checks import MAX_CLOCK_SKEW_NS
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.execution import OrderRequested, PositionAdjusted
from quorum.schemas.events.market import BarClosed, QuoteTicked
from quorum.schemas.events.texts import NewsPublished, TweetPosted
from quorum.schemas.fields import ANY_DECIMAL, ANY_FLOAT, ANY_INT, ANY_NAME, Length, Range
from quorum.schemas.topics import EVENT_TYPES

DRAWN_CHARS = 30
"""Maximum length of most drawn texts. Tables in `bounds` test the limits themselves."""
DRAWN_ITEMS = 4
TURNING_MARKS = "".join(map(chr, (*range(0x2028, 0x202F), *range(0x2066, 0x206A))))


def events(*kinds: type[Event]) -> SearchStrategy[Event]:
    """Draw a valid event of one of the given types, or of any type if none is given."""
    return st.one_of([_event(kind) for kind in kinds or EVENT_TYPES])


@cache
def records(kind: type[Record]) -> SearchStrategy[Any]:
    """Draw a record whose fields are each valid on their own."""
    info = cast("inspect.StructType", inspect.type_info(kind))
    required = {field.name: values(field.type) for field in info.fields if field.required}
    optional = {field.name: values(field.type) for field in info.fields if not field.required}
    optional.pop("v", None)
    fields = st.fixed_dictionaries(required, optional=optional)
    return fields.map(lambda drawn: kind(**drawn))


def values(kind: inspect.Type) -> SearchStrategy[Any]:
    """Draw a valid value for a field of this type."""
    if isinstance(kind, inspect.Metadata):
        return _BUILDERS[type(kind.type)](kind.type, kind.extra or {})
    return _BUILDERS[type(kind)](kind, {})


@cache
def _event(kind: type[Event]) -> SearchStrategy[Event]:
    drawn = records(kind).map(_in_time)
    return drawn.map(_FIXES[kind]) if kind in _FIXES else drawn


def _in_time(event: Event) -> Event:
    earliest = event.occurred_at - MAX_CLOCK_SKEW_NS
    return msgspec.structs.replace(event, observed_at=max(event.observed_at, earliest))


def _consistent_bar(bar: Event) -> Event:
    assert isinstance(bar, BarClosed)
    low, first, last, high = sorted((bar.open, bar.high, bar.low, bar.close))
    interval_ns = max(1, bar.interval_ns // NS_PER_S) * NS_PER_S
    spreads = (bar.spreads * 4)[:4]
    return msgspec.structs.replace(
        bar, low=low, open=last, close=first, high=high, interval_ns=interval_ns, spreads=spreads
    )


def _consistent_quote(quote: Event) -> Event:
    assert isinstance(quote, QuoteTicked)
    bid, ask = sorted((quote.bid, quote.ask))
    return msgspec.structs.replace(
        quote, bid=bid, ask=ask, depth=(bid / 2, 0.0, 1.5, 0.0) if quote.depth and bid > 1 else ()
    )


def _closable_adjustment(adjustment: Event) -> Event:
    assert isinstance(adjustment, PositionAdjusted)
    is_too_small = 0 < abs(adjustment.quantity) < Decimal("1e-18")
    return msgspec.structs.replace(adjustment, quantity=Decimal(1)) if is_too_small else adjustment


def _consistent_order(order: Event) -> Event:
    assert isinstance(order, OrderRequested)
    one = Decimal(1)
    protects = order.protects or ("entry" if order.counts_from_fill else "")
    return msgspec.structs.replace(
        order, limit_price=order.limit_price or one, trigger_price=order.trigger_price or one, protects=protects
    )


def _nonempty_tweet(tweet: Event) -> Event:
    assert isinstance(tweet, TweetPosted)
    return msgspec.structs.replace(tweet, text=f"{tweet.text}.")


def _nonempty_news(news: Event) -> Event:
    assert isinstance(news, NewsPublished)
    return msgspec.structs.replace(news, title=f"{news.title}.")


def _complete_action(action: Event) -> Event:
    return msgspec.structs.replace(action, per_share=0.5, symbol=f"{action.key}.") if action.contradiction() else action


_FIXES: dict[type[Event], Callable[[Event], Event]] = {
    CorporateActionTaken: _complete_action,
    BarClosed: _consistent_bar,
    QuoteTicked: _consistent_quote,
    OrderRequested: _consistent_order,
    PositionAdjusted: _closable_adjustment,
    TweetPosted: _nonempty_tweet,
    NewsPublished: _nonempty_news,
}
"""Event types whose fields depend on each other, with functions that make drawn fields consistent."""


def _floats(bounds: Range) -> SearchStrategy[float]:
    return st.floats(float(bounds.low), float(bounds.high), allow_nan=False, allow_infinity=False)


def _ints(bounds: Range) -> SearchStrategy[int]:
    drawn = st.integers(int(bounds.low), int(bounds.high))
    return st.just(0) | drawn if bounds.or_zero else drawn


def _decimals(bounds: Range) -> SearchStrategy[Decimal]:
    signs = st.sampled_from((0, 1) if bounds.low < 0 else (0,))
    low, high = (Fraction(Decimal(repr(bound))) for bound in (max(bounds.low, 0), bounds.high))

    def of(places: int) -> SearchStrategy[int]:
        return st.integers(ceil(low * 10**places), min(int(high * 10**places), 10**40 - 1))

    placed = st.integers(0, 40).flatmap(lambda places: st.tuples(of(places), st.just(places)))
    return st.builds(_decimal, signs, placed)


def _decimal(sign: int, placed: tuple[int, int]) -> Decimal:
    return Decimal((sign, tuple(map(int, str(placed[0]))), -placed[1]))


def _texts(bounds: Length) -> SearchStrategy[str]:
    if bounds.lines:
        marks = st.sampled_from("\t\n\r\x85\u2028\u202e")
        alphabet = st.characters(codec="utf-8", exclude_categories=["Cc"]) | marks
    else:
        alphabet = st.characters(codec="utf-8", exclude_categories=["Cc"], exclude_characters=TURNING_MARKS)
    return st.text(alphabet, min_size=bounds.low, max_size=DRAWN_CHARS)


def _unions(kinds: tuple[inspect.Type, ...]) -> SearchStrategy[Any]:
    return st.one_of([st.none() if isinstance(kind, inspect.NoneType) else values(kind) for kind in kinds])


_BUILDERS: dict[type[inspect.Type], Callable[[Any, dict[str, Any]], SearchStrategy[Any]]] = {
    inspect.FloatType: lambda _, extra: _floats(extra.get("range", ANY_FLOAT)),
    inspect.IntType: lambda _, extra: _ints(extra.get("range", ANY_INT)),
    inspect.DecimalType: lambda _, extra: _decimals(extra.get("range", ANY_DECIMAL)),
    inspect.StrType: lambda _, extra: _texts(extra.get("length", ANY_NAME)),
    inspect.BoolType: lambda _, __: st.booleans(),
    inspect.BytesType: lambda _, __: st.binary(max_size=DRAWN_CHARS),
    inspect.LiteralType: lambda kind, _: st.sampled_from(kind.values),
    inspect.StructType: lambda kind, _: records(kind.cls),
    inspect.UnionType: lambda kind, _: _unions(kind.types),
    inspect.VarTupleType: lambda kind, _: st.lists(values(kind.item_type), max_size=DRAWN_ITEMS).map(tuple),
    inspect.DictType: lambda kind, _: st.dictionaries(
        values(kind.key_type), values(kind.value_type), max_size=DRAWN_ITEMS
    ),
}
