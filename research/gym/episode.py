"""An episode: a replay that waits for a policy after each candle.

The policy stands where a book's `@model` does: its actions enter the journal as `PositionPredicted`. Sizing, risk,
stops, fills and accounts are the desk's and the simulated exchange's, and nothing here repeats them.
"""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from quorum.replay.backtest import Backtest, Data
from quorum.reports.measures.watch import TradingWatch
from quorum.research.gym.market import Market
from quorum.research.gym.observation import Observation, Observer
from quorum.schemas.base import Event, market_id
from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from quorum.schemas.book.model import model_sha256
from quorum.schemas.events.control import Command
from quorum.schemas.events.decisions import TradeRejected
from quorum.schemas.events.execution import OrderRejected
from quorum.schemas.events.predictions import PositionPredicted
from quorum.storage.log import NoLog

POLICY = replace(Code.of("policy", ""), files=())
"""The rule of a book that a policy trades: a model without a source."""
Info = dict[str, Any]
Step = tuple[Observation, float, bool, bool, Info]


class Episode(Backtest):
    """Trades a book whose rule is `POLICY` from one point of a market to another."""

    def __init__(self, book: Book, market: Market, first: int, last: int, decision_ns: int) -> None:
        """Warm a new desk up on the candles of the first observation."""
        inputs = market.inputs(first, last)
        data = Data(market.frames(first, last), inputs)
        super().__init__(book, data, sink=NoLog(self._follow), predictor=lambda _: None)  # the policy answers
        self._market, self._point, self._last = market, first, last
        self._decision_ns, self._digest = decision_ns, model_sha256(book, POLICY)
        self._observer, self._watch = Observer(self.desk), TradingWatch()
        self._wanted, self._equity, self._rejected = 0.0, book.cash, ""
        self._last_command_at = max((each.observed_at for each in inputs if isinstance(each, Command)), default=0)
        self._running = iter(self)
        self.is_over = False
        next(self._running)

    def step(self, position: float) -> Step:
        """Ask for a position from -1 to 1, and replay up to the next candle."""
        if position != self._wanted:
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
