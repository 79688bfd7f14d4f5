"""Screens a book with weights or several instruments. Each step treats all instruments at once, with numpy.

Quantities are signed and in lots. An order is sized at one close, and fills at its instrument's next open at which
trading is possible. Sales come first, and purchases that the cash does not pay for are all cut by the same share.
"""

from math import inf

import numpy as np
from numpy.typing import NDArray

from quorum.agents.policy.rejections import retry_bars
from quorum.market.frame import Floats, Ints
from quorum.research.screening.account import ROUNDING, ScreenedAccount, ScreenResult, TradingTerms, after_split
from quorum.research.screening.allow_list import NeedsEngineError
from quorum.research.screening.bookings import ON_ARRIVAL, Booking
from quorum.research.screening.debts import FEE_AT_LIMIT
from quorum.research.screening.market import Action, ScreenedBars
from quorum.research.screening.targets import Targets
from quorum.runs.caveat import MANY_TIMES
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.book import Book

Mask = NDArray[np.bool_]
SHORT_OF_CASH = "the cash was short while an order waited for trading to resume"
MARGIN = 1 - 1e-9
"""Share of a limit from which the full engine must decide whether it binds."""
NEAR_LIMIT = 1.01
"""If an entry's price may grow by less than this factor, a borrowing fee may make it break a limit."""


class ScreenedPortfolio(ScreenedAccount):
    """Trades all instruments of a book towards a table of targets."""

    def __init__(self, book: Book, market: ScreenedBars, targets: Targets) -> None:
        """Start flat."""
        super().__init__(book, market)
        count = len(book.instruments)
        self._targets = targets
        columns = np.array([TradingTerms.of(book, each) for each in book.instruments]).T
        self._units, self._ticks, self._min_notional, self._buy_fee, self._sell_fee, self._lot_fee = columns[:6]
        self._lot_volume, self._lot_volume_per_price, self._full_lots, self._volume_lots = columns[-4:]
        self._fills_of = np.zeros(count, np.int64)
        self._beyond_volume = np.zeros(count, np.int64)
        self._price = np.zeros(count)
        self._is_listed = np.ones(count, np.bool_)

        # What the strategy wants: a signed share of equity, and whether an entry is still to be sized for it.
        self._share = np.zeros(count)
        self._must_enter = np.zeros(count, np.bool_)
        self._must_reduce = np.zeros(count, np.bool_)
        self._bars_to_retry = np.zeros(count)
        self._refusals = np.zeros(count, np.int64)

        # The positions, and the orders that wait for an open.
        self._held = np.zeros(count)
        self._collateral = np.zeros(count)
        """What the short positions were sold for. That cash bears no interest."""
        self._exits = np.zeros(count)
        self._exit_orders: dict[int, list[float]] = {}
        """The unsigned orders of exits that have several, because more was to be sold while the first one waited."""
        self._entries = np.zeros(count)
        self._is_paid = np.zeros(count, np.bool_)
        """Whether an entry is a purchase that may not borrow."""
        self._is_rest = np.zeros(count, np.bool_)
        """Whether an entry has filled in part."""
        self._canceling = np.zeros(count)
        """Unsigned lots of orders that were canceled while their bar was missing. Only the next bar confirms that."""
        self._is_canceling_exit = np.zeros(count, np.bool_)
        self._max_price = np.full(count, inf)
        self._has_booked = False

        self._equity = np.empty(len(market))
        self._exposure = np.empty(len(market))
        self._valued_until = 0

    def run(self) -> ScreenResult:
        """Trade all rows. Raises NeedsEngineError."""
        market = self.market
        stated = dict(zip(self._targets.rows.tolist(), self._targets.sizes, strict=True))
        busy_rows = {*stated, *market.actions_before, *market.actions_at_close}
        is_busy = False
        for row in range(len(market)):
            if is_busy or row in busy_rows:
                is_busy = self._pass_row(row, stated.get(row), is_busy=is_busy)

        self._pay_nights(market.times.item(-1))
        self._value_until(len(market))
        self._price = market.price[-1].copy()
        self._follow_actions(len(market), market.actions_before.get(len(market), []))
        self.check_volume(self._beyond_volume, self._fills_of)
        return self.result(self._equity, self._exposure, ends_open=bool(self._held.any()))

    def _pass_row(self, row: int, sizes: Floats | None, *, is_busy: bool) -> bool:
        """Take the night before a row, its open and its close. Return whether any order or entry is waiting."""
        market = self.market
        self._value_until(row)
        if row in market.actions_before:
            if not is_busy:
                self._price = market.price[row - 1].copy() if row else self._price
            self._follow_actions(row, market.actions_before[row])
            if is_busy and self._must_enter.any():
                self._enter(row - 1, market.actions_before[row][-1].taken.observed_at, self._must_enter)

        self._pay_nights(market.times.item(row))
        self._has_booked = False
        if is_busy:
            self._fill_orders(row)
            self._bars_to_retry -= market.has_bar[row]
            self._canceling *= ~market.has_bar[row]
            self._is_canceling_exit &= ~market.has_bar[row]
        actions = market.actions_at_close.get(row)
        if not (is_busy or actions or sizes is not None):
            return False

        self._price = market.price[row].copy()
        if sizes is not None:
            self._adopt(row, sizes)
        if actions:
            self._value_until(row + 1)
            self._follow_actions(row + 1, actions)
        if self._must_reduce.any():
            self._reduce()
        is_due = self._must_enter if self._has_booked else self._must_enter & (self._bars_to_retry <= 0)
        if is_due.any():
            self._enter(row, market.times.item(row), is_due)
        waiting = self._must_enter, self._entries, self._exits, self._canceling
        return any(each.any() for each in waiting)

    def _value_until(self, row: int) -> None:
        """Record the equity of the rows before `row`, in which the positions have not changed."""
        rows = slice(self._valued_until, row)
        values = self.market.price[rows] * (self._held * self._units)
        self._equity[rows] = self.cash + values.sum(axis=1)
        self._exposure[rows] = np.abs(values, out=values).sum(axis=1)
        self._valued_until = row

        if self.cash < 0 or self._collateral.any():
            market = self.market
            worst = np.where(self._held < 0, market.high[rows], market.low[rows])
            worst = np.where(market.has_bar[rows], worst, market.price[rows])
            self.debts.check_margin(self.cash, worst * (self._held * self._units))

    # The venue

    def _pay_nights(self, until: int) -> None:
        is_short = self._collateral.any()
        paid_before = self.debts.paid
        self.debts.pay_until(until, np.maximum(-self._held, 0.0) if is_short else None)
        if self.debts.paid > paid_before and (self._max_price < NEAR_LIMIT * self._price)[self._entries != 0].any():
            raise NeedsEngineError(FEE_AT_LIMIT)
        self.debts.check_balance(self.cash - self._collateral.sum() if is_short else self.cash)

    def _move_collateral(self, lots: Floats, notional: Floats) -> None:
        """Add the proceeds of short sales to the collateral, and release that of the lots which are bought back."""
        short = np.maximum(-self._held, 0.0)
        kept = np.divide(short - np.clip(lots, 0.0, short), short, out=np.zeros_like(short), where=short > 0)
        is_sold_short = (lots < 0) & (self._held <= 0)
        self._collateral = self._collateral * kept - notional * is_sold_short
        self.debts.check_short()

    def _fill_orders(self, row: int) -> None:
        market = self.market
        can_fill = market.can_fill[row]
        buy_price, sell_price = self._fill_prices(np.nan_to_num(market.open[row]))

        exits = self._exits * can_fill
        self._exits -= exits
        for k in [k for k in self._exit_orders if exits[k]]:
            self.fills += len(self._exit_orders.pop(k)) - 1
        self._fill(row, exits, buy_price, sell_price)

        is_open = (self._entries != 0) & can_fill
        if (np.where(self._entries > 0, buy_price, sell_price)[is_open] > self._max_price[is_open]).any():
            raise NeedsEngineError("risk.max_position_pct or risk.max_exposure_pct has limited an entry")
        unpaid = self._entries * (is_open & ~self._is_paid)
        self._entries -= unpaid
        self._fill(row, unpaid, buy_price, sell_price)

        # The exchange goes over a bar twice. A rest that waits for a sale then gets what rounding has left of the cash.
        before = self._entries.copy()
        for _ in range(2):
            if (self._entries * market.has_bar[row]).any():
                self._fill_purchases(row, buy_price)
        self._is_rest |= (self._entries != 0) & (self._entries != before)

    def _fill_purchases(self, row: int, buy_price: Floats) -> None:
        """Divide the cash among the purchases. Orders of instruments without a bar count at their last prices."""
        has_bar = self.market.has_bar[row]
        ordered = self._entries * self._is_paid
        paid_for = self._paid_for(ordered, has_bar, buy_price)
        if (paid_for < ordered)[has_bar].any() and np.count_nonzero(ordered) > 1 and self._is_rest[ordered > 0].any():
            raise NeedsEngineError(SHORT_OF_CASH)

        # What is not paid for is canceled, unless a sale that still waits will bring in more.
        lots = paid_for * self.market.can_fill[row]
        is_selling = (self._exits < 0).any() or (self._entries < 0).any()
        has_ended = (ordered > 0) & has_bar & (lots == (ordered if is_selling else paid_for))
        self._entries = np.where(has_ended, 0.0, self._entries - lots)
        self._fill(row, lots, buy_price, buy_price)

        is_refused = has_ended & (lots == 0)
        if is_refused.any():
            self._has_booked = True
            self._must_enter[is_refused] = self._held[is_refused] == 0
            self._refusals += is_refused
            self.check_retry(row + 1, int(self._refusals[is_refused].max()) + 1)

    def _paid_for(self, ordered: Floats, has_bar: Mask, buy_price: Floats) -> Floats:
        """Return the part of each purchase that the cash pays for."""
        lot_cost = buy_price * self._units * (1 + self._buy_fee) + self._lot_fee
        lot_value = self._price * self._units
        needed = (ordered * np.where(has_bar, lot_cost, lot_value)).sum()
        other_buys = np.maximum(self._exits, 0) + np.maximum(self._entries - ordered, 0)
        reserved = (other_buys * np.where(has_bar & (ordered > 0), lot_cost, lot_value)).sum()
        cash = max(self.cash - self.debts.paid - reserved, 0.0)
        if (
            self._canceling.any()
            and needed
            and needed + (self._canceling * np.maximum(lot_cost, lot_value)).sum() > cash
        ):
            raise NeedsEngineError(SHORT_OF_CASH)
        paid_for: Floats = np.floor(ordered * (cash / needed) * ROUNDING) if needed > cash else ordered
        return paid_for

    def _fill_prices(self, opens: Floats) -> tuple[Floats, Floats]:
        """Return the prices of purchases and of sales: with slippage, and rounded to a tick against the order."""
        buy_price = opens * (1 + self.slippage)
        sell_price = opens * (1 - self.slippage)
        if self._ticks.any():
            has_tick = self._ticks > 0
            np.divide(np.ceil(buy_price * self._ticks / ROUNDING), self._ticks, buy_price, where=has_tick)
            sell_ticks = np.maximum(np.floor(sell_price * self._ticks * ROUNDING), 1)
            np.divide(sell_ticks, self._ticks, sell_price, where=has_tick)
        return buy_price, sell_price

    def _fill(self, row: int, lots: Floats, buy_price: Floats, sell_price: Floats) -> None:
        count = int(np.count_nonzero(lots))
        if not count:
            return
        size = np.abs(lots)
        volume = self.market.volume[row]
        if self.book.venue.max_volume_pct and ((volume > 0) & (size * ROUNDING / self._volume_lots > volume)).any():
            raise NeedsEngineError("venue.max_volume_pct has limited a fill")
        traded = size * (self._lot_volume + self._lot_volume_per_price * buy_price)
        self._beyond_volume += (volume > 0) & (traded > MANY_TIMES * volume)
        self._fills_of += size > 0

        is_buy = lots > 0
        prices = np.where(is_buy, buy_price, sell_price)
        notional = lots * self._units * prices
        fee_of_fill = np.abs(notional) * np.where(is_buy, self._buy_fee, self._sell_fee) + size * self._lot_fee
        fees = float(fee_of_fill.sum())
        self.note_fill(self.market.times.item(row), was_flat=not self._held.any())
        if (np.minimum(self._held, self._held + lots) < 0).any():
            self._move_collateral(lots, notional)
        self._held += lots
        self.cash -= float(notional.sum()) + fees
        self.fees += fees
        self.fills += count
        self.trades += int(np.count_nonzero(self._held[size > 0] == 0))
        self._refusals[size > 0] = 0
        self._has_booked = True

        filled = np.flatnonzero(lots)
        self._record(row, ON_ARRIVAL, filled, (-notional - fee_of_fill)[filled], prices[filled], lots[filled])

    def _record(self, row: int, when: int, ks: Ints, cash: Floats | float, price: Floats | float, lots: Floats) -> None:
        """Keep what has just been booked for some instruments, for the measures of the trades."""
        units = self._units[ks]
        market_price = self.market.open[row, ks] if when == ON_ARRIVAL else price
        paid = self.debts.paid_by_instrument[ks]
        table = np.empty((len(Booking._fields), len(ks)))
        for n, column in enumerate(
            (row, when, ks, self._held[ks] * units, cash, paid, price, lots * units, market_price)
        ):
            table[n] = column
        self.bookings.tables.append(table)

    # The desk

    def _adopt(self, row: int, sizes: Floats) -> None:
        """Follow new targets: note which positions are to grow, and which are to shrink or to close."""
        targets = self._targets
        is_stated = ~np.isnan(sizes) & self._is_listed
        share = np.where(is_stated, sizes if targets.are_weights else sizes * self.full_share, self._share)
        held = np.abs(self._held)
        stays = share * self._held > 0

        # A weight that is nearly met, or a side that is still held, causes no trade.
        wanted = self._wanted_lots(share)
        gap = np.abs(wanted - held)
        is_near = gap * self._price * self._units * 100 <= self._present_equity() * targets.tolerance_pct
        is_met = stays & (wanted > 0) & (is_near | self._is_too_small(gap)) if targets.are_weights else stays
        grows = (share != 0) & ~is_met & (~stays | (wanted > held))
        shrinks = (held > 0) & ~is_met & (~stays | (wanted < held))

        # An order that waits for trading to resume stays if all of it is still wanted. The others are canceled.
        missing = wanted - held * stays
        is_repeated = share == self._share
        is_kept = grows & (self._entries * share > 0) & (is_repeated | (np.abs(self._entries) <= missing))
        cancels_entry = is_stated & (self._entries != 0) & ~is_kept
        canceled_exits = self._cancel_exits(np.where(is_stated, (held - wanted * stays) * shrinks, inf))
        canceled = np.abs(self._entries) * cancels_entry + canceled_exits
        self._entries[cancels_entry] = 0.0
        self.check_cancel(row, np.flatnonzero(canceled))
        self._canceling += canceled * ~self.market.has_bar[row]
        self._is_canceling_exit |= (canceled_exits > 0) & ~self.market.has_bar[row]

        lacks_more = np.where(is_repeated, self._must_enter, np.abs(self._entries) < missing)
        self._must_enter = np.where(is_stated, np.where(is_kept, lacks_more, grows), self._must_enter)
        self._bars_to_retry[is_stated] = 0
        self._share = share
        self._must_reduce = np.where(is_stated, shrinks, self._must_reduce)

    def _cancel_exits(self, surplus: Floats) -> Floats:
        """Keep the waiting exits that fit into what is still to be closed, oldest first. Return the canceled lots."""
        before = np.abs(self._exits)
        for k in np.flatnonzero(before > surplus).tolist():
            kept: list[float] = []
            for lots in self._exit_orders.pop(k, []):
                if sum(kept) + lots <= surplus[k]:
                    kept.append(lots)
            self._exits[k] = np.sign(self._exits[k]) * sum(kept)
            if len(kept) > 1:
                self._exit_orders[k] = kept
        canceled: Floats = before - np.abs(self._exits)
        return canceled

    def _reduce(self) -> None:
        """Place exits for what is held beyond the targets."""
        held = np.abs(self._held)
        kept = np.minimum(held, self._wanted_lots(self._share)) * (self._share * self._held > 0)
        reducing = self._must_reduce & ~self._is_canceling_exit
        self._must_reduce &= ~reducing
        exits = -np.sign(self._held) * np.maximum(held - kept - np.abs(self._exits), 0.0) * reducing
        for k in np.flatnonzero(exits * self._exits).tolist():
            self._exit_orders.setdefault(k, [abs(self._exits.item(k))]).append(abs(exits.item(k)))
        self._exits += exits
        self.orders += int(np.count_nonzero(exits))

    def _enter(self, row: int, now: int, is_due: Mask) -> None:
        """Size and check the missing entries of these instruments at a close, or at an action after it."""
        is_due = is_due & (self._entries == 0) & (self._canceling == 0)
        held = np.abs(self._held) * (self._share * self._held > 0)
        lots = np.maximum(self._wanted_lots(self._share) - held, 0.0)
        is_too_small = self._is_too_small(lots)
        is_settled = is_due & is_too_small & (held > 0)
        is_stale = is_due & ~is_settled & self._is_stale(row, now, is_due)
        is_placed = is_due & ~is_too_small & ~is_stale
        is_refused = is_due & ~is_settled & ~is_placed
        if (self._price * self._ticks < 1)[is_due & (self._ticks > 0) & (self._price > 0)].any():
            raise NeedsEngineError("a price has fallen below one tick")

        self._must_enter = self._must_enter & ~(is_settled | is_placed)
        self._bars_to_retry[is_refused & (self._bars_to_retry <= 0)] = retry_bars(self.market.bar_s)
        self._bars_to_retry[is_stale] = 1
        if is_placed.any():
            self._place_entries(is_placed, lots)
        elif is_refused.any():
            self.refused_from = self.refused_from or now

    def _place_entries(self, is_placed: Mask, lots: Floats) -> None:
        self._entries[is_placed] = (np.sign(self._share) * lots)[is_placed]
        self._is_rest[is_placed] = False
        is_loan = self.asks_for_loan(float(self._share[self._share > 0].sum()))
        self._is_paid[is_placed] = (self._share[is_placed] > 0) & (not is_loan)
        self.orders += int(np.count_nonzero(is_placed))
        self.refused_from = 0

        # Limits count exits as not filled. Screening goes on only while they are far enough away to cut nothing.
        risk = self.book.risk
        if risk.max_position_pct or risk.max_exposure_pct:
            equity = self._present_equity() * MARGIN / 100
            reach = np.abs(self._entries + self._held * (self._held * self._entries >= 0))
            values = np.maximum(reach, np.abs(self._held)) * self._price * self._units
            added = (lots * self._price * self._units)[is_placed]
            own_growth = (risk.max_position_pct or inf) * equity / (reach * self._price * self._units)[is_placed]
            shared_growth = 1 + ((risk.max_exposure_pct or inf) * equity - values.sum()) / added.sum()
            growth = np.minimum(own_growth, shared_growth)
            if (growth < 1).any():
                raise NeedsEngineError("risk.max_position_pct or risk.max_exposure_pct has limited an entry")
            self._max_price[is_placed] = self._price[is_placed] * growth

    def _present_equity(self) -> float:
        equity = self.cash - self.debts.paid + float((self._held * self._units * self._price).sum())
        if equity <= 0:
            raise NeedsEngineError("the book has lost all its equity")
        return equity

    def _wanted_lots(self, share: Floats) -> Floats:
        """Return the unsigned positions that these shares of equity stand for; 0 for an instrument without a price."""
        if self._full_lots.any() and not self._targets.are_weights:
            full: Floats = np.where(share != 0, np.floor(self._full_lots * ROUNDING), 0.0)
            return full
        lot_value = np.where(self._price > 0, self._price * self._units, inf)
        lots: Floats = np.floor(np.abs(share) * self._present_equity() / lot_value * ROUNDING)
        return lots

    def _is_too_small(self, lots: Floats) -> Mask:
        is_too_small: Mask = (lots < 1) | (lots * self._units * self._price * ROUNDING < self._min_notional)
        return is_too_small

    def _is_stale(self, row: int, now: int, among: Mask) -> Mask:
        """Return which of some instruments have no price yet, or one that is older than the book allows."""
        market = self.market
        is_stale: Mask = self._price == 0
        most = self.book.risk.max_price_age_s * NS_PER_S
        priced_at = market.times[market.newest_rows[row]]
        for k in np.flatnonzero(among & ~is_stale & (now - priced_at > most)).tolist():
            is_stale[k] = market.clock.age(priced_at.item(k), now) > most
        return is_stale

    # Corporate actions

    def _follow_actions(self, row: int, actions: list[Action]) -> None:
        """Book the corporate actions that come before a row."""
        for k, taken, applied in actions:
            self._pay_nights(taken.observed_at)
            value = self._held.item(k) * self._units.item(k)
            price = float(applied.price)
            cash_before = self.cash
            if applied.action == "dividend":
                self.cash += value * taken.per_share
            elif applied.action == "split":
                self._split(k, applied.new_shares / applied.old_shares, price)
            else:
                self.note_payout(taken.observed_at, row, value * (price - self._price.item(k)))
                self.cash += value * price
                self._delist(k, taken.observed_at)
            if value:
                self._record(row, taken.observed_at, np.array([k]), self.cash - cash_before, price, np.zeros(1))
            self._price[k] = price
            self._has_booked = True

    def _split(self, k: int, ratio: float, price: float) -> None:
        before = self._held.item(k)
        if before * self._share[k] > 0 and self._exits[k] == -before:
            raise NeedsEngineError("a split came while a weight was too small for a lot")
        self._entries[k] = after_split(self._entries.item(k), 0.0 if self._exits[k] else before, ratio)
        self._exits[k] = after_split(self._exits.item(k), before, ratio)
        self._held[k] = after_split(before, 0.0, ratio)
        self._max_price[k] /= ratio
        if k in self._exit_orders:
            self._exit_orders[k] = [lots * ratio for lots in self._exit_orders[k]]
        self.cash += (before * ratio - self._held.item(k)) * self._units.item(k) * price

    def _delist(self, k: int, at: int) -> None:
        if self._held[k]:
            self.trades += 1
            self.note_fill(at, was_flat=False)
        for amounts in self._held, self._collateral, self._entries, self._exits, self._canceling, self._share:
            amounts[k] = 0.0
        for flags in self._must_enter, self._must_reduce, self._is_canceling_exit, self._is_listed:
            flags[k] = False
