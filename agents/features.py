"""Maintains incremental indicators per instrument, and the tone of vetted texts.

`agents.rules.indicators.step` updates all indicators. Other agents read them here by column. This agent emits no
events.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from math import fsum
from typing import NamedTuple

import msgspec
import numpy as np

from quorum.agents.agent import Agent, Handler, Moves, State
from quorum.agents.frame import QUOTE, Floats, Frame, Ints, row_id
from quorum.agents.rules.indicators import learn
from quorum.agents.rules.records import Closed, Forming, Row, Settings
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event, base_of
from quorum.schemas.book.book import Book, FeatureSettings
from quorum.schemas.events.control import HistoryGiven
from quorum.schemas.events.decisions import NewsVetted

(
    PRICE,  # last price: close, trade or midpoint of the quote
    CLOSED,  # 1 if this event closed a bar
    BARS,  # number of closed bars
    CLOSE,  # as of the last closed bar, like all values down to ANCHOR_BEFORE
    RETURN,
    EMA_FAST,
    EMA_SLOW,
    GAIN,
    LOSS,
    ATR,
    VARIANCE,
    PEAK,
    ANCHOR,  # close at the start of the current window of bars
    ANCHOR_BEFORE,  # close at the start of the previous window
    FEED,  # source of the bars: one of the FROM_ values, 0 if there is none yet
    BUCKET,  # number of the forming bar, or of the last bar from the feed
    FORM_OPEN,
    FORM_HIGH,
    FORM_LOW,
    USUAL_VARIANCE,  # over `features.regime_bars` closed bars
) = range(len(Row._fields) - 2 + len(Closed._fields) + len(Forming._fields))
COLUMNS = USUAL_VARIANCE + 1
(
    SEEN_AT,
    SEEN_KIND,
    SEEN_NUMBER,
    SEEN_INTERVAL_NS,
    SEEN_OCCURRED_AT,  # time at the source: gives the age of a price even if it was delivered late
) = range(5)
MAX_TEXTS = 512


class Quote(NamedTuple):
    """The best bid and ask, and their time at the source."""

    bid: float
    ask: float
    occurred_at: int


class FeaturesState(State, kw_only=True):
    """`rows` is float64[instruments, COLUMNS]; `seen` is int64[instruments, 5], the SEEN_ values of the last event."""

    rows: np.ndarray
    seen: np.ndarray
    ids: list[str]
    """Ids of the last events whose producer assigned them, else empty."""
    texts: list[tuple[int, str, float]]
    """Vetted texts within the window as (observed_at, key, score), oldest first."""
    weights: list[float]
    """Weight of each entry in `texts`, by its source."""
    quotes: list[Quote | None] = msgspec.field(default_factory=list)
    """Last quote by instrument. Empty unless `Features.keeps_quotes` is set."""


class Features(Agent[FeaturesState]):
    """Maintains indicators and text tone for the other agents to read."""

    name = "features"
    by_instrument = ("rows", "seen", "ids")

    def __init__(self, book: Book) -> None:
        """Start without any bars."""
        self.instruments = tuple(i.id for i in book.instruments)
        self.settings = _settings(book.features)
        self.keeps_quotes = False
        """Whoever reads `quote` sets this. Other books are spared the work."""
        n = len(self.instruments)
        state = FeaturesState(rows=_unseen(n), seen=np.zeros((n, 5), np.int64), ids=[""] * n, texts=[], weights=[])
        super().__init__(book, state)

    def _moved(self, saved: FeaturesState, moves: Moves) -> FeaturesState:
        if saved.quotes:
            saved.quotes = moves.items(saved.quotes, [None] * len(self.instruments))
        return super()._moved(saved, moves)

    def adapt(self, before: Book) -> None:
        """Keep the prices, but reset the indicators if the bar length has changed."""
        if before.features.bar_s != self.book.features.bar_s:
            prices = self.state.rows[:, PRICE].copy()
            self.state.rows[:] = _unseen(len(prices))
            self.state.rows[:, PRICE] = prices

    def handlers(self) -> Mapping[type[Event], Handler]:
        """Return handlers for vetted texts, and for price history from an operator."""
        return {NewsVetted: self.on_news_vetted, HistoryGiven: self.on_history_given}

    def name_last(self, frame: Frame, lo: int, hi: int) -> None:
        """Record the ids of the last events in rows [lo, hi), which have been applied, and the last quotes."""
        if self.keeps_quotes:
            self._keep_quotes(frame, lo + np.flatnonzero(frame.kind[lo:hi] == QUOTE))
        ids = self.state.ids
        if frame.ids:
            for i in range(lo, hi):
                ids[frame.instrument[i]] = frame.ids[i]
        elif any(ids):
            for k in np.unique(frame.instrument[lo:hi]).tolist():
                ids[k] = ""

    def _keep_quotes(self, frame: Frame, rows: Ints) -> None:
        for k, i in dict(zip(frame.instrument[rows].tolist(), rows.tolist(), strict=True)).items():
            self.state.quotes = self.state.quotes or [None] * len(self.instruments)
            self.state.quotes[k] = Quote(frame.values.item(i, 0), frame.values.item(i, 1), frame.occurred_at.item(i))

    def quote(self, index: int) -> Quote | None:
        """Return the instrument's last quote while `keeps_quotes` was set, however old, or None if there was none."""
        return self.state.quotes[index] if self.state.quotes else None

    def on_news_vetted(self, event: NewsVetted) -> Iterable[Event]:
        """Add the text's tone to the window."""
        texts, weights = self.state.texts, self.state.weights
        texts.append((event.observed_at, event.key, event.sentiment))
        weights.append(self.book.text.source_weights.get(event.source.casefold(), 1.0))
        oldest = event.observed_at - self.book.text.window_min * NS_PER_MIN
        while texts and (texts[0][0] < oldest or len(texts) > MAX_TEXTS):
            texts.pop(0)
            weights.pop(0)
        return ()

    def on_history_given(self, event: HistoryGiven) -> Iterable[Event]:
        """Start the indicators from historical bars, unless the instrument already has as many, or enough."""
        k = self.index_of.get(event.instrument)
        if k is None or event.interval_ns != self.book.features.bar_s * NS_PER_S:
            return ()
        if self.state.rows[k, BARS] < min(len(event.bars), bars_needed(self.book)):
            bars = np.array([(bar.high, bar.low, bar.close) for bar in event.bars], np.float64)
            learn(self.state.rows, k, bars, self.settings)
        return ()

    def bars_needed(self) -> int:
        """Return how many more bars the rule needs on the instrument that has the fewest."""
        return max(0, bars_needed(self.book) - int(self.state.rows[:, BARS].min()))

    def tone(self, instrument: str, now: int) -> tuple[int, float]:
        """Return the number of vetted texts about an instrument within the window, and their mean score.

        A text is weighted by its source, and by half / (half + age). That is 1/2 at the half-life, like exponential
        decay, but exact on every machine. If all weights are 0, so is the mean.
        """
        oldest = now - self.book.text.window_min * NS_PER_MIN
        state = self.state
        if not state.texts:
            return 0, 0.0
        recent = [i for i, (at, key, _) in enumerate(state.texts) if at >= oldest and self.concerns(key, instrument)]
        scores = [state.texts[i][2] for i in recent]
        if not (self.book.text.source_weights or self.book.text.half_life_min):
            return len(scores), fsum(scores) / len(scores) if scores else 0.0
        weights = [self._weight(i, now) for i in recent]
        whole = fsum(weights)
        return len(scores), fsum(w * s for w, s in zip(weights, scores, strict=True)) / whole if whole else 0.0

    def _weight(self, place: int, now: int) -> float:
        """Return the weight of the text at index `place`."""
        weight = self.state.weights[place] if self.book.text.source_weights else 1.0
        if not self.book.text.half_life_min:
            return weight
        half = self.book.text.half_life_min * NS_PER_MIN
        return weight * (half / (half + (now - self.state.texts[place][0])))

    def concerns(self, key: str, instrument: str) -> bool:
        """Return whether a text's key names the instrument, its base, or none of the book's instruments."""
        return names(key, instrument) or not any(names(key, other) for other in self.instruments)

    def last_id(self, index: int) -> str:
        """Return the id of the last market event of the book's `index`-th instrument."""
        if self.state.ids[index]:
            return self.state.ids[index]
        _, kind, number, interval_ns, _ = self.state.seen[index].tolist()
        return row_id(self.instruments[index], kind, interval_ns, number)


def names(key: str, instrument: str) -> bool:
    """Return whether a text's key is the instrument or its base."""
    return key in (instrument, base_of(instrument))


def _unseen(count: int) -> Floats:
    """Return the initial rows of `count` instruments."""
    rows = np.zeros((count, COLUMNS))
    rows[:, BUCKET] = -1.0
    return rows


def bars_needed(book: Book) -> int:
    """Return how many bars of an instrument must close before the book's rule gives a signal.

    A rule from a file has indicators of its own. It needs only the ATR from here, for the book's stop and target.
    """
    if not isinstance(book.strategy.rule, str):
        return book.features.atr
    return book.features.ema_slow if book.strategy.rule == "ema_cross" else 1


def _settings(settings: FeatureSettings) -> Floats:
    return np.array(
        Settings(
            alpha_fast=2.0 / (settings.ema_fast + 1),
            alpha_slow=2.0 / (settings.ema_slow + 1),
            rsi_bars=settings.rsi,
            atr_bars=settings.atr,
            decay=settings.volatility_decay,
            interval_ns=settings.bar_s * NS_PER_S,
            regime_bars=settings.regime_bars,
        ),
        np.float64,
    )


def window_move_pct(row: Floats) -> float:
    """Return the move from the close 30 to 60 bars ago to the last price, in percent."""
    anchor = float(row[ANCHOR_BEFORE])
    return 100.0 * (float(row[PRICE]) / anchor - 1.0) if anchor > 0.0 else 0.0
