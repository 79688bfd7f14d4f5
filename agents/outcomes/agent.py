"""Measures predictions: every BUY and SELL, of a model or of the vote as a whole, against the later price.

A prediction is measured at the first boundary of the asking interval after its horizon, when the book needs a clock
tick anyway. HOLD predicts nothing.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from heapq import heappop, heappush, heapreplace
from operator import attrgetter

import msgspec

from quorum.agents import features as f
from quorum.agents.agent import NEVER, Agent, Handler, Moves, State
from quorum.agents.features import Features
from quorum.agents.outcomes.excursions import Excursions
from quorum.agents.outcomes.scorecards import TIMEFRAMES, Scorecards, timeframe_index
from quorum.agents.rules.regime import REGIMES, regime_index
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_MS, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import OutcomeMeasured
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.decisions import ConsensusReached
from quorum.schemas.events.verdicts import Action, VerdictGiven
from quorum.schemas.fields import Regime

MAX_HORIZON_NS = 7 * NS_PER_DAY
"""Maximum horizon. Predictions for longer are measured after this time."""


class Prediction(msgspec.Struct, kw_only=True, order=True):
    """A BUY or SELL that has not been measured yet. Predictions sort by the end of their horizon, then by age."""

    until: int
    number: int
    """Number of predictions recorded before this one."""
    id: str
    index: int
    model: str
    action: Action
    confidence: float
    made_at: int
    price: float
    """Price of the instrument when the prediction became known."""
    regime: Regime | None = None
    """None unless the book has asked voters ever since the prediction."""
    extremes: tuple[float, float] | None = None
    """Highest and lowest price since the prediction, as of the last snapshot. `Excursions` has the current ones."""


class OutcomesState(State, kw_only=True):
    """`due` is the time of the next measurement."""

    open: list[Prediction]
    """Open predictions as a heap: the next one to measure is first."""
    noted: int = 0
    """Number of predictions so far."""
    scorecards: Scorecards = msgspec.field(default_factory=Scorecards)


class Outcomes(Agent[OutcomesState]):
    """Measures predictions."""

    name = "outcomes"

    def __init__(self, book: Book, features: Features) -> None:
        """`features` provides the prices at both ends."""
        super().__init__(book, OutcomesState(open=[]))
        self._features = features
        self._every = book.analysts.every_min * NS_PER_MIN
        self._bias_ns = book.strategy.bias_ttl_min * NS_PER_MIN
        self._period_ns = book.outcomes.scorecard_days * NS_PER_DAY
        self.is_detailed = bool(book.asked)
        self.excursions = Excursions(len(book.instruments))

    def handlers(self) -> Mapping[type[Event], Handler]:
        """Return handlers for predictions, and for the clock that ends their horizons."""
        return {
            VerdictGiven: self.on_opinion,
            ConsensusReached: self.on_opinion,
            ClockTicked: self.on_clock_ticked,
        }

    def on_opinion(self, event: VerdictGiven | ConsensusReached) -> Iterable[Event]:
        """Record a prediction, even a late one. Unless it has its own horizon, that is the lifetime of a bias."""
        index = self.index_of.get(event.instrument)
        if event.action != "HOLD" and index is not None and self._features.state.seen.item(index, f.SEEN_AT):
            if isinstance(event, ConsensusReached):
                self._note(event, index, "consensus", self._bias_ns)
            else:
                horizon_ns = event.horizon_ms * NS_PER_MS if event.horizon_ms is not None else self._bias_ns
                self._note(event, index, event.model, horizon_ns)
        return ()

    def on_clock_ticked(self, event: ClockTicked) -> Iterable[Event]:
        """Measure predictions whose horizon has ended. Postpone one if its instrument has not traded since."""
        if event.observed_at < self.state.due:
            return ()
        self.excursions.read()
        over, scorecards = self._over(event.observed_at), self.state.scorecards
        emitted: list[Event] = [self._measure(event, prediction) for prediction in over]
        if over and scorecards.due <= event.observed_at:
            emitted += [self.derive(draft, event) for draft in scorecards.close(event.observed_at)]
        return emitted

    def snapshot(self) -> bytes:
        """Encode the state, with predictions in the order in which they will be measured."""
        self.excursions.read()
        for prediction in self.state.open:
            if prediction.regime:
                prediction.extremes = self.excursions.range_of(prediction.number)
        self.state.open.sort()  # still a heap, and independent of the order of insertion
        return super().snapshot()

    def _moved(self, saved: OutcomesState, moves: Moves) -> OutcomesState:
        kept = moves.indexed(dict(enumerate(saved.open)))
        saved.open = list(kept.values())  # sorted by the end of their horizon, and so a heap
        saved.due = saved.open[0].until if saved.open else NEVER
        return saved

    def _restored(self) -> None:
        self.excursions = Excursions(len(self.book.instruments))
        for prediction in self.state.open:
            if self.is_detailed and prediction.extremes:
                self.excursions.track(prediction.number, prediction.index, prediction.made_at, *prediction.extremes)
            else:
                prediction.regime = prediction.extremes = None

    def _note(self, event: VerdictGiven | ConsensusReached, index: int, model: str, horizon_ns: int) -> None:
        state, rows = self.state, self._features.state.rows
        prediction = Prediction(
            until=self._boundary(event.observed_at + min(horizon_ns, MAX_HORIZON_NS)),
            number=state.noted,
            id=event.id,
            index=index,
            model=model,
            action=event.action,
            confidence=event.confidence,
            made_at=event.observed_at,
            price=rows.item(index, f.PRICE),
        )
        if self.is_detailed:
            prediction.regime = REGIMES[regime_index(rows, index)]
            self.excursions.read()
            self.excursions.track(prediction.number, index, prediction.made_at, prediction.price, prediction.price)
        heappush(state.open, prediction)
        state.noted += 1
        state.due = state.open[0].until

    def _over(self, now: int) -> list[Prediction]:
        """Remove and return the predictions whose horizon has ended, the oldest first."""
        state = self.state
        over: list[Prediction] = []
        while state.open and state.open[0].until <= now:
            prediction = state.open[0]
            if self._features.state.seen.item(prediction.index, f.SEEN_AT) > prediction.made_at:
                over.append(heappop(state.open))
            else:
                prediction.until = self._boundary(now + 1)
                heapreplace(state.open, prediction)
        state.due = state.open[0].until if state.open else NEVER
        over.sort(key=attrgetter("number"))
        return over

    def _measure(self, cause: ClockTicked, prediction: Prediction) -> OutcomeMeasured:
        key = self.book.instruments[prediction.index].id
        now = self._features.state.rows.item(prediction.index, f.PRICE)
        horizon_ms = (cause.observed_at - prediction.made_at) // NS_PER_MS
        best, worst = self._excursion(prediction, now) if prediction.regime else (None, None)
        draft = OutcomeMeasured(
            id="",
            key=key,
            occurred_at=0,
            observed_at=0,
            instrument=key,
            prediction=prediction.id,
            model=prediction.model,
            action=prediction.action,
            confidence=prediction.confidence,
            horizon_ms=horizon_ms,
            return_pct=100.0 * (now / prediction.price - 1.0),
            correct=now > prediction.price if prediction.action == "BUY" else now < prediction.price,
            best_pct=best,
            worst_pct=worst,
            timeframe=TIMEFRAMES[timeframe_index(horizon_ms)] if prediction.regime else None,
            regime=prediction.regime,
        )
        measured = self.derive(draft, cause)
        self.state.scorecards.add(measured, self._period_ns)
        return measured

    def _excursion(self, prediction: Prediction, price: float) -> tuple[float, float]:
        """Stop tracking a prediction that ends at `price`. Return its best and worst excursion, in percent."""
        high, low = self.excursions.range_of(prediction.number)
        self.excursions.release(prediction.number)
        high, low = max(high, price) / prediction.price, min(low, price) / prediction.price
        if prediction.action == "BUY":
            return 100.0 * (high - 1.0), 100.0 * (low - 1.0)
        return 100.0 * (1.0 - low), 100.0 * (1.0 - high)

    def _boundary(self, time: int) -> int:
        """Return the first boundary of the asking interval at or after a time."""
        return -(-time // self._every) * self._every
