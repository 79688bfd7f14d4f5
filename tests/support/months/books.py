"""The three books. Their strategies are simple enough for the checker to work out the goals by itself."""

from collections.abc import Callable
from random import Random
from typing import Any, NamedTuple

from quorum.schemas.base import NS_PER_MIN
from tests.support.months import markets

NAME = "month"
CASH = 100_000
URL = "http://127.0.0.1:9"
TREND_BARS = 24
TRAIL_PCT = 2.0
GAIN_BARS = 5
HELD = 2
ORDER_PCT = 20
WEIGHT = 0.49
NEWS_POLL_NS = 5 * NS_PER_MIN
NEWS_WINDOW_NS = 480 * NS_PER_MIN
RULE = f"""
from quorum import LONG, SHORT, Want, rule
from quorum.indicators import roc


@rule(reenter=False)
def wanted(bar, last, gain=roc({TREND_BARS})):
    side = LONG if gain > 0 else SHORT
    return last if last == side else Want(side, trail_pct={TRAIL_PCT})
"""
PORTFOLIO = f"""
from quorum import portfolio
from quorum.indicators import across, roc
from quorum.portfolios import top


@portfolio(every="session", tolerance_pct=2)
def weights(day, gain=across(roc({GAIN_BARS}))):
    return dict.fromkeys(top(gain, {HELD}), {WEIGHT})
"""
FEEDS = {"wire": {"kind": "rss", "url": f"{URL}/news", "source": "wire", "keys": {"BTC": ["Bitcoin"]}}}
ALERTS = {
    "channels": {"me": {"kind": "webhook", "url_env": "QUORUM_ALERT_URL", "secret_env": "QUORUM_ALERT_SECRET"}},
    "routes": [{"to": ["me"], "min_severity": "warning"}],
}


class Case(NamedTuple):
    market: Callable[[Random, int], markets.Market]
    settings: dict[str, Any]
    code: str = ""


_LIMITS = {"max_position_pct": 60, "max_exposure_pct": 100, "max_orders_per_day": 100}


def _book(exchange: str, bar_s: int, **more: object) -> dict[str, Any]:
    """Limits on losses are off, because they make a book depend on its fills."""
    limits = "max_order_notional", "max_position_notional", "max_orders_per_day", "max_daily_loss"
    off = "max_drawdown_pct", "max_daily_loss_pct", "flash_move_pct", "max_losing_streak"
    return {
        "name": NAME,
        "cash": CASH,
        "features": {"bar_s": bar_s},
        "strategy": {"rule": "rule.py"},
        "risk": {"order_pct": ORDER_PCT, **_LIMITS},
        "breakers": {**dict.fromkeys(off), "max_rejected_orders_pct": 25},
        "venue": {"maker_bps": 0, "taker_bps": 0 if exchange == "alpaca" else 5, "slippage_bps": 0},
        "accounts": {exchange: {"exchange": exchange, **dict.fromkeys(limits, CASH)}},
    } | more


_STEPS = {"kind": "perpetual", "lot_size": "0.001", "tick_size": "0.01", "shortable": True}
_BTC, _ETH = ({"id": name, **_STEPS} for name in (markets.BTC, markets.ETH))
_STOCKS = [
    {"id": name, "calendar": "XNYS", "lot_size": 1, "tick_size": "0.01", "shortable": False} for name in markets.STOCKS
]
_VOTE = {
    "features": {"bar_s": 14_400, "ema_fast": 3, "ema_slow": 6},
    "text": {"keys": ["BTC"], "window_min": NEWS_WINDOW_NS // NS_PER_MIN},
    "models": {"vader": {"kind": "vader"}},
    "analysts": {"models": ["vader"], "every_min": 240, "on_news": False},
    "consensus": {"agree": 1},
    "strategy": {"rule": "none"},
}
CASES = {
    "stocks": Case(
        markets.stocks, _book("alpaca", 86_400, currency="USD", instruments=_STOCKS, risk=_LIMITS), PORTFOLIO
    ),
    "perpetuals": Case(markets.coins, _book("binanceusdm", 3_600, currency="USDT", instruments=[_BTC, _ETH]), RULE),
    "news": Case(markets.coin_with_news, _book("binanceusdm", 14_400, currency="USDT", instruments=[_BTC], **_VOTE)),
}
