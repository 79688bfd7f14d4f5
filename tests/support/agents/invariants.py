"""Invariants that every desk must satisfy after every event. Tests run their desks through `Witness`."""

from decimal import ROUND_UP, Context, Decimal, localcontext
from fractions import Fraction

from quorum.agents import agenda, valuation
from quorum.agents.delivery import deliver_all
from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.settings import with_new_settings
from quorum.agents.step import advance_to, step
from quorum.ledger.money import CONTEXT, exact
from quorum.ledger.order_states import SIGN
from quorum.schemas.base import NS_PER_DAY, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.codec import decode, encode
from quorum.schemas.events.control import BookPaused, BookResumed, ClockTicked, KillSwitchPulled
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.decisions import ConsensusFailed, ConsensusReached, TradeApproved
from quorum.schemas.events.execution import (
    CancelRequested,
    OrderAnswer,
    OrderFilled,
    OrderRequested,
    ends_order,
)
from quorum.schemas.events.market import MARKET_EVENTS
from quorum.schemas.events.operations import AlertRaised

EXACT = Context(prec=100)
HOSTILE = Context(prec=3, rounding=ROUND_UP)
"""A context that the surrounding program might have set. No result may depend on it."""
ZERO = Decimal(0)


def step_or_vote(desk: Desk, entry: Event) -> list[Event]:
    """Apply a journal record. The result of a vote stands for the question and the verdicts that lead to it."""
    if not isinstance(entry, ConsensusReached | ConsensusFailed):
        return step(desk, entry)
    desk.events = []
    desk.closed_bars = ()
    with localcontext(CONTEXT):
        advance_to(desk, entry)
        deliver_all(desk, [entry])
    agenda.retry_postponed(desk)
    return desk.events


class Witness:
    """Feeds a desk journal records, and checks its answers and state. It keeps its own record of the orders."""

    def __init__(self, desk: Desk) -> None:
        self.desk = desk
        self._known_ids: set[str] = set()
        self._approvals: dict[str, TradeApproved] = {}
        self._decided: set[str] = set()
        """Questions that have a result, proposals that have an approval, and approvals that have an order."""
        self._orders: dict[str, OrderRequested] = {}
        self._unfilled: dict[str, Decimal] = {}
        """By working entry or exit."""
        self._canceling: set[str] = set()
        self._entry_days: list[int] = []
        self._split: set[str] = set()
        """Approvals in shares that a split has replaced."""
        self._halted = False

    def apply(self, entry: Event) -> list[Event]:
        """Apply the next journal record."""
        with localcontext(HOSTILE):
            answers = step_or_vote(self.desk, entry)
        self.check(entry, answers)
        return answers

    def check(self, entry: Event, answers: list[Event]) -> None:
        """Check the answers to a journal record that the desk has just applied, and its state."""
        assert decode(encode(entry)) == entry
        with localcontext(EXACT):
            is_refused = any(isinstance(each, AlertRaised) and each.refuses for each in answers)
            if entry.id not in self._known_ids and not is_refused:
                self._follow(entry)
            self._known_ids.add(entry.id)
            self._orders |= {order.id: order for order in answers if isinstance(order, OrderRequested)}
            for answer in answers:
                self._check_answer(entry, answer)
            self._check_accounts()
            self._check_working(is_decided=type(entry) is ClockTicked)
        working = (order for instrument in self.desk.instrument_list for order in instrument.orders.working.values())
        assert self.desk.open_entries.keys() == {order.id for order in working if order.params.role == "entry"}

    def change(self, entry: Event, book: Book) -> list[Event]:
        """Continue with a desk that has other settings, as if the last journal record had asked for them."""
        self.desk = with_new_settings(self.desk, book)
        for answer in self.desk.events:
            self._check_answer(entry, answer)
        return self.desk.events

    def _follow(self, entry: Event) -> None:
        if isinstance(entry, BookPaused | KillSwitchPulled | BookResumed):
            self._halted = not isinstance(entry, BookResumed)
        elif isinstance(entry, OrderAnswer) and ends_order(entry):
            self._unfilled.pop(entry.order, None)
        elif isinstance(entry, OrderFilled) and (left := self._unfilled.pop(entry.order, ZERO) - entry.quantity) > 0:
            self._unfilled[entry.order] = left

    def _check_answer(self, entry: Event, answer: Event) -> None:
        assert decode(encode(answer)) == answer, "canonical, sane, and free of NaN"
        assert type(answer) not in MARKET_EVENTS
        assert answer.id not in self._known_ids, f"two events have the id of {answer}"
        assert answer.cause in self._known_ids, f"nothing is known of the cause of {answer}"
        assert (answer.book, answer.seq) == (self.desk.book.name, entry.seq)
        assert answer.observed_at == answer.occurred_at == self.desk.now >= entry.observed_at
        self._known_ids.add(answer.id)
        match answer:
            case ConsensusReached() | ConsensusFailed():
                self._once(answer.question, "a question is settled once")
            case TradeApproved():
                self._check_approval(answer)
            case OrderRequested():
                assert type(entry) is ClockTicked, "only a clock event places orders"
                self._check_order(answer)
            case CancelRequested():
                assert answer.order not in self._canceling, "a cancel is requested once"
                self._canceling.add(answer.order)
            case CorporateActionApplied(action="split"):
                self._split |= self._approvals.keys()
                self._unfilled |= {
                    x.id: x.open_quantity for x in self.desk.instruments[answer.instrument].orders.working.values()
                }

    def _once(self, id: str, message: str) -> None:
        assert id not in self._decided, message
        self._decided.add(id)

    def _working(self, instrument: InstrumentState, role: str, side: int) -> dict[str, Decimal]:
        wanted = (instrument.name, role, side)
        orders = map(self._orders.__getitem__, self._unfilled)
        return {x.id: self._unfilled[x.id] for x in orders if (x.instrument, x.role, SIGN[x.side]) == wanted}

    def _reach(self, instrument: InstrumentState, side: int) -> Decimal:
        """Return the position on a side once all working entries have filled."""
        return sum(self._working(instrument, "entry", side).values(), max(side * instrument.position.quantity, ZERO))

    def _check_approval(self, approval: TradeApproved) -> None:
        self._approvals[approval.id] = approval
        assert approval.proposal in self._known_ids
        self._once(approval.proposal, "two approvals of one trade")
        instrument = self.desk.instruments[approval.instrument]
        side = SIGN[approval.side]
        held = instrument.position.quantity
        lot = instrument.spec.lot_size
        odd = abs(held) % lot if approval.reduce_only else 0  # left by a fee in the coin
        assert approval.quantity % lot in (0, odd), "not a whole number of lots"
        if approval.reduce_only:
            closing = sum(
                left for id, left in self._working(instrument, "exit", side).items() if id not in self._canceling
            )
            assert 0 < approval.quantity <= -side * held - closing, f"an exit of {approval.quantity} from {held}"
        else:
            assert self._reach(instrument, side) == (approval.adds_to or ZERO), "an entry ignores what is held"
            self._check_limits(instrument, approval)

    def _check_limits(self, instrument: InstrumentState, approval: TradeApproved) -> None:
        desk = self.desk
        limits = self.desk.limits
        now = approval.observed_at
        assert not self._halted, "a paused book opens nothing"
        assert not desk.restriction_on(instrument, "stop", "close"), "a tripped breaker opens nothing"
        assert now >= desk.breakers.catching_up_until, "a book that is catching up opens nothing"
        units = {each: valuation.unit_value(desk, each, abs(exact(each.market.price))) for each in desk.instrument_list}
        notional = approval.quantity * units[instrument]
        equity = valuation.equity(desk)
        at_its_price = approval.quantity * valuation.unit_value(
            desk, instrument, approval.limit_price or approval.price
        )
        least = instrument.spec.min_notional * valuation.exchange_rate(desk, instrument)
        assert max(notional, at_its_price) >= least, "an entry below the minimum notional"
        position = notional + (approval.adds_to or ZERO) * units[instrument]
        assert limits.max_position_pct is None or position <= equity * exact(limits.max_position_pct) / 100
        if limits.max_order_notional is not None:
            assert notional <= exact(limits.max_order_notional)
        others = sum(
            max(self._reach(x, 1), self._reach(x, -1)) * unit for x, unit in units.items() if x is not instrument
        )
        assert limits.max_exposure_pct is None or others + position <= equity * exact(limits.max_exposure_pct) / 100
        self._entry_days.append(now // NS_PER_DAY)
        if limits.max_orders_per_day is not None:
            assert self._entry_days.count(self._entry_days[-1]) <= limits.max_orders_per_day
        age = instrument.clock.age(instrument.market.priced_at, now)
        assert age <= limits.max_price_age_s * NS_PER_S, "an entry on an old price"
        opens_at = instrument.calendar.opens_at(now) if instrument.calendar else now
        opens_at = max(opens_at, instrument.goal.scheduled_auction.at if instrument.goal.scheduled_auction else 0)
        assert approval.place_by == opens_at + limits.max_order_delay_s * NS_PER_S
        assert approval.expires_at >= now or not (approval.expires_at or approval.request)

    def _check_order(self, order: OrderRequested) -> None:
        approval = self._approvals.get(order.approval)
        assert approval is not None, "an order without an approval"
        assert order.instrument == approval.instrument
        assert order.quantity == approval.quantity or approval.id in self._split
        assert order.reduce_only == (order.role != "entry")
        if order.role in ("stop", "take_profit"):
            assert (order.place_by, order.expires_at) == (0, 0), "protection lasts"
            assert self._orders[order.protects].approval == approval.id, "protection belongs to an entry"
            assert order.side != approval.side
            return
        self._once(approval.id, "two orders for one decision")
        assert (order.side, order.reduce_only) == (approval.side, approval.reduce_only)
        assert (order.place_by, order.expires_at) == (approval.place_by, approval.expires_at)
        if approval.style:
            others = self._working(self.desk.instruments[order.instrument], "entry", SIGN[order.side])
            assert not any(self._approvals[self._orders[x].approval].style for x in others), "two orders of one style"
        self._unfilled[order.id] = order.quantity

    def _check_accounts(self) -> None:
        desk = self.desk
        accounts = self.desk.accounts
        cost = sum(Fraction(each.position.cost) for each in desk.instrument_list)
        earned = Fraction(accounts.realised) - Fraction(accounts.fees)
        assert accounts.balances or accounts.cash == Fraction(desk.book.cash) + earned - cost
        for instrument in desk.instrument_list:
            assert (
                instrument.name in desk.active_instruments
                if instrument.position.quantity
                else not instrument.position.cost
            )

    def _check_working(self, *, is_decided: bool) -> None:
        desk = self.desk
        assert self._unfilled == {
            x.id: x.open_quantity for each in desk.instrument_list for x in each.orders.working.values()
        }
        if is_decided:
            assert desk.decision_due_at == desk.now or not desk.dirty, (
                "something is undecided, and no clock event is due"
            )
            for order in map(self._orders.__getitem__, self._unfilled.keys() - self._canceling):
                is_barred = self._halted or desk.restriction_on(desk.instruments[order.instrument], "stop", "close")
                assert order.reduce_only or not is_barred, "a halt leaves an entry working"
