"""Turns signals into target positions: the vote sets the bias, a rule picks the moment.

In mode `consensus`, the book enters when both agree and exits when the vote turns. Mode `override` also acts at once on
a very confident vote. Mode `advisory` follows the rule, and the vote can veto an entry. `target_of` in
`agents.rules.crossing` returns the side to be on. A trade is proposed whenever the book is on another side and no known
reason forbids it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

import numpy as np

from quorum.agents import features as f
from quorum.agents.agent import NEVER, Agent, Handler, State
from quorum.agents.consensus import electorate, is_voided
from quorum.agents.features import Features, bars_needed
from quorum.agents.orders import Orders
from quorum.agents.own_rule import OwnRule, side_of
from quorum.agents.rules.crossing import apply_vote, bias_of, called_for, rule_reasons
from quorum.agents.rules.levels import atr_distance, nearest_stop, on_side
from quorum.agents.rules.records import (
    ADVISORY,
    CONSENSUS,
    EMA_CROSS,
    NO_BIAS,
    NO_RULE,
    OVERRIDE,
    OWN_RULE,
    STAY_OUT,
    Rules,
    Signal,
)
from quorum.agents.rules.sizing import When, conviction_of, entry_price, proposed_again
from quorum.agents.series.graph import Wanted
from quorum.agents.series.model_rule import ModelRule
from quorum.schemas.base import NS_PER_MIN, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import BookResumed, ClockTicked, KillSwitchPulled, RulesChanged
from quorum.schemas.events.decisions import (
    BreakerReset,
    ConfirmationRequested,
    ConsensusReached,
    PositionWanted,
    RuleFailed,
    Target,
    TradeApproved,
    TradeProposed,
    TradeRejected,
)
from quorum.schemas.events.execution import OrderFilled, OrderRejected
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.predictions import PredictionExpired
from quorum.schemas.events.rollout import ModelStageChanged
from quorum.schemas.fields import MAX_NOTE_CHARS

BIAS, STRONG, SPENT, RETRY_AT, ASKED, SHORTABLE, KILLED, WANTED, MANUAL = range(len(Signal._fields))
RETRY_S = 3600
"""Seconds until a trade is proposed again after a rejection that may pass with time."""
_MODE = {"consensus": CONSENSUS, "override": OVERRIDE, "advisory": ADVISORY}
_DIRECTION = {None: 0, 1: 1, -1: -1, 0: STAY_OUT}
_NO_TERMS = Wanted(1.0)
_TARGET: dict[int, Target] = {1: "long", -1: "short", 0: "flat"}


class StrategyState(State, kw_only=True):
    """`signals` is int64[instruments, 9], see Signal. `due` is the time at which the next bias expires."""

    signals: np.ndarray
    until: np.ndarray
    """int64[instruments]: time at which each bias expires, in ns."""
    votes: list[ConsensusReached | None]
    """The consensus behind each bias."""
    proposed: list[int]
    """Side of the last proposal, by instrument."""
    is_killed: bool = False
    """Whether the kill switch is active."""


class Strategy(Agent[StrategyState]):
    """Proposes trades."""

    name = "strategy"
    by_instrument = ("signals", "until", "votes", "proposed")

    def __init__(self, book: Book, features: Features, orders: Orders, rule: OwnRule | ModelRule | None) -> None:
        """`features` provides the indicators, `orders` the side that each instrument is heading for."""
        n = len(book.instruments)
        signals = np.zeros((n, len(Signal._fields)), np.int64)
        state = StrategyState(signals=signals, until=np.full(n, NEVER), votes=[None] * n, proposed=[0] * n)
        super().__init__(book, state)
        self._features, self._orders, self._rule = features, orders, rule
        self._out_by: dict[str, dict[str, str]] = {}
        self.keep_out(self.name, {each.id: "the instrument is closing" for each in book.instruments if each.closing})
        settings = book.strategy
        self.bias_ttl = settings.bias_ttl_min * NS_PER_MIN
        """How long a vote remains the bias, in ns."""
        self._retry_bars = max(1, RETRY_S // book.features.bar_s)
        self._rule_reasons = rule_reasons(book)
        self.rules = np.array(
            Rules(
                mode=_MODE[settings.mode],
                kind=OWN_RULE if rule else EMA_CROSS if settings.rule == "ema_cross" else NO_RULE,
                slow_bars=0 if rule and not (settings.stop_atr or settings.target_atr) else bars_needed(book),
                hold_exits=settings.hold_exits,
            ),
            np.int64,
        )

    def keep_out(self, by: str, reasons: dict[str, str]) -> None:
        """Stay flat in these instruments, each for its reason, until the agent `by` names others."""
        self._out_by[by] = reasons
        self._out = {name: why for _, each in sorted(self._out_by.items()) for name, why in each.items()}
        self._restored()

    def _restored(self) -> None:
        instruments, signals = self.book.instruments, self.state.signals
        signals[:, SHORTABLE] = [any(instruments[k].shortable for k in listings) for listings in self.listings]
        signals[[k for k, listings in enumerate(self.listings) if k != listings[0]], MANUAL] = 1  # the first trades
        signals[:, KILLED] = [self.state.is_killed or instrument.id in self._out for instrument in instruments]
        signals[:, WANTED] = [_DIRECTION[side] for side in self._rule.state.sides] if self._rule else 0

    def adapt(self, before: Book) -> None:
        """Apply the current settings to each vote, drop votes of another electorate, and retry rejected trades."""
        state = self.state
        for k, vote in enumerate(state.votes):
            if vote is not None and electorate(before) != electorate(self.book):
                self._forget(k)
            elif vote is not None:
                state.signals[k, [BIAS, STRONG]] = bias_of(vote, self.book)
                state.until[k] = vote.observed_at + self.bias_ttl
        state.signals[:, RETRY_AT] = 0
        if before.execution.route or self.book.execution.route:  # another listing may have the signal now
            for k, listings in enumerate(self.listings):
                state.signals[k, [ASKED, MANUAL]] = 0, k != listings[0]
        state.due = min(state.until.tolist())

    def handlers(self) -> Mapping[type[Event], Handler]:
        """Return handlers for votes, the clock, the fate of proposals and orders, and events that lift a rejection."""
        return {
            ConsensusReached: self.on_consensus_reached,
            ModelStageChanged: self.on_model_stage_changed,
            PositionWanted: self.on_position_wanted,
            RuleFailed: self.on_rule_failed,
            PredictionExpired: self.on_prediction_expired,
            ClockTicked: self.on_clock_ticked,
            TradeRejected: self.on_trade_rejected,
            TradeApproved: self.on_trade_approved,
            ConfirmationRequested: self.on_confirmation_requested,
            OrderFilled: self.on_order_filled,
            OrderRejected: self.on_order_rejected,
            PositionChanged: self.on_position_changed,
            BreakerReset: self.on_limits_lifted,
            RulesChanged: self.on_limits_lifted,
            BookChanged: self.on_book_changed,
            KillSwitchPulled: self.on_kill_switch_pulled,
            BookResumed: self.on_book_resumed,
        }

    # Market data

    def propose(self, k: int, event: Event) -> Iterable[Event]:
        """Propose the trade that `event`, market data of the `k`-th instrument, calls for."""
        return self._follow(event, k)

    def retry(self, k: int, cause: Event) -> Iterable[Event]:
        """Propose a rejected entry again without waiting for the next bar, if it is still called for."""
        self.state.signals[k, RETRY_AT] = 0
        return self._follow(cause, k)

    def on_position_wanted(self, event: PositionWanted) -> tuple[Event, ...]:
        """Follow the book's own rule. In mode `advisory`, its turn allows a spent side to be entered again."""
        k, signals = self.index_of[event.instrument], self.state.signals
        signals[k, WANTED] = _DIRECTION[side_of(event.position)]
        if self.book.strategy.mode == "advisory":
            signals[k, SPENT] = 0
        if signals.item(k, RETRY_AT) != NEVER:  # the pause was for the last signal
            signals[k, RETRY_AT] = 0
        return self._follow(event, k)

    def on_rule_failed(self, event: RuleFailed) -> tuple[Event, ...]:
        """Forget what the rule wanted."""
        self.state.signals[:, WANTED] = 0
        return ()

    def on_prediction_expired(self, event: PredictionExpired) -> tuple[Event, ...]:
        """Forget what the model wanted."""
        self.state.signals[self.index_of[event.key], WANTED] = 0
        return ()

    # Votes

    def on_consensus_reached(self, event: ConsensusReached) -> tuple[Event, ...]:
        """Set the bias from the vote, and propose a trade if one is called for."""
        k = self.index_of[event.instrument]
        state = self.state
        bias, strong = bias_of(event, self.book)
        apply_vote(k, bias, strong, state.signals, self.rules)
        state.votes[k] = event
        state.until[k] = event.observed_at + self.bias_ttl
        state.due = min(state.until.tolist())
        return self._follow(event, k) if self._features.state.rows.item(k, f.BARS) > 0 else ()

    def on_model_stage_changed(self, event: ModelStageChanged) -> tuple[Event, ...]:
        """Drop every bias that rests on a model which has lost its vote. Positions stay, as when a bias expires."""
        for k, vote in enumerate(self.state.votes):
            if vote is not None and is_voided(vote, event):
                self._forget(k)
        self.state.due = min(self.state.until.tolist())
        return ()

    def on_clock_ticked(self, event: ClockTicked) -> tuple[Event, ...]:
        """Drop every bias that has expired."""
        self._lapse(event.observed_at)
        return ()

    def _lapse(self, now: int) -> None:
        state = self.state
        if now >= state.due:
            for k in np.flatnonzero(state.until <= now).tolist():
                self._forget(k)
            state.due = min(state.until.tolist())

    def _forget(self, k: int) -> None:
        self.state.signals[k, BIAS] = NO_BIAS
        self.state.signals[k, STRONG] = 0
        self.state.until[k] = NEVER
        self.state.votes[k] = None

    # Results of proposals and orders

    def on_trade_rejected(self, event: TradeRejected) -> tuple[Event, ...]:
        """Decide when to propose the trade again, by the reason for its rejection."""
        if event.request:
            return ()
        k = self.lead_of[event.instrument]
        signal, when = self.state.signals[k], When.NOT_REFUSED if event.adds else proposed_again(event.reason)
        signal[ASKED] = 0
        if when is When.NEW_GROUNDS:
            signal[SPENT] = self.state.proposed[k]
        elif when in (When.EVENT, When.OPEN):
            signal[RETRY_AT] = NEVER
        elif when is not When.NOT_REFUSED:
            may_grow = event.reason == "too small" and abs(self._terms(k, self.state.proposed[k]).position) < 1.0
            self.rest(k, 1 if when is When.NEXT_BAR or may_grow else self._retry_bars)
        return ()

    def rest(self, k: int, bars: int) -> None:
        """Propose no entry until `bars` more bars have closed."""
        self.state.signals[k, RETRY_AT] = int(self._features.state.rows.item(k, f.BARS)) + bars

    def on_confirmation_requested(self, event: ConfirmationRequested) -> tuple[Event, ...]:
        """Wait for the person's answer, unless another side is called for in the meantime."""
        k = self.lead_of[event.instrument]
        if not event.request:
            self.state.signals[k, ASKED] = self.state.proposed[k]
        return ()

    def on_trade_approved(self, event: TradeApproved) -> tuple[Event, ...]:
        """Stop waiting for a confirmation."""
        if not event.reduce_only:
            self.state.signals[self.lead_of[event.instrument], ASKED] = 0
        return ()

    def on_order_filled(self, event: OrderFilled) -> tuple[Event, ...]:
        """Mark a side as spent when its stop or target fills, unless the book was about to leave it anyway."""
        k, side = self.lead_of[event.key], self._orders.side_protected_by(event.order)
        if side and self._orders.state.heading.item(k) == side:
            self.spend(k, side)
        return ()

    def spend(self, k: int, side: int) -> None:
        """Do not enter this side again on the same grounds."""
        self.state.signals[k, SPENT] = side

    def on_order_rejected(self, event: OrderRejected) -> tuple[Event, ...]:
        """Pause after the venue has rejected an entry, so that it is not sent again on every bar."""
        order = self._orders.known(event.order)
        if order is not None and order.role == "entry" and not order.post_only:  # for those, it is routine
            self.rest(self.listings[order.index][0], self._retry_bars)
        return ()

    def on_position_changed(self, event: PositionChanged) -> tuple[Event, ...]:
        """Retry rejected trades, as there may be room now. Close a position that filled despite the kill switch."""
        k, signals = self.index_of[event.instrument], self.state.signals
        signals[:, RETRY_AT] = 0
        return self._follow(event, k) if signals.item(k, KILLED) else ()

    # Manual trades

    def stand_aside(self, k: int) -> None:
        """Propose nothing on the `k`-th instrument, unless the book is killed or the instrument is closing."""
        self.state.signals[k, MANUAL] = 1

    def take_back(self, k: int) -> None:
        """Trade the instrument again. The side that is called for now is spent, so an entry needs a new signal."""
        signals = self.state.signals
        signals[k, [MANUAL, RETRY_AT]] = 0
        _, at, target = called_for(k, self._features.state.rows, signals, self._orders.state.heading, self.rules)
        if target and not at:
            signals[k, SPENT] = target

    # Limits

    def on_limits_lifted(self, event: BreakerReset | RulesChanged) -> tuple[Event, ...]:
        """Retry rejected trades. The reset of a breaker that only alerts changes nothing."""
        if type(event) is not BreakerReset or event.action != "alert":
            self.state.signals[:, RETRY_AT] = 0
        return ()

    def on_book_changed(self, event: BookChanged) -> list[Event]:
        """Close positions in instruments that are leaving the book."""
        self._lapse(event.observed_at)
        closing = [k for k, instrument in enumerate(self.book.instruments) if instrument.closing]
        return [answer for k in closing for answer in self._follow(event, k, "the instrument is closing")]

    def on_kill_switch_pulled(self, event: KillSwitchPulled) -> Iterator[Event]:
        """Close all positions, and keep trying until they are closed."""
        self.state.is_killed = True
        self._restored()
        for k in range(len(self.book.instruments)):
            yield from self._follow(event, k, f"kill switch: {event.reason}")

    def on_book_resumed(self, event: BookResumed) -> tuple[Event, ...]:
        """Allow entries again."""
        self.state.is_killed = False
        self.state.signals[:, RETRY_AT] = 0
        self._restored()
        return ()

    # Proposals

    def _follow(self, event: Event, k: int, reason: str = "") -> tuple[Event, ...]:
        """Propose the side that the signals call for, if the book is on another."""
        state = self.state
        if self._rule and _DIRECTION[self._rule.state.sides[k]] != state.signals.item(k, WANTED):
            return ()  # the rule has just turned, and its event follows
        cross, at, target = called_for(
            k, self._features.state.rows, state.signals, self._orders.state.heading, self.rules
        )
        if target == at:
            return ()
        if not at and self.book.strategy.mode != "advisory" and self._orders.is_timing_out(k, target):
            self.spend(k, target)  # a vote from before the exit's fill is no new grounds
            return ()
        return (self.proposal(event, k, target, (reason or self._reason(k, cross))[:MAX_NOTE_CHARS]),)

    def proposal(self, cause: Event, k: int, side: int, reason: str) -> TradeProposed:
        """Propose a side for the `k`-th instrument, with the stop and target that rule, vote and settings give it."""
        self.state.proposed[k] = side
        settings, instrument = self.book.strategy, self.book.instruments[k]
        vote, row = self.state.votes[k], self._features.state.rows[k]
        backing = vote if vote is not None and bias_of(vote, self.book)[0] == side else None
        price, atr = row.item(f.PRICE) or float(instrument.tick_size), row.item(f.ATR)  # a fill may precede any price
        stop, target = (backing.stop_price, backing.target_price) if backing else (None, None)
        own, terms = atr_distance(settings.stop_atr, atr, price) if side else None, self._terms(k, side)
        stop = nearest_stop(stop, terms.stop, own, entry_price(price, terms.limit or None, side), side)
        target = terms.target or on_side(target, price, side)
        proposal = TradeProposed(
            id="",
            key=instrument.id,
            occurred_at=0,
            observed_at=0,
            instrument=instrument.id,
            mode=settings.mode,
            target=_TARGET[side],
            conviction=conviction_of(self.book, backing),
            confidence=backing.confidence if backing and backing.size_hint is not None else None,
            price=price,
            reason=reason,
            consensus=vote.id if vote is not None else "",
            stop_price=stop,
            target_price=target,
            stop_distance=own if stop is None else None,
            target_distance=atr_distance(settings.target_atr, atr, price) if side and target is None else None,
            limit_price=terms.limit or None,
            fraction=abs(terms.position) if abs(terms.position) < 1.0 else None,
        )
        return self.derive(proposal, cause)

    def _terms(self, k: int, side: int) -> Wanted:
        """Return the size and the levels that the book's own rule wants for an entry on this side."""
        wanted = self._rule.wanted(k) if self._rule else _NO_TERMS
        return wanted if wanted.position * side > 0.0 else _NO_TERMS

    def _reason(self, k: int, cross: int) -> str:
        """Describe the rule and the vote in words."""
        if self.state.signals.item(k, KILLED):
            return self._out.get(self.book.instruments[k].id, "the kill switch is pulled")
        vote = self.state.votes[k]
        rule = self._rule.state.reasons[k] if self._rule and cross else self._rule_reasons[cross]
        if vote is None:
            return rule
        return f"{vote.agree} of {vote.of} models say {vote.action} ({vote.confidence:.2f}); {rule}"
