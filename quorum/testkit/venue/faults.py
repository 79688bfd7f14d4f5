"""What goes wrong between a client and the test venue. Every wire format passes each request through `Faults.run`.

Faults are injected one by one or drawn at seeded rates. docs/venues.md says what each does.
"""

from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import suppress
from random import Random
from typing import Literal, NamedTuple, get_args

from quorum.schemas.base import NS_PER_S
from quorum.testkit.venue.account import AcceptedOrder
from quorum.testkit.venue.engine import MatchingEngine, RejectedError

Call = Literal["place", "cancel", "orders", "trades", "account", "public"]
Fault = Literal[
    "lost_before",
    "lost_after",
    "delayed",
    "late_visibility",
    "error_before",
    "error_after",
    "rate_limit",
    "maintenance",
    "skew",
    "fill_during_cancel",
    "duplicate_trades",
    "reorder_trades",
    "forget",
    "liquidation",
    "manual_trade",
]
Symptom = Literal["lost", "error", "rate_limit", "maintenance"]
FAULTS: tuple[Fault, ...] = get_args(Fault)
ONLY_ON: dict[Fault, tuple[Call, ...]] = {
    "delayed": ("place", "cancel"),
    "late_visibility": ("place",),
    "fill_during_cancel": ("cancel",),
    "duplicate_trades": ("trades",),
    "reorder_trades": ("trades",),
}
DEFAULT_S = 3.0


class FaultError(Exception):
    """The client gets no regular answer: none at all (`lost`), a 5xx (`error`), or a refusal to serve it."""

    def __init__(self, symptom: Symptom, retry_after_s: float = 0.0) -> None:
        super().__init__(symptom)
        self.symptom = symptom
        self.retry_after_s = retry_after_s


class _Planned(NamedTuple):
    fault: Fault
    on: Call | None
    seconds: float


class Faults:
    """Injects failures into requests to the test venue. `rates` gives each fault's probability per private request."""

    def __init__(self, engine: MatchingEngine, rates: Mapping[Fault, float] | None = None, seed: int = 0) -> None:
        self.engine = engine
        self.rates = dict(rates or {})
        self.struck: Counter[Fault] = Counter()
        self._random = Random(seed)  # noqa: S311 - it must be reproducible
        self._planned: list[_Planned] = []
        self._current: Fault | None = None
        self._outage: tuple[Symptom, int] = ("maintenance", 0)

    def inject(self, fault: Fault, on: Call | None = None, *, times: int = 1, seconds: float = DEFAULT_S) -> None:
        """Schedule a fault for the next `times` authenticated requests, or only for requests of the type `on`.

        `seconds` is how long the fault lasts, or how large it is, such as a delay.
        """
        self._planned += [_Planned(fault, on, seconds)] * times

    def run[T](self, call: Call, action: Callable[[], T]) -> T:
        """Handle a request by calling `action`, unless an injected or random fault delays or prevents that.

        `call` is the type of the request. Raises FaultError if the client does not get its answer.
        """
        engine = self.engine
        with engine.lock:
            engine.catch_up()
            symptom, until = self._outage
            if engine.clock() < until:
                raise FaultError(symptom, (until - engine.clock()) / NS_PER_S)
            planned = self._draw(call)
            if planned is None:
                return action()
            self.struck[planned.fault] += 1
            self._current = planned.fault
            try:
                self._disturb(planned)
                self._interrupt(planned, action)
                return action()
            finally:
                self._current = None
                engine.hide_ns = 0

    def cancel(self, order: AcceptedOrder | None) -> bool:
        """Cancel an order from within `run`. Return False if there is none, or a fill gets there first."""
        if self._current == "fill_during_cancel" and order and order.status == "open":
            self.engine.fill(order)
        return order is not None and self.engine.cancel(order)

    def garble[T](self, trades: list[T]) -> list[T]:
        """Return a page of trades, duplicated or reversed if such a fault strikes the current request.

        Call it within `run`.
        """
        if self._current == "duplicate_trades":
            return trades + trades
        return trades[::-1] if self._current == "reorder_trades" else trades

    def _draw(self, call: Call) -> _Planned | None:
        for planned in self._planned:
            if planned.on == call or (planned.on is None and _applies(planned.fault, call)):
                self._planned.remove(planned)
                return planned
        for fault, rate in self.rates.items():
            if self._random.random() < rate and _applies(fault, call):
                return _Planned(fault, call, self._random.uniform(-DEFAULT_S if fault == "skew" else 0, DEFAULT_S))
        return None

    def _disturb(self, planned: _Planned) -> None:
        engine = self.engine
        match planned.fault:
            case "late_visibility":
                engine.hide_ns = int(planned.seconds * NS_PER_S)
            case "skew":
                engine.skew_ns = int(planned.seconds * NS_PER_S)
            case "forget":
                engine.forget()
            case "liquidation":
                for instrument in engine.quotes:
                    engine.liquidate(instrument)
            case "manual_trade":
                market = engine.markets[self._random.choice(sorted(engine.quotes))]
                lot_value = market.lot_size * market.multiplier * engine.quotes[market.instrument].ask
                engine.trade_manually(
                    market.instrument, "buy", (market.min_notional // lot_value + 2) * market.lot_size
                )

    def _interrupt(self, planned: _Planned, action: Callable[[], object]) -> None:
        def unanswered() -> None:
            with suppress(RejectedError):
                action()

        fault = planned.fault
        span_ns = int(planned.seconds * NS_PER_S)
        if fault in ("rate_limit", "maintenance"):
            symptom: Symptom = "rate_limit" if fault == "rate_limit" else "maintenance"
            self._outage = (symptom, self.engine.clock() + span_ns)
            raise FaultError(symptom, planned.seconds)
        if fault == "delayed":
            self.engine.later(span_ns, unanswered)
        elif fault in ("lost_after", "error_after"):
            unanswered()
        elif fault not in ("lost_before", "error_before"):
            return
        raise FaultError("error" if fault.startswith("error") else "lost")


def _applies(fault: Fault, call: Call) -> bool:
    return call != "public" and call in ONLY_ON.get(fault, (call,))
