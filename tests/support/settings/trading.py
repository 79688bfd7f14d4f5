"""The cases of the sections strategy, exits, risk, breakers and execution."""

from msgspec.structs import replace

from quorum.schemas.book.book import Book
from quorum.schemas.events.control import RulesChanged, TradeRequested
from tests.support.settings.harness import VOTERS, Case, Observer, Settings, logged
from tests.support.settings.markets import PERPETUAL, by_own_ids, hours_cases, under
from tests.support.settings.occasions import (
    BTC,
    HOURLY,
    OWN_RULE,
    commanded,
    delayed,
    on_quotes,
    over_days,
    rejected,
    rule_returning,
    traded,
)

STOP = {"exits.stop_pct": 2}
TRAIL = {"exits.trail_atr": 1}
OVERRIDE = {"strategy.mode": "override"}
LIMIT_ORDERS = {"execution.style": "limit"}
FLASH = {"breakers.flash_move_pct": 0.2}
SECTOR = {"risk.groups.coins": {"instruments": [BTC], "max_exposure_pct": 30}}


def trading(
    value: object, needs: Settings | None = None, scene: Settings | None = None, observe: Observer = traded
) -> Case:
    """Return the case of a setting that changes orders or fills."""
    return Case(value, needs or {}, scene or {}, observe)


def unanswered(book: Book) -> object:
    """Return the log of a backtest in which no voter answers."""
    return logged(replace(book, on_unrecorded="hold"))


STRATEGY = {
    "mode": trading("advisory", scene=VOTERS),
    "bias_ttl_min": trading(2, VOTERS),
    "rule": trading("buy_and_hold", scene={"features": {}}),
    "with": trading({"mean.period": 5}, {"strategy.rule": OWN_RULE["strategy.rule"]}, {"features": {}}),
    "override_confidence": trading(0.1, VOTERS | OVERRIDE),
    "hold_exits": trading(True, VOTERS),
    "stop_atr": trading(1),
    "take_profit_atr": trading(1),
    "limit_expiry_s": trading(60, rule_returning("Want(LONG, limit=100.0)")),
    "flat_before_close_min": trading(120, {"instruments.0.calendar": "XNYS"}, HOURLY, over_days),
}

EXITS = {
    "stop_pct": trading(0.1),
    "take_profit_pct": trading(0.1),
    "follow": trading("ticks", STOP | TRAIL),
    "trail_atr": trading(1, STOP),
    "trail_pct": trading(0.2, STOP),
    "trail_after_atr": trading(3, STOP | TRAIL),
    "break_even_atr": trading(1, STOP),
    "min_step_atr": trading(2, STOP | TRAIL),
    "max_hold_min": trading(5),
    "min_resize_pct": trading(30, rule_returning("0.5 + bar.time / 60 % 3 / 10")),
}

RISK = {
    "order_pct": trading(10),
    "sizing": trading("volatility"),
    "target_volatility_pct": trading(1),
    "risk_per_trade_pct": trading(0.01),
    "kelly_fraction": trading(
        0.0001, scene={"risk.min_kelly_trades": 2, "venue.taker_bps": 0, "exits.take_profit_pct": 0.1}
    ),
    "min_kelly_trades": trading(2),
    "confidence_threshold": trading(0.1, VOTERS),
    "order_quantity": trading(1),
    "scale_by_conviction": trading(False, scene=VOTERS),
    "max_position_pct": trading(10),
    "max_positions": trading(1),
    "max_exposure_pct": trading(10),
    "max_net_exposure_pct": trading(10),
    "groups.*.instruments": trading(["ETH/USD"], scene=SECTOR),
    "groups.*.max_exposure_pct": trading(10, scene=SECTOR),
    "max_quantity": trading({BTC: 1}),
    "min_cash_pct": trading(80),
    "max_initial_margin_pct": trading(10, PERPETUAL),
    "max_maintenance_margin_pct": trading(0.01, PERPETUAL),
    "min_liquidation_distance_pct": trading(99.9, PERPETUAL, {"risk.order_pct": 99}),
    "min_reward_to_risk": trading(2),
    "collar_last_bps": trading(1),
    "collar_mid_bps": trading(1),
    "restricted": trading([BTC]),
    "max_open_orders": trading(1, scene=LIMIT_ORDERS | {"execution.offset_bps": 100}),
    "max_order_notional": trading(1_000),
    "max_orders_per_day": trading(2),
    "max_price_age_s": trading(1, scene=LIMIT_ORDERS, observe=delayed),
    "max_order_delay_s": trading(30),
    "confirm_above_notional": trading(1_000),
    "confirm_within_s": Case(60, {"risk.confirm_above_notional": 1_000}),
    "manual_trades": trading(
        True,
        scene=STOP | {"strategy.rule": "none", "features": {}},
        observe=commanded(TradeRequested, instrument=BTC, target="long"),
    ),
    "log_checks": Case(value=False),
    "may_rise_to": trading(
        {"order_pct": 30}, {"risk.order_pct": 10}, observe=commanded(RulesChanged, changes={"order_pct": 20.0})
    ),
    "may_fall_to": trading(
        {"min_cash_pct": 5}, {"risk.min_cash_pct": 90}, observe=commanded(RulesChanged, changes={"min_cash_pct": 10.0})
    ),
    "code": trading("limits.py"),
}

BREAKERS = {
    "max_drawdown_pct": trading(0.1),
    "max_daily_loss_pct": trading(0.1),
    "max_rolling_loss_pct": trading(0.1),
    "max_losing_streak": trading(1),
    "flash_move_pct": trading(0.2),
    "max_move_pct": trading(0.3),
    "max_spread_bps": trading(5, observe=on_quotes),
    "max_data_gap_s": trading(90),
    "max_slippage_bps": trading(0.5),
    "max_rejected_orders_pct": trading(1, observe=rejected),
    "max_failed_votes": Case(1, VOTERS, observe=unanswered),
    "max_failed_verdicts_pct": Case(1, VOTERS, observe=unanswered),
    "max_disagreement_pct": Case(1, VOTERS | {"consensus.agree": 2}),
    "cooldown_min": trading(1, FLASH),
    "move_window_min": trading(60, {"breakers.max_move_pct": 1}),
    "rate_window": trading(2, {"breakers.max_rejected_orders_pct": 40}, observe=rejected),
    "responses": trading({"flash_move": "close"}, FLASH),
    "resets": trading({"flash_move": "operator"}, FLASH | {"breakers.cooldown_min": 60}),
}

EXECUTION = {
    "at": trading("same_close"),
    "style": trading("limit"),
    "offset_bps": trading(20, LIMIT_ORDERS),
    "lifetime_s": trading(60, LIMIT_ORDERS),
    "route": trading(True, {"instruments.1.id": "BTC/USD@other"}, observe=by_own_ids),
}

CASES = {
    **under("strategy", STRATEGY),
    **under("exits", EXITS),
    **under("risk", RISK),
    **hours_cases("risk.hours.test", {}),
    **under("breakers", BREAKERS),
    **under("execution", EXECUTION),
}
