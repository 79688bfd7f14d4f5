"""What the simulated exchange does to perpetuals and futures on its own: funding, liquidation and settlement.

The last price stands in for the mark price. docs/fills.md lists the assumptions.
"""

from collections.abc import Callable, Iterator
from decimal import Decimal
from math import inf

from quorum.agents.state.snapshot import NEVER
from quorum.ledger.corporate_actions import book_action
from quorum.ledger.margin import MarkedPosition, available, cushion, liquidation_price, price_after
from quorum.ledger.money import (
    ONE,
    ZERO,
    add,
    divide,
    exact,
    magnitude,
    multiply,
    plain,
    quantize,
    subtract,
)
from quorum.ledger.position import change_position
from quorum.ledger.rates import Rates, converted
from quorum.market.bars import LATE_BAR_S
from quorum.market.calendar import calendars
from quorum.market.frame import BAR, QUOTE
from quorum.replay.exchange.bar_path import Stretch, next_bar
from quorum.replay.exchange.costs import FEE_STEP, Costs, FillTerms
from quorum.replay.exchange.market_rules import day_offset_ns
from quorum.replay.exchange.state import ASK, ExchangeState, Funding, LateTrades, Moment, seen_in
from quorum.replay.exchange.tape import Tape
from quorum.replay.exchange.watch import UNBOUNDED, Bounds
from quorum.schemas.base import NS_PER_MIN, NS_PER_MS, NS_PER_S, Event, derived_id
from quorum.schemas.book.book import Book
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.execution import LIQUIDATION, SETTLEMENT, FundingPaid, OrderFilled, Side
from quorum.schemas.events.market import FundingSettled

REMEMBERED_FILLS = 256
"""Number of a perpetual's latest fills that are kept, to find the position at the time of a rate that arrives late."""
REMEMBERED_CLOSES = 8
"""Number of closing times whose late trades are kept. So many markets may close inside the bar of another."""
SAME_RATE_NS = NS_PER_MIN
"""Rates that are closer than this are one rate from two sources, whose times differ by milliseconds."""


class Clearing:
    """The book's account at the simulated exchange: its cash, and the margin of its contracts."""

    def __init__(self, book: Book, costs: list[Costs], state: ExchangeState) -> None:
        """Continue from `state`. Call `review` next."""
        self.book = book
        self.costs = costs
        self.state = state
        self.latency_ns = book.venue.latency_ms * NS_PER_MS
        self.rates = Rates(book)
        self.calendars = calendars(book)
        markets = zip(book.instruments, self.calendars, strict=True)
        offsets = [day_offset_ns(calendar) if each.price_limits_pct else NEVER for each, calendar in markets]
        self.tape = Tape(seen_in(state.seen), offsets, book.features.bar_s * NS_PER_S)
        self.contracts = [index for index, each in enumerate(book.instruments) if each.kind != "spot"]
        """Indices of the perpetuals and futures."""
        self.funded_share = ONE
        """The share of each purchase that the cash pays for, while simultaneous ones are filled; see `funds`."""
        self.is_selling = False
        """Whether a market sale in another instrument has yet to fill while such purchases are filled."""
        self.watched: dict[int, tuple[int, Bounds]] = {}
        """For each contract that is held: when it is settled, and the prices from which it may be liquidated."""
        self.positions: set[int] = set()
        """Indices of the instruments that are held."""
        self.unpaid: set[int] = set()
        """Those whose price was not paid from the cash: short positions, contracts, and positions with swaps."""
        for index in range(len(state.held)):
            self.note_position(index)

    def note_position(self, index: int) -> None:
        """Bring `positions` and `unpaid` up to date with an instrument's position."""
        quantity = self.state.held[index].quantity
        self.positions.discard(index)
        self.unpaid.discard(index)
        if quantity:
            self.positions.add(index)
            if not self.is_paid(index, quantity):
                self.unpaid.add(index)

    def is_paid(self, index: int, quantity: Decimal) -> bool:
        """Return whether a position's price is paid from the cash that bears interest."""
        return quantity >= ZERO and self.costs[index].is_paid_in_full

    @property
    def is_financed(self) -> bool:
        """Whether the account holds a position that it has not paid for, or owes cash in any currency."""
        state = self.state
        owes_abroad = any(amount < ZERO for amount in state.foreign_cash.values())
        return bool(self.unpaid) or state.net_outflow > self.book.cash or owes_abroad

    def balance(self, currency: str) -> Decimal:
        """Return the cash in one currency."""
        if currency == self.rates.home:
            return subtract(self.book.cash, self.state.net_outflow)
        return self.state.foreign_cash.get(currency, ZERO)

    def pay(
        self, currency: str, amount: Decimal, financed: Decimal = ZERO, rate: Decimal | None = None
    ) -> dict[str, Decimal]:
        """Deduct an amount in `currency` from the account's cash, and return the debits by currency.

        A negative amount is a credit. A foreign amount is converted or charged to that currency's balance; see `debits`
        for `financed` and `rate`.
        """
        state = self.state
        paid = {}
        if currency != self.rates.home:
            amount, paid[currency] = self.debits(currency, amount, financed, rate)
            state.foreign_cash = state.foreign_cash | {currency: subtract(self.balance(currency), paid[currency])}
        state.net_outflow = add(state.net_outflow, amount)
        paid[self.rates.home] = amount
        return paid

    def debits(
        self, currency: str, amount: Decimal, financed: Decimal, rate: Decimal | None
    ) -> tuple[Decimal, Decimal]:
        """Split a payment into a debit in the book's currency and a debit to the balance in a foreign `currency`.

        If the book sets `foreign_cash: exchange`, a foreign amount is converted at `rate`, or else at the last rate,
        except for its `financed` part, which is borrowed in that currency. Otherwise all of it goes to the foreign
        balance.
        """
        if currency == self.rates.home:
            return amount, ZERO
        if not self.rates.exchanges:
            return ZERO, amount
        rate = rate or self.rate_of(currency)
        return converted(subtract(amount, financed), rate), financed

    def rate(self, index: int) -> Decimal:
        """Return the last exchange rate from an instrument's currency to the book's; 1 if they are the same."""
        return self.rate_of(self.rates.foreign[index]) if index in self.rates.foreign else ONE

    def rate_of(self, currency: str) -> Decimal:
        """Return the last exchange rate from a currency to the book's."""
        return self.rates.of(currency, self._pair_prices())

    def _pair_prices(self) -> dict[int, float]:
        return {pair: self.tape.read_one(pair).last_price for legs in self.rates.legs.values() for pair, _ in legs}

    def rate_of_fill(self, index: int, price: Decimal, at: int | None = None) -> Decimal | None:
        """Return the exchange rate for a fill, or None if it is in the book's currency."""
        currency = self.rates.foreign.get(index)
        if not currency:
            return None

        # A pair's bar that ends together with the instrument's is ignored, so the result does not depend on which of
        # the two is read first.
        until = NEVER if at is None else min(at, self.tape.read_one(index).last_at - 1)
        prices = {pair: self._price_at(pair, until) for pair, _ in self.rates.legs[currency]}
        prices[index] = float(price)  # a currency pair uses its own fill price
        return plain(self.rates.of(currency, prices)) or None

    def _price_at(self, index: int, at: int) -> float:
        """Return an instrument's last price, or the one before it if that is from after the time `at`."""
        seen = self.tape.read_one(index)
        return seen.earlier_price if seen.last_at > at and seen.earlier_price else seen.last_price

    def cash(self) -> Decimal:
        """Return the cash in all currencies, at the last rates."""
        cash = self.balance(self.rates.home)
        foreign = self.state.foreign_cash
        return add(cash, self.rates.worth(foreign, self._pair_prices())) if foreign else cash

    def spendable(self, row: Moment, *, at_open: bool) -> Decimal:
        """Return the cash that a purchase at a row's open, or later in it, can use without a loan.

        A contract counts with its profit, and not with its notional. No price or trade from later on counts.
        """
        at = row.starts_at if at_open else row.last_at
        balances = self.state.foreign_cash | {self.rates.home: self.balance(self.rates.home)}
        later_contracts: dict[str, Decimal] = {}
        for trades in self.state.late_trades:
            if trades.at > (row.starts_at if at_open else row.occurred_at):
                balances = _added(balances, trades.paid)
                later_contracts = _added(later_contracts, trades.contracts)

        cash = balances.pop(self.rates.home)
        pairs = self._pair_prices_at(at)
        if balances:
            cash = add(cash, self.rates.worth(balances, pairs))
        for index in self.contracts:
            later = later_contracts.get(self.state.instruments[index], ZERO)
            if quantity := subtract(self.state.held[index].quantity, later):
                held = self.holding(index)._replace(quantity=quantity, price=exact(self._price_at(index, at)))
                cash = add(cash, multiply(held.value, self.rates.at(index, pairs)))
        return cash

    def rate_at(self, index: int, at: int) -> Decimal:
        """Return the exchange rate from an instrument's currency to the book's, from no later than a time."""
        return self.rates.at(index, self._pair_prices_at(at)) if index in self.rates.foreign else ONE

    def _pair_prices_at(self, at: int) -> dict[int, float]:
        return {pair: self._price_at(pair, at) for pair in self.rates.converted_by}

    def _note_late(self, index: int, fill: OrderFilled, paid: dict[str, Decimal]) -> None:
        """Remember a fill that a purchase at an earlier open must not count."""
        by_time = {trades.at: trades for trades in self.state.late_trades}
        at = fill.occurred_at
        before = by_time.get(at) or LateTrades(at)
        contracts = {} if self.book.instruments[index].kind == "spot" else {fill.key: change_by(fill)}
        by_time[at] = LateTrades(at, _added(before.paid, paid), _added(before.contracts, contracts))
        self.state.late_trades = tuple(by_time.values())[-REMEMBERED_CLOSES:]

    def _margined(self, index: int) -> MarkedPosition:
        """Return a position in the book's currency, in which margin is reckoned."""
        held = self.holding(index)
        if index not in self.rates.foreign:
            return held
        rate = self.rate(index)
        return held._replace(cost=converted(held.cost, rate), rate=rate)

    def holding(self, index: int) -> MarkedPosition:
        """Return the position in an instrument, at its last price and in its quote currency."""
        account = self.state.held[index]
        price = exact(self.tape.read_one(index).last_price)
        return MarkedPosition(self.book.instruments[index], account.quantity, account.cost, price)

    def holdings(self) -> dict[int, MarkedPosition]:
        """Return the open positions in the book's currency, by instrument."""
        return {index: self._margined(index) for index, account in enumerate(self.state.held) if account.quantity}

    def lacks_margin(self, index: int, quantity: Decimal, price: Decimal) -> bool:
        """Return whether available funds are below the maintenance margin of a new position in an instrument.

        That can happen after a liquidation. The result is False if the instrument already has a position, or if any
        cross-margined position is open: the margin inside a bar is then unknown, and `CrossMargin` checks it
        afterwards.
        """
        if self.state.held[index].quantity or next(self.cross(), None) is not None:
            return False
        opened = self._margined(index)._replace(quantity=quantity, price=price)
        return available(self.cash(), [*self.holdings().values()]) < opened.maintenance

    def danger_levels(self) -> dict[int, float]:
        """Return the price at which each contract exhausts its spare margin, or its equal share of the account's."""
        cross = {*self.cross()}
        share = ZERO
        if cross:  # a surplus is divided among the cross positions, but a deficit counts in full for each
            common = cushion(self._margined(min(cross)), self.cash(), [*self.holdings().values()])
            share = divide(common, len(cross)) if common > ZERO else common

        levels = {}
        for index in self.contracts:
            if self.state.held[index].quantity:
                held = self._margined(index)
                spare_margin = share if index in cross else cushion(held, ZERO, ())
                levels[index] = float(price_after(held, spare_margin))
        return levels

    def review(self) -> None:
        """Recompute when each open contract settles, and from which price it may be liquidated."""
        self.watched = {}
        for index, level in self.danger_levels().items():
            instrument = self.book.instruments[index]
            is_long = self.state.held[index].quantity > ZERO
            rounding = 2 * float(instrument.tick_size or 0)
            bound = {"sell_below": level + rounding} if is_long else {"buy_above": level - rounding}
            if instrument.margin_mode == "cross" and (self.rates.foreign or self.state.unjudged_at):
                bound = {"sell_below": inf}  # any rate or bar moves the level
            self.watched[index] = self._settles_at(index), UNBOUNDED._replace(**bound)

    def _settles_at(self, index: int) -> int:
        """Return when a contract is settled, or NEVER. A bar that ends with it may come late, and is waited for."""
        if not (expires_at := self.costs[index].expires_at):
            return NEVER
        starts_at, ends_at = next_bar(self.tape.read_one(index), self.calendars[index])
        wait_ns = LATE_BAR_S * NS_PER_S if starts_at < expires_at == ends_at else 0
        return max(expires_at + wait_ns, self.state.held[index].known_at) + 1

    def record(self, index: int, fill: OrderFilled, notional: Decimal, protects: str = "", *, is_late: bool) -> None:
        """Apply a fill of this notional value to an instrument's position and the cash.

        For a stop or take-profit, `protects` is the id of its entry order, whose lot is reduced first. `is_late` hides
        the fill from the purchases at earlier opens.
        """
        account = self.state.held[index]
        change = change_by(fill)
        if fill.side == "sell":
            notional = notional.copy_negate()
        account.share_out(protects or fill.order, change, fill.price)

        if currency := self.rates.foreign.get(index):
            before = self.rates.financed(index, account)
            change_position(account, change, notional)
            financed = subtract(self.rates.financed(index, account), before)
            paid = self.pay(currency, add(notional, fill.fee), financed, fill.rate)
        else:
            change_position(account, change, notional)
            paid = self.pay(self.rates.home, add(notional, fill.fee))
        account.known_at = fill.observed_at
        if is_late:
            self._note_late(index, fill, paid)

        # Funding and liquidations depend on when a contract was traded.
        if self.book.instruments[index].kind != "spot":
            account.fills = _with_fill(account.fills, fill.occurred_at, change)
            account.last_fill = fill.id
            is_on_held_side = (change > ZERO) == (account.quantity > ZERO)
            if fill.liquidity == "taker" and is_on_held_side:
                account.entered_at = fill.occurred_at

    def record_action(self, index: int, action: CorporateActionApplied) -> None:
        """Book a corporate action in an instrument."""
        account = self.state.held[index]
        before = self.rates.financed(index, account)
        book_action(account, action)
        financed = subtract(self.rates.financed(index, account), before)
        self.pay(self.rates.currency(index), action.cash.copy_negate(), financed)

    def fund(self, index: int, rate: FundingSettled) -> list[Event]:
        """Charge funding on the perpetual position that an instrument had at the rate's time, and return the payment.

        The list is empty if there was no position, if the instrument is no perpetual, or if the rate is a repeat.
        """
        if self.book.instruments[index].kind != "perpetual":
            return []
        account = self.state.held[index]
        held = self.holding(index)
        if rate.occurred_at < account.funded_at + SAME_RATE_NS:
            return []

        account.funded_at = rate.occurred_at
        per_unit = multiply(multiply(held.price, held.instrument.multiplier), exact(rate.rate))
        funding = Funding(rate.id, rate.occurred_at, per_unit)

        # The next bar may show a fill from before the rate, so the rates since the last price are kept.
        if account.orders or account.quantity:
            priced_at = account.pending_bar.starts_at if account.pending_bar else self.tape.read_one(index).last_at
            account.fundings = tuple(each for each in (*account.fundings, funding) if each.at > priced_at)

        # A rate may arrive late. The fills since its time do not count.
        quantity = account.quantity
        for at, change in account.fills:
            if at > rate.occurred_at:
                quantity = subtract(quantity, change)
        return [self._charge(index, funding, quantity, rate.observed_at + self.latency_ns)] if quantity else []

    def with_funding(self, index: int, held: Decimal, answers: list[Event], row: Moment) -> list[Event]:
        """Return a bar's order events (`answers`), with funding corrections for fills that preceded a funding time.

        `held` is the instrument's position before the bar. See `with_payments`.
        """

        def payments(fill: OrderFilled) -> list[Event]:
            later = (each for each in self.state.held[index].fundings if each.at > traded_at(fill, row.last_at))
            return [self._charge(index, each, change_by(fill), fill.observed_at, fill.id) for each in later]

        return with_payments(answers, held, payments)

    def _charge(self, index: int, funding: Funding, quantity: Decimal, known_at: int, fill: str = "") -> FundingPaid:
        """Book and return the funding payment on a signed quantity. `fill` is the id of a fill that it corrects for."""
        paid = FundingPaid(
            id=derived_id(funding.id + fill, f"{self.book.name}/exchange", 0),
            key=self.state.instruments[index],
            occurred_at=funding.at,
            observed_at=max(known_at, funding.at),
            book=self.book.name,
            cause=funding.id,
            amount=plain(quantize(multiply(quantity, funding.per_unit), FEE_STEP)),
        )
        self.pay(self.rates.currency(index), paid.amount)
        return paid

    def liquidate(self, index: int, moment: Moment, stretch: Stretch, *, is_last: bool = False) -> list[Event]:
        """Liquidate a contract if this stretch of a bar reaches its liquidation price. `is_last` marks the last one."""
        account = self.state.held[index]
        if not account.quantity or account.pending_bar or self.is_judged_jointly(index, moment):
            return []
        held = self.holding(index)
        at_close = account.entered_at > moment.last_at  # also after a late tick, which has no close
        if at_close and not is_last:  # a low says nothing of a later position
            return []

        # A short is bought back at the ask. A position that was entered at the close meets only the last price.
        side = 1 if held.quantity > ZERO else -1
        meets_ask = side < 0 and moment.kind == QUOTE
        last = moment.values[ASK] if meets_ask else stretch.end
        first = last if meets_ask or at_close else stretch.start
        level = liquidation_price(self._margined(index), self.cash(), [*self.holdings().values()])
        if level is None or min(side * first, side * last) > side * float(level):
            return []

        # An isolated position loses only its margin, so it is closed at its level even after a gap.
        has_gapped = side * first <= side * float(level)
        price = exact(first) if has_gapped and held.is_cross else level
        at = max(moment.starts_at, account.entered_at) if stretch.phase == "open" else moment.occurred_at
        return [self.liquidate_at(index, price, at, moment.observed_at)]

    def cross(self) -> Iterator[int]:
        """Yield the index of each instrument that has an open cross-margined position."""
        held = self.state.held
        instruments = self.book.instruments
        return (index for index in self.contracts if held[index].quantity and instruments[index].margin_mode == "cross")

    def is_judged_jointly(self, index: int, moment: Moment) -> bool:
        """Return whether liquidation on this bar is left to `CrossMargin`, which checks several positions together.

        That is the case if this instrument and another have cross-margined positions. It is False for ticks.
        """
        if moment.kind != BAR or not self.state.held[index].quantity:
            return False
        instrument = self.book.instruments[index]
        is_cross = instrument.kind != "spot" and instrument.margin_mode == "cross"
        return is_cross and any(each != index for each in self.cross())

    # Closing

    def liquidate_at(self, index: int, price: Decimal, at: int, known_at: int) -> Event:
        """Close a position whose margin is used up."""
        held = self.holding(index)._replace(price=price)
        return self._close(index, held, LIQUIDATION, self._penalty(index, held), at, known_at)

    def close_out(self, index: int, price: Decimal, at: int, known_at: int) -> Event:
        """Close a position of an account that is ruined, for the taker fee."""
        held = self.holding(index)._replace(price=price)
        return self._close(index, held, LIQUIDATION, self._taker_fee(index, held), at, known_at)

    def _penalty(self, index: int, held: MarkedPosition) -> Decimal:
        """Return the fee of a liquidation. An exchange keeps the margin that is left; a futures broker does not."""
        if not held.is_cross:
            return add(held.margin, subtract(held.value, held.cost))
        return held.maintenance if held.instrument.kind == "perpetual" else self._taker_fee(index, held)

    def _taker_fee(self, index: int, held: MarkedPosition) -> Decimal:
        side: Side = "sell" if held.quantity > ZERO else "buy"
        return self.costs[index].fee(FillTerms(side, magnitude(held.quantity), _notional(held)))

    def settle(self, index: int, now: int) -> Event:
        """Close a future that has expired, at its last price."""
        held = self.holding(index)
        due, _ = self.watched[index]
        earliest = self.costs[index].expires_at + 1
        due = min(due, max(now - self.latency_ns, earliest))  # another row may have ended the wait
        return self._close(index, held, SETTLEMENT, self._taker_fee(index, held), due - 1, due + self.latency_ns)

    def _close(self, index: int, held: MarkedPosition, why: str, fee: Decimal, at: int, known_at: int) -> Event:
        """Book and return the fill that closes a whole position at `held.price`, in a liquidation or a settlement."""
        account = self.state.held[index]
        id = derived_id(account.last_fill or f"{self.book.name}/{held.instrument.id}/{at}", "clearing", 0)
        fill = OrderFilled(
            id=id,
            key=held.instrument.id,
            occurred_at=at,
            observed_at=max(at, known_at, account.known_at),  # no latency: a mark in between would miss the loss
            book=self.book.name,
            order=f"{why}/{id}",
            side="sell" if held.quantity > ZERO else "buy",
            quantity=plain(magnitude(held.quantity)),
            price=plain(held.price),
            fee=plain(quantize(fee, FEE_STEP)),
            leaves_quantity=ZERO,
            rate=self.rate_of_fill(index, held.price),
        )

        self.record(index, fill, _notional(held), is_late=True)
        account.quantity = ZERO  # not 0.000, which a refusal would print
        return fill


def _added(amounts: dict[str, Decimal], more: dict[str, Decimal]) -> dict[str, Decimal]:
    return amounts | {name: add(amounts.get(name, ZERO), amount) for name, amount in more.items()}


def _with_fill(fills: tuple[tuple[int, Decimal], ...], at: int, change: Decimal) -> tuple[tuple[int, Decimal], ...]:
    """Return the remembered fills with one more. At the limit, fills of one second are merged to keep older ones."""
    if len(fills) >= REMEMBERED_FILLS:
        last_at, last_change = fills[-1]
        is_same_second = (at - 1) // NS_PER_S == (last_at - 1) // NS_PER_S
        if is_same_second:
            return (*fills[:-1], (at, add(last_change, change)))
    return (*fills[1 - REMEMBERED_FILLS :], (at, change))


def change_by(fill: OrderFilled) -> Decimal:
    """Return by how much a fill changes the position."""
    return fill.quantity if fill.side == "buy" else fill.quantity.copy_negate()


def spent_on(fill: OrderFilled, multiplier: Decimal) -> Decimal:
    """Return what a fill costs with its fee, in the quote currency; negative for a sale."""
    return add(multiply(multiply(change_by(fill), fill.price), multiplier), fill.fee)


def traded_at(fill: OrderFilled, last_at: int) -> int:
    """Return the latest time at which a fill can have happened, given the last instant of its row.

    A fill inside a bar precedes funding due at the bar's end.
    """
    return min(fill.occurred_at, last_at)


def with_payments(answers: list[Event], held: Decimal, payments: Callable[[OrderFilled], list[Event]]) -> list[Event]:
    """Return a bar's order reports, with corrections of funding and overnight charges. `held` is the position before.

    A bar shows its fills only when it closes, after the rates and nights inside it were charged on the old position.
    Each payment is booked while its position is open: after an entry, and before an exit.
    """
    events: list[Event] = []
    for answer in answers:
        if type(answer) is OrderFilled:
            change = change_by(answer)
            paid = payments(answer)
            is_exit = multiply(held, change) < ZERO
            events += [*paid, answer] if is_exit else [answer, *paid]
            held = add(held, change)
        else:
            events.append(answer)
    return events


def _notional(held: MarkedPosition) -> Decimal:
    return multiply(multiply(held.price, magnitude(held.quantity)), held.instrument.multiplier)
