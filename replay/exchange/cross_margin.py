"""Liquidates several cross positions together, on bars. Judged one by one, the order of their bars would decide.

1. Each bar waits until the other positions have theirs. One that comes near a liquidation holds its orders back too.
2. Bars do not time their extremes, so all prices are taken to move together.
3. An order escapes the liquidation if the price reaches it first. What is left after its fill is judged again.
"""

from __future__ import annotations

from collections.abc import Callable
from decimal import Decimal

from msgspec.structs import replace

from quorum.agents.state.snapshot import NEVER
from quorum.ledger.margin import cushion
from quorum.ledger.money import ZERO, add, divide, exact, floor_to_step, multiply, price_step, subtract
from quorum.market.bars import LATE_BAR_S
from quorum.market.frame import BAR
from quorum.replay.exchange.clearing import Clearing
from quorum.replay.exchange.instrument_orders import Listing
from quorum.replay.exchange.state import Moment
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.events.execution import OrderFilled

Paths = dict[int, list[Decimal]]
"""Prices by instrument, of which the n-th ones occur together. The market moves from the first to each other one."""


class CrossMargin:
    """Simulates the liquidation of cross-margined positions, which share the whole account as collateral."""

    def __init__(self, clearing: Clearing, listings: list[Listing]) -> None:
        """Continue from the state of `clearing`."""
        self._clearing = clearing
        self._state = clearing.state
        self._listings = listings

    def is_endangered(self, k: int, bar: Moment) -> bool:
        """Return whether a new bar's extreme would cost a position more than its share of the spare cross margin."""
        if not self._clearing.is_judged_jointly(k, bar):
            return False
        level = self._clearing.danger_levels()[k]
        _, high, low = bar.values[:3]
        return low <= level if self._state.held[k].quantity > ZERO else high >= level

    def await_bars(self, k: int, bar: Moment) -> None:
        """Delay the check for liquidation until the bars of all cross-margined positions have arrived."""
        if (ends_at := self._clearing.tape.read_one(k).last_at) > self._state.unjudged_at:
            patience = min(LATE_BAR_S * NS_PER_S, int(bar.values[5]) // 2) if bar.observed_at > ends_at else 1
            self._state.unjudged_at = ends_at
            self._state.judge_by = bar.observed_at + patience

    def missing(self) -> list[int]:
        """Return the indexes of the cross-margined instruments whose bars the liquidation check still waits for."""
        seen = self._clearing.tape.read()
        ends_at = self._state.unjudged_at
        return [k for k in self._clearing.cross() if seen[k].source == BAR and seen[k].last_at < ends_at]

    def judge(self, now: int, trade: Callable[[Listing, Moment], list[Event]]) -> list[Event]:
        """Run the delayed liquidation check, match orders against the bars held back for it, and return the events.

        `trade` matches one instrument's orders against a bar. Liquidation comes first, unless an order would fill
        before the price reaches the liquidation level. The positions that remain after the fills are checked again.
        """
        state = self._state
        listings = self._listings
        breach = self._breach(self._paths())
        pending = {k: bar for k in self._clearing.contracts if (bar := state.held[k].pending_bar)}
        escapes = any(listings[k].trades_before(bar, float(breach[k][0])) for k, bar in pending.items() if k in breach)
        events = [] if escapes else self._liquidate(breach, now)
        for k, bar in pending.items():
            events += trade(listings[k], replace(bar, observed_at=now))
            state.held[k].pending_bar = None
        if pending:
            events += self._liquidate(self._breach(self._paths_after(events, breach)), now)
        state.unjudged_at = 0
        state.judge_by = NEVER
        return events

    def _paths(self) -> Paths:
        """Return open, high, low and close of the bars. A position entered inside its bar meets only the close."""
        seen = self._clearing.tape.read()
        ends_at = self._state.unjudged_at
        paths = {}
        for k in self._clearing.cross():
            if seen[k].source == BAR and seen[k].last_at == ends_at:
                prices = [*map(exact, (*seen[k].last_bar, seen[k].last_price))]
                paths[k] = prices if self._state.held[k].entered_at < ends_at else prices[-1:] * len(prices)
        return paths

    def _breach(self, paths: Paths) -> Paths:
        """Return each position's liquidation price and its worst price; nothing if the margin lasts along all paths."""
        cash = self._clearing.cash()
        holdings = self._clearing.holdings()
        cushions = []
        for prices in zip(*paths.values(), strict=True):
            holdings |= {k: holdings[k]._replace(price=price) for k, price in zip(paths, prices, strict=True)}
            cushions.append(cushion(holdings[min(paths)], cash, [*holdings.values()]))
        if not paths or (least := min(cushions)) > ZERO:
            return {}
        worst = cushions.index(least)
        found = {}
        share = divide(cushions[0], subtract(cushions[0], least)) if cushions[0] > ZERO else ZERO
        for k, path in paths.items():
            tick = price_step(path[0], holdings[k].instrument.tick_size)
            move = floor_to_step(multiply(share, subtract(path[worst], path[0])), tick)
            found[k] = [add(path[0], move), path[worst]]
        return found

    def _paths_after(self, answers: list[Event], breach: Paths) -> Paths:
        """Return what is left of the paths after a fill inside the bars: the breach that it escaped, and the close."""
        paths = self._paths()
        ends_at = self._state.unjudged_at
        if not any(type(each) is OrderFilled and each.occurred_at >= ends_at for each in answers):
            return paths
        older = {k: rest for k, rest in breach.items() if self._state.held[k].entered_at < ends_at}
        return {k: [*older.get(k, (close, close)), close] for k, (*_, close) in paths.items()}

    def _liquidate(self, breach: Paths, now: int) -> list[Event]:
        state = self._state
        for k in self.missing() if breach else ():
            state.held[k].unpriced_at = state.held[k].unpriced_at or state.unjudged_at
        fills = {k: self._clearing.liquidate_at(k, price, state.unjudged_at, now) for k, (price, _) in breach.items()}
        return [event for k, fill in fills.items() for event in self._listings[k].without_entries(fill)]
