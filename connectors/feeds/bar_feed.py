"""Publishes the final bars of one symbol, once and in order.

A candle is final when its source shows a later one, or when its values have settled. This machine's clock only decides
when to ask. A missing candle is requested again while later ones wait, and is reported if it never comes.
"""

import asyncio
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from math import inf
from operator import itemgetter
from typing import Any

from quorum.connectors.feeds.ccxt_exchange import (
    LONGEST_LAG_NS,
    Candle,
    candles_between,
    interval_ns_of,
    joined_candles,
    next_update,
    paged_candles,
    timeframe_within,
    together,
    traits_of,
    venue_time,
)
from quorum.connectors.feeds.corporate_actions import actions_of, local_date, restated
from quorum.connectors.feeds.market_events import bar_of, converted, widening_of
from quorum.connectors.feeds.protocol import Newest, Sink
from quorum.connectors.feeds.trade_feed import MAX_PAGES
from quorum.connectors.feeds.watchdog import IN_FLIGHT_NS, LULL_NS, InstrumentWatch, try_request
from quorum.schemas.alerts.catalog import Alert
from quorum.schemas.backoff import backoff_s
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_MS, NS_PER_S

BARS_PAGE = 500
ASK_AT_S = (2, 4, 7, 10, 15, 22, 32, 45, 55)
"""Seconds after a bar's end at which it is requested, until it is final."""
SPARSE_ASK_AT_S = (2, 10, 32)
"""Seconds after a bar's end at which it is requested, at venues that omit candles without trades.

There are fewer attempts than in `ASK_AT_S`, because most would find nothing.
"""
RETRY_S = 30
IDLE_RETRY_S = 300
"""Seconds between requests for a missing bar: at first, and once the bar is older than `LONGEST_LAG_NS`."""
SETTLE_NS = 45 * NS_PER_S
"""Time in ns after its end at which a candle can count as final although no later candle exists.

Alpaca adds late trades after 30 s, and a bar that is 60 s late can no longer open a position.
"""
UNCHANGED_SHARE = 0.6
MAX_UNCHANGED_NS = 2 * NS_PER_MIN
"""How long a revised candle must stay unchanged to count as final: a fraction of its delay, and a cap in ns.

A candle that last changed 100 s after its end must stay the same for another 60 s.
"""
GAP_WAIT_NS = 25 * NS_PER_S
MAX_GAP_WAIT_NS = 5 * NS_PER_MIN
"""Time in ns for which later bars are held back while an earlier bar is missing.

The first limit applies if the venue's replies skip that bar, and the second if no reply has covered its time.
"""
MAX_HOLD_NS = 7 * NS_PER_S
"""Longest time in ns that quotes are held back while requests for missed bars fail, since stops need quotes."""
OVERDUE_NS = NS_PER_MIN
REGULAR_BARS = 30
"""Number of consecutive bars after which a market counts as trading regularly, so that a gap is unexpected."""


def last_close(now: int, interval_ns: int) -> int:
    """Return the closing time of the newest bar that ended long enough before `now` to be requested.

    Times are in ns.
    """
    return (now - ASK_AT_S[0] * NS_PER_S) // interval_ns * interval_ns


@dataclass
class _Seen:
    """A candle, and when it was seen with these values, in ns."""

    candle: Candle
    at: int
    replies: int = 0
    """Number of replies that have listed it as final."""


class BarPublisher:
    """Publishes the final bars of one symbol."""

    _longest_grid_ns = NS_PER_DAY
    """Venues begin longer bars on different days: Binance's weeks on Monday, and Kraken's on Thursday."""

    def __init__(
        self,
        venue: Any,  # noqa: ANN401
        symbol: str,
        key: str,
        sink: Sink,
        watch: InstrumentWatch,
        timeframe: str,
        per_page: int = 0,
    ) -> None:
        """`per_page` is the venue's limit of candles in a response; 0 if each response reaches the present."""
        self._venue = venue
        self._symbol = symbol
        self._key = key
        self._sink = sink
        self._watch = watch
        self._timeframe = timeframe
        self._per_page = per_page
        self._traits = traits_of(venue)
        self._interval_ns = interval_ns_of(timeframe)
        self._grid_ns = min(self._interval_ns, self._longest_grid_ns or self._interval_ns)
        """Bars end at multiples of this."""
        self._next_ms = 0
        """Earliest opening time of the next bar to publish; 0 until that is known."""
        self._final: dict[int, _Seen] = {}
        """Final candles that wait for an earlier one, by opening time in ms."""
        self._streamed: _Seen | None = None
        self._fetched: _Seen | None = None
        """The newest candle of the replies, as `_streamed` is that of the stream."""
        self._in_a_row = REGULAR_BARS
        self._wanted = asyncio.Event()
        """Set when the stream has moved on without completing a bar."""
        self.has_caught_up = False
        """Whether the bars that had closed at the start have been published, or cannot be fetched."""
        self._holding_since = 0
        """When a quote first had to wait for that, in ns."""

    def resume(self, newest: Newest | None, backfill_ns: int) -> None:
        """Continue after `newest`, the last published bar, so that the bars missed since then are fetched.

        A gap longer than `backfill_ns` plus one bar is reported and not filled.
        """
        if newest is None:
            first_ms = self._opening_ms(self._watch.began_at)
            if 0 <= self._sink.now() - self._end_of(first_ms) <= backfill_ns:  # it ended during an earlier connection
                self._next_ms = first_ms
            return
        if self._sink.now() - newest.occurred_at > backfill_ns + self._interval_ns:
            self._sink.refuse(f"{self._key}: the gap since the last bar exceeds backfill_s and is not filled")
            return
        self._next_ms = newest.occurred_at // NS_PER_MS

    def holds_quote(self) -> bool:
        """Return whether quotes must be held back until the missed bars are published.

        A quote shows that the venue is reachable, so the first held quote also triggers a request for those bars.
        """
        if not (self.has_caught_up or self._holding_since):
            self._holding_since = self._sink.now()
            self._wanted.set()
        return not self.has_caught_up

    # The stream

    async def watch(self, beat_s: float = 0.0) -> None:
        """Publish bars from the venue's WebSocket forever, and request those that it leaves incomplete by REST.

        `beat_s` is passed to `poll`.
        """
        self._watch.bars.is_subscribed = True
        await together([self.poll(beat_s), self._listen()])

    async def _listen(self) -> None:
        while True:
            self.process(await next_update(self._venue.watch_ohlcv(self._symbol, self._timeframe)))

    def process(self, candles: Sequence[Candle]) -> None:
        """Handle candle updates from the WebSocket, and publish a candle once a later one begins.

        If the stream paused just before that, the candle may lack its last trades, and is requested by REST instead.
        """
        now = self._sink.now()
        is_unbroken = not self._streamed or now - self._streamed.at <= self._traits.candle_pause_s * NS_PER_S
        for candle in _in_order(candles):
            self._next_ms = self._next_ms or candle[0]
            last = self._streamed.candle if self._streamed else None
            if last and (candle[0] < last[0] or candle == last):
                continue
            self._streamed = _Seen(candle, now)
            self._watch.bars.heard()
            if last and candle[0] > last[0]:
                if is_unbroken:
                    self._final.setdefault(last[0], _Seen(last, now))
                    self._publish_final()
                if self._next_ms < candle[0]:
                    self._wanted.set()

    # Requests

    async def poll(self, beat_s: float = 0.0) -> None:
        """Request each bar by REST once it has ended, and again until it is final.

        Runs forever. If `beat_s` is not 0, also send a request when no candle has arrived for about that many seconds.
        """
        began = self._sink.now()
        stream = self._watch.bars
        failures = 0
        is_due = bool(self._next_ms) or not stream.is_subscribed
        while True:
            self._wanted.clear()
            has_worked = True
            if is_due:
                self._next_ms = self._next_ms or self._opening_ms(began)
                has_worked = await try_request(self._venue, self._sink, self.repair, stream)
                self._publish_final()
            has_held_long = 0 < self._holding_since <= self._sink.now() - MAX_HOLD_NS
            self.has_caught_up |= not self._final if has_worked else has_held_long
            failures = 0 if has_worked else failures + 1
            with suppress(TimeoutError):
                async with asyncio.timeout(min(self._wait_s(), self._retry_s(failures), beat_s or inf)):
                    await self._wanted.wait()
            is_silent = 0 < beat_s * NS_PER_S / 2 <= self._sink.now() - stream.heard_at
            is_due = self._wanted.is_set() or is_silent or self._overdue_ns() >= 0 or not self.has_caught_up

    def _retry_s(self, failures: int) -> float:
        """Return the longest wait after this many failed requests in a row."""
        if self._holding_since and not self.has_caught_up:
            return ASK_AT_S[0]
        return backoff_s(failures, ASK_AT_S[0], RETRY_S) if failures else inf

    def _opening_ms(self, at: int) -> int:
        """Return the earliest time at which a bar that is open at `at` can have opened."""
        return (at - at % self._grid_ns + self._grid_ns - self._interval_ns) // NS_PER_MS

    def _end_of(self, opened_ms: int) -> int:
        return opened_ms * NS_PER_MS + self._interval_ns

    def _overdue_ns(self) -> int:
        """Return the time since the next bar should have ended."""
        return self._sink.now() - self._end_of(self._next_ms)

    def _wait_s(self) -> float:
        """Return the time until the next request may be needed."""
        now = self._sink.now()
        overdue_ns = self._overdue_ns() if self._next_ms else -1
        age_s = now % self._grid_ns / NS_PER_S
        grid_s = self._grid_ns / NS_PER_S
        pending = self._fetched if self._fetched and self._fetched.candle[0] >= self._next_ms else None
        ask_at_s = ASK_AT_S if self._traits.gapless else SPARSE_ASK_AT_S
        if overdue_ns < 0:
            return grid_s - age_s + ask_at_s[0]
        if overdue_ns > LONGEST_LAG_NS and grid_s <= IDLE_RETRY_S and not (pending or self._final):
            return grid_s - (age_s - SPARSE_ASK_AT_S[-1]) % grid_s  # a closed market costs one request a bar
        waits = [at - age_s for at in (*ask_at_s, grid_s + ask_at_s[0])]
        waits.append(RETRY_S if age_s * NS_PER_S < LONGEST_LAG_NS or self._final else IDLE_RETRY_S)
        if pending:
            waits.append((self._settles_at(pending) - now) / NS_PER_S)
        return float(min(each for each in waits if each > 0))

    async def repair(self) -> None:
        """Fetch by REST the candles that have not been published yet, and publish those that are final."""
        stream = self._watch.bars
        known = self._streamed or self._fetched
        before = self._fetched
        heard_at = stream.heard_at
        listed = list[Candle]()
        for _ in range(MAX_PAGES):
            previous = self._next_ms
            listed = await self._fetch() or listed
            if self._final and self._final[min(self._final)].replies == 1:  # a new gap
                await self._fetch()
            if previous == self._next_ms or self._overdue_ns() < 0:
                break
        if self._fetched is before:
            if self._is_stalled():
                stream.missed()
        elif not stream.is_subscribed:
            stream.heard()
        elif known and heard_at == stream.heard_at and any(_has_more_trades(each, known.candle) for each in listed):
            stream.missed()

    async def _page(self) -> Any:  # noqa: ANN401 - ccxt's candles
        """Fetch the next candles, also if nobody has traded for longer than a page."""
        fetch = partial(self._venue.fetch_ohlcv, self._symbol, self._timeframe)
        step = self._interval_ns // NS_PER_MS
        since = self._next_ms
        page = await fetch(since, BARS_PAGE)
        if len(page) > 1 or not self._per_page:
            return page
        searched = since + min(BARS_PAGE, self._per_page) * step
        return [*page, *await paged_candles(fetch, searched, self._sink.now() // NS_PER_MS, step, self._per_page)]

    async def _fetch(self) -> list[Candle]:
        """Request a page, publish what it completes, and return it."""
        asked_at = self._sink.now()
        page = _in_order(await self._page())
        if not page or page[-1][0] < self._next_ms:
            return []
        if not self._fetched or self._fetched.candle != page[-1]:
            self._fetched = _Seen(page[-1], asked_at)
        for candle in page if await self._has_settled(self._fetched, asked_at) else page[:-1]:
            seen = self._final.setdefault(candle[0], _Seen(candle, asked_at))
            seen.candle = candle
            seen.replies = seen.replies + 1
        self._publish_final()
        return page

    def _settles_at(self, seen: _Seen) -> int:
        """Return from when a reply with the same values shows that a candle has settled."""
        end = self._end_of(seen.candle[0])
        if (lag_ns := seen.at - end) >= LONGEST_LAG_NS:
            return seen.at
        return max(end + SETTLE_NS, seen.at + min(int(lag_ns * UNCHANGED_SHARE), MAX_UNCHANGED_NS))

    async def _has_settled(self, seen: _Seen, asked_at: int) -> bool:
        """Return whether the newest candle of a reply is final, like the last one of a session."""
        end = self._end_of(seen.candle[0])
        is_behind_stream = self._streamed and _has_more_trades(self._streamed.candle, seen.candle)
        expects_successor = self._traits.gapless and self._watch.moved_at > end + IN_FLIGHT_NS
        if asked_at < self._settles_at(seen) or is_behind_stream or expects_successor:
            return False
        return await venue_time(self._venue, asked_at) >= end + SETTLE_NS - IN_FLIGHT_NS

    def _is_stalled(self) -> bool:
        """Return whether a market that usually has every bar is active, and yet the venue lists no new one."""
        watch = self._watch
        overdue_ns = self._overdue_ns()
        now = self._sink.now()
        if self._fetched and self._end_of(self._fetched.candle[0]) > now:
            return False
        if self._traits.gapless:
            return overdue_ns > OVERDUE_NS and watch.moved_at > now - overdue_ns + IN_FLIGHT_NS
        active_ns = now - watch.active_since if now - watch.moved_at < LULL_NS else 0
        return self._in_a_row >= REGULAR_BARS and min(overdue_ns, active_ns - self._interval_ns) > LONGEST_LAG_NS

    # Publishing

    def _publish_final(self) -> None:
        """Publish the final candles in order, up to a gap that may still be filled."""
        for opened_ms, seen in sorted(self._final.items()):
            if opened_ms * NS_PER_MS >= self._end_of(self._next_ms):
                wait_ns = GAP_WAIT_NS if self._is_surprising(seen) else 0
                if self._sink.now() - seen.at < (wait_ns if seen.replies > 1 else MAX_GAP_WAIT_NS):
                    return
                self._report_gap(opened_ms)
                self._next_ms = opened_ms
                self._in_a_row = 0
            del self._final[opened_ms]
            convert = partial(bar_of, seen.candle, self._key, self._interval_ns, self._sink.now())
            if opened_ms >= self._next_ms and (
                bar := converted(self._sink, f"{self._key}: a bar", seen.candle, convert)
            ):
                if widening := widening_of(seen.candle, bar):
                    self._sink.alert(self._key, widening)
                self._sink.put(bar)
                self._watch.on_bar(bar)
                self._next_ms = bar.occurred_at // NS_PER_MS
                self._in_a_row = self._in_a_row + 1

    def _is_surprising(self, after_gap: _Seen) -> bool:
        """Return whether a gap is worth a wait. Where gaps are normal, that must not make the next bar late."""
        if after_gap.at - after_gap.candle[0] * NS_PER_MS > LONGEST_LAG_NS:  # the book would trade on the bar before it
            return False
        is_prompt = after_gap.at - self._end_of(after_gap.candle[0]) < IN_FLIGHT_NS
        is_short = after_gap.candle[0] * NS_PER_MS == self._end_of(self._next_ms)
        return self._traits.gapless or (self._in_a_row >= REGULAR_BARS and is_prompt and is_short)

    def _report_gap(self, until_ms: int) -> None:
        """Alert, log or only count a gap, depending on how unusual it is for the venue and the instrument."""
        start = _utc(self._next_ms)
        end = _utc(until_ms)
        is_regular = self._in_a_row >= REGULAR_BARS
        if self._traits.gapless and is_regular:
            self._sink.alert(self._key, Alert("bars_missing", instrument=self._key, start=start, end=end))
        elif self._traits.gapless or is_regular:
            missing = f"{self._key}: the bars from {start} to {end} are missing"
            self._sink.refuse(f"{missing}: nothing was traded, or the venue does not return them")
        else:
            self._sink.skip("no candle")


class JoinedBars(BarPublisher):
    """Bars of a length that the venue lacks, joined from its shorter candles. They can only be polled."""

    _longest_grid_ns = 0

    async def _page(self) -> list[Candle]:
        """Fetch the next bars. One that lacks a part which the venue should have is left out while that may come."""
        step = self._interval_ns // NS_PER_MS
        now = self._sink.now()
        _, part_s = timeframe_within(self._venue, self._symbol, step // 1000)
        parts = await candles_between(self._venue, self._symbol, part_s, self._next_ms, now // NS_PER_MS)
        if parts and self._interval_ns > NS_PER_DAY and self._venue.has.get("fetchActions"):
            parts = await self._in_closing_shares(parts, part_s)
        bars = joined_candles(parts, step)
        counts = Counter(part[0] // step * step for part in parts)
        for bar in bars[:-1] if self._traits.gapless else ():
            if counts[bar[0]] * part_s * 1000 < step:
                if now < self._end_of(bar[0]) + SETTLE_NS:
                    return bars[: bars.index(bar) + 1]
                self._sink.refuse(f"{self._key}: candles are missing in the bar from {_utc(bar[0])}")
        return bars

    async def _in_closing_shares(self, parts: Sequence[Candle], part_s: int) -> list[Candle]:
        """Restate the days before a split that falls inside their bar."""
        listed = await self._venue.fetch_actions([self._symbol], local_date(parts[0][0] * NS_PER_MS))
        actions = actions_of(listed, self._symbol, self._key)
        found = list[Candle]()
        for part in parts:
            end = self._end_of(self._opening_ms(part[0] * NS_PER_MS))
            found += restated([part], [each for each in actions if each.occurred_at < end], part_s)
        return found


def _in_order(candles: Sequence[Candle]) -> list[Candle]:
    """Return the last version of each candle, oldest first. They are copies, because ccxt changes its own in place."""
    by_time = {each[0]: [int(each[0]), *each[1:]] for each in candles if each[0] is not None}
    return sorted(by_time.values(), key=itemgetter(0))


def _has_more_trades(candle: Candle, other: Candle) -> bool:
    """Return whether a candle shows trades after those of another one. Sources round volumes differently."""
    if candle[0] == other[0]:
        return bool(candle[1:5] != other[1:5] and (candle[5] or 0) > (other[5] or 0))
    return bool(candle[0] > other[0] and candle[5])


def _utc(ms: int) -> str:
    return f"{datetime.fromtimestamp(ms / 1000, UTC):%Y-%m-%d %H:%M:%S} UTC"
