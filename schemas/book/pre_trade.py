"""All pre-trade checks in their order, and every reason for which risk rejects a trade.

A check with a setting in `risk` has its row at that setting. The others are here.
"""

from operator import attrgetter

from quorum.schemas.book.check_row import CheckRow, Reason, When
from quorum.schemas.book.risk import RiskSettings
from quorum.schemas.book.settings import rows_of

_BREAKER = Reason("breaker", When.EVENT, "a breaker is open", needs="the breaker to reset")
_OTHER_CHECKS = (
    CheckRow("check_daily_loss", _BREAKER, rank=10, limit="max_daily_loss_pct"),
    CheckRow("check_drawdown", _BREAKER, rank=20, limit="max_drawdown_pct"),
    CheckRow(
        "check_shortable",
        Reason(
            "not shortable",
            When.NEW_SIGNAL,
            "the instrument is not shortable",
            needs="an instrument with `shortable: true`",
        ),
        rank=40,
    ),
    CheckRow(
        "check_min_price",
        Reason("price below one tick", When.LATER, "the price is below one tick", needs="a higher price"),
        rank=70,
        limit="tick_size",
    ),
    CheckRow(
        "check_exchange_rate",
        Reason(
            "no exchange rate",
            When.NEXT_BAR,
            "there is no exchange rate",
            needs="a recent price of the pair that converts its currency",
        ),
        rank=80,
    ),
    CheckRow(
        "check_stop_not_passed",
        Reason("the price has passed the stop", When.NEW_SIGNAL, needs="a price that had not reached the stop"),
        rank=110,
        findings="the stop is {limit}, the price is {value}",
        limit="stop_price",
    ),
    CheckRow(
        "check_stop_above_zero",
        Reason(
            "the stop is too wide",
            When.NEXT_BAR,
            needs="a nearer stop, or a smaller position if its risk was the limit",
        ),
        rank=120,
        findings="it is {value} below a price of {limit}",
        limit="stop_distance",
    ),
    CheckRow(
        "check_take_profit_not_passed",
        Reason(
            "the price has passed the take-profit", When.NEW_SIGNAL, needs="a price that had not reached the target"
        ),
        rank=130,
        findings="the take-profit is {limit}, the price is {value}",
        limit="take_profit_price",
    ),
)
_CHECKS_OF_SETTINGS = (row._replace(limit=setting) for setting, row in rows_of(RiskSettings, CheckRow).items())
CHECKS = tuple(sorted((*_OTHER_CHECKS, *_CHECKS_OF_SETTINGS), key=attrgetter("counts", "rank")))
"""The checks in the order in which they run."""

_OTHER_REASONS = (
    # Restrictions
    Reason("paused", When.EVENT, "the book is paused", needs="an operator to resume the book"),
    Reason("kill switch", When.EVENT, "the kill switch is on", needs="an operator to resume the book"),
    Reason("the instrument is closing", When.NEXT_BAR, needs="an instrument without `closing: true`"),
    Reason("the trading day is ending", When.NEXT_BAR, needs="a signal earlier in the day"),
    Reason("not the current contract", When.LATER, "the contract is not the current one", needs="the current contract"),
    Reason(
        "not in the universe", When.NEXT_BAR, "the instrument is not in the universe", needs="a member of the universe"
    ),
    # Sizes and headroom
    Reason("volatility is not measured yet", When.NEXT_BAR, needs="more bars"),
    Reason("the price stands still", When.NEXT_BAR, needs="a price that moves"),
    Reason("no equity is left", When.LATER, needs="smaller positions before"),
    Reason("too small", When.LATER, "the order is too small", needs="a size of at least one lot and `min_notional`"),
    Reason(
        "waiting for an exit to make room",
        When.EXIT,
        "an exit must first make room",
        needs="an exit in another instrument to fill",
    ),
    Reason(
        "no room for a whole position",
        When.LATER,
        "there is no room for a whole position",
        needs="more free cash or exposure",
    ),
    # Past trades
    Reason(
        "too few similar trades",
        When.NEW_SIGNAL,
        "too few trades are similar",
        needs="more similar trades, or a higher rag.first_trades",
    ),
    Reason("similar trades lost", When.NEW_SIGNAL, needs="more wins among similar trades"),
    Reason(
        "losing pattern",
        When.NEW_SIGNAL,
        "the situation matches a losing pattern",
        needs="a situation that this lesson does not cover",
    ),
    # The user's risk file, and a person's confirmation
    Reason(
        "risk rule",
        When.NEXT_BAR,
        "a check in risk.code forbids it",
        needs="your risk check in `risk.code` to allow it",
    ),
    Reason("declined", When.NEW_SIGNAL, "a person declined it", needs="a person's consent"),
    Reason(
        "not confirmed in time",
        When.NEW_SIGNAL,
        "nobody confirmed it in time",
        needs="a person's consent within `risk.confirm_within_s`",
    ),
    Reason("the position has changed since", When.NEXT_BAR, needs="a confirmation before the position changed"),
    Reason(
        "new settings", When.NEXT_BAR, "the settings have changed", needs="a confirmation before the settings changed"
    ),
    # Proposals that end without a refusal
    Reason("a newer proposal takes its place", When.NOT_REFUSED),
    Reason("another request awaits confirmation", When.NOT_REFUSED),
    Reason("withdrawn", When.NOT_REFUSED, "it was withdrawn"),
    Reason("vetoed", When.NOT_REFUSED, "a vote vetoed it"),
    Reason("already flat", When.NOT_REFUSED, "the position is already flat"),
)
REASONS = {reason.code: reason for reason in (*(check.reason for check in CHECKS), *_OTHER_REASONS)}
"""Every reason, by its code."""


def reason_of(code: str) -> Reason:
    """Return the reason with this code. One that this release does not know is tried again later."""
    return REASONS.get(code) or Reason(code, When.LATER, needs=f"no “{code}”")


def when_retried(code: str) -> When:
    """Return when a trade that was rejected with this code is tried again."""
    return reason_of(code).retry
