"""Independent checker of a run: reads only its events, in journal order, and trusts none of them.

Limits, checked at each fill that opens or increases a position:

- The position, valued at the fill's price, is at most `max_position_pct` of the equity known at its approval, and at
  most the order's `max_notional`.
- It is no larger than the quantity approved for its side. A reversal counts from the position held at its request.
- The gross exposure is at most `max_exposure_pct` of the equity known at the book's latest approval of an entry. The
  limit restricts orders, not price moves: the filled position counts at the price of the fill, every other one at the
  price known at that approval, or at the price of its own later fill if that is lower. So a position whose price has
  doubled since breaks nothing, but the next approval must count it at its new price. The order's own approval may
  stand in for the latest, and so may a later one whose position is held.
- In another currency, a position counts at the rate known at the approval.

Other modules: `protection` checks stops, `intents` missing proposals, `refusals` the reasons of rejections,
`freshness` old prices, and `entries` limit orders and routing. This one also checks breakers, orders and accounts.
Venue time is a fill's `occurred_at`; a decision of the book at `t` reaches the venue at `t` + latency.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from decimal import Context, Decimal, localcontext
from typing import Any

import msgspec

from quorum.schemas.base import NS_PER_DAY, NS_PER_MS, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from quorum.schemas.events.accounting import EquityMarked, PositionChanged
from quorum.schemas.events.control import (
    BookPaused,
    BookResumed,
    KillSwitchPulled,
    RulesChanged,
    TradeConfirmed,
    TradeRequested,
)
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.decisions import (
    BreakerReset,
    BreakerTripped,
    ConfirmationRequested,
    ConsensusReached,
    StopApproved,
    TradeApproved,
)
from quorum.schemas.events.execution import (
    CancelRequested,
    FundingPaid,
    OrderCanceled,
    OrderExpired,
    OrderFilled,
    OrderRejected,
    OrderRequested,
    PositionAdjusted,
)
from quorum.schemas.events.market import BarClosed, TradeTicked
from quorum.schemas.events.operations import AlertRaised
from tests.support.simulation.accounts import MARKET, ZERO, Accounts, Violation, price_of
from tests.support.simulation.actions import Action
from tests.support.simulation.entries import wrong_entries
from tests.support.simulation.exits import mismanaged
from tests.support.simulation.freshness import Freshness
from tests.support.simulation.intents import Intents
from tests.support.simulation.orders import Decision, End, Order
from tests.support.simulation.portfolios import Weights
from tests.support.simulation.pretrade import faults
from tests.support.simulation.protection import unprotected
from tests.support.simulation.refusals import LossLimits, false_refusals

EXACT = Context(prec=80)
SLACK = 1 + Decimal("1e-9")
"""Tolerance for rounded limits."""
LIQUIDATION = "external/liquidation/"
AVERAGE_STEP = Decimal("1e-9")
"""Tolerance per fill for realised PnL, because average costs are rounded; cash, equity and quantities are exact."""


@dataclass
class Halt:
    """Period in which no position may open, caused by a breaker, a pause or the kill switch."""

    what: str
    key: str
    at: int
    seq: int
    end_at: int | None = None
    end_seq: int | None = None


def violations(book: Book, events: Iterable[Event]) -> list[Violation]:
    """Return the violations of a run. `events` are all of its events, with market data, in journal order."""
    return Checker(book).violations(list(events))


class Checker:
    """Checks a run event by event."""

    def __init__(self, book: Book) -> None:
        self.book: Book = book
        self.latency_ns = book.venue.latency_ms * NS_PER_MS
        self.accounts: Accounts = Accounts(book)
        self.orders: dict[str, Order] = {}
        self.halts: list[Halt] = []
        self.found: list[Violation] = []
        self.bars: dict[tuple[str, int], BarClosed] = {}
        """Bars by instrument and end. A fill may be journaled before its bar."""
        self.turned_at: dict[str, int] = {}
        """By instrument, the journal record at which the strategy has last changed sides."""
        self.has_one_size = book.strategy.rule in ("ema_cross", "none")
        """Whether the strategy only ever asks for a full position."""
        self._intents = Intents(book)
        self._freshness = Freshness()
        self._loss_limits = LossLimits(book)
        self._weights = Weights(self) if book.has_portfolio else None
        self.limits: dict[str, Decimal | None] = {
            name: None if value is None else Decimal(repr(float(value)))
            for name, value in msgspec.structs.asdict(book.risk).items()
            if not isinstance(value, dict | tuple | str | Code)
        }
        self._most = self.limits | {name: Decimal(repr(most)) for name, most in book.risk.may_rise_to.items()}
        self._market: list[Event] = []
        self.last_market_event: dict[str, Event] = {}
        self.decisions: dict[str, Decision] = {}
        self._sized_by: dict[str, Decision] = {}
        self._latest: Decision | None = None
        self._last_fill: dict[str, tuple[int, Decimal]] = {}
        self._approved_today: Counter[int] = Counter()
        self._delisted: set[str] = set()
        self._liquidations: dict[int, dict[str, Decimal]] = {}
        """By time, the prices at which the venue closes all positions."""
        self._restated: dict[str, tuple[int, Decimal]] = {}
        """Journal position of an instrument's last split or delisting, and the position after it."""
        self._asked: dict[str, ConfirmationRequested] = {}
        self._confirmed: dict[str, ConfirmationRequested] = {}
        """By proposal, the confirmations that no approval has used."""
        self.asking: dict[tuple[str, str], int] = {}
        """By rule and key, the journal record since which a breaker asks for confirmation."""
        self.put_to_person: set[str] = set()
        """The proposals for which a confirmation was requested."""
        self.votes: dict[str, ConsensusReached] = {}
        self._requests: dict[str, TradeRequested] = {}
        self._realised = ZERO
        self._fills = self._now = 0
        self._handlers: dict[type[Event], Callable[[Any], None]] = {
            BookPaused: lambda event: self._halt("pause", event),
            KillSwitchPulled: lambda event: self._halt("kill switch", event),
            BookResumed: lambda event: self._lift(("pause", "kill switch"), event),
            BreakerTripped: lambda event: self._halt(event.rule, event),
            BreakerReset: lambda event: self._lift((event.rule,), event),
            RulesChanged: self._on_rules,
            ConfirmationRequested: self._on_asked,
            ConsensusReached: lambda event: self.votes.update({event.instrument: event}),
            TradeConfirmed: self._on_confirmed,
            TradeRequested: lambda event: self._requests.update({event.id: event}),
            TradeApproved: self._on_approved,
            StopApproved: self._on_widened,
            OrderRequested: self._on_order,
            CancelRequested: self._on_cancel,
            OrderFilled: self._on_filled,
            CorporateActionTaken: self._on_action,
            FundingPaid: self._on_funding,
            PositionAdjusted: self._on_adjusted,
            OrderRejected: self._on_end,
            OrderCanceled: self._on_end,
            OrderExpired: self._on_end,
            PositionChanged: self._on_position,
            EquityMarked: self._on_marked,
        }

    def violations(self, events: list[Event]) -> list[Violation]:
        """Process all events of a run, and return its violations."""
        for event in events:
            if isinstance(event, OrderFilled) and event.order.startswith(LIQUIDATION):
                self._liquidations.setdefault(event.occurred_at, {})[event.key] = event.price
        self.bars = {(each.key, each.occurred_at): each for each in events if isinstance(each, BarClosed)}
        with localcontext(EXACT):
            for event in events:
                self.process(event)
            self._check_protection()
        found = [*self.found, *self._intents.found, *self._freshness.found]
        return sorted(found, key=lambda violation: violation.at)

    def process(self, event: Event) -> None:
        """Process one event."""
        self._now = event.observed_at
        if isinstance(event, MARKET):
            self._market.append(event)
            self.last_market_event[event.key] = event
            self.accounts.reprice(event)
        else:
            handle = self._handlers.get(type(event))
            if handle is not None:
                handle(event)
        self._intents.process(event, self)
        self._freshness.process(event, self)
        self._report_all("entry", event, wrong_entries(event, self))
        self._report_all("false refusal", event, false_refusals(event, self))
        self._report_all("false alarm", event, self._loss_limits.faults(event, self))
        self._report_all("pre-trade", event, faults(event, self))
        self._report_all("exits", event, mismanaged(event, self))
        if self._weights:
            self._report_all("weights", event, self._weights.faults(event))

    def _check_protection(self) -> None:
        orders = list(self.orders.values())
        for instrument in self.book.instruments:
            restated = self._restated.get(instrument.id)
            self.found += unprotected(self.book, instrument, orders, self._market, self.halts, restated)

    def _report_all(self, kind: str, event: Event, texts: Iterable[str]) -> None:
        for text in texts:
            self._report(kind, event, event.key, text)

    def _report(self, kind: str, event: Event, instrument: str, text: str) -> None:
        self.found.append(Violation(kind, event.observed_at, instrument, text))

    # Conditions that forbid new risk

    def halted(self, instrument: str) -> bool:
        """Return whether a halt currently forbids new risk on an instrument."""
        return instrument in self._delisted or any(
            halt.end_seq is None and halt.key in (instrument, self.book.name) for halt in self.halts
        )

    def kept_flat_by(self, event: Event) -> str:
        """Return the instrument if an event grants an operator's `flat` that needed no order, or an empty string."""
        request = self._requests.get(event.cause) if isinstance(event, AlertRaised) and not event.refuses else None
        return request.instrument if request and request.target == "flat" and not request.needs_confirmation else ""

    def is_busy(self, instrument: str) -> bool:
        """Return whether an instrument has a working entry or exit."""
        roles = ("entry", "exit")
        return any(order.left and order.request.role in roles for order in self._orders_on(instrument))

    def price_age_s(self, instrument: str) -> float:
        """Return the age of an instrument's last price, in seconds of trading time."""
        return self._freshness.age_s(self.book, instrument, self._now)

    def last_close(self, instrument: str) -> Decimal | None:
        """Return the close of the book's last bar before that of an instrument's last price. Quotes make no bars."""
        last = self.last_market_event.get(instrument)
        for each in reversed(self._market):
            is_traded = each.key == instrument and isinstance(each, BarClosed | TradeTicked)
            if is_traded and last and self._bar_of(each) < self._bar_of(last):
                return price_of(each)
        return None

    def _bar_of(self, event: Event) -> int:
        return (event.occurred_at - isinstance(event, BarClosed)) // (self.book.features.bar_s * NS_PER_S)

    def is_catching_up(self) -> bool:
        """Return whether the book works through a backlog, in which it follows no target."""
        return self._now < self._freshness.old_until

    def is_locked_out(self) -> bool:
        """Return whether no entry can be approved: the daily limit is reached, or equity is not positive."""
        most = self.limits["max_orders_per_day"]
        is_used_up = most is not None and self._approved_today[self._now // NS_PER_DAY] >= most
        return is_used_up or self.accounts.equity() <= 0

    def traded_at(self, fill: OrderFilled) -> int:
        """Return the latest time of a fill's trade. A bar ends just before the time that it and its fills carry."""
        bar = self.bars.get((fill.key, fill.occurred_at))
        # A fill at the next bar's open has the same time, but is only known with that bar.
        is_within = bar is not None and fill.observed_at <= max(bar.observed_at, bar.occurred_at + self.latency_ns)
        return fill.occurred_at - is_within

    def _orders_on(self, instrument: str) -> list[Order]:
        return [order for order in self.orders.values() if order.request.instrument == instrument]

    def _halt(self, what: str, event: Event) -> None:
        if isinstance(event, BreakerTripped) and event.response in ("ask", "alert"):
            if event.response == "ask":
                self.asking.setdefault((event.rule, event.key), event.seq)
            return
        key = event.key if isinstance(event, BreakerTripped) else self.book.name
        self.halts.append(Halt(what, key, event.observed_at, event.seq))

    def _lift(self, what: tuple[str, ...], event: Event) -> None:
        self.asking.pop((what[0], event.key), None)
        for halt in self.halts:
            if (
                halt.end_seq is None
                and halt.what in what
                and (halt.what in ("pause", "kill switch") or halt.key == event.key)
            ):
                halt.end_at = event.observed_at
                halt.end_seq = event.seq

    def _on_rules(self, event: RulesChanged) -> None:
        changes = {name: Decimal(repr(value)) for name, value in event.changes.items()}
        if all(value <= (self._most[name] or value) for name, value in changes.items()):
            self.limits |= changes

    # Approvals and orders

    def _on_asked(self, event: ConfirmationRequested) -> None:
        self._asked[event.id] = event
        self.put_to_person.add(event.proposal)

    def _on_confirmed(self, event: TradeConfirmed) -> None:
        if (asked := self._asked.pop(event.confirmation, None)) and event.observed_at < asked.expires_at:
            self._confirmed[asked.proposal] = asked
            if request := self._requests.get(asked.request):  # the book now answers in the name of the confirmation
                self._requests[event.id] = msgspec.structs.replace(request, needs_confirmation=False)

    def _on_approved(self, approval: TradeApproved) -> None:
        decision = Decision(approval, self.accounts.equity(), dict(self.accounts.price), dict(self.limits))
        self.decisions[approval.id] = decision
        if approval.reduce_only:
            return
        self._latest = decision
        self._approved_today[approval.observed_at // NS_PER_DAY] += 1
        most = self.limits["max_orders_per_day"]
        count = self._approved_today[approval.observed_at // NS_PER_DAY]
        if most is not None and count > most:
            self._report(
                "orders a day", approval, approval.instrument, f"approved entry {count} of a day that has {most}"
            )
        self._check_consent(approval)

    def _check_consent(self, approval: TradeApproved) -> None:
        name = approval.instrument
        most = self.limits["confirm_above_notional"]
        notional = approval.quantity * approval.price * self.accounts.units[name] * self.accounts.rate(name)
        request = self._requests.get(approval.request)
        consent = self._confirmed.pop(approval.proposal, None)
        is_needed = (most is not None and notional > most * SLACK) or (request and request.needs_confirmation)
        is_given = consent and consent.side == approval.side and approval.quantity <= consent.quantity
        if not is_given and (is_needed or any(key in (name, self.book.name) for _, key in self.asking)):
            self._report("unconfirmed", approval, name, f"nobody confirmed a trade of {notional:.2f}")

    def _on_widened(self, approval: StopApproved) -> None:
        if self.halted(approval.key):
            self._report("widened in a halt", approval, approval.key, "a wider stop is new risk")
        for order in self._orders_on(approval.key):
            level = approval.stop_price * order.sign if approval.stop_price else Decimal("-Infinity")
            order.widest = min(level, order.widest or level)

    def _on_order(self, request: OrderRequested) -> None:
        decision = self.decisions.get(request.approval)
        name = request.instrument
        others = self._orders_on(name)
        exits = [order for order in others if order.request.role == "exit" and order.left]
        order = Order(request, decision, self.accounts.quantity[name], request.observed_at + self.latency_ns, exits)
        order.may_short = any(each.id == name and each.shortable for each in self.book.instruments)
        self.orders[request.id] = order
        if request.role == "exit":
            for other in others:
                if other.request.seq == request.seq and not other.fills:
                    other.exits.append(order)
        if decision is None:
            self._report("no approval", request, name, f"no approval {request.approval!r} allows this {request.role}")
        elif request.role == "entry":
            self._check_entry(order, decision, [other for other in others if other.request.role == "entry"])
        elif not request.reduce_only:
            self._report("may open", request, name, f"this {request.role} is not reduce-only")

    def _check_entry(self, order: Order, decision: Decision, siblings: list[Order]) -> None:
        request = order.request
        name = order.request.instrument
        asked = sum((o.filled + o.left for o in siblings if o.request.approval == request.approval), request.quantity)
        if asked > decision.approval.quantity or request.side != decision.approval.side:
            approved = f"{decision.approval.side} {decision.approval.quantity}"
            text = f"asked to {request.side} {asked} where {approved} was approved"
            self._report("beyond approval", request, name, text)
        order.rungs = [other for other in siblings if other.left and other.request.side == request.side]
        order.widest = next((other.widest for other in siblings if other.decision is decision), None)
        for other in order.rungs:
            other.rungs.append(order)
        is_rung = self.book.strategy.code and decision.approval.adds_to
        if any(not is_rung or other.decision is decision for other in order.rungs):
            self._report("two entries", request, name, "another entry on this side is still working")

    def _on_cancel(self, request: CancelRequested) -> None:
        order = self.orders.get(request.order)
        if order is not None and order.cancel_at is None:
            order.cancel_at = request.observed_at

    def _on_end(self, end: End) -> None:
        if end.order in self.orders:
            self.orders[end.order].end = end

    # Fills

    def _on_filled(self, fill: OrderFilled) -> None:
        if fill.order.startswith(LIQUIDATION):
            self._on_liquidated(fill)
            return
        order = self.orders.get(fill.order)
        if order is None:
            self._report("unknown order", fill, "", f"filled {fill.order!r}, which was never requested")
            return
        name = order.request.instrument
        order.fills.append(fill)
        order.filled += fill.quantity
        self._fills += 1
        if not self.accounts.is_recent_rate(fill):
            self._report("rate", fill, name, f"no recent prices give the rate {fill.rate}")
        if name in self._delisted:
            self._report("delisted", fill, name, "an order filled after the delisting")
        if order.filled > order.request.quantity or fill.side != order.request.side:
            text = f"{fill.side} {order.filled} in all, of {order.request.side} {order.request.quantity}"
            self._report("overfilled", fill, name, text)
        before = self.accounts.quantity[name]
        self._realised = self.accounts.fill(name, fill)
        after = self.accounts.quantity[name]
        order.covered += min(fill.quantity, max(-order.sign * before, ZERO))
        if order.request.is_stop_entry and not order.request.limit_price and before * order.sign < 0:
            self._report("opposed", fill, name, f"a stop entry traded against a position of {before}")
        if after * order.sign > 0:
            self._check_opening(order, fill, before, after)
        self._last_fill[name] = (fill.seq, fill.price)

    def _on_liquidated(self, fill: OrderFilled) -> None:
        """Check that the venue closes whole positions, and only in an account that is ruined at their fills' prices."""
        accounts = self.accounts
        is_ruined = True
        if prices := self._liquidations.pop(fill.occurred_at, None):  # the first fill of a liquidation
            accounts.price |= prices
            rates = {each.id: Decimal(repr(each.maintenance_margin_pct)) / 100 for each in self.book.instruments}
            margin = sum(abs(accounts.worth(name)) * rate for name, rate in rates.items())
            is_ruined = accounts.equity() <= margin * SLACK
        self._realised = accounts.fill(fill.key, fill)
        self._fills += 1
        if accounts.quantity[fill.key] or not is_ruined:
            self._report("unknown order", fill, fill.key, "the venue liquidated a sound account, or part of a position")

    def _check_opening(self, order: Order, fill: OrderFilled, before: Decimal, after: Decimal) -> None:
        """Check a fill that opens or increases a position against all of its limits."""
        name = order.request.instrument
        request = order.request
        if request.reduce_only:
            self._report("reduce-only", fill, name, f"a reduce-only {request.role} took {before} to {after}")
            return
        if after < 0 and not order.may_short:
            self._report("short", fill, name, f"went short {after}, which the instrument does not allow")
        worth = abs(after) * fill.price * self.accounts.units[name]
        if request.max_notional is not None and worth > request.max_notional * SLACK:
            self._report("max notional", fill, name, f"worth {worth:.2f}, the order allows {request.max_notional:.2f}")
        if abs(after) > order.aim:
            self._report("beyond approval", fill, name, f"went from {before} to {after}, approved were {order.aim}")
        if order.decision is not None and self._latest is not None:
            self._check_limits(order.decision, self._latest, fill, name, worth)
        self._check_halts(order, fill)

    def _check_limits(self, decision: Decision, latest: Decision, fill: OrderFilled, name: str, worth: Decimal) -> None:
        most = decision.most("max_position_pct")
        if worth * self.accounts.rate(name, decision.prices) > most * SLACK:
            text = f"worth {worth:.2f}, {worth / decision.equity:.1%} of equity; the limit is {most:.2f}"
            self._report("position limit", fill, name, text)
        # Prices move, so the sum must have fitted when this order was sized, or when a later one was.
        self._sized_by[name] = decision
        units = abs(self.accounts.quantity[name]) * self.accounts.units[name]
        held = [each for other, each in self._sized_by.items() if self.accounts.quantity[other]]
        later = [latest, *(each for each in held if each.approval.seq > decision.approval.seq)]
        views = [(decision, decision.approval.price), *((each, each.prices[name]) for each in later)]
        excess = [
            self._exposure(view, name, min(worth, units * price)) - view.most("max_exposure_pct")
            for view, price in views
        ]
        if min(excess) > latest.most("max_exposure_pct") * (SLACK - 1):
            text = f"all positions are worth {min(excess):.2f} more than the limit"
            self._report("exposure limit", fill, name, text)

    def _exposure(self, decision: Decision, name: str, worth: Decimal) -> Decimal:
        """Return the gross exposure at the prices of a decision, with `worth` as the value of instrument `name`."""
        total = worth * self.accounts.rate(name, decision.prices)
        for other, quantity in self.accounts.quantity.items():
            if other == name or not quantity:
                continue
            seq, paid = self._last_fill[other]
            price = decision.prices.get(other, paid)
            if seq > decision.approval.seq:
                price = min(price, paid)
            rate = self.accounts.rate(other, self.accounts.price | decision.prices)
            total += abs(quantity) * price * self.accounts.units[other] * rate
        return total

    def _check_halts(self, order: Order, fill: OrderFilled) -> None:
        """Report an opening fill after a halt, a cancel or a fill of the order's own stop took effect."""
        name = order.request.instrument
        request = order.request
        over = fill.occurred_at - self.latency_ns
        for halt in self.halts:
            open_then = halt.end_seq is None or request.seq < halt.end_seq
            if halt.key in (name, self.book.name) and open_then and over > halt.at:
                after_s = (over - halt.at) / 1e9
                self._report("opened in a halt", fill, name, f"opened {after_s:g} s after {halt.what} took effect")
                break
        if order.cancel_at is not None and over > order.cancel_at:
            self._report("filled after cancel", fill, name, "opened after the order's cancel took effect")
        for other in self.orders.values():
            stops = other.request.protects == request.id or other.decision is order.decision
            if other.request.role == "stop" and stops and other.fills and over > other.fills[0].observed_at:
                self._report("opened after its stop", fill, name, "opened though the entry's own stop had traded")

    # Accounts

    def _on_funding(self, paid: FundingPaid) -> None:
        self._realised = self.accounts.fund(paid)

    def _on_action(self, event: CorporateActionTaken) -> None:
        name = event.key
        instrument = next(each for each in self.book.instruments if each.id == event.key)
        if name in self._delisted:
            return
        if name not in self.accounts.price:  # so nothing is held or ordered
            assert not self.accounts.quantity[name]
            assert not self._orders_on(name)
            self._delisted |= set() if event.action in ("split", "dividend") else {name}
            return
        action = Action(event, instrument)
        before = self.accounts.price[name]
        orders = self._orders_on(name)
        self._realised = action.book(self.accounts)
        self._fills = self._fills + 1
        self._intents.rescale(name, float(self.accounts.price[name] / before))
        if event.action == "dividend":
            return
        self.found += unprotected(self.book, instrument, orders, self._market, self.halts, self._restated.get(name))
        self._restated[name] = event.seq, self.accounts.quantity[name]
        self._delisted |= set() if event.action == "split" else {name}
        for order in orders:
            action.restate(order)
        if name in self._last_fill:
            self._last_fill[name] = self._last_fill[name][0], action.price(self._last_fill[name][1])
        for decision in self.decisions.values():
            if name in decision.prices:
                decision.prices[name] = action.price(decision.prices[name])
            if decision.approval.instrument == name:
                decision.approval = msgspec.structs.replace(
                    decision.approval, price=action.price(decision.approval.price)
                )

    def _on_adjusted(self, event: PositionAdjusted) -> None:
        self._realised = self.accounts.trade(event.key, event.quantity, event.price)

    def _on_position(self, change: PositionChanged) -> None:
        accounts = self.accounts
        name = change.instrument
        held = accounts.quantity[name]
        average = accounts.cost[name] / held / accounts.units[name] if held else ZERO
        self._compare(change, name, "quantity", change.quantity, held)
        self._compare(change, name, "cash", change.cash, accounts.all_cash())
        self._compare(change, name, "total fees", change.total_fees, accounts.fees)
        slack = AVERAGE_STEP * self._fills
        self._compare(change, name, "realised PnL", change.realised_pnl, self._realised, slack)
        self._compare(change, name, "total realised PnL", change.total_realised_pnl, accounts.realised, slack)
        if held:
            slack = max(slack / abs(held) / accounts.units[name], AVERAGE_STEP)
            self._compare(change, name, "average price", change.average_price, average, slack)

    def _on_marked(self, mark: EquityMarked) -> None:
        accounts = self.accounts
        self._compare(mark, "", "equity", mark.equity, accounts.equity())
        self._compare(mark, "", "cash", mark.cash, accounts.all_cash())
        self._compare(mark, "", "fees", mark.fees, accounts.fees)
        self._compare(mark, "", "gross exposure", mark.gross_exposure, accounts.exposure())
        earned = mark.unrealised_pnl + mark.realised_pnl - mark.fees
        self._compare(mark, "", "PnL since the start", earned, accounts.equity() - self.book.cash)

    def _compare(
        self, event: Event, instrument: str, what: str, reported: Decimal, expected: Decimal, slack: Decimal = ZERO
    ) -> None:
        if abs(reported - expected) > slack + (ZERO if what == "quantity" else self.accounts.rounding()):
            self._report("accounts", event, instrument, f"{what} is said to be {reported}, and is {expected}")
