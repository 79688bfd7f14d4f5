"""Screens a book with one instrument, in a loop that stops only at the bars on which something happens.

Quantities are signed and in lots. An order is sized at one close, and fills at the next open at which trading is
possible.
"""

from collections.abc import Sequence
from math import ceil, floor, inf, isfinite, isnan
from typing import NamedTuple

import numpy as np

from quorum.agents.goals.adoption import SIZE_TOLERANCE
from quorum.agents.policy.rejections import retry_bars
from quorum.agents.policy.suggested_levels import MIN_DISTANCE
from quorum.ledger.money import PRICE_DIGITS
from quorum.ledger.position import sign
from quorum.market.frame import Floats, Ints
from quorum.replay.exchange.costs import usual_overrun_pct
from quorum.replay.foresight.history import Wanted
from quorum.research.screening.account import ROUNDING, ScreenedAccount, ScreenResult, TradingTerms, after_split
from quorum.research.screening.allow_list import NeedsEngineError
from quorum.research.screening.answers import ScreenedAnswers
from quorum.research.screening.bookings import AT_OPEN, INSIDE_BAR, ON_ARRIVAL
from quorum.research.screening.debts import FEE_AT_LIMIT
from quorum.research.screening.market import Action, ScreenedBars
from quorum.runs.caveat import MANY_TIMES
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.book.book import Book
from quorum.series.define import Want


class Level(NamedTuple):
    """A stop or a take-profit: a price, or a percentage of the entry's price, or a distance from that price."""

    price: float | None = None
    percent: float | None = None
    distance: float | None = None


NO_LEVEL = Level()


class OneInstrument(ScreenedAccount):
    """Trades one instrument by a strategy's answers."""

    def __init__(self, book: Book, market: ScreenedBars, answers: ScreenedAnswers, atrs: Sequence[float]) -> None:
        """Start flat. `atrs` are those of `average_ranges`, or empty if no level counts in them."""
        super().__init__(book, market)
        self._answers = answers
        self._terms = TradingTerms.of(book, book.instruments[0])
        self._beyond_volume = 0
        self._opens, self._highs, self._lows, self._closes, self._can_fill = market.lists
        self._max_share = min(book.risk.max_position_pct or inf, book.risk.max_exposure_pct or inf) / 100
        self._atrs = atrs
        self._atr = 0.0
        self._price = 0.0
        self._is_delisted = False

        # What the strategy wants.
        self._side = 0
        self._size = 0.0
        self._stop = NO_LEVEL
        self._take_profit = NO_LEVEL
        self._must_enter = False
        self._retry_row = 0
        self._refusals = 0
        self._stated: dict[int, float] = {}
        """Each new target by its row. The end of a trade at a stop counts as 0."""

        # The position, and the orders that wait for an open.
        self._held = 0.0
        self._parts: list[float] = []
        """What is left of each entry, oldest first. Each has its own order at the position's stop and take-profit."""
        self._entry_price = 0.0
        self._first_levels = NO_LEVEL, NO_LEVEL
        """The stop and the take-profit that were placed with the first entry."""
        self._orders_at_entry = 0
        self._below = -inf
        self._above = inf
        self._moved_at = -1
        self._exit = 0.0
        self._entry = 0.0
        self._books_stop = NO_LEVEL
        self._books_take_profit = NO_LEVEL
        """The levels that the book's settings gave when the last entry was ordered."""
        self._max_notional = inf
        self._booked_at = -1
        self._history = [(0, self.cash, 0.0)]
        """The row, the cash and the position after each booking."""

    def run(self) -> ScreenResult:
        """Trade all bars. Raises NeedsEngineError, or what the strategy raises."""
        market = self.market
        count = len(market)
        action_rows = sorted({*market.actions_before, *market.actions_at_close, count}, reverse=True)
        row = 0
        while row < count and not self._is_delisted:
            self._pass_bar(row)

            # The strategy runs on by itself until the account needs to see a bar.
            while action_rows[-1] <= row:
                action_rows.pop()
            until = action_rows[-1]
            if self._exit or self._entry or self._booked_at == row or row in market.actions_at_close:
                until = row + 1
            elif self._must_enter:
                until = min(until, max(self._retry_row, row) + 1)
            if not self._is_delisted:
                row, want = self._answers.next_change(row, until, self._below, self._above)
                self._decide(row, want)
            row += 1

        for action in market.actions_before.get(count, ()) if not self._is_delisted else ():
            self._follow_action(count, action)
        self._pay_nights(market.times.item(-1))
        rows, cash, held = np.array(self._history).T
        if min(cash.min(), held.min()) < 0:
            self._check_margin(rows.astype(np.int64), cash, held)
        lengths = np.diff(rows.astype(np.int64), append=count)
        equity = (held * self._terms.units).repeat(lengths)
        equity *= market.price[:, 0]
        exposure = np.abs(equity)
        equity += cash.repeat(lengths)
        self.check_volume(self._beyond_volume, self.fills)
        return self.result(equity, exposure, ends_open=bool(self._held))

    @property
    def is_settled(self) -> bool:
        """Whether a lead-in that has run this far is long enough, as in `replay.lead_in`."""
        return bool(self.trades or (self._held and (self._below, self._above) == (-inf, inf)))

    def stated(self) -> Wanted:
        """Return the strategy's targets so far, for the test for foresight."""
        rows = np.fromiter(self._stated, np.int64)
        return Wanted(rows, np.zeros_like(rows), np.fromiter(self._stated.values(), float))

    def as_entry(self) -> Want | None:
        """Return what opens the present trade in another account, as `RuleCaller` does; None if there is none."""
        if self._held * self._side <= 0:
            return None
        stop, take_profit = (x if isfinite(x) else None for x in (self._below, self._above)[:: self._side])
        return Want(self._side * self._size, stop=stop if self._stop != NO_LEVEL else None, take_profit=take_profit)

    # The venue

    def _pay_nights(self, until: int) -> None:
        self.debts.pay_until(until, -self._held if self._held < 0 else None)
        if self._entry and self._held < 0 and self._max_share < inf:
            reach = abs(self._entry) if self._exit else abs(self._entry + self._held)
            if reach * self._terms.units * self._price > self._max_share * self._equity() * ROUNDING:
                raise NeedsEngineError(FEE_AT_LIMIT)

    def _check_margin(self, rows: Ints, cash: Floats, held: Floats) -> None:
        """Raise NeedsEngineError if a position, from its row until the next booking, may have been liquidated."""
        market = self.market
        rows = np.minimum(rows, len(market) - 1)
        highs = np.maximum.reduceat(market.high[:, 0], rows)
        lows = np.minimum.reduceat(market.low[:, 0], rows)
        values = held * self._terms.units * np.where(held < 0, highs, lows)
        self.debts.check_margin(cash, values[:, None])

    def _pass_bar(self, row: int) -> None:
        """Apply the actions before a bar, fill the orders at its open, and let it reach the stop or the take-profit."""
        for action in self.market.actions_before.get(row, ()):
            self._follow_action(row, action)
            if self._must_enter:
                self._enter(row - 1, action.taken.observed_at)

        self._pay_nights(self.market.times.item(row))
        if self._can_fill[row]:
            if self._held * self._entry > 0 and not self._below < self._opens[row] < self._above:
                self._entry = 0.0  # it would add to a position that ends here
                self._note_refusal(row)
            if self._exit:
                self._fill_exit(row)
            if self._entry:
                self._fill_entry(row)
        elif self._entry and self._atrs:
            raise NeedsEngineError("the ATR changed while an entry waited for trading to resume")
        elif self._entry and self._max_share < inf and self._closes[row] != self._price:
            raise NeedsEngineError("the price changed while an entry under a limit waited for trading to resume")

        if self._lows[row] <= self._below or self._highs[row] >= self._above:
            self._fill_level(row)

    def _fill_exit(self, row: int) -> None:
        if self._gaps_past_take_profit(row) and not self.market.may_gap(row) and self.book.venue.latency_ms:
            raise NeedsEngineError("an exit and a take-profit met at one open")
        if self._exit != -self._held and not self._below < self._opens[row] < self._above:
            raise NeedsEngineError("a partial exit met a stop or a take-profit at one open")
        price = self._fill_price(self._opens[row], self._exit)
        is_late = self.book.venue.latency_ms * NS_PER_MS > self.market.pause.item(row)
        is_stopped = is_late and self._record_stop(self._opens[row], price)  # the stop meets the open first
        self._fill(row, AT_OPEN if is_stopped else ON_ARRIVAL, self._exit, self._opens[row], price)
        self._exit = 0.0
        while self._parts and sum(self._parts[1:]) >= abs(self._held):
            del self._parts[0]

    def _fill_entry(self, row: int) -> None:
        terms = self._terms
        side = self._side
        ordered = abs(self._entry)
        self._entry = 0.0
        price = self._fill_price(self._opens[row], side)
        if self._is_passed(self._opens[row], price, at_fill=True):
            self._note_refusal(row)
            self._give_up()
            return

        # A higher price than the last close may break a limit, or cost more than there is.
        lots = ordered
        if self._max_notional < inf:
            lots = min(lots, floor(self._max_notional / (price * terms.units) * ROUNDING) - abs(self._held))
        if side > 0 and not self.asks_for_loan(self._size * self.full_share):
            cost = price * terms.units * (1 + terms.buy_fee) + terms.lot_fee
            lots = min(lots, floor((self.cash - self.debts.paid) / cost * ROUNDING))
        if lots <= 0:
            self._note_refusal(row)
            self._must_enter = not self._held
            self._booked_at = row
            return

        is_new = not self._held
        self._refusals = 0
        self._fill(row, ON_ARRIVAL, side * lots, self._opens[row], price)
        self._parts = [lots] if is_new else [*self._parts, lots]
        if is_new:
            self._entry_price = price
            self._first_levels = self._levels()
            self._orders_at_entry = self.orders
            self._place_levels(*self._first_levels)

    def _note_refusal(self, row: int) -> None:
        self._refusals += 1
        self.check_retry(row + 1, self._refusals + 1)

    def _fill_level(self, row: int) -> None:
        """Close the position at its stop or its take-profit. If a bar reaches both, the stop fills."""
        side = sign(self._held)
        first = self._opens[row]
        stop, take_profit = (self._below, self._above)[::side]
        worst = self._lows[row] if side > 0 else self._highs[row]
        if not self._can_fill[row]:
            raise NeedsEngineError("a stop or a take-profit was reached during a suspension")

        if side * (first - stop) <= 0:
            reached = first
        elif self._gaps_past_take_profit(row):
            is_moved_behind = self._moved_at == row - 1
            reached = first if is_moved_behind or self.market.may_gap(row) else take_profit
        elif side * (worst - stop) <= 0:
            reached = stop + self._overrun_pct(row) / 100 * (worst - stop)
        else:
            reached = take_profit

        price = self._fill_price(reached, -side)
        self._record_stop(reached, price)
        self._fill(row, INSIDE_BAR if self._below < first < self._above else AT_OPEN, -self._held, reached, price)
        self.fills += len(self._parts) - 1
        self._stated[row] = 0.0
        self._give_up()

    def _overrun_pct(self, row: int) -> float:
        """Return how far a stop fills from its trigger towards the bar's worst price."""
        venue = self.book.venue
        if venue.stop_overrun_pct is not None:
            return venue.stop_overrun_pct
        return usual_overrun_pct(self.market.lengths.item(row)) if venue.slippage_bps else 0.0

    def _gaps_past_take_profit(self, row: int) -> bool:
        return self._opens[row] >= self._above if self._held > 0 else self._opens[row] <= self._below

    def _fill_price(self, price: float, side: float) -> float:
        """Add slippage to a price, and round it to a tick against the order."""
        ticks = self._terms.ticks
        if side > 0:
            price *= 1 + self.slippage
            return ceil(price * ticks / ROUNDING) / ticks if ticks else price
        price *= 1 - self.slippage
        return max(floor(price * ticks * ROUNDING), 1) / ticks if ticks else price

    def _fill(self, row: int, when: int, lots: float, market_price: float, price: float) -> None:
        terms = self._terms
        volume = self.market.volume.item(row, 0)
        if terms.volume_lots < inf and 0 < volume * terms.volume_lots < abs(lots) * ROUNDING:
            raise NeedsEngineError("venue.max_volume_pct has limited a fill")
        if 0 < MANY_TIMES * volume < abs(lots) * (terms.lot_volume + terms.lot_volume_per_price * price):
            self._beyond_volume += 1
        notional = lots * terms.units * price
        fee = abs(notional) * (terms.buy_fee if lots > 0 else terms.sell_fee) + abs(lots) * terms.lot_fee
        self.fills += 1
        self.fees += fee
        self.note_fill(self.market.times.item(row), was_flat=not self._held)
        self._book(row, -notional - fee, self._held + lots)
        self._record(row, when, -notional - fee, price, lots, market_price)
        self.debts.check_balance(self.cash)
        if self._held < 0:
            self.debts.check_short()

    def _book(self, row: int, cash: float, held: float) -> None:
        if self._held and not held:
            self.trades += 1
            self._below = -inf
            self._above = inf
        self.cash += cash
        self._held = held
        self._booked_at = row
        self._history.append((row, self.cash, held))

    def _record(self, row: int, when: int, cash: float, price: float, lots: float = 0, market_price: float = 0) -> None:
        """Keep what has just been booked, for the measures of the trades."""
        units = self._terms.units
        booking = row, when, 0, self._held * units, cash, self.debts.paid, price, lots * units, market_price
        self.bookings.rows.append(booking)

    def _record_stop(self, market_price: float, price: float) -> bool:
        """If a market price has passed the stop, keep what closing the position at `price` costs, and return True."""
        stop = self._below if self._held > 0 else self._above
        if self._held * (market_price - stop) > 0:
            return False
        self.bookings.stop_cost += (stop - price) * self._held * self._terms.units
        self.bookings.stop_slippage += (market_price - price) * self._held * self._terms.units
        return True

    # The desk

    def _decide(self, row: int, want: Want | None) -> None:
        """Follow a new answer and the actions at a close, and place the entry that is missing."""
        self._pay_nights(self.market.times.item(row))
        self._price = self._closes[row]
        self._atr = self._atrs[row] if self._atrs else 0.0
        if want:
            self._adopt(row, want)
        for action in self.market.actions_at_close.get(row, ()):
            self._follow_action(row + 1, action)
        if self._must_enter and (row >= self._retry_row or self._booked_at >= row):
            self._enter(row, self.market.times.item(row))

    def _adopt(self, row: int, want: Want) -> None:
        self._stated[row] = want.position
        side = sign(want.position)
        size = abs(want.position)
        is_same_size = side == self._side and size == self._size
        if (self._entry or self._exit) and not is_same_size:
            self._cancel(row, side)
        if side != self._side:
            self._stop = NO_LEVEL
            self._take_profit = NO_LEVEL
        self._side = side
        self._size = size
        self._retry_row = row
        if want.stop or want.stop_pct or want.take_profit or want.take_profit_pct:
            self._state_levels(row, want)

        if self._held * side > 0:
            if not is_same_size:
                self._resize()
        elif not self._entry:
            self.orders += bool(self._held and not self._exit)
            self._exit = -self._held
            self._must_enter = bool(side)

    def _cancel(self, row: int, side: int) -> None:
        """Cancel what has waited through a suspension, because the strategy now wants another side."""
        if side * self._held > 0 or side * self._entry > 0 or abs(self._exit) not in (0.0, abs(self._held)):
            raise NeedsEngineError("a position was resized while an order waited for trading to resume")
        self.check_cancel(row)
        self._entry = 0.0

    def _resize(self) -> None:
        """Bring the position to the wanted size, at the present price and equity."""
        if (self._stop, self._take_profit) != (NO_LEVEL, NO_LEVEL):
            raise NeedsEngineError("strategy.rule has resized a position with its own stop or take-profit")
        held = abs(self._held)
        present = held / self._full_lots()
        self._must_enter = self._size >= present + SIZE_TOLERANCE
        if self._size <= present - SIZE_TOLERANCE:
            least = max(1.0, self._terms.min_notional / (self._terms.units * self._price))
            part = min(round(held * (1.0 - self._size / present)), floor((held - least) * ROUNDING))
            if not self._is_too_small(part):
                self._exit = -self._side * part
                self.orders += 1

    def _enter(self, row: int, now: int) -> None:
        """Size and check the missing entry at a close, or at an action after it."""
        if isnan(self._atr):
            self.refused_from = self.refused_from or now
            self._retry_row = row + 1
            return

        terms = self._terms
        held = max(self._held * self._side, 0.0)
        full = self._full_lots()
        lots = float(floor(max(self._size * full - held, 0.0) * ROUNDING))
        if held and self._is_too_small(lots):
            self._must_enter = False
            return
        if self._price * terms.ticks < 1 and terms.ticks:
            raise NeedsEngineError("the price has fallen below one tick")
        if self._is_passed(self._price, self._price, at_fill=False):
            self.refused_from = self.refused_from or now
            self._give_up()
            return

        if self._max_share < inf:
            self._max_notional = self._max_share * self._equity()
            lots = min(lots, floor(self._max_notional / (self._price * terms.units) * ROUNDING) - held)
        if self._is_too_small(lots):
            self.refused_from = self.refused_from or now
            if row >= self._retry_row:
                self._retry_row = row + retry_bars(self.market.bar_s)
            return

        self._entry = self._side * lots
        self._must_enter = False
        self.refused_from = 0
        self._measure_books_levels()
        self.orders += 1 + sum(level != NO_LEVEL for level in self._levels())

    def _give_up(self) -> None:
        """Stop wanting the present side until the strategy's next answer."""
        self._answers.end_trade(self._side)
        self._side = 0
        self._size = 0.0
        self._must_enter = False

    def _equity(self) -> float:
        equity = self.cash - self.debts.paid + self._held * self._terms.units * self._price
        if equity <= 0:
            raise NeedsEngineError("the book has lost all its equity")
        return equity

    def _full_lots(self) -> float:
        return self._terms.full_lots or self._equity() * self.full_share / (self._price * self._terms.units)

    def _is_too_small(self, lots: float) -> bool:
        return lots < 1 or lots * self._terms.units * self._price * ROUNDING < self._terms.min_notional

    # Stops and take-profits

    def _state_levels(self, row: int, want: Want) -> None:
        """Note the levels of an answer, and move those of an open position. One that is left out keeps its value."""
        before = self._stop, self._take_profit
        if want.stop or want.stop_pct:
            self._stop = Level(self._on_tick(want.stop, -self._side), want.stop_pct)
        if want.take_profit or want.take_profit_pct:
            self._take_profit = Level(self._on_tick(want.take_profit, self._side), want.take_profit_pct)
        if self.book.sets_stop and self._stop != NO_LEVEL:
            setting = "exits.stop_pct" if self.book.exits.stop_pct else "strategy.stop_atr"
            raise NeedsEngineError(f"{setting} is set beside a stop of the strategy")
        if self._entry and before != (self._stop, self._take_profit):
            raise NeedsEngineError("a stop moved while its entry waited for trading to resume")

        if self._held * self._side > 0:
            levels = self._below, self._above
            stop = self._stop if self._stop != before[0] else NO_LEVEL
            take_profit = self._take_profit if self._take_profit != before[1] else NO_LEVEL
            self._place_levels(stop, take_profit)
            self.orders += (self._below != levels[0]) + (self._above != levels[1])
            if take_profit != NO_LEVEL:
                self._moved_at = row

    def _levels(self) -> tuple[Level, Level]:
        """Return the stop and the take-profit of an entry: the strategy's, or else the book's."""
        stop = self._books_stop if self._stop == NO_LEVEL else self._stop
        return stop, self._books_take_profit if self._take_profit == NO_LEVEL else self._take_profit

    def _measure_books_levels(self) -> None:
        exits = self.book.exits
        strategy = self.book.strategy
        is_reachable = self._side > 0 or (exits.take_profit_pct or 0) < 100  # noqa: PLR2004 - no price falls by 100 %
        self._books_stop = self._nearer(strategy.stop_atr, exits.stop_pct)
        self._books_take_profit = self._nearer(
            strategy.take_profit_atr, exits.take_profit_pct if is_reachable else None
        )

    def _nearer(self, atrs: float | None, percent: float | None) -> Level:
        """Return the one of two levels that is nearer at the present price."""
        if not atrs:
            return Level(percent=percent)
        distance = self._to_tick(max(atrs * self._atr, MIN_DISTANCE * self._price))
        if percent and self._to_tick(self._price * percent / 100) < distance:
            return Level(percent=percent)
        return Level(distance=distance)

    def _place_levels(self, stop: Level, take_profit: Level) -> None:
        entry = self._entry_price
        for way, (price, percent, distance) in (-self._side, stop), (self._side, take_profit):
            level = price
            if percent and self._terms.ticks:
                level = self._to_tick(self._to_tick(entry) + way * self._to_tick(self._to_tick(entry) * percent / 100))
            elif percent:
                level = _decimal(entry * (1 + way * percent / 100))
            elif distance:
                level = self._to_tick(entry + way * distance)
            if level and way < 0:
                self._below = level
            elif level:
                self._above = level

    def _to_tick(self, price: float) -> float:
        """Round a price or a distance to the nearest tick, at least one."""
        ticks = self._terms.ticks
        return max(round(round(price * ticks, 6)), 1) / ticks if ticks and isfinite(price) else _decimal(price)

    def _on_tick(self, price: float | None, way: int) -> float | None:
        """Turn a strategy's price into a level that lies above (`way` 1) or below the market, and is on a tick."""
        if not price:
            return None
        price = _decimal(price / self._answers.shares)
        ticks = self._terms.ticks
        if not ticks:
            return price
        return max(ceil(price * ticks / ROUNDING) if way > 0 else floor(price * ticks * ROUNDING), 1) / ticks

    def _is_passed(self, market_price: float, price: float, *, at_fill: bool) -> bool:
        """Return whether an entry at `price` would already be beyond its own stop or take-profit."""
        stop = self._stop.price
        take_profit = self._take_profit.price
        if stop and self._side * (market_price - stop) <= 0:
            return True
        return bool(take_profit and (self._side * (take_profit - price) < 0 or (at_fill and take_profit == price)))

    # Corporate actions

    def _follow_action(self, row: int, action: Action) -> None:
        """Book a corporate action that comes before a row."""
        applied = action.applied
        at = action.taken.observed_at
        self._pay_nights(at)
        value = self._held * self._terms.units
        price = float(applied.price)
        if applied.action == "delisting":
            self._is_delisted = True
            self._must_enter = False
            self._entry = 0.0
            self._exit = 0.0
            if value:
                self.note_payout(at, row, value * (price - self._price))
                self.note_fill(at, was_flat=False)
                self._book(row, value * price, 0.0)
                self._record(row, at, value * price, price)
            return

        self._answers.follow(action)
        self._price = price
        self._atr *= applied.factor
        self._booked_at = row - 1
        cash_before = self.cash
        if applied.action == "dividend":
            self.cash += value * action.taken.per_share
            self._history.append((row, self.cash, self._held))
        elif at == self._last_fill_at and (self._below > -inf or self._above < inf):
            raise NeedsEngineError("a split came before an entry's stop or take-profit was settled")
        else:
            self._split(row, applied.new_shares / applied.old_shares)
        if value:
            self._record(row, at, self.cash - cash_before, price)

    def _split(self, row: int, ratio: float) -> None:
        self._entry = after_split(self._entry, 0.0 if self._exit else self._held, ratio)
        self._exit = after_split(self._exit, self._held, ratio)
        held = after_split(self._held, 0.0, ratio)
        self.cash += (self._held * ratio - held) * self._terms.units * self._price
        self._held = held
        self._history.append((row, self.cash, held))

        # The prices of orders move to the nearest tick.
        def restated(level: Level) -> Level:
            price, percent, distance = level
            return Level(price and self._to_tick(price / ratio), percent, distance and self._to_tick(distance / ratio))

        self._parts = [each * ratio for each in self._parts]
        self._entry_price = self._to_tick(self._entry_price / ratio)
        self._below = self._to_tick(self._below / ratio)
        self._above = self._to_tick(self._above / ratio)
        self._stop = restated(self._stop)
        self._take_profit = restated(self._take_profit)
        self._books_stop = restated(self._books_stop)
        self._books_take_profit = restated(self._books_take_profit)

        # The venue counts a level from the restated fill again, which may round to another tick than its price does.
        if held:
            prices = self._below, self._above
            stop, take_profit = (NO_LEVEL if each.price else restated(each) for each in self._first_levels)
            self._first_levels = stop, take_profit
            self._place_levels(stop, take_profit)
            if self.orders > self._orders_at_entry and not np.allclose(prices, (self._below, self._above), 1e-9, 0):
                raise NeedsEngineError("a split came after a position's orders had changed")


def _decimal(price: float) -> float:
    """Round a level as the engine does without a tick size, so that a bar which touches it exactly reaches it."""
    return float(f"{price:.{PRICE_DIGITS}g}")
