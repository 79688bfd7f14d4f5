"""Sizes each proposal, cuts it to every limit, and records each cut.

No order is placed without an approval from this agent. The strategy's exits are always allowed. An entry, or any
manual trade, may need a person's confirmation.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from decimal import Decimal

import msgspec

from quorum.agents.agent import NEVER, Agent, Handler, Moves, State
from quorum.agents.orders import Orders
from quorum.agents.risk.checks.entry import Standing
from quorum.agents.risk.checks.room import unhedged_sides
from quorum.agents.risk.routing import Router
from quorum.agents.risk.sizer import Sizer
from quorum.agents.rules.money import CENT, ZERO, add, multiply, plain, to_cent, to_tick
from quorum.agents.rules.order import SIGN
from quorum.agents.rules.sizing import (
    ALREADY,
    SIDE_OF,
    Denial,
    Sizing,
    approval_of,
    exit_approval,
    limits_with,
    patience_s,
    permitted,
)
from quorum.schemas.base import NS_PER_DAY, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.risk import RiskSettings
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import (
    BookPaused,
    BookResumed,
    ClockTicked,
    KillSwitchPulled,
    RulesChanged,
    TradeConfirmed,
    TradeDeclined,
    TradeWithdrawn,
)
from quorum.schemas.events.decisions import ConfirmationRequested, TradeApproved, TradeProposed, TradeRejected
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.fields import LATEST_NS, MAX_NOTE_CHARS

_DISPLACED = Denial("a newer proposal takes its place")


class RiskState(State, kw_only=True):
    """`due` is the time at which the next confirmation expires."""

    paused: bool = False
    killed: bool = False
    day: int = 0
    orders_today: int = 0
    rules: dict[str, float]
    """Limits that operators have changed since the start, by name."""
    waiting: dict[str, Sizing]
    """Trades that await a person's confirmation, by the id of the `ConfirmationRequested`."""


class Risk(Agent[RiskState]):
    """Sizes trades and enforces limits."""

    name = "risk"

    def __init__(self, book: Book, sizer: Sizer, orders: Orders, router: Router) -> None:
        """`orders` provides what the book holds or is about to hold."""
        super().__init__(book, RiskState(rules={}, waiting={}))
        self._sizer, self._orders, self._router = sizer, orders, router

    @property
    def limits(self) -> RiskSettings:
        """The limits in force: the book's, with the operators' changes."""
        return self._sizer.limits

    def _moved(self, saved: RiskState, moves: Moves) -> RiskState:
        saved.waiting = moves.indexed(saved.waiting)
        return saved

    def _restored(self) -> None:
        self.state.rules = permitted(self.book.risk, self.state.rules)
        self._sizer.use(limits_with(self.book.risk, self.state.rules))

    def adapt(self, before: Book) -> None:
        """Drop an operator's change to a limit if the new settings change that limit too."""
        now, then = msgspec.structs.asdict(self.book.risk), msgspec.structs.asdict(before.risk)
        self.state.rules = {name: value for name, value in self.state.rules.items() if now[name] == then[name]}
        self._restored()

    def handlers(self) -> Mapping[type[Event], Handler]:
        """Return handlers for proposals, operator commands, the clock and its own approvals."""
        return {
            TradeProposed: self.on_trade_proposed,
            TradeConfirmed: self.on_trade_confirmed,
            TradeDeclined: self.on_trade_declined,
            BookPaused: self.on_book_paused,
            BookResumed: self.on_book_resumed,
            KillSwitchPulled: self.on_kill_switch_pulled,
            RulesChanged: self.on_rules_changed,
            BookChanged: self.on_book_changed,
            ClockTicked: self.on_clock_ticked,
            TradeApproved: self.on_trade_approved,
            PositionChanged: self.on_position_changed,
        }

    # Operators

    def on_book_paused(self, event: BookPaused) -> Iterator[Event]:
        """Block new risk."""
        self.state.paused = True
        yield self.emit(AlertRaised, event, severity="warning", text=f"paused by {event.operator}: {event.reason}")

    def on_book_resumed(self, event: BookResumed) -> Iterator[Event]:
        """Allow new risk again."""
        self.state.paused = self.state.killed = False
        yield self.emit(AlertRaised, event, severity="info", text=f"resumed by {event.operator}: {event.reason}")

    def on_kill_switch_pulled(self, event: KillSwitchPulled) -> Iterator[Event]:
        """Block new risk, and reject trades that await confirmation. The strategy closes open positions."""
        self.state.killed = True
        text = f"kill switch pulled by {event.operator}: {event.reason}"
        yield self.emit(AlertRaised, event, severity="critical", text=text)
        yield from self._reject_all(event, Denial("kill switch"))

    def on_book_changed(self, event: BookChanged) -> list[Event]:
        """Reject trades that await confirmation, so that they are sized under the new settings."""
        return self._reject_all(event, Denial("new settings"))

    def withdraw(self, event: TradeWithdrawn) -> list[Event]:
        """Reject a manual trade if it awaits confirmation."""
        denial = Denial("withdrawn", value=event.operator)
        return self._reject_all(event, denial, lambda sizing: sizing.request == event.request)

    def _reject_all(
        self, cause: Event, denial: Denial, where: Callable[[Sizing], bool] = lambda _: True
    ) -> list[Event]:
        chosen = [confirmation for confirmation, sizing in self.state.waiting.items() if where(sizing)]
        answers = [self._reject_waiting(cause, confirmation, denial) for confirmation in chosen]
        self._reset_due()
        return answers

    def on_rules_changed(self, event: RulesChanged) -> Iterator[Event]:
        """Apply new limits. An unknown name or an invalid value changes nothing."""
        rules = dict(sorted((self.state.rules | event.changes).items()))
        try:
            self._sizer.use(limits_with(self.book.risk, rules))
        except msgspec.ValidationError as error:
            text = f"rules not changed: {error}"[:MAX_NOTE_CHARS]
            yield self.refusal(event, text)
            return
        self.state.rules = rules
        changes = ", ".join(f"{name} {value:g}" for name, value in sorted(event.changes.items()))
        why = f" ({event.reason})" if event.reason else ""
        text = f"limits changed by {event.operator}: {changes}{why}"[:MAX_NOTE_CHARS]
        yield self.emit(AlertRaised, event, severity="info", text=text)

    # Proposals

    def on_trade_proposed(self, event: TradeProposed) -> list[Event]:
        """Close positions on other sides. Approve, cut or reject the new position, or ask a person to confirm it.

        A reversal takes two orders: one that only closes and one that opens. Neither can exceed the limits, no matter
        which fills first or what a resting stop has closed in the meantime.
        """
        index = self.index_of[event.instrument]
        price, wanted = self._sizer.price(index, event.price), SIDE_OF[event.target]
        if event.request:
            return self._on_manual_proposal(event, index, price)
        answers: list[Event] = []
        listings = self.listings[index] if self.listings[index][0] == index else (index,)
        if self.state.waiting:
            answers = self._reject_all(event, _DISPLACED, lambda other: other.index in listings and not other.manual)
        exits = self._close(event, event, index, price)
        for other in listings[1:]:
            exits += self._close(event, event, other, self._sizer.price(other))
        if not wanted or (self._orders.state.heading.item(index) == wanted and not event.adds):
            return answers + (exits or [self._reject(event, Denial(ALREADY[event.target]))])
        sizing = self._routed_entry(event) if len(listings) > 1 and not event.adds else self._entry(event, index, price)
        if isinstance(sizing, Denial):
            return [*answers, *exits, self._reject(event, sizing)]
        if sizing.index != index:
            price = self._sizer.price(sizing.index)
        if self._must_ask(sizing, price):
            return [*answers, *exits, self._ask(event, sizing, price)]
        return [*answers, *exits, self._approve(event, sizing)]

    def _to_close(self, event: TradeProposed, index: int) -> dict[int, Decimal]:
        """Return the quantity that a proposal closes, by side."""
        sides = (-wanted,) if (wanted := SIDE_OF[event.target]) else (1, -1)
        return {side: quantity for side in sides if (quantity := self._orders.at_stake(index, side)) > ZERO}

    def _close(self, cause: Event, event: TradeProposed, index: int, price: Decimal) -> list[Event]:
        """Approve the exits of a proposal."""
        instrument = self.book.instruments[index]
        tick = instrument.tick_size
        return [
            self.derive(exit_approval(event, instrument.id, side, quantity, to_tick(price, tick)), cause)
            for side, quantity in self._to_close(event, index).items()
        ]

    def _entry(self, event: TradeProposed, index: int, price: Decimal) -> Sizing | Denial:
        """Return the size of the new position, or why it is denied."""
        return self._sizer.entry(event, index, price, self._standing(event.observed_at))

    def _routed_entry(self, event: TradeProposed) -> Sizing | Denial:
        """Return the size of the new position at the cheapest venue, or why it is denied."""
        choice = self._router.choose(event)
        if isinstance(choice, Denial):
            return choice
        index, routes = choice
        sizing = self._entry(event, index, self._sizer.price(index))
        return sizing if isinstance(sizing, Denial) else msgspec.structs.replace(sizing, routes=routes)

    def _standing(self, now: int) -> Standing:
        state = self.state
        return Standing(state.killed, state.paused, state.orders_today if now // NS_PER_DAY == state.day else 0)

    def on_trade_approved(self, event: TradeApproved) -> tuple[Event, ...]:
        """Count entries per day, each once, however many child orders it takes."""
        if not event.reduce_only:
            day = event.observed_at // NS_PER_DAY
            self.state.orders_today = self.state.orders_today + 1 if day == self.state.day else 1
            self.state.day = day
        return ()

    def on_position_changed(self, event: PositionChanged) -> list[Event]:
        """Cancel the entries in flight that only a hedge had kept within the limit on net exposure."""
        if self.limits.max_net_exposure_pct is None:
            return []
        sides, cancel = unhedged_sides(self._sizer.facts, event.order), self._orders.cancel_entries
        return [answer for side in sides for answer in cancel(event, "max_net_exposure_pct", None, side)]

    # Manual trades

    def _on_manual_proposal(self, event: TradeProposed, index: int, price: Decimal) -> list[Event]:
        """Decide on a manual trade as a whole: a reversal that is denied or has to wait closes nothing."""
        closes, is_entry = max(self._to_close(event, index).values(), default=ZERO), event.target != "flat"
        if is_entry:
            sizing = self._entry(event, index, price)
        elif closes:
            sizing = self._sizer.exit(event, index, price)
        else:
            sizing = Denial("already flat")
        if isinstance(sizing, Denial):
            return [self._reject(event, sizing)]
        sizing.manual, sizing.closes = event, closes
        if not event.needs_confirmation and not (is_entry and self._must_ask(sizing, price)):
            return self._carry_out(event, sizing)
        if any(other.manual and other.index == index for other in self.state.waiting.values()):
            return [self._reject(event, Denial("another request awaits confirmation"))]
        return [self._ask(event, sizing, price)]

    def _carry_out(self, cause: Event, sizing: Sizing) -> list[Event]:
        """Approve what is left to do of a trade. The strategy's exits were approved when it proposed them."""
        if sizing.manual is None:
            return [self._approve(cause, sizing)]
        answers = self._reject_all(cause, _DISPLACED, lambda other: other.index == sizing.index)
        answers += self._close(cause, sizing.manual, sizing.index, self._sizer.price(sizing.index))
        return answers if sizing.manual.target == "flat" else [*answers, self._approve(cause, sizing)]

    # Confirmation

    def _must_ask(self, sizing: Sizing, price: Decimal) -> bool:
        """Return whether an entry needs confirmation. If not, cap it so that this holds at the fill, too."""
        if self._sizer.asks(sizing.index):
            return True
        bound = self._sizer.exact.get("confirm_above_notional")
        if bound is None:
            return False
        stated = max(price, sizing.price)  # the approval rounds the price to a tick
        if self._notional(sizing, stated, sizing.adds_to) > bound:  # adds must not creep past it
            return True
        sizing.max_notional = min(sizing.max_notional, plain(bound))
        return False

    def _notional(self, sizing: Sizing, price: Decimal, held: Decimal = ZERO) -> Decimal:
        return multiply(add(sizing.quantity, held), multiply(price, self.book.instruments[sizing.index].multiplier))

    def _ask(self, event: TradeProposed, sizing: Sizing, price: Decimal) -> Event:
        sizing.expires_at = event.observed_at + int(self.limits.confirm_within_s) * NS_PER_S
        if sizing.side == "sell" and sizing.limit_price:
            price = max(price, sizing.limit_price)  # it sells for no less
        key = self.book.instruments[sizing.index].id
        request = self.emit(
            ConfirmationRequested,
            event,
            key,
            instrument=key,
            proposal=event.id,
            side=sizing.side,
            quantity=plain(sizing.quantity),
            notional=to_cent(max(self._notional(sizing, price), CENT)),
            expires_at=sizing.expires_at,
            request=event.request,
            target=event.target if event.request else None,
            closes=plain(sizing.closes) or None,
            breaker=self._sizer.asks(sizing.index),
        )
        self.state.waiting[request.id] = sizing
        self.state.due = min(self.state.due, sizing.expires_at)
        return request

    def on_trade_confirmed(self, event: TradeConfirmed) -> Iterator[Event]:
        """Approve a confirmed trade if the position is still the same, cut to what the limits allow now."""
        sizing = self.state.waiting.get(event.confirmation)
        if sizing is None:
            text = f"confirmation {event.confirmation} has no effect: it was answered before, has lapsed, or is unknown"
            yield self.refusal(event, text)
            return
        denial = self._resize(event.observed_at, sizing)
        if denial is None:
            del self.state.waiting[event.confirmation]
            yield from self._carry_out(event, sizing)
        else:
            yield self._reject_waiting(event, event.confirmation, denial)
        self._reset_due()

    def _resize(self, now: int, sizing: Sizing) -> Denial | None:
        """Size a waiting trade again at the current price and limits. Return a denial if it is no longer allowed."""
        index, side = sizing.index, SIGN[sizing.side]
        if sizing.manual and now >= sizing.expires_at:
            return Denial("not confirmed in time")
        closes_more = sizing.manual and self._orders.at_stake(index, -side) > sizing.closes
        was_heading = -side if sizing.closes else side if sizing.adds else 0
        is_resized = sizing.adds and self._orders.open_on(index, side) != sizing.adds_to
        if closes_more or is_resized or self._orders.state.heading.item(index) != was_heading:
            return Denial("the position has changed since")
        if sizing.manual and sizing.manual.target == "flat":
            return None if self._to_close(sizing.manual, index) else Denial("already flat")
        return self._sizer.resize(now, sizing, self._standing(now))

    def on_trade_declined(self, event: TradeDeclined) -> Iterator[Event]:
        """Reject a trade that a person declined."""
        if event.confirmation in self.state.waiting:
            yield self._reject_waiting(event, event.confirmation, Denial("declined", value=event.operator))
        self._reset_due()

    def on_clock_ticked(self, event: ClockTicked) -> Sequence[Event]:
        """Reject trades that were not confirmed in time."""
        now = event.observed_at
        if now < self.state.due:
            return ()
        return self._reject_all(event, Denial("not confirmed in time"), lambda sizing: now >= sizing.expires_at)

    def _reset_due(self) -> None:
        self.state.due = min((s.expires_at for s in self.state.waiting.values()), default=NEVER)

    # Answers

    def _approve(self, cause: Event, sizing: Sizing) -> TradeApproved:
        key = self.book.instruments[sizing.index].id
        place_by = cause.observed_at + self.limits.max_order_delay_s * NS_PER_S
        rests_s = self.book.strategy.limit_expiry_s if sizing.limit_price else 0
        lasts_s = max(patience_s(self.limits, self.book.features.bar_s), rests_s)
        expires_at = self._sizer.facts.priced_at(sizing.index) + lasts_s * NS_PER_S
        approval = approval_of(sizing, key, place_by, min(expires_at, LATEST_NS), self.book.execution.style)
        return self.derive(approval, cause)

    def _reject(self, event: TradeProposed, denial: Denial) -> Event:
        return self._rejection(event, event.instrument, event.id, event, denial)

    def _reject_waiting(self, cause: Event, confirmation: str, denial: Denial) -> Event:
        sizing = self.state.waiting.pop(confirmation)
        return self._rejection(cause, self.book.instruments[sizing.index].id, sizing.proposal, sizing, denial)

    def _rejection(self, cause: Event, key: str, proposal: str, terms: TradeProposed | Sizing, denial: Denial) -> Event:
        why = msgspec.structs.asdict(denial) | {"request": terms.request, "adds": terms.adds}
        return self.emit(TradeRejected, cause, key, instrument=key, proposal=proposal, **why)
