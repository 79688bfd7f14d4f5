"""Liquidates several cross positions together, on bars. Judged one by one, the order of their bars would decide.

1. Each bar waits until the other positions have theirs. One that comes near a liquidation holds its orders back too.
2. Bars do not time their extremes, so all prices are taken to move together.
3. An order escapes the liquidation if the price reaches it first. What is left after its fill is judged again.
"""

from collections.abc import Callable
from decimal import Decimal
from functools import partial

from msgspec.structs import replace

from quorum.agents.state.snapshot import NEVER
from quorum.ledger.margin import MarkedPosition, cushion
from quorum.ledger.money import ZERO, add, divide, exact, floor_to_step, multiply, price_step, subtract
from quorum.market.frame import BAR
from quorum.replay.exchange.bar_path import patience_ns
from quorum.replay.exchange.clearing import Clearing
from quorum.replay.exchange.instrument_orders import Listing
from quorum.replay.exchange.state import Moment
from quorum.schemas.base import Event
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

    def is_endangered(self, index: int, bar: Moment) -> bool:
        """Return whether a new bar's extreme would cost a position more than its share of the spare cross margin."""
        if not self._clearing.is_judged_jointly(index, bar):
            return False
        level = self._clearing.danger_levels()[index]
        _, high, low = bar.values[:3]
        return low <= level if self._state.held[index].quantity > ZERO else high >= level

    def await_bars(self, index: int, bar: Moment) -> None:
        """Delay the check for liquidation until the bars of all cross-margined positions have arrived."""
        ends_at = self._clearing.tape.read_one(index).last_at
        if ends_at <= self._state.unjudged_at:
            return
        self._state.unjudged_at = ends_at
        self._state.judge_by = bar.observed_at + patience_ns(bar, ends_at)

    def missing(self) -> list[int]:
        """Return the indexes of the cross-margined instruments whose bars the liquidation check still waits for."""
        seen = self._clearing.tape.read()
        ends_at = self._state.unjudged_at
        return [
            index for index in self._clearing.cross() if seen[index].source == BAR and seen[index].last_at < ends_at
        ]

    def judge(self, now: int, trade: Callable[[Listing, Moment], list[Event]]) -> list[Event]:
        """Run the delayed liquidation check, match orders against the bars held back for it, and return the events.

        `trade` matches one instrument's orders against a bar.
        """
        state = self._state
        listings = self._listings
        breach = self._breach(self._paths())
        pending = {index: bar for index in self._clearing.contracts if (bar := state.held[index].pending_bar)}

        # Liquidation comes first, unless an order would fill before the price reaches the liquidation level.
        escapes = False
        for index, (level, _) in breach.items():
            if index in pending and not escapes:
                escapes = listings[index].trades_before(pending[index], float(level))
        events = [] if escapes else self._liquidate(breach, now)

        # The orders meet their bars, and the positions that remain after the fills are checked again.
        for index, bar in pending.items():
            events += trade(listings[index], replace(bar, observed_at=now))
            state.held[index].pending_bar = None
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
        for index in self._clearing.cross():
            if seen[index].source == BAR and seen[index].last_at == ends_at:
                prices = [*map(exact, (*seen[index].last_bar, seen[index].last_price))]
                paths[index] = prices if self._state.held[index].entered_at < ends_at else prices[-1:] * len(prices)
        return paths

    def _breach(self, paths: Paths) -> Paths:
        """Return each position's liquidation price and its worst price; nothing if the margin lasts along all paths."""
        if not paths:
            return {}
        cash = self._clearing.cash()
        holdings = self._clearing.holdings()
        any_cross = holdings[min(paths)]
        return breach_on(paths, holdings, partial(cushion, any_cross, cash))

    def _paths_after(self, answers: list[Event], breach: Paths) -> Paths:
        """Return what is left of the paths after a fill inside the bars: the breach that it escaped, and the close."""
        paths = self._paths()
        ends_at = self._state.unjudged_at
        if not any(type(each) is OrderFilled and each.occurred_at >= ends_at for each in answers):
            return paths
        older = {index: rest for index, rest in breach.items() if self._state.held[index].entered_at < ends_at}
        return {index: [*older.get(index, (close, close)), close] for index, (*_, close) in paths.items()}

    def _liquidate(self, breach: Paths, now: int) -> list[Event]:
        """Close each position in `breach` at its liquidation price, cancel its entries, and return the events."""
        state = self._state
        if breach:  # the run warns of a liquidation for which a position's bar was missing
            for index in self.missing():
                state.held[index].unpriced_at = state.held[index].unpriced_at or state.unjudged_at

        fills = {
            index: self._clearing.liquidate_at(index, price, state.unjudged_at, now)
            for index, (price, _) in breach.items()
        }
        return [event for index, fill in fills.items() for event in self._listings[index].without_entries(fill)]


def breach_on(
    paths: Paths, holdings: dict[int, MarkedPosition], spare_margin: Callable[[list[MarkedPosition]], Decimal]
) -> Paths:
    """Return each position's price where the spare margin is used up, and its worst price; nothing if it lasts."""
    cushions = []
    for prices in zip(*paths.values(), strict=True):
        moved = {index: holdings[index]._replace(price=price) for index, price in zip(paths, prices, strict=True)}
        cushions.append(spare_margin([*(holdings | moved).values()]))

    least = min(cushions)
    if least > ZERO:
        return {}

    # All prices go the same share of the way from their first to their worst, to where the spare margin is zero.
    worst = cushions.index(least)
    at_start = cushions[0]
    share = divide(at_start, subtract(at_start, least)) if at_start > ZERO else ZERO
    found = {}
    for index, path in paths.items():
        start = path[0]
        tick = price_step(start, holdings[index].instrument.tick_size)
        move = floor_to_step(multiply(share, subtract(path[worst], start)), tick)
        found[index] = [add(start, move), path[worst]]
    return found
