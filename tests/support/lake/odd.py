"""Hypothesis strategies for every record that a topic may contain, Quorum's own or foreign."""

from collections.abc import Sequence
from typing import Any

from hypothesis import strategies as st
from msgspec.structs import replace

from quorum.lake.format.kafka_record import KafkaRecord, packed
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.codec import encode
from quorum.schemas.events.control import BookPaused, ClockTicked
from quorum.schemas.events.market import BarClosed, FundingSettled, QuoteTicked, SeriesPublished, TradeTicked
from quorum.schemas.events.texts import NewsPublished, TweetPosted
from quorum.schemas.wire import headers_of, key_of
from tests.support.schemas.strategies import events

__all__ = ["START_NS", "kafka_record", "records"]

START_NS = 1_723_075_200 * NS_PER_S
KEYS = ("BTC/USDT@binance", "ETH/USDT@binance", "SPY")
_times = st.integers(0, 3 * 3_600 * NS_PER_S).map(lambda after: START_NS + after)
_prices = st.floats(1e-18, 1e12)
_sizes = st.floats(1e-18, 1e18)
_names = st.text(st.characters(codec="utf-8", exclude_categories=["C", "Z"]), min_size=1, max_size=12)
_ids = st.one_of(
    st.sampled_from(["x", "BTC/USDT@binance/trade/007", "BTC/USDT@binance/trade/1_0", "SPY/trade/", "SPY/trade/+5"]),
    st.integers(-(2**66), 2**66).map(lambda number: f"BTC/USDT@binance/trade/{number}"),
    st.integers(0, 2**63 - 1).map(lambda number: f"BTC/USDT@binance/quote/{number}"),
    _names,
)
_stamped: st.SearchStrategy[dict[str, Any]] = st.one_of(
    st.just({}), st.just({"book": "btc", "seq": 7}), st.just({"cause": "why"})
)


def _either(draw: st.DrawFn, *choices: Any) -> Any:
    """Draw one of these values, or from one of these strategies. Building `one_of` per record takes much longer."""
    chosen = choices[draw(st.integers(0, len(choices) - 1))]
    return draw(chosen) if isinstance(chosen, st.SearchStrategy) else chosen


@st.composite
def _envelope(draw: st.DrawFn, kind: str) -> dict[str, Any]:
    key = draw(st.sampled_from(KEYS))
    at = draw(_times)
    number = draw(st.integers(0, 2**63 - 1))
    return {
        "id": _either(draw, f"{key}/{kind}/{number}", _ids),
        "key": key,
        "occurred_at": at,
        "observed_at": at + draw(st.integers(0, NS_PER_S)),
    } | draw(_stamped)


@st.composite
def _trades(draw: st.DrawFn) -> Event:
    side: Any = draw(st.sampled_from(["buy", "sell", "unknown"]))
    return TradeTicked(**draw(_envelope("trade")), price=draw(_prices), size=draw(_sizes), side=side)


@st.composite
def _quotes(draw: st.DrawFn) -> Event:
    bid, ask = sorted([draw(_prices), draw(_prices)])
    sizes: dict[str, Any] = {name: _either(draw, 0.0, -0.0, _sizes) for name in ("bid_size", "ask_size")}
    depth = (bid / 2, 0.0, 1e-7, 0.0) if bid > 1 and draw(st.booleans()) else ()
    return QuoteTicked(**draw(_envelope("quote")), bid=bid, ask=ask, depth=depth, **sizes)


@st.composite
def _bars(draw: st.DrawFn) -> Event:
    low, a, b, high = sorted(draw(_prices) for _ in range(4))
    seconds = draw(st.sampled_from([1, 60, 3_600]))
    return BarClosed(
        **draw(_envelope(f"bar{seconds}")),
        open=a,
        high=high,
        low=low,
        close=b,
        volume=draw(_sizes),
        interval_ns=seconds * NS_PER_S,
    )


@st.composite
def _texts(draw: st.DrawFn) -> Event:
    text = draw(_names)
    if draw(st.booleans()):
        counts: dict[str, Any] = {"followers": draw(st.integers(0, 2**63 - 1)), "is_retweet": draw(st.booleans())}
        return TweetPosted(**draw(_envelope("tweet")), author=text, text=f"{text}\n\té", **counts)
    return NewsPublished(**draw(_envelope("news")), source="", title=text, text=draw(st.sampled_from(["", text])))


@st.composite
def _commands(draw: st.DrawFn) -> Event:
    return BookPaused(**draw(_envelope("pause")), operator="me", reason=draw(_names))


_EVENTS = {"ticks": st.one_of(_trades(), _quotes()), "bars": _bars(), "control": _commands()}
_EVENTS |= {"tweets": _texts(), "news": _texts(), "funding": events(FundingSettled), "series": events(SeriesPublished)}
_any_event = st.one_of(*_EVENTS.values())
_foreign_keys = (st.none(), st.just(b""), st.binary(max_size=5))
_foreign_headers = st.lists(st.tuples(st.text(max_size=5), st.one_of(st.none(), st.binary(max_size=5))), max_size=3)
_foreign_values = (st.none(), st.just(b""), st.binary(max_size=20), _any_event.map(encode))


def _strange(value: bytes) -> list[bytes]:
    """Return variants of an encoded event that are not canonical or no longer an event."""
    return [
        value.replace(b":", b": ", 1),
        value.replace(b"}", b"\n}"),
        value.replace(b'"price":', b'"price":1e2,"x":'),
        value.replace(b'"volume":', b'"volume":00'),
        value[:-1] + b',"v":1}',
        value[:-1] + b',"v":2}',
        value[:-1],
        b"[" + value + b"]",
    ]


@st.composite
def kafka_record(draw: st.DrawFn, topic: str) -> KafkaRecord:
    """Draw a record of a topic, at offset 0."""
    event = draw(_EVENTS[topic])
    value = encode(event)
    event_headers = headers_of(event)
    key = _either(draw, key_of(event), *_foreign_keys)
    headers = packed(_either(draw, event_headers, [], _foreign_headers, [*event_headers, ("type", None)]))
    stamp = _either(draw, event.observed_at // 1_000_000, st.sampled_from([-1, 0, 2**62, -(2**62)]))
    stored = _either(draw, value, value, st.sampled_from(_strange(value)), *_foreign_values)
    return KafkaRecord(0, stamp, draw(st.integers(0, 2)), key, headers, stored)


@st.composite
def _frames(draw: st.DrawFn) -> bytes | None:
    """Draw the value of a journal record."""
    lines = []
    for event in draw(st.lists(_any_event, max_size=5)):
        book = draw(st.sampled_from(["btc", "eth", "btc", "eth", "../up", ""]))
        at = event.observed_at
        stamped = ClockTicked(id=event.id, key=event.key, occurred_at=at, observed_at=at, book=book, seq=1)
        lines.append(encode(stamped))
    value = b"\n".join(lines)
    return draw(st.sampled_from([value, value, value, value + b"\n", b"", None, b"\n", b"{}\n" + value]))


@st.composite
def _frame_records(draw: st.DrawFn) -> KafkaRecord:
    headers = draw(st.sampled_from([b"", packed([("type", b"frame"), ("position", b"{}")])]))
    key = draw(st.sampled_from([None, b"", b"k"]))
    return KafkaRecord(0, draw(_times) // 1_000_000, 1, key, headers, draw(_frames()))


def _placed(found: Sequence[KafkaRecord], gaps: Sequence[int]) -> list[KafkaRecord]:
    offset = 100
    placed = []
    for record, gap in zip(found, gaps, strict=False):
        offset += gap
        placed.append(replace(record, offset=offset))
        offset += 1
    return placed


def records(topic: str) -> st.SearchStrategy[list[KafkaRecord]]:
    """Draw the records of a segment that starts at offset 100, with missing offsets and duplicate records."""
    one = _frame_records() if topic == "journal" else kafka_record(topic)
    lists = st.lists(one, min_size=0, max_size=12).flatmap(
        lambda found: (
            st.lists(st.sampled_from(found), max_size=3).map(lambda again: found + again) if found else st.just([])
        )
    )
    return st.builds(_placed, lists, st.lists(st.integers(0, 2), min_size=15, max_size=15))
