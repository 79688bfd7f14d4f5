"""Each interval is published once, when it is complete, as in the batch; a successor publishes the same."""

import msgspec
import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorum.lake.format.columns import bar_events
from quorum.lake.processed.bars import INTERVALS, LATENESS_NS, bars_of
from quorum.lake.processed.sentiment import LEXICONS
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.events.texts import TweetPosted
from quorum.streams.workers.feeds.windows import Watermark, Windows, bar_windows, sentiment_windows
from tests.support.lake.processed.bars import by_hand
from tests.support.lake.processed.trades import AT, Trade, table, trade
from tests.support.streams.windows import KEY, PLACE, quote, tick

STREAMS = st.lists(
    st.tuples(st.sampled_from([KEY, "ETH/USDT@binance"]), st.integers(1, 90), st.integers(0, 30), st.floats(1.0, 2.0)),
    max_size=80,
)
"""Instrument, seconds since the previous trade, seconds until it was observed, price."""


def feed(windows: Windows, events: list[Event], first: int = 0) -> list[Event]:
    emitted: list[Event] = []
    for offset, event in enumerate(events, first):
        emitted += windows.emit(event.observed_at)
        windows.add(event, PLACE, offset)
    return emitted


def stream(drawn: list[tuple[str, int, int, float]]) -> list[Trade]:
    at = 0
    trades = []
    for number, (key, after_s, delay_s, price) in enumerate(drawn):
        at += after_s * NS_PER_S
        trades.append(trade(key, number, at - delay_s * NS_PER_S, delay=delay_s * NS_PER_S, price=price))
    return trades


@pytest.mark.slow
@given(STREAMS)
def test_live_and_batch_produce_the_same_bars(drawn: list[tuple[str, int, int, float]]) -> None:
    trades = stream(drawn)
    end = quote(AT + 10**15)
    windows = bar_windows()
    emitted = feed(windows, [*map(tick, trades), end])
    batch = [bars_of(table(trades), interval_ns) for interval_ns in INTERVALS.values()]
    expected = [event for built in batch for event in bar_events(built)]
    assert sorted(emitted, key=lambda event: event.id) == sorted(expected, key=lambda event: event.id)
    assert windows.late_count == sum(by_hand(trades, interval_ns)[1] for interval_ns in INTERVALS.values())
    assert len({event.id for event in emitted}) == len(emitted)


@pytest.mark.slow
@given(STREAMS, st.data())
def test_a_successor_publishes_exactly_the_remaining_bars(
    drawn: list[tuple[str, int, int, float]], data: st.DataObject
) -> None:
    events: list[Event] = [*map(tick, stream(drawn)), quote(AT + 10**15)]
    complete = feed(bar_windows(), events)
    cut = data.draw(st.integers(0, len(events)))
    first = bar_windows()
    emitted = feed(first, events[:cut])
    position = first.first_needed_offset(PLACE, cut)
    mark = msgspec.json.decode(msgspec.json.encode(first.watermark), type=Watermark)
    crashed = data.draw(st.integers(cut, len(events)))
    again = feed(first, events[cut:crashed], cut)  # published after the saved position, so repeated
    successor = bar_windows()
    successor.watermark = mark
    rest = feed(successor, events[position:], position)
    assert emitted + rest == complete
    assert rest[: len(again)] == again


def test_omits_an_interval_not_observed_from_its_start() -> None:
    windows = bar_windows()
    windows.watermark = Watermark(complete_from=AT + 30 * NS_PER_S)
    emitted = feed(
        windows, [tick(trade(KEY, 1, 40 * NS_PER_S)), tick(trade(KEY, 2, 70 * NS_PER_S)), quote(AT + 10**13)]
    )
    assert [(event.id, event.observed_at) for event in emitted] == [
        (f"{KEY}/bar60/{AT + NS_PER_MIN}", AT + 2 * NS_PER_MIN + LATENESS_NS)
    ]


def test_a_text_counts_in_the_hour_of_its_observation() -> None:
    windows = sentiment_windows()
    old = TweetPosted(id="t", key="BTC", occurred_at=AT - 10**15, observed_at=AT, author="ann", text="a great win")
    emitted = feed(windows, [old, quote(AT + 10**13)])
    assert [event.key for event in emitted] == ["BTC"] * len(LEXICONS)
    assert windows.late_count == 0


def test_a_trade_with_a_foreign_id_counts_once() -> None:
    foreign = msgspec.structs.replace(tick(trade(KEY, 1, 0, size=2.0)), id="no number")
    (bar, *_) = feed(bar_windows(), [foreign, foreign, quote(AT + 10**14)])
    assert pa.scalar(bar.volume).as_py() == 2.0  # type: ignore[attr-defined]
