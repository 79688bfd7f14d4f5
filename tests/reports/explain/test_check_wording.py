"""Every kind of rejection that the desk logs reads as a sentence, wherever it is shown."""

import re
from typing import Any

import pytest

from quorum.projection.wording.checks import describe_check, describe_rejection
from quorum.projection.wording.reasons import because
from quorum.schemas.book.check_row import CheckRow, When
from quorum.schemas.book.pre_trade import CHECKS, REASONS
from quorum.schemas.events.decisions import Checked, TradeRejected
from tests.support.agents.backtests import event

LOGGED = """
breaker | daily_loss | | | the daily loss breaker is open
breaker | backlog | | | the book has a backlog
breaker | max_daily_loss_pct | 2 | 1.5 | the daily loss breaker is open (max_daily_loss_pct is 2, measured 1.5)
breaker | max_drawdown_pct | 20 | 21 | the drawdown breaker is open (max_drawdown_pct is 20, measured 21)
restricted | restricted | | | the instrument is on the restricted list
not shortable | | | | not shortable
the venue is closed | hours | | opens in 5 min | the venue is closed (it opens in 5 min)
stale price | max_price_age_s | 300 | 360 | (max_price_age_s is 300, measured 360)
price below one tick | tick_size | 0.01 | 1e-05 | (tick_size is 0.01, the price is 0.00001)
no exchange rate | | | EUR/USD@x | (EUR/USD@x has no recent price)
outside the price collar | collar_last_bps | 50 | 70 | (collar_last_bps is 50, measured 70)
outside the price collar | collar_mid_bps | 50 | no fresh quote | (collar_mid_bps is 50, but there is no fresh quote)
the price has passed the stop | stop_price | 95 | 94 | (the stop is 95, the price is 94)
the price has passed the take-profit | take_profit_price | 105 | 106 | (the take-profit is 105, the price is 106)
the stop is too wide | stop_distance | 100 | 120 | (it is 120 below a price of 100)
the stop is too wide | risk_per_trade_pct | 1 | | (risk_per_trade_pct is 1)
too little reward for the risk | min_reward_to_risk | 2 | no target | (min_reward_to_risk is 2, but there is no target)
too close to liquidation | min_liquidation_distance_pct | 10 | 4 | (min_liquidation_distance_pct is 10, measured 4)
too many orders | max_orders_per_day | 1 | 1 | (max_orders_per_day is 1, measured 1)
too many open orders | max_open_orders | 3 | 3 | (max_open_orders is 3, measured 3)
too many positions | max_positions | 4 | 4 | (max_positions is 4, measured 4)
no room for a whole position | max_exposure_pct | 100 | 110 | (max_exposure_pct is 100, measured 110)
volatility is not measured yet | closed bars | 20 | 19 | (19 of the 20 bars that it needs have closed)
the price stands still | move per bar | 0.02 | 0 | (it moves 0 per bar, and must move at least 0.02)
waiting for an exit to make room | max_exposure_pct | 100 | | (max_exposure_pct is 100)
waiting for an exit to make room | leverage | 0 | | (the free margin must stay above 0)
too small | lot_size | 1 | 55.00 | (lot_size is 1, and the order is less than that)
too small | min_notional | 10 | 3.20 | (min_notional is 10, and the order would be worth 3.20)
too small | max_position_pct | 10 | 3.20 | (max_position_pct is 10, and the order would be worth 3.20)
risk rule | no_mondays | | it is Monday | (no_mondays: it is Monday)
too few similar trades | rag.min_similar_trades | 3 | 1 | (rag.min_similar_trades is 3, measured 1)
similar trades lost | rag.min_weighted_win_rate | 0.5 | 0.2 | (rag.min_weighted_win_rate is 0.5, measured 0.2)
losing pattern | lessons.avoid | | long, calm | (lessons.avoid: long, calm)
declined | | | ann | declined (by ann)
withdrawn | | | ann | withdrawn (by ann)
"""
"""The reason, the limit, its value and the measured value, as they are logged, and how their description ends."""
ROWS = [[cell.strip() for cell in line.split("|")] for line in LOGGED.strip().splitlines()]


def rejected(reason: str, limit: str, limit_value: str, value: str, *checks: Checked) -> TradeRejected:
    logged: dict[str, Any] = {
        "reason": reason,
        "limit": limit,
        "limit_value": limit_value,
        "value": value,
        "checks": checks,
    }
    return event(TradeRejected, 0, instrument="A", proposal="p", **logged)


@pytest.mark.parametrize(
    "check", [check for check in CHECKS if check.limit and check.findings is None], ids=lambda check: check.limit
)
def test_a_check_with_a_limit_says_that_and_its_value(check: CheckRow) -> None:
    assert re.search(
        rf"\({check.limit} is 4, .* 5\)$", describe_rejection(rejected(check.reason.code, check.limit, "4", "5"))
    )


def test_every_refusal_says_what_it_needed() -> None:
    assert [code for code, reason in REASONS.items() if not reason.needs and reason.retry is not When.NOT_REFUSED] == []


@pytest.mark.parametrize("row", ROWS, ids=lambda row: f"{row[0]} {row[1]}")
def test_a_rejection_says_what_its_values_are(row: list[str]) -> None:
    reason, limit, limit_value, value, words = row
    assert describe_rejection(rejected(reason, limit, limit_value, value)).endswith(words)


def test_a_limit_without_room_is_measured_in_its_own_unit() -> None:
    full = Checked(limit="max_position_pct", limit_value="10", value="12", reason="too small")
    assert describe_rejection(rejected("too small", full.limit, "10", "3.20", full)).endswith("would make it 12)")
    assert describe_check(Checked(limit="leverage", limit_value="0", value="45")).endswith("measured 45 % of equity")


@pytest.mark.parametrize("reason", REASONS)
def test_a_reason_is_a_clause_that_names_only_a_limit_which_can_be_set(reason: str) -> None:
    verbs = "is|are|were|has|have|must|would|stands|forbids|matches|lost|takes|awaits|declined|confirmed|was|vetoed"
    for limit in {"", *(row[1] for row in ROWS if row[0] == reason)}:
        clause, _, named = because(reason, limit).partition(" (")
        assert re.search(rf"\w ({verbs})\b", clause)
        assert "_" not in clause or "risk.code" in clause
        assert " " not in named
