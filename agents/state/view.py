"""One view of a book: its settings, the state of every owner, and the questions that take several states to answer."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable
from decimal import Context, Decimal
from itertools import chain
from math import fsum
from typing import Literal, NamedTuple, get_args

from quorum.agents.common.bars import BAR_POLL_NS, LATE_BAR_S, Forming, grace_ns, routing_deadline
from quorum.agents.common.calendar import calendars, clocks, entry_hours
from quorum.agents.common.frame import BAR, Floats
from quorum.agents.common.limits import equity_with, fall_pct
from quorum.agents.common.margin import Holding
from quorum.agents.common.money import CONTEXT, ONE, ZERO, add, exact, multiply, negative, plain, subtract, total
from quorum.agents.common.order import SIGN, Order
from quorum.agents.common.position import sign, without_increase
from quorum.agents.common.rates import Rates, converted
from quorum.agents.common.records import BARS, CLOSED, FORMING, PRICE, SEEN_AT, SEEN_KIND, SEEN_OCCURRED_AT
from quorum.agents.common.rejections import MAX_LAG_NS
from quorum.agents.common.snapshot import NEVER, State
from quorum.agents.state.market import MarketState
from quorum.agents.state.orders import OrdersState
from quorum.agents.state.portfolio import PortfolioState
from quorum.agents.state.risk import Constraint, Effect, RiskState, Source
from quorum.agents.state.strategy import ManagedPosition, StrategyState
from quorum.agents.state.totals import RunningTotal
from quorum.agents.state.voting import OpenQuestion, VotingState
from quorum.schemas.base import MARKET, NS_PER_DAY, NS_PER_MIN, NS_PER_S, by_text_key
from quorum.schemas.book.book import Book
from quorum.schemas.events.actions import ActionTaken
from quorum.schemas.events.verdicts import QuestionAsked, TextPart
from quorum.schemas.fields import LATEST_NS

_UNIT = Context(prec=20, rounding=CONTEXT.rounding)
"""Leaves 14 digits for a quantity, so that its notional divided by the unit is that quantity again."""
_FLAT_RANK = {source: rank for rank, source in enumerate(get_args(Source))}


class Panel(NamedTuple):
    """The voters of one question."""

    voters: tuple[str, ...]
    """Who votes, in the order of `analysts.models`."""
    asked: tuple[str, ...]
    """Who is asked, apart from the screening model."""
    shadows: tuple[str, ...] = ()
    """Whose answers are only measured."""


class View:
    """What every agent may read. Only its owner writes a state, and a test checks that after every handler."""

    market: MarketState
    voting: VotingState
    strategy: StrategyState
    risk: RiskState
    orders: OrdersState
    portfolio: PortfolioState

    def __init__(self, book: Book) -> None:
        """Start without states. Each agent adds its own."""
        self.book = book
        self.instruments = tuple(each.id for each in book.instruments)
        self.index_of = {name: k for k, name in enumerate(self.instruments)}
        self.listings = book.listings
        self.leads = tuple(listings[0] for listings in self.listings)
        """For each instrument, the index of the one whose signal trades it: its own, unless it is routed."""
        self.lead_of = dict(zip(self.instruments, self.leads, strict=True))
        self._named = by_text_key(self.index_of)
        self.rates, self.has_derivatives = Rates(book), book.has_derivatives
        self.calendars, self.entry_hours, self.clocks = calendars(book), entry_hours(book), [*clocks(book).values()]
        traded = {each: None for each, listed in zip(self.calendars, book.instruments, strict=True) if listed.traded}
        self.day_calendar = next(iter(traded)) if len(traded) == 1 else None
        """The calendar of daily limits, if all traded instruments share one. Otherwise days end at midnight UTC."""
        self.bar_ns = book.features.bar_s * NS_PER_S
        self.bar_grace_ns = grace_ns(book.features.bar_s)
        self.distinct_clocks = tuple(dict.fromkeys(self.clocks))
        self.states: dict[str, State] = {}
        """Every agent's state by its name, also those of optional agents."""
        self.changed: set[int] = set()
        """Instruments whose target, constraints or side the current journal entry has changed.

        It is the one thing that every agent writes: each adds the instruments that it changes.
        """
        self._totals: dict[object, RunningTotal] = {}
        self._readers: dict[str, list[RunningTotal]] = defaultdict(list)
        """The totals that depend on positions, and those that depend on orders."""
        models = book.analysts.models
        panel = Panel(models, tuple([name for name in models if name != book.analysts.screen]))
        self.panel: Callable[[str], Panel] = lambda _: panel
        """Returns the voters of a question, by its id. A rollout replaces it."""
        self.has_ticked: Callable[[int], bool] = lambda _: False
        """Returns whether the clock has ticked at the present time, which it does only once. The desk replaces it."""

    def register(self, name: str, state: State) -> None:
        """Make an agent's state readable."""
        self.states[name] = state
        setattr(self, name, state)
        self._totals.clear()
        self._readers.clear()

    def day(self, now: int) -> int:
        """Return the day towards whose limits a time counts, in days since 1970."""
        return (self.day_calendar.date_at(now) if self.day_calendar else now) // NS_PER_DAY

    def day_end(self, now: int) -> int:
        """Return when that day ends."""
        return self.day_calendar.next_close(now) if self.day_calendar else (now // NS_PER_DAY + 1) * NS_PER_DAY

    # Sums over all instruments

    def total(
        self,
        amount_of: Callable[..., Decimal],
        *terms: object,
        but: Collection[int] = (),
        reads: tuple[Literal["orders", "prices"], ...] = ("orders", "prices"),
    ) -> Decimal:
        """Return the sum of `amount_of(view, index, *terms)` over the book's instruments.

        The instruments in `but` are left out. An amount may depend only on the settings and on that instrument's
        position, and on what it `reads`: its orders, its price and rate. It is worked out again only when one changes.
        It must be zero for an instrument without a position or orders.
        """
        if len(self.instruments) == 1:  # nothing stays the same between two orders, so a cache would only cost
            amount = ZERO if but else amount_of(self, 0, *terms)
            return CONTEXT.normalize(amount) if amount else ZERO
        running = self._totals.get((amount_of, terms))
        if running is None:
            running = self._totals[amount_of, terms] = RunningTotal(
                lambda k: (
                    amount_of(self, k, *terms) if k in self.portfolio.invested or self.orders.in_flight(k) else None
                ),
                len(self.instruments),
            )
            self._readers["position"].append(running)
            if "orders" in reads:
                self._readers["orders"].append(running)
        if "prices" in reads:
            running.follow(self.market.prices, self.rates.converted_by)
        return running.value(but)

    def revalue(self, index: int, changed: Literal["position", "orders"]) -> None:
        """Note for `total` that an instrument's position or orders have changed."""
        for running in self._readers[changed]:
            running.stale.add(index)

    # Prices and accounts

    def price(self, index: int) -> float:
        """Return the last price of the book's `index`-th instrument; zero if none is known."""
        price: float = self.market.rows.item(index, PRICE)
        return price

    def bars(self, index: int) -> int:
        """Return the number of an instrument's bars that have closed."""
        return int(self.market.rows.item(index, BARS))

    def priced_at(self, index: int) -> int:
        """Return when the instrument's last price occurred at its source, however late it was delivered."""
        at: int = self.market.seen.item(index, SEEN_OCCURRED_AT)
        return at

    def rate(self, index: int) -> Decimal:
        """Return what a unit of an instrument's currency is worth in the book's; zero if that is not known."""
        return self.rates.at(index, self.market.prices)

    def unit(self, index: int, price: Decimal | None = None) -> Decimal:
        """Return the notional of one unit in the book's currency, by default at the last price; zero if unknown."""
        price = exact(self.market.rows.item(index, PRICE)) if price is None else price
        unit = multiply(price, self.book.instruments[index].multiplier)
        return _UNIT.multiply(unit, self.rate(index)) if index in self.rates.foreign else unit

    def fee_bps(self, index: int, side: int, *, rests: bool = False) -> float:
        """Return what a buy (1) or a sale (-1) at the last price is expected to pay, except for a minimum fee."""
        instrument = self.book.instruments[index]
        return self.book.venue.at(instrument.id).in_bps(instrument, self.price(index), side, rests=rests)

    def balances(self) -> dict[str, Decimal]:
        """Return the cash in each currency."""
        foreign = {currency: plain(each.cash) for currency, each in self.portfolio.balances.items()}
        return dict(sorted({self.rates.home: plain(self.portfolio.cash), **foreign}.items()))

    def cash(self) -> Decimal:
        """Return the cash in all currencies, at the last rates."""
        return self.rates.worth(self.balances(), self.market.prices) if self.rates.foreign else self.portfolio.cash

    def average_price(self, index: int) -> Decimal:
        """Return the average price of the open position in an instrument, before fees and in its quote currency."""
        position = self.portfolio.positions[index]
        return CONTEXT.divide(position.cost, multiply(position.quantity, self.book.instruments[index].multiplier))

    def value(self, index: int) -> Decimal:
        """Return the signed notional of the position in an instrument, at its last price."""
        quantity = self.portfolio.positions[index].quantity
        if index in self.rates.foreign:  # rounded as in an equity mark
            return converted(self.holding(index)._replace(rate=ONE).value, self.rate(index))
        return multiply(quantity, self.unit(index))

    def equity(self) -> Decimal:
        """Return cash plus all positions at the last prices."""
        return add(self.cash(), self.total(View.value, reads=("prices",)))

    def weights(self) -> dict[str, float]:
        """Return each open position's share of equity, negative if short, in the order of the ids."""
        equity, names = abs(float(self.equity())) or 1.0, self.instruments
        invested = sorted(self.portfolio.invested, key=names.__getitem__)
        return {names[k]: float(self.value(k).copy_sign(self.portfolio.quantity(k))) / equity for k in invested}

    def expected_weights(self) -> dict[str, float]:
        """Return the `weights` that the book will have at the last prices, once its rebalance is done.

        An increase that a halt or a refusal holds up does not count, or each vote for no change would renew it.
        """
        weights, equity = self.weights(), abs(float(self.equity())) or 1.0
        for k in sorted(self.orders.busy):
            side, orders = self.orders.sides[k], [each for each in self.orders.in_flight(k) if not each.canceling]
            sold = total(each.left for each in orders if each.role == "exit" and SIGN[each.side] == -side)
            added = total(each.left for each in orders if each.role == "entry" and SIGN[each.side] == side)
            kept = max(subtract(multiply(self.portfolio.quantity(k), side), sold), ZERO)
            weights[self.instruments[k]] = side * abs(float(multiply(add(kept, added), self.unit(k)))) / equity
        plan = self.strategy.weights
        for key in (*plan.unchecked, *plan.unreduced, *plan.goals):
            k, planned = self.index_of[key], plan.weights.get(key, 0.0)
            is_sent = ZERO < plan.goals.get(key, ZERO) <= self.open_on(k, sign(planned))
            sources = {each.source for each in self.constraints_on(k) if each.effect != "none"}
            if plan.has_expired or sources & {"operator", "breaker", "refusal"}:
                planned = without_increase(weights.get(key, 0.0), planned)
            if not (is_sent or self.is_left_alone(k)):
                weights[key] = planned
        return weights

    def float_equity(self, prices: Floats | None = None) -> float:
        """Return equity as the scan sums it, in float64: at the last prices, or at these."""
        prices = self.market.prices if prices is None else prices
        state = self.portfolio
        return equity_with(-1, 0.0, prices, state.exposures, state.cash_float, state.foreign)

    def loss_pct(self, mark: int) -> float:
        """Return the loss since a mark, HIGHEST or DAY_START. A mark is maintained only if its breaker is on."""
        return fall_pct.plain(self.float_equity(), self.risk.breakers.marks.item(mark))

    def holding(self, index: int) -> Holding:
        """Return the position in an instrument at its last price."""
        position, price, rate = self.portfolio.positions[index], exact(self.price(index)), self.rate(index)
        return Holding(self.book.instruments[index], position.quantity, converted(position.cost, rate), price, rate)

    # Trading time

    def opens_at(self, index: int, now: int) -> int:
        """Return the first time from `now` on at which an instrument's market is open."""
        calendar = self.calendars[index]
        return min(calendar.opens_at(now), LATEST_NS) if calendar else now

    def price_age(self, index: int, now: int) -> int:
        """Return the trading time since an instrument's last price occurred, in ns."""
        return self.clocks[index].age(self.priced_at(index), now)

    def has_live_bars(self, index: int) -> bool:
        """Return whether an instrument's last price is a bar that was not observed exactly at its end, as live."""
        seen = self.market.seen.item
        return bool(seen(index, SEEN_KIND) == BAR and seen(index, SEEN_AT) != seen(index, SEEN_OCCURRED_AT))

    def bar_due(self, index: int, now: int) -> int:
        """Return when to poll again for a bar that has just ended but whose data is still missing; otherwise 0.

        A replayed bar precedes the clock tick of its end, and a live one follows it. So timers that need it wait.
        """
        bar_ns, grace, calendar = self.bar_ns, self.bar_grace_ns, self.calendars[index]
        is_bar = self.market.seen.item(index, SEEN_KIND) == BAR
        if is_bar and not self.has_live_bars(index):
            return 0
        bar = Forming(*self.market.rows[index, FORMING:].tolist())
        start = int(bar.time if bar.is_open else bar.done_until) * NS_PER_S
        end = now - (now - start) % bar_ns
        has_ended = start < end and now - end < grace and self.clocks[index].age(end - bar_ns, end) > 0
        has_closed = is_bar and calendar and self.priced_at(index) < calendar.next_close(now - grace) <= now
        return now + BAR_POLL_NS if has_ended or has_closed else 0

    def live_bars_due(self, indices: Iterable[int], now: int) -> int:
        """Like `bar_due`, for any of these instruments that gets bars from a feed. A tick's price is never awaited."""
        return next(filter(None, (self.bar_due(k, now) for k in indices if self.has_live_bars(k))), 0)

    def prices_due(self, now: int) -> int:
        """Like `bar_due`, for any bar that will value a position, or may show the fill of an entry."""
        return self.live_bars_due(chain(self.portfolio.invested, self.orders.busy), now)

    def vote_due(self, index: int, now: int) -> int:
        """Return the deadline of a pending vote, or when the price goes stale if that is sooner; 0 for no wait."""
        if not self.book.waits_for_votes:
            return 0
        index = self.leads[index]
        state, key, settings = self.voting, self.instruments[index], self.book.analysts
        age = min(now % (settings.every_min * NS_PER_MIN), now % self.bar_ns)
        until = now - age + self.bar_grace_ns + settings.deadline_s * NS_PER_S
        until = min(until, now + (self.risk.limits.max_price_age_s - 1) * NS_PER_S - self.price_age(index, now))
        is_given_up = self.book.has_portfolio and self.bar_due(index, now)  # a rebalance goes on without that bar
        is_awaited = key in state.questions.awaited and not is_given_up
        is_due = is_awaited or now >= max(state.questions.due, state.questions.next_at)
        searched = (each.draft for each in state.documents.open.values())
        questions = chain[OpenQuestion | QuestionAsked](
            state.consensus.open.values(), state.screen.asked.values(), searched
        )
        return until if now < until and (is_due or any(each.instrument == key for each in questions)) else 0

    def has_just_closed(self, index: int, now: int) -> bool:
        """Return whether one of an instrument's bars has closed, and no more than `bar_grace_ns` ago."""
        seen, row = self.market.seen[index].tolist(), self.market.rows[index].tolist()
        if seen[SEEN_KIND] == BAR:
            return bool(row[CLOSED] and now - seen[SEEN_AT] <= self.bar_grace_ns)
        return 0 <= now - int(Forming(*row[FORMING:]).done_until) * NS_PER_S <= self.bar_grace_ns

    def has_old_price(self, index: int, now: int) -> bool:
        """Return whether the last price is over a minute old, so that news may have moved the market since."""
        return now - self.priced_at(index) > NS_PER_MIN

    def flat_span(self, index: int, now: int) -> tuple[int, int]:
        """Return the present or next time span in which `flat_before_close_min` applies; NEVER if there is none.

        It outlasts the close, so that the day's last bar and fill have arrived when it ends.
        """
        calendar, minutes = self.calendars[index], self.book.strategy.flat_before_close_min
        if not (calendar and minutes):
            return NEVER, NEVER
        close = calendar.next_close(now - LATE_BAR_S * NS_PER_S)
        return close - minutes * NS_PER_MIN, close + LATE_BAR_S * NS_PER_S

    # Positions and orders. An order that is working or being canceled counts as possibly filled.

    def in_flight_anywhere(self, index: int) -> list[Order]:
        """Return the entries and exits in flight at every listing of an instrument."""
        return [order for k in self.listings[index] for order in self.orders.in_flight(k)]

    def open_on(self, index: int, side: int) -> Decimal:
        """Return the quantity that the book holds on a side, plus what working entries may still add."""
        held = self.portfolio.positions[index].quantity
        quantity = max(held if side > 0 else negative(held), ZERO)
        for order in self.orders.in_flight(index):
            if order.role == "entry" and SIGN[order.side] == side:
                quantity = add(quantity, order.left)
        return quantity

    def largest_quantity(self, index: int) -> Decimal:
        """Return the largest position, on either side, that holdings and working orders may lead to."""
        return max(self.open_on(index, 1), self.open_on(index, -1))

    def highest_price(self, index: int, price: Decimal) -> Decimal:
        """Return the highest of a price and those that an instrument's entries wait for."""
        for order in self.orders.working_in[index].values() if index in self.orders.working_in else ():
            if order.price and order.role == "entry":
                price = max(price, order.price)
        return price

    def largest_unit(self, index: int) -> Decimal:
        """Return the notional of one unit at the last price, or at a higher one that an entry waits for."""
        return self.unit(index, self.highest_price(index, exact(abs(self.price(index)))))

    def largest_notional(self, index: int) -> Decimal:
        """Return the notional of `largest_quantity`."""
        return multiply(self.largest_quantity(index), self.largest_unit(index))

    def left_to_close(self, index: int, side: int) -> Decimal:
        """Return the part of `open_on` that no working exit closes.

        A partial exit is not relied on, and neither is an exit for an entry that was sent after it.
        """
        held = self.portfolio.positions[index].quantity
        quantity = max(held if side > 0 else negative(held), ZERO)
        for order in self.orders.in_flight(index):
            if order.role == "entry" and SIGN[order.side] == side:
                quantity = add(quantity, order.left)
            elif order.closes_all and SIGN[order.side] == -side:
                quantity = max(subtract(quantity, order.left), ZERO)
        return quantity

    def net_notional(self, index: int, side: int) -> Decimal:
        """Return an instrument's largest possible net notional on a side. A hedge counts from its fill to its exit."""
        orders = self.orders.in_flight(index)
        exits = total(order.left for order in orders if order.role == "exit" and SIGN[order.side] == side)
        hedge = max(subtract(multiply(self.portfolio.quantity(index), -side), exits), ZERO)
        net = subtract(self.open_on(index, side), hedge)
        return multiply(net, self.largest_unit(index) if net > ZERO else self.unit(index).copy_abs())

    def entry_price(self, position: ManagedPosition) -> Decimal:
        """Return a position's average price. That of a rolled one goes back to its first contract."""
        return add(self.average_price(position.index), position.entry_offset)

    def is_staying_open(self, position: ManagedPosition) -> bool:
        """Return whether the book holds a position and is not leaving it."""
        k, side = position.index, position.side
        return self.orders.sides[k] == side and self.portfolio.quantity(k) * side > ZERO

    def lagging(self, index: int) -> list[int]:
        """Return the listings of a routed symbol whose prices are too old beside its newest."""
        newest = max(map(self.priced_at, self.listings[index]))
        return [k for k in self.listings[index] if newest - self.priced_at(k) > MAX_LAG_NS]

    def other_bars_due(self, lead: int) -> int:
        """Return until when entries wait for a routed symbol's bars from its other venues; 0 if none is missing."""
        seen = self.market.seen.item
        is_waiting = len(self.listings[lead]) > 1 and seen(lead, SEEN_KIND) == BAR and self.lagging(lead)
        return int(routing_deadline.plain(seen(lead, SEEN_AT))) if is_waiting else 0

    def is_left_alone(self, index: int) -> bool:
        """Return whether the strategy leaves an instrument alone: an operator trades it, or another listing does."""
        return self.leads[index] != index or self.instruments[index] in self.strategy.manual

    # Constraints

    def constraints_on(self, index: int) -> list[Constraint]:
        """Return the constraints on an instrument, those of the whole book first.

        A breaker that closes or asks covers every listing of a symbol, so that routing is no way around it.
        """
        constraints = self.risk.constraints
        if not constraints:
            return []
        found = list(constraints.get("", {}).values())
        for k in self.listings[index]:
            named = constraints.get(self.instruments[k], {}).values()
            found += [
                each for each in named if k == index or (each.source == "breaker" and each.effect != "no_increase")
            ]
        return found

    def kept_flat_by(self, index: int, *, but: Source | None = None) -> Constraint | None:
        """Return the most specific constraint that keeps an instrument flat, ignoring those from the source `but`."""
        if not self.risk.constraints:
            return None
        flat = [each for each in self.constraints_on(index) if each.effect == "flat" and each.source != but]
        return max(flat, key=lambda each: _FLAT_RANK[each.source], default=None)

    def is_member(self, index: int) -> bool:
        """Return whether an instrument is in the book's universe, and has not been delisted."""
        named = self.risk.constraints.get(self.instruments[index], ())
        return "universe" not in named and "delisting" not in named

    def leavers(self) -> list[str]:
        """Return the instruments that have just left the universe."""
        return sorted(name for name in self.risk.universe.changed if not self.is_member(self.index_of[name]))

    def open_breaker(self, index: int, *effects: Effect) -> str:
        """Return the first open breaker that has one of these effects on an instrument, or an empty string."""
        for each in self.constraints_on(index) if self.risk.constraints else ():
            if each.source == "breaker" and each.effect in effects:
                return each.reason
        return ""

    def is_new_action(self, event: ActionTaken) -> bool:
        """Return whether a corporate action is no repeat, and is about one of the book's listed spot instruments."""
        k, last = self.index_of.get(event.key), self.market.actions.get(f"{event.action} {event.key}", 0)
        if k is None or self.book.instruments[k].kind != "spot" or self.risk.constraint("delisting", event.key):
            return False
        return event.occurred_at // NS_PER_DAY > last // NS_PER_DAY and event.occurred_at >= self.market.began_at

    # Texts

    def concerned(self, key: str) -> dict[str, int]:
        """Return the instruments that a text's key names by id or base, or else all of them, with their indices."""
        return self._named.get(key, self.index_of)

    def has_left_window(self, observed_at: int, now: int) -> bool:
        """Return whether a text is too old to be shown for any instrument."""
        return all(each.age(observed_at, now) > self.book.text.window_min * NS_PER_MIN for each in self.distinct_clocks)

    def tone(self, instrument: str, now: int) -> tuple[int, float]:
        """Return the number of vetted texts about an instrument within the window, and their mean score.

        A text is weighted by its source, and by half / (half + age). That is 1/2 at the half-life, like exponential
        decay, but exact on every machine. If all weights are 0, so is the mean.
        """
        settings, clock = self.book.text, self.clocks[self.index_of[instrument]]
        window, half = settings.window_min * NS_PER_MIN, (settings.half_life_min or 0) * NS_PER_MIN
        weights, scores = [], []
        for observed_at, key, score, source_weight in self.market.tones:
            if instrument in self.concerned(key) and (age := clock.age(observed_at, now)) <= window:
                weight = source_weight if settings.source_weights else 1.0
                if half:
                    weight *= half / (half + age)
                weights.append(weight)
                scores.append(weight * score)
        whole = fsum(weights)
        return len(weights), fsum(scores) / whole if whole else 0.0

    def text_parts(self, instrument: str, now: int) -> list[TextPart]:
        """Return the newest vetted texts about an instrument, newest first.

        Texts under keys that the book does not know get more than half of the places only if these would stay empty.
        """
        clock, window = self.clocks[self.index_of[instrument]], self.book.text.window_min * NS_PER_MIN
        prompt = self.book.analysts.prompt
        most = 0 if prompt and "texts" not in prompt.shows else self.book.text.max_texts
        parts: list[TextPart] = []
        others: list[TextPart] = []
        for t in reversed(self.voting.questions.texts):
            if (is_full := len(parts) == most) and len(others) <= most // 2:
                break
            about = "" if t.key == MARKET or t.key in self._named else t.key
            if is_full and about:
                continue
            if t.vetted and instrument in self.concerned(t.key) and clock.age(t.observed_at, now) <= window:
                part = TextPart(
                    cites=t.id,
                    observed_at=t.observed_at,
                    source=t.source,
                    text=t.text,
                    sentiment=t.sentiment,
                    about=about,
                )
                parts.append(part)
                if about:
                    others.append(part)
                elif is_full:
                    parts.remove(others.pop())
        return parts
