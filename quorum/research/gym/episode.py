"""An episode: a replay that waits for a policy after each candle.

The policy stands where a book's `@model` does: its actions enter the journal as `PositionPredicted`. Sizing, risk,
stops, fills and accounts are the desk's and the simulated exchange's, and nothing here repeats them.
"""

from __future__ import annotations

import re
from bisect import bisect_right
from collections.abc import Iterator
from itertools import chain, pairwise
from typing import Any

import numpy as np
from gymnasium import spaces
from msgspec.structs import replace

from quorum.agents.common.actions import splits_among, without_splits
from quorum.agents.common.frame import Floats, Frame
from quorum.agents.common.periods import bar_periods
from quorum.agents.desk import Desk
from quorum.agents.market.agent import MAX_TEXTS
from quorum.agents.pipeline import HANDLERS
from quorum.agents.series import bars as b
from quorum.agents.state.view import View
from quorum.agents.consensus import questions
from quorum.agents.consensus.agent import Voting
from quorum.archive.reader.archive import archived_inputs, open_archive
from quorum.replay.backtest import Backtest, Data
from quorum.replay.settings import Sources
from quorum.reports.measures.trading_watch import TradingWatch
from quorum.schemas.base import Event, market_id
from quorum.schemas.book.book import AnalystSettings, Book
from quorum.schemas.book.code import Code
from quorum.schemas.book.model import model_sha256
from quorum.schemas.errors import ArchiveError, BookError
from quorum.schemas.events.control import ClockTicked, Command
from quorum.schemas.events.decisions import TradeRejected
from quorum.schemas.events.execution import OrderRejected
from quorum.schemas.events.predictions import LATENCY_NS, PositionPredicted
from quorum.schemas.fields import LATEST_NS
from quorum.storage.log import NoLog

CANDLES = 100
"""Number of candles in an observation."""
Observation = dict[str, Any]
LARGEST = float(np.finfo(np.float32).max)
"""Stands for no bound. Gymnasium warns of infinite ones."""
_BLOCKS = ((0x20, 0x7F), (0xA1, 0x180), (0x2010, 0x2028), (0x20A0, 0x20C0))
CHARACTERS = "\n" + "".join(chr(code) for block in _BLOCKS for code in range(*block))
"""A text space lists its characters. These are Latin letters, digits, punctuation and currency signs."""
_UNLISTED = re.compile(f"[^{re.escape(CHARACTERS)}]")
POLICY = replace(Code.of("policy", ""), files=())
"""The rule of a book that a policy trades: a model without a source."""
Info = dict[str, Any]
Step = tuple[Observation, float, bool, bool, Info]


class Market:
    """The data of one instrument, which any number of episodes share. A policy observes it at points 0 to `steps`.

    A step ends with the market event that proves a candle complete.
    """

    def __init__(self, book: Book, sources: Sources) -> None:
        """Read the archive. Raises QuorumError if it has too few candles, or the book several instruments."""
        if len(book.instruments) != 1:
            raise BookError(f"book {book.name}: a policy trades one instrument; remove the others from `instruments`")
        source, bar_s = open_archive(sources.archive, book, sources.start_ns, sources.end_ns), book.features.bar_s
        self._frame = frame = Frame.joined(source.frames(), source.instruments)
        self._inputs = list(archived_inputs(source))
        unsplit = without_splits(frame, splits_among(self._inputs))  # as rules and models see prices
        bars = b.from_events(unsplit.columns, 0, len(frame), np.zeros((1, b.FORMING_WIDTH)), bar_s, bar_periods(book))
        self._candles = bars[:, : b.VOLUME + 1].copy()
        self._rows = np.append(0, bars[:, b.ROW].astype(np.int64) + 1)
        """Number of rows that it takes to close so many candles."""
        counts = np.flatnonzero(np.diff(self._rows, append=-1))  # after a gap, one row may close two
        self._counts = counts[counts >= CANDLES]
        """Number of closed candles at each point."""
        self.steps = len(self._counts) - 1
        if self.steps < 1:
            raise ArchiveError(
                f"{sources.archive}: has {len(bars)} candles of {bar_s} s, and an episode needs more than {CANDLES};"
                " use a longer period, or set features.bar_s to the length of its bars"
            )

    def candles(self, point: int) -> Floats:
        """Return the latest candles, oldest first. They are a copy, because a view's base would hold the future."""
        count = self._counts.item(point)
        return self._candles[count - CANDLES : count].copy()

    def frames(self, first: int, last: int) -> Iterator[Frame]:
        """Yield the rows of the first observation, those of each step, and those after the archive's last candle."""
        lo, hi = self._span(first, last)
        ends = (self._rows.item(count) for count in self._counts[first : last + 1])
        return (self._frame.cut(start, end) for start, end in pairwise(chain([lo], ends, [hi])) if start < end)

    def inputs(self, first: int, last: int) -> list[Event]:
        """Return the texts, commands and funding rates that go with `frames`."""
        start, end = (
            bisect_right(self._inputs, self._frame.observed_at.item(row - 1), key=lambda event: event.observed_at)
            for row in self._span(first, last)
        )
        return self._inputs[start if first else 0 : end if last < self.steps else None]

    def _span(self, first: int, last: int) -> tuple[int, int]:
        lo = self._rows.item(self._counts.item(first) - CANDLES) if first else 0
        return lo, self._rows.item(self._counts.item(last)) if last < self.steps else len(self._frame)


def observation_space(book: Book) -> spaces.Dict:
    """Return the space of `Observer.observe`."""
    return spaces.Dict(
        candles=spaces.Box(0.0, LARGEST, (CANDLES, 5), np.float64),
        sentiment=spaces.Box(np.array([-1.0, 0.0]), np.array([1.0, MAX_TEXTS]), dtype=np.float64),
        news=spaces.Text(book.text.max_texts * (book.text.max_chars + 1), min_length=0, charset=CHARACTERS),
        account=spaces.Box(-LARGEST, LARGEST, (5,), np.float64),
    )


class Observer:
    """Watches a desk. It selects texts as for a voter, without asking a model.

    Everything but the candles is read from the desk, which has seen no later data.
    """

    def __init__(self, desk: Desk) -> None:
        """Start without texts."""
        self._desk, self._capital = desk, float(desk.book.cash)
        silent = replace(desk.book, analysts=AnalystSettings(models=("policy",), on_news=False))
        self._voting = Voting(View(silent))
        self._voting.view.register("market", desk.market.state)

    def apply(self, event: Event) -> None:
        """Follow texts and their fact checks."""
        for handler in () if type(event) is ClockTicked else HANDLERS.get(type(event).__name__, ()):
            if handler.__module__ == questions.__name__:
                list(handler(self._voting, event))  # it may be a generator

    def observe(self, candles: Floats, now: int, wanted: float) -> Observation:
        """Return the observation at `now`. `wanted` is the position that the policy chose last."""
        desk, portfolio = self._desk, self._desk.portfolio.state
        instrument = desk.view.instruments[0]
        count, tone = desk.view.tone(instrument, now)
        news = "\n".join(" ".join(part.text.split()) for part in self._voting.view.text_parts(instrument, now))
        held, rate = portfolio.exposures.item(0) * desk.view.price(0), float(desk.view.rate(0))
        purchase = portfolio.purchases.get(instrument)
        cost = float(purchase.paid) if purchase else rate * float(portfolio.positions[0].cost)
        amounts = rate * held, rate * held - cost, rate * held + float(desk.view.cash())
        return {
            "candles": candles,
            "sentiment": np.array((tone, count)),
            "news": _UNLISTED.sub("?", news),
            "account": np.array([wanted, desk.orders.state.sides[0], *(x / self._capital for x in amounts)]),
        }


class Episode(Backtest):
    """Trades a book whose rule is `POLICY` from one point of a market to another."""

    def __init__(self, book: Book, market: Market, first: int, last: int, decision_ns: int) -> None:
        """Warm a new desk up on the candles of the first observation."""
        inputs = market.inputs(first, last)
        data = Data(market.frames(first, last), inputs)
        super().__init__(book, data, sink=NoLog(self._follow), predictor=lambda _: None)  # the policy answers
        self._market, self._point, self._last = market, first, last
        self._decision_ns, self._digest = decision_ns, model_sha256(book, POLICY)
        self._is_slow = decision_ns > LATENCY_NS
        """Whether the book would take silence for a repeated action too soon. It then gets each one, as if live."""
        self._observer, self._watch = Observer(self.desk), TradingWatch()
        self._wanted, self._equity, self._rejected = 0.0, book.cash, ""
        self._last_command_at = max((each.observed_at for each in inputs if isinstance(each, Command)), default=0)
        self._running = iter(self)
        self.is_over = False
        next(self._running)

    def step(self, position: float) -> Step:
        """Ask for a position from -1 to 1, and replay up to the next candle."""
        if position != self._wanted or self._is_slow:
            self._want(position)
        self._point, self._rejected = self._point + 1, ""
        next(self._running)
        observation, now, truncated = self.observe(), self.now, self._point == self._last
        if truncated:  # as at the end of a replay, fills that are on their way still count
            list(self._running)
        before, self._equity = self._equity, self.desk.view.equity()
        ended = self._why_ended()
        self.is_over = truncated or bool(ended)
        return observation, float(self._equity - before), bool(ended), truncated, self.info(now, ended)

    def observe(self) -> Observation:
        """Return what the policy may know now."""
        return self._observer.observe(self._market.candles(self._point), self.now, self._wanted)

    def info(self, now: int, ended: str = "") -> Info:
        """Return the accounts, and why the book did not do as it was asked."""
        accounts = {"equity": float(self._equity), "fees": float(self.desk.portfolio.state.fees)}
        return {"time_ns": now, **accounts, "rejected": self._rejected, "ended": ended}

    def _want(self, position: float) -> None:
        self._wanted, view = position, self.desk.view
        self._push(
            PositionPredicted(
                id=market_id(view.instruments[0], "action", self._point),
                key=view.instruments[0],
                occurred_at=self.now,
                observed_at=self.now + self._decision_ns,
                model_sha256=self._digest,
                position=position,
                expires_at=LATEST_NS if self._is_slow else 0,
            )
        )

    def _why_ended(self) -> str:
        """Return why no action matters any more, or an empty string. A later command might lift a halt."""
        if self._equity <= 0:
            return "the book has lost all its capital"
        is_flat = not self.desk.portfolio.state.quantity(0) and not self.desk.orders.state.working
        return self._watch.why_halted if is_flat and self.now > self._last_command_at else ""

    def _follow(self, event: Event) -> None:
        self._observer.apply(event)
        self._watch.apply(event)
        if type(event) is TradeRejected or type(event) is OrderRejected:
            self._rejected = event.reason
