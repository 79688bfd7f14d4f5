"""Invariants that every desk must satisfy after every event. Tests run their desks through `Witness`."""

from __future__ import annotations

from collections.abc import Callable
from decimal import ROUND_UP, Context, Decimal, localcontext
from fractions import Fraction

import msgspec

from quorum.agents.common import records as f
from quorum.agents.common.frame import Frame
from quorum.agents.common.money import exact
from quorum.agents.common.order import MAX_ATTEMPTS
from quorum.agents.desk import Desk
from quorum.schemas.base import NS_PER_DAY, NS_PER_S, Event
from quorum.schemas.codec import decode, encode
from quorum.schemas.events.control import BookPaused, BookResumed, KillSwitchPulled
from quorum.schemas.events.decisions import ConsensusFailed, ConsensusReached, TradeApproved
from quorum.schemas.events.execution import (
    PARTIAL_EXITS,
    OrderCanceled,
    OrderExpired,
    OrderFilled,
    OrderRejected,
    OrderRequested,
)
from quorum.schemas.events.market import MARKET_EVENTS

EXACT = Context(prec=100)
HOSTILE = Context(prec=3, rounding=ROUND_UP)
"""A context that the surrounding program might have set. No result may depend on it."""
ZERO = Decimal(0)


class Witness:
    """Feeds a desk events, numbered as in a journal, and checks its answers and state against the invariants."""

    def __init__(self, desk: Desk) -> None:
        self.switch_to(desk)
        self.seq = 0
        self._known_ids: set[str] = set()
        self._approvals: dict[str, TradeApproved] = {}
        self._approved_proposals: set[tuple[str, str]] = set()
        self._orders_by_approval: dict[str, list[str]] = {}
        self._settled_questions: set[str] = set()
        self._requested_entries: set[str] = set()
        self._entry_days: list[int] = []
        self._unfilled: dict[str, tuple[str, Decimal]] = {}
        self._reduce_only: set[str] = set()
        self._filled: dict[str, Decimal] = {}
        self._scheduled: dict[str, Decimal] = {}
        """What the schedules had yet to fill before the current journal entry, by instrument."""
        self._halted = False

    def switch_to(self, desk: Desk) -> None:
        """Continue with a desk restored from the last one."""
        self.desk = desk

    def apply(self, event: Event) -> list[Event]:
        """Apply an event as the next journal entry."""
        self.seq += 1
        entry = msgspec.structs.replace(event, book=self.desk.book.name, seq=self.seq)
        return self._checked(entry, lambda: self.desk.apply(entry))

    def apply_row(self, frame: Frame, row: int) -> list[Event]:
        """Apply a row of a frame as the next journal entry."""
        self.seq += 1
        entry = frame.event(row, self.desk.book.name, self.seq)
        return self._checked(entry, lambda: self.desk.apply_row(frame, row, self.seq))

    def scan(self, frame: Frame, lo: int, hi: int) -> int:
        """Apply rows from `lo` on until one needs an answer; return its index, or `hi`."""
        stop = self.desk.scan(frame, lo, hi)
        self.seq += stop - lo
        return stop

    def _checked(self, entry: Event, apply_entry: Callable[[], list[Event]]) -> list[Event]:
        assert decode(encode(entry)) == entry
        if entry.id not in self._known_ids:
            self._follow_order(entry)
        self._known_ids.add(entry.id)
        if isinstance(entry, BookPaused | KillSwitchPulled):
            self._halted = True
        if isinstance(entry, BookResumed):
            self._halted = False
        if isinstance(entry, TradeApproved):
            self._approvals[entry.id] = entry
        self._scheduled = {each.terms.instrument: each.left for each in self.desk.orders.state.schedules.values()}
        with localcontext(HOSTILE):
            answers = apply_entry()
        with localcontext(EXACT):
            self._requested_entries |= {order.id for order in answers if isinstance(order, OrderRequested)}
            for answer in answers:
                self._check_answer(entry, answer)
            self._check_state()
        return answers

    def _check_answer(self, entry: Event, answer: Event) -> None:
        assert decode(encode(answer)) == answer, "canonical, sane, and free of NaN"
        assert type(answer) not in MARKET_EVENTS
        assert answer.id not in self._known_ids, f"two events have the id of {answer}"
        assert answer.cause in self._known_ids, f"nothing is known of the cause of {answer}"
        assert (answer.book, answer.seq) == (self.desk.book.name, entry.seq)
        assert answer.observed_at == answer.occurred_at == entry.observed_at
        self._known_ids.add(answer.id)
        if isinstance(answer, ConsensusReached | ConsensusFailed):
            assert answer.question not in self._settled_questions, "a question is settled once"
            self._settled_questions.add(answer.question)
        elif isinstance(answer, TradeApproved):
            self._check_approval(answer)
        elif isinstance(answer, OrderRequested):
            self._check_order(answer)

    def _check_approval(self, approval: TradeApproved) -> None:
        desk, limits = self.desk, self.desk.risk.state.limits
        self._approvals[approval.id] = approval
        assert approval.proposal in self._known_ids
        kind = f"exit {approval.side}" if approval.reduce_only else "entry"
        assert (approval.proposal, kind) not in self._approved_proposals, "two approvals of one trade"
        self._approved_proposals.add((approval.proposal, kind))
        index = desk.view.index_of[approval.instrument]
        instrument = desk.book.instruments[index]
        held = desk.portfolio.state.quantity(index)
        odd = abs(held) % instrument.lot_size if approval.reduce_only else 0  # left by a fee in the coin
        assert approval.quantity % instrument.lot_size in (0, odd), "not a whole number of lots"
        if approval.reduce_only:
            closes = 1 if approval.side == "sell" else -1
            unfilled = (closes * left for name, left in self._unfilled.values() if name == approval.instrument)
            max_quantity = max(closes * held, ZERO) + sum((left for left in unfilled if left > 0), ZERO)
            max_quantity += self._scheduled.get(approval.instrument, ZERO)
            assert 0 < approval.quantity <= max_quantity, f"an exit of {approval.quantity} from {held}"
            return
        adds_to = approval.adds_to or ZERO
        assert max(held * (1 if approval.side == "buy" else -1), ZERO) == adds_to, "an entry ignores what is held"
        assert not self._halted, "a paused book opens nothing"
        assert not desk.view.open_breaker(index, "flat", "no_increase"), "a tripped breaker opens nothing"
        price = exact(float(desk.market.state.rows[index, f.PRICE]))
        notional = approval.quantity * price * instrument.multiplier
        equity = desk.view.equity()
        assert notional >= instrument.min_notional
        position = notional + adds_to * price * instrument.multiplier
        assert position <= equity * exact(limits.max_position_pct) / 100
        if limits.max_order_notional is not None:
            assert notional <= exact(limits.max_order_notional)
        others = sum((self._exposure(other) for other in range(len(desk.book.instruments)) if other != index), ZERO)
        assert others + position <= equity * exact(limits.max_exposure_pct) / 100
        self._entry_days.append(approval.observed_at // NS_PER_DAY)
        if limits.max_orders_per_day is not None:
            assert self._entry_days.count(self._entry_days[-1]) <= limits.max_orders_per_day
        priced_at = int(desk.market.state.seen[index, f.SEEN_OCCURRED_AT])
        assert approval.observed_at - priced_at <= limits.max_price_age_s * NS_PER_S, "an entry on an old price"
        assert approval.place_by == approval.observed_at + limits.max_order_delay_s * NS_PER_S
        stands = (approval.limit_price or approval.trigger_price) and not (approval.expires_at or approval.request)
        assert stands or approval.expires_at >= approval.observed_at

    def _exposure(self, index: int) -> Decimal:
        """Return the notional held now, or after all working entries have filled if that is larger."""
        held = self.desk.portfolio.state.quantity(index)
        name = self.desk.book.instruments[index].id
        opening = (working for order, working in self._unfilled.items() if order not in self._reduce_only)
        expected = held + sum((left for instrument, left in opening if instrument == name), ZERO)
        return max(abs(held), abs(expected)) * self.desk.view.unit(index)

    def _follow_order(self, event: Event) -> None:
        """Track the unfilled quantity of entries and exits."""
        if isinstance(event, OrderFilled):
            self._filled[event.order] = self._filled.get(event.order, ZERO) + event.quantity
        if isinstance(event, OrderFilled) and event.order in self._unfilled:
            instrument, left = self._unfilled[event.order]
            left -= event.quantity if event.side == "buy" else -event.quantity
            self._unfilled[event.order] = (instrument, left)
        elif isinstance(event, OrderCanceled | OrderExpired | OrderRejected):
            self._unfilled.pop(event.order, None)

    def _check_order(self, order: OrderRequested) -> None:
        approval = self._approvals.get(order.approval)
        assert approval is not None, "an order without an approval"
        assert order.instrument == approval.instrument
        if order.reduce_only:
            self._reduce_only.add(order.id)
        if self.desk.book.execution.style != "market":
            self._check_child(order, approval)
        elif order.role in ("entry", "exit"):
            earlier = self._orders_by_approval.setdefault(order.approval, [])
            held = abs(self.desk.portfolio.state.quantity(self.desk.view.index_of[order.instrument]))
            quantity = held if earlier else approval.quantity
            if earlier and order.exit_kind in PARTIAL_EXITS:
                quantity = min(held, approval.quantity - sum(self._filled.get(name, ZERO) for name in earlier))
            is_for_stop = order.role == "exit" and not approval.reduce_only  # finishes what a stop has begun
            assert (order.side != approval.side, order.quantity) == (is_for_stop, quantity)
            if is_for_stop:
                assert order.reduce_only
                return
            if earlier:
                assert order.role == "exit", "two orders for one decision"
                assert earlier[-1] not in self._unfilled, "an exit is requested again before the last one has ended"
                assert len(earlier) < MAX_ATTEMPTS, "a venue that refuses an exit is asked for ever"
            earlier.append(order.id)
            assert order.reduce_only == approval.reduce_only == (order.role == "exit")
            assert (order.place_by, order.expires_at) == (approval.place_by, approval.expires_at)
            left = order.quantity if order.side == "buy" else -order.quantity
            self._unfilled[order.id] = (order.instrument, left)
        else:
            assert order.reduce_only
            assert (order.place_by, order.expires_at) == (0, 0), "protection lasts"
            assert order.protects in self._requested_entries, "protection belongs to an entry"
            assert (order.side == approval.side, order.quantity) == (False, approval.quantity)

    def _check_child(self, order: OrderRequested, approval: TradeApproved) -> None:
        """Check an order of a book whose entries take several orders."""
        assert order.quantity <= approval.quantity
        assert order.reduce_only == (order.role != "entry")
        if order.role == "entry":
            earlier = self._orders_by_approval.setdefault(order.approval, [])
            assert not any(self._unfilled.get(name, ("", ZERO))[1] for name in earlier), "two children are working"
            assert sum((self._filled.get(name, ZERO) for name in earlier), order.quantity) <= approval.quantity
            assert not self._halted, "a paused book opens nothing"
            earlier.append(order.id)
        if order.role in ("entry", "exit"):
            self._unfilled[order.id] = (order.instrument, order.quantity if order.side == "buy" else -order.quantity)

    def _expected_side(self, index: int) -> int:
        """Return the side that the working orders lead to, or the side held if there are none."""
        working = [order for order in self.desk.orders.state.working.values() if order.index == index]
        entries = [order.side for order in working if order.role == "entry" and not order.canceling]
        entries += [each.terms.side for each in self.desk.orders.state.schedules.values() if each.index == index]
        if entries:
            return 1 if entries[-1] == "buy" else -1
        held = self.desk.portfolio.state.quantity(index)
        return 0 if any(order.closes_all for order in working) else (held > 0) - (held < 0)

    def _check_state(self) -> None:
        """Check the accounts, and the numbers derived from the state."""
        desk, accounts = self.desk, self.desk.portfolio.state
        cost = sum(Fraction(position.cost) for position in accounts.positions)
        earned = Fraction(accounts.realised) - Fraction(accounts.fees)
        assert accounts.cash == Fraction(desk.book.cash) + earned - cost
        for position in accounts.positions:
            assert position.quantity or not position.cost
        for index, side in enumerate(desk.orders.state.sides):
            listings = desk.orders.listings[index]
            assert side == sum(map(self._expected_side, listings if index == listings[0] else [index]))
        states = [agent.state for agent in desk.agents.values()]
        states += [part for state in states for part in state.parts().values()]
        states = [state for state in (*states, desk.strategy.runner) if hasattr(state, "due")]
        assert desk.due == min(state.due for state in states)
        breakers = desk.risk.state.breakers
        scanned = (accounts, breakers) if breakers.day_at == breakers.due else (accounts,)
        assert desk.dispatch_due == min(state.due for state in states if all(state is not each for each in scanned))
