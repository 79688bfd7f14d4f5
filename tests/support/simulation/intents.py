"""Check that a position the strategy still calls for is proposed again as soon as nothing prevents it.

The expected side follows from the documentation: the rule is long while the fast average of the closes is above the
slow one (the mean of n closes, then weights of 2 / (n + 1); valid after `ema_slow` bars), a vote is valid for
`bias_ttl_min`, and the table of modes combines the two. Averages that differ by less than rounding count as no signal.
A call is answered by a proposal that is not refused; after a refusal, or an entry canceled before it filled, a new
proposal must follow. An operator's `flat` answers it too, and so does a stop or another of the exits of a
position on its side. A market entry that the venue cancels because the price has passed its stop or take-profit counts
as stopped (docs/strategies.md). Only instruments whose market data are all bars are checked.
"""

from dataclasses import dataclass
from typing import TYPE_CHECKING

from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.decisions import (
    ConfirmationRequested,
    ConsensusReached,
    TradeApproved,
    TradeProposed,
    TradeRejected,
)
from quorum.schemas.events.execution import PASSED, OrderCanceled, OrderExpired, OrderFilled, OrderRejected
from quorum.schemas.events.market import BarClosed, QuoteTicked, TradeTicked
from tests.support.simulation.accounts import Violation
from tests.support.simulation.pretrade import is_barred
from tests.support.simulation.sessions import trading_time

if TYPE_CHECKING:
    from tests.support.simulation.checker import Checker

PATIENCE_BARS = 3
"""Maximum number of bars between the end of the obstacle and the proposal."""
ROUNDING = 1e-12
SIDES = {"BUY": 1, "SELL": -1, "HOLD": 0}


@dataclass
class Call:
    """The side that the strategy calls for on one instrument, and whether it was answered."""

    fast: float = 0.0
    slow: float = 0.0
    bars: int = 0
    rule: int = 0
    """1 is long, -1 short, 0 neither; also in `vote` and `side`."""
    vote: int = 0
    voted_at: int = 0
    confidence: float = 0.0
    side: int = 0
    answered: bool = False
    is_kept_flat: bool = False
    """Whether an operator's `flat` is under way. It answers whatever is called for until then."""
    free_bars: int = 0
    """Number of bars since nothing prevents a proposal."""
    seen_at: int = 0
    too_small_at: int = 0
    """Value of `bars` at the last refusal outside a halt; the next proposal may come up to an hour of bars later."""
    refusals: int = 0
    """Entries in a row that the venue has ended unasked. The next follows after 0, 2, 4 … seconds, at `retry_at`."""
    retry_at: int = 0
    followed: bool = True


class Intents:
    """Tracks whether the calls of a book's strategy are answered."""

    def __init__(self, book: Book) -> None:
        self.found: list[Violation] = []
        self._book = book
        self._calls = {each.id: Call(followed=each.traded and not book.execution.route) for each in book.instruments}
        self._accepted: set[str] = set()
        """Proposals that were approved, or left to a person, whose decision is final."""
        self._shortable = {instrument.id: instrument.shortable for instrument in book.instruments}

    def process(self, event: Event, checker: Checker) -> None:  # noqa: C901 # one case per event type
        """Process one event after the checker has processed it."""
        if getattr(event, "request", ""):  # a manual trade suspends the strategy, but only once it is approved
            if isinstance(event, TradeApproved):
                self._calls[event.instrument].followed = False
        elif instrument := checker.kept_flat_by(event):
            self._calls[instrument].is_kept_flat = self._calls[instrument].answered = True
        elif isinstance(event, BarClosed):
            self._on_bar(event, self._calls[event.key], checker)
        elif isinstance(event, TradeTicked | QuoteTicked):
            self._calls[event.key].followed = False
        elif isinstance(event, ConsensusReached) and event.weights is None:
            call = self._calls[event.instrument]
            call.vote = SIDES[event.action]
            call.confidence = event.confidence
            call.voted_at = event.observed_at
            self._turn(event.observed_at, call)
        elif isinstance(event, TradeProposed):
            self._turn(event.observed_at, self._calls[event.instrument])  # a veto may have expired between two bars
            self._calls[event.instrument].free_bars = 0
        elif isinstance(event, ConfirmationRequested) or (isinstance(event, TradeApproved) and not event.reduce_only):
            self._calls[event.instrument].answered = True
            self._accepted.add(event.proposal)
        elif isinstance(event, TradeRejected) and not event.adds:
            self._on_rejected(event, self._calls[event.instrument], checker)
        else:
            self._follow_order(event, checker)
        for name, call in self._calls.items() if isinstance(event, ClockTicked) else ():
            call.is_kept_flat = call.is_kept_flat and bool(checker.accounts.quantity[name] or checker.is_busy(name))

    def rescale(self, instrument: str, factor: float) -> None:
        """Let the averages follow a corporate action."""
        self._calls[instrument].fast *= factor
        self._calls[instrument].slow *= factor

    def _on_rejected(self, event: TradeRejected, call: Call, checker: Checker) -> None:
        """Expect a new proposal, and allow the pause that follows a refusal, even of a trade that was confirmed.

        `refusals` checks that the reason is true.
        """
        if event.proposal not in self._accepted:
            vote = checker.votes.get(event.instrument)
            stop = vote and vote.stop_price
            call.answered = bool(stop and call.side * (float(checker.accounts.price[event.key]) - stop) <= 0)
            call.answered |= "similar trades" in event.reason or event.reason == "losing pattern"  # judged once
            if not checker.halted(event.instrument) and event.limit != "hours":
                call.too_small_at = call.bars
        elif event.reason == "too small":
            call.too_small_at = call.bars

    def _follow_order(self, event: Event, checker: Checker) -> None:
        """Count an entry as an answer if it fills, or if it was a market order whose level has passed."""
        if not isinstance(event, OrderFilled | OrderCanceled | OrderExpired | OrderRejected):
            return
        order = checker.orders.get(event.order)
        if order and (order.request.protects or order.request.exit_kind) and isinstance(event, OrderFilled):
            call = self._calls[order.request.instrument]
            if self._book.strategy.mode == "advisory" and call.rule == -order.sign:
                call.side = call.rule  # a veto may have hidden that the rule is back on the position's side
            call.answered |= call.side == -order.sign  # the position may be older than the call
        if order is None or order.request.role != "entry" or (order.decision and order.decision.approval.adds_to):
            return
        call = self._calls[order.request.instrument]
        if isinstance(event, OrderFilled):
            call.refusals = call.retry_at = 0
        elif order.cancel_at is None and not (isinstance(event, OrderExpired) or order.request.post_only):
            call.retry_at = event.observed_at + min(call.refusals and 2**call.refusals, 3_600) * NS_PER_S
            call.refusals += 1
        if call.side == order.sign and not call.is_kept_flat:
            call.answered = isinstance(event, OrderFilled) or (call.answered and bool(order.fills))
            approval = order.decision and order.decision.approval
            has_fixed_level = approval and (approval.stop_price or approval.take_profit_price)
            if isinstance(event, OrderCanceled) and event.reason == PASSED and has_fixed_level:
                call.answered |= order.request.order_type == "market" and order.cancel_at is None

    def _on_bar(self, bar: BarClosed, call: Call, checker: Checker) -> None:
        self._average(bar.close, call)
        side = self._turn(bar.observed_at, call)
        held = checker.accounts.quantity[bar.key]
        stops = (each for each in checker.orders.values() if (each.request.key, each.request.role) == (bar.key, "stop"))
        wants_flat = side < 0 and not self._shortable[bar.key]  # a stop that has begun to fill goes on at the market
        is_satisfied = held * side > 0 or (wants_flat and (not held or held <= sum(x.left for x in stops if x.fills)))
        is_blocked = self._blocked(bar.key, checker) or is_barred(self._book, bar.key, bar.observed_at)
        is_blocked |= bar.observed_at < call.retry_at
        if not side or is_satisfied or call.answered or is_blocked or not call.followed:
            call.free_bars = 0
            return
        if bar.observed_at <= call.seen_at:  # bars that arrive together are decided together, after the last of them
            return
        call.free_bars = call.free_bars + 1
        call.seen_at = bar.observed_at
        rest = max(1, 60 * NS_PER_MIN // bar.interval_ns) + PATIENCE_BARS
        waits = call.too_small_at and call.bars <= call.too_small_at + rest
        if call.free_bars > PATIENCE_BARS and not waits:
            word = "long" if side > 0 else "short"
            text = (
                f"{word} is called for, nothing stands in the way, and for {call.free_bars} bars nothing was proposed"
            )
            self.found.append(Violation("stuck", bar.observed_at, bar.key, text))
            call.answered = True  # report it only once

    def _turn(self, now: int, call: Call) -> int:
        """Start a new call if the side has changed; a side that returns after a pause is the same call."""
        side = self._side(now, call)
        if side and side != call.side:
            call.side = side
            call.answered = call.is_kept_flat
            call.free_bars = 0
        return side

    def _average(self, close: float, call: Call) -> None:
        settings = self._book.features
        call.bars += 1
        fast, slow = (1 / call.bars if call.bars <= n else 2 / (n + 1) for n in (settings.ema_fast, settings.ema_slow))
        call.fast += fast * (close - call.fast)
        call.slow += slow * (close - call.slow)
        if call.bars >= settings.ema_slow:
            gap = (call.fast - call.slow) / abs(close)
            if abs(gap) < ROUNDING:
                call.rule = 0
            elif gap > 0:
                call.rule = 1
            else:
                call.rule = -1

    def _side(self, now: int, call: Call) -> int:
        """Return the side to enter on, according to the table of modes in docs/voting.md."""
        strategy = self._book.strategy
        if not isinstance(strategy.rule, str):
            return 0  # only the file knows what it wants
        is_valid = call.vote and trading_time(self._book, call.voted_at, now) < strategy.bias_ttl_min * NS_PER_MIN
        vote = call.vote if is_valid else 0
        if strategy.mode == "advisory":
            return 0 if vote == -call.rule or strategy.rule == "none" else call.rule
        if strategy.mode == "override" and call.confidence >= strategy.override_confidence:
            return vote
        return vote if strategy.rule == "none" or vote == call.rule else 0

    @staticmethod
    def _blocked(instrument: str, checker: Checker) -> bool:
        """Return whether a proposal would be refused for a temporary reason."""
        return (
            checker.halted(instrument)
            or checker.is_busy(instrument)
            or checker.is_locked_out()
            or checker.is_catching_up()
        )
