"""Warms a replay's indicators on the prices before its start, and gives its voters the latest texts from then.

A live book gets its history as a command, which must be signed, small, and safe after a gap. A replay continues at the
very next row, so its indicators are set directly, and it keeps the bars that are still forming.
"""

from collections.abc import Collection, Iterator
from copy import copy
from functools import cached_property
from hashlib import sha256
from itertools import compress
from typing import NamedTuple, cast

import msgspec
import numpy as np
from msgspec.structs import replace

from quorum.agents.consensus import chart
from quorum.agents.consensus.chart import PromptDataNeeds
from quorum.agents.desk import Desk
from quorum.agents.ingestion.bar_tables import BarTable
from quorum.agents.ingestion.indicators import REGIME_BARS, bars_needed, recompute_indicators
from quorum.agents.ingestion.texts import vet
from quorum.agents.state.snapshot import pack, unpack
from quorum.archive.reader.archive import Archive, NoMarketDataError, open_archive
from quorum.archive.reader.corporate_actions import confirmed
from quorum.archive.reader.files import Place
from quorum.market.bars import Candle
from quorum.market.calendar import clocks
from quorum.market.frame import Floats, Frame
from quorum.replay.ports import Strategy
from quorum.replay.warm_up_events import last_split_at, less_dividends, tables_of
from quorum.runs.replay_inputs import WarmUp
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.codec import encode
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.texts import NewsPublished, TweetPosted
from quorum.series.warmup import SETTLED
from quorum.strategies.host.host import CodeHost
from quorum.strategies.host.inputs import SavedInputs, StrategyInputs
from quorum.strategies.host.strategy import StrategyHost
from quorum.strategies.host.warm_up import in_latest_shares, learned

TOOL_TEXTS_NS = 30 * NS_PER_DAY
"""How far before the start a voter with tools finds texts."""
LEAD_IN_BARS = 512, 2_048, 8_192, 32_768
"""Lengths of the lead-ins that are tried in turn, as multiples of the bar length."""
REMEMBERED = 64
"""Number of warmed strategies that are kept for the next rows of a sweep."""
MAX_ROWS_KEPT = 200_000


class LeadIn(NamedTuple):
    """The data just before a backtest's start, in the shares of that start, and the data before that."""

    archive: Archive
    actions: list[CorporateActionTaken]
    past: Past

    def frames(self) -> Iterator[Frame]:
        """Yield the market data."""
        return self.archive.split_adjusted_frames(in_latest_shares=True)


class Past:
    """The market data from `from_ns` until a backtest's `start_ns`, on which its indicators warm up."""

    def __init__(
        self,
        archive: Place,
        book: Book,
        start_ns: int | None,
        from_ns: int = 0,
        *,
        leads_in: bool = True,
        text_keys: Collection[str] | None = None,
    ) -> None:
        """Find where the data begins. There may be none. Without `leads_in`, the strategy starts flat.

        With `text_keys`, texts on other subjects are left out, as an earlier run did not have them.
        """
        self._text_keys = text_keys
        self._leads_in = leads_in
        self._archive = archive
        self._book = book
        self._end = start_ns or 0
        self._members = np.array([each.is_member(self._end) for each in book.instruments])
        whole = self._whole = self._open(from_ns)
        self._first: int = next((frame.observed_at.item(0) for frame in (whole.frames() if whole else ())), self._end)
        self._found: dict[tuple[int, int], tuple[Archive | None, list[Floats]]] = {}
        self._closing: dict[int, BarTable] = {}
        """By bar length: the bars that are forming at the start."""
        self._texts_since: dict[int, list[Event]] = {}
        self._wanted_from = self._end
        self._lead_ins: dict[int, LeadIn | None] = {}
        self._frames: dict[Archive | None, list[Frame]] = {}
        self._learned: dict[object, bytes] = {}

    def __bool__(self) -> bool:
        """Return whether there is any data."""
        return self._first < self._end

    def used(self, *, is_enough: bool) -> WarmUp:
        """Return the time range and digest of the warm-up data, for the summary. `is_enough` is `warm`'s result."""
        pasts = self, *(each.past for each in self._lead_ins.values() if each)
        read_from = min(each._wanted_from for each in pasts)  # noqa: SLF001 - of the same class
        subjects = tuple(sorted({text.key for text in self._texts(self._book)}))
        is_open = self._book.asked and not self._book.text.keys
        return WarmUp(self._first, read_from, self._digest(read_from), is_enough, subjects if is_open else None)

    def equals(self, used: WarmUp | None) -> bool:
        """Return whether this warm-up data has the digest that a run recorded in `used`.

        `used` is None for a run without a warm-up, which matches only if there is no data here either.
        """
        return self._digest(used.from_ns) == used.sha256 if used else not self

    def _digest(self, from_ns: int) -> str:
        source = self._open(max(from_ns, self._first))
        times = sha256()
        values = sha256()
        for frame in source.split_adjusted_frames() if source else ():
            times.update(frame.observed_at.tobytes())
            values.update(frame.values.tobytes())
        for text in self._texts(self._book):
            values.update(encode(text))
        return sha256(times.digest() + values.digest()).hexdigest()

    def warm(self, desk: Desk, strategy: Strategy) -> bool:
        """Warm the indicators of a new desk and its strategy. Return whether the data sufficed. Raises QuorumError."""
        book = desk.book
        self.warm_desk(desk)
        needed = max(bars_needed(book), book.features.ema_slow if book.asked else 0)
        is_warm = (
            self.warm_inputs(strategy.strategy.inputs) if isinstance(strategy, CodeHost) and strategy.strategy else True
        )
        return is_warm and all(each.market.bars >= needed for each in compress(desk.instrument_list, self._members))

    def warm_desk(self, desk: Desk) -> None:
        """Warm a new desk's own indicators, and the charts of its prompts."""
        periods = desk.book.features
        # This must not depend on the rule: books with the same features share their questions to models.
        longest = max(periods.ema_fast, periods.ema_slow, periods.rsi, periods.atr, REGIME_BARS)
        for instrument, bars in zip(desk.instrument_list, self._latest(periods.bar_s, longest)[1], strict=False):
            recompute_indicators(
                desk,
                instrument.market,
                _candles(self._less_dividends(bars, instrument.name, periods.bar_s), periods.bar_s),
            )
        self._continue_bars(desk)
        if wanted := desk.cached(PromptDataNeeds).bars_wanted:
            _, tables = self._latest(periods.bar_s, max(longest, wanted // SETTLED))
            for instrument, bars in zip(desk.instrument_list, tables, strict=False):
                shown = self._less_dividends(bars[-wanted:], instrument.name, periods.bar_s)
                chart.rebuild_candles(desk, instrument, _candles(shown, periods.bar_s))
                own = (each for each in self._actions if each.key == instrument.name)
                chart.record_past_split(desk, instrument.name, last_split_at(own))

    def _less_dividends(self, bars: Floats, instrument: str, bar_s: int) -> Floats:
        return less_dividends(bars, [each for each in self._actions if each.key == instrument], bar_s * NS_PER_S)

    def _continue_bars(self, desk: Desk) -> None:
        """Hand a desk the bars that ticks or shorter bars have begun before the start."""
        for instrument, past in zip(desk.instrument_list, self._closing[desk.bar_s].desk.instrument_list, strict=True):
            if past.market.forming:
                instrument.market.forming = copy(past.market.forming)
                instrument.market.source = past.market.source

    def warm_inputs(self, inputs: StrategyInputs) -> bool:
        """Warm a strategy's indicators and history. Return whether the data sufficed. Raises ArchiveError."""
        bar_s = inputs.desk.bar_s
        kept = inputs.bars_of_history
        if inputs.rows and not inputs.rows.most:  # its answers may depend on every earlier bar
            kept = (self._end - self._first) // (bar_s * NS_PER_S)
        try:
            past = unpack(self._learned_by(inputs, kept), SavedInputs)
            inputs.restore(past)
        except ValueError as error:
            raise ArchiveError(
                f"{self._archive}: an indicator of {self._book.name} fails in warm-up: {error}"
            ) from None
        self._continue_bars(inputs.desk)
        listed = (
            each for each in compress(inputs.desk.instrument_list, self._members) if each.name in past.instruments
        )
        return all(inputs.is_warm(each.index) for each in listed)

    def _learned_by(self, inputs: StrategyInputs, kept: int) -> bytes:
        """Return the packed state of a strategy's inputs at the start. Rows that have the same indicators share it."""
        book = inputs.desk.book
        indicators = tuple(inputs.graph.keys), tuple(inputs.read), tuple(each.most for each in inputs.histories)
        key = book.strategy.code, indicators, book.features.bar_s, msgspec.json.encode(book.instruments)
        if key not in self._learned:
            if len(self._learned) == REMEMBERED:
                self._learned.clear()
            source, _ = self._latest(book.features.bar_s, max(*inputs.bars_needed(), kept // SETTLED))
            self._learned[key] = pack(learned(inputs, self._read(source), self._actions, self._end))
        return self._learned[key]

    def _read(self, source: Archive | None) -> Iterator[Frame]:
        """Yield the frames of some earlier data. They are kept if they are few, as bars are and ticks are not."""
        if source in self._frames or source is None:
            yield from self._frames.get(source, ())
            return
        frames = []
        rows = 0
        for frame in source.split_adjusted_frames(in_latest_shares=True):
            rows += len(frame)
            if rows <= MAX_ROWS_KEPT:
                frames.append(frame)
            yield frame
        if rows <= MAX_ROWS_KEPT:
            self._frames[source] = frames

    def lead_ins(self, host: StrategyHost) -> Iterator[LeadIn]:
        """Yield ever longer stretches before the start, on which to find out what a strategy holds at the start.

        The caller stops at the first that settles it. A strategy with a long memory gets only the longest.
        """
        if not (self._leads_in and host.remembers):
            return
        for bars in LEAD_IN_BARS[-1:] if host.has_long_memory else LEAD_IN_BARS:
            start = max(self._first, self._end - bars * host.inputs.desk.bar_s * NS_PER_S)
            self._wanted_from = min(self._wanted_from, start if start > self._first else 0)
            if start not in self._lead_ins:
                self._lead_ins[start] = self._lead_in(start)
            if lead_in := self._lead_ins[start]:
                yield lead_in
            if start == self._first:
                return

    def _lead_in(self, start_ns: int) -> LeadIn | None:
        source = self._open(start_ns)
        if source is None or not any(map(len, source.frames())):
            return None
        actions = [each for each in self._actions if each.observed_at >= start_ns]

        # The prices before a stretch with a split would be those of other shares.
        warm_from = start_ns if any(each.action == "split" for each in actions) else self._first
        past = Past(self._archive, self._book, start_ns, warm_from, leads_in=False)
        return LeadIn(source, [*in_latest_shares(actions)][::-1], past)

    @cached_property
    def _actions(self) -> list[CorporateActionTaken]:
        return confirmed(self._whole.corporate_actions() if self._whole else (), self._end)

    def vet_texts(self, desk: Desk) -> list[Event]:
        """Pass the news from before the start through the filters, without asking models. Return the decisions.

        A claim of a crash is checked against the last close before the start.
        """
        events: list[Event] = []
        if not (texts := self._texts(desk.book)):
            return events
        for text in texts:
            desk.now = text.observed_at
            desk.cause = text.id
            desk.events = []
            vet(desk, cast("TweetPosted | NewsPublished", text))
            events += text, *desk.events
        return events

    def _texts(self, book: Book) -> list[Event]:
        """Return at least the texts that a book's first question can show. Its window counts in trading time."""
        if not (book.asked and self._whole):
            return []
        window = book.text.window_min * NS_PER_MIN
        distinct = set(clocks(book).values())
        since = self._end - max(window, TOOL_TEXTS_NS if book.has_tools else 0)
        while since > self._first and any(clock.age(since, self._end) < window for clock in distinct):
            since -= NS_PER_DAY
        if since not in self._texts_since:
            texts = self._whole.texts(max(since, self._first))
            self._texts_since[since] = [
                text for text in texts if self._text_keys is None or text.key in self._text_keys
            ]
        return self._texts_since[since]

    def _latest(self, bar_s: int, needed: int) -> tuple[Archive | None, list[Floats]]:
        """Return enough data to settle an average of `needed` bars, or all, and each instrument's bars in it."""
        count = SETTLED << needed.bit_length()  # rounded up, so that the candidates of a search share it
        length = (count + 2) * bar_s * NS_PER_S  # the bars at both ends may be incomplete
        while (bar_s, count) not in self._found:
            start = max(self._first, self._end - length)
            source = self._open(start)
            table = BarTable(replace(self._book, features=replace(self._book.features, bar_s=bar_s)))
            found = tables_of(table, self._read(source)) if source else []
            is_enough = min(map(len, compress(found, self._members)), default=0) >= count
            if start == self._first or is_enough:
                self._wanted_from = min(self._wanted_from, max(0, self._end - length) if is_enough else 0)
                self._closing.setdefault(bar_s, table)
                self._found[bar_s, count] = source, [bars[:, 1:].copy() for bars in found]
            length *= 2
        return self._found[bar_s, count]

    def _open(self, start_ns: int) -> Archive | None:
        try:
            return (
                open_archive(self._archive, self._book, start_ns, self._end, named_at=self._end)
                if start_ns < self._end
                else None
            )
        except NoMarketDataError:
            return None


def _candles(bars: Floats, bar_s: int) -> list[Candle]:
    return [Candle(int(start), int(start) + bar_s, *values) for *values, start in bars[:, :6].tolist()]
