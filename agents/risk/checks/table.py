"""Every pre-trade check, in the order in which it is applied. Exits are never checked. docs/risk.md explains each.

A row is off, and costs nothing, if its setting under `risk` or `breakers` is empty or if `only` is false for the book.
`common.sizing.RECONSIDERED` says when the strategy tries again, for these rejections and all others.
"""

from __future__ import annotations

from quorum.agents.risk.checks import conditions as c
from quorum.agents.risk.checks import prices, room
from quorum.agents.state.entry import Reduces, Rejects
from quorum.schemas.book.book import Book


def _margined(book: Book) -> bool:
    return book.has_derivatives


def _logged(book: Book) -> bool:
    return book.risk.log_checks


def _routed(book: Book) -> bool:
    return book.execution.route


CHECKS: tuple[Rejects | Reduces, ...] = (
    Rejects("kill switch", "", c.killed),
    Rejects("paused", "", c.paused),
    Rejects("breaker", "", c.breaker),
    Rejects("breaker", "max_daily_loss_pct", c.daily_loss, _logged),
    Rejects("breaker", "max_drawdown_pct", c.drawdown, _logged),
    Rejects("restricted", "restricted", c.restricted),
    Rejects("not the current contract", "expiry", c.contract, _margined),
    Rejects("not shortable", "", c.short_sale, lambda book: not all(each.shortable for each in book.instruments)),
    Rejects("the venue is closed", "hours", c.hours),
    Rejects("the old position is still closing", "", c.old_position),
    Rejects("price below one tick", "tick_size", c.tick),
    Rejects("stale price", "max_price_age_s", c.price_age),
    Rejects("breaker", "", c.halt_elsewhere, _routed),
    Rejects("the old position is still closing", "", c.held_elsewhere, _routed),
    Rejects("too many orders", "max_orders_per_day", c.orders_today),
    Rejects("too many open orders", "max_open_orders", c.open_orders),
    Rejects("outside the price collar", "collar_last_bps", prices.from_last),
    Rejects("outside the price collar", "collar_mid_bps", prices.from_mid),
    Rejects("the price has passed the stop", "stop_price", prices.stop),
    Rejects("the price has passed the target", "target_price", prices.target),
    Rejects("too little reward for the risk", "min_reward_to_risk", prices.reward_to_risk),
    Rejects("too close to liquidation", "min_liquidation_distance_pct", c.isolated_distance, _margined),
    Reduces("position size", "max_quantity", room.quantity),
    Reduces("exposure per instrument", "max_position_pct", room.position),
    Reduces("gross exposure", "max_exposure_pct", room.gross),
    Reduces("net exposure", "max_net_exposure_pct", room.net),
    Reduces("group exposure", "groups", room.groups),
    Reduces("available cash", "min_cash_pct", room.cash),
    Reduces("leverage", "leverage", room.leverage, _margined),
    Reduces("initial margin", "max_initial_margin_pct", room.initial_margin, _margined),
    Reduces("maintenance margin", "max_maintenance_margin_pct", room.maintenance_margin, _margined),
    Reduces("distance to liquidation", "min_liquidation_distance_pct", room.cross_distance, _margined),
    Reduces("order notional", "max_order_notional", room.order_notional),
)
