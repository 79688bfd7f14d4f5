"""The `risk` section of a book: position sizes and pre-trade limits."""

from typing import Annotated, Literal, get_type_hints

from msgspec import Meta

from quorum.schemas.book.check_row import CheckRow, Reason, When
from quorum.schemas.book.code import Code
from quorum.schemas.book.hours import TradingHours
from quorum.schemas.book.settings import (
    MANY,
    Count,
    Money,
    Names,
    Percent,
    PercentOfAll,
    Quantity,
    Seconds,
    Section,
    Share,
    Weight,
    within,
)

Collar = Annotated[float, within(0.01, 5_000)]
"""In basis points."""
USUAL_PRICE_AGE_S = 300
ENTRY_S = 4
"""Time to allow for an entry and its stop. They take about five calls, and an executor makes one at a time."""
_OUTSIDE_COLLAR = Reason(
    "outside the price collar",
    When.NEXT_BAR,
    "the order is outside the price collar",
    needs="a price nearer to a fresh market price",
)


class Group(Section, frozen=True, kw_only=True):
    """Correlated instruments, such as a sector, that share one limit on exposure."""

    instruments: Names
    """Ids of the group's instruments. A symbol without `@venue` covers every venue."""
    max_exposure_pct: Percent
    """Maximum gross notional of the group's positions, in percent of equity."""


class RiskSettings(Section, frozen=True, kw_only=True):
    """Position sizing and pre-trade limits.

    A limit reduces or rejects an entry, and never blocks an exit. Null turns a limit off. `quorum control limits` can
    tighten any numeric limit of a running book.
    """

    order_pct: Percent | None = None
    """Size of a full position, as notional in percent of equity. Null divides equity equally among the traded symbols:
    25 % each for four symbols, or for a `max_positions` of 4. It also caps every `sizing` method. A portfolio's
    weights and `order_quantity` take its place."""
    sizing: Literal["fixed_fraction", "volatility", "risk_per_trade", "kelly"] = "fixed_fraction"
    """How the size of an entry is computed. `fixed_fraction` uses `order_pct`, `volatility` aims at
    `target_volatility_pct`, `risk_per_trade` fixes the loss at the stop, and `kelly` applies the Kelly criterion to the
    book's closed trades. If you state the number of one method, such as `risk_per_trade_pct`, the default is that
    method."""
    target_volatility_pct: Percent = 5.0
    """For sizing `volatility`: the annualized volatility that one position should have, in percent of equity. With 5,
    an instrument with a volatility of 20 % gets 25 % of equity."""
    risk_per_trade_pct: Percent = 0.5
    """For sizing `risk_per_trade`: what a trade should lose if its stop is hit, in percent of equity. With 0.5 and a
    stop 2 % away, the position is 25 % of equity, or a little less to allow for costs. An entry for which neither
    the book, your rule nor a vote names a stop gets one 2 ATRs away."""
    kelly_fraction: Share = 0.25
    """For sizing `kelly`: the fraction of the full Kelly size to trade. 0.25 is quarter Kelly."""
    min_kelly_trades: Count = 30
    """For sizing `kelly`: the number of closed trades that the estimate needs. Until then, entries are a tenth of
    `order_pct`."""
    confidence_threshold: Share = 0.7
    """Halve the size of an entry if the vote's confidence is below this value. 0 turns the halving off."""
    order_quantity: Quantity | None = None
    """Fixed quantity of every entry, in shares, coins or contracts. It replaces the `sizing` method. With null, entries
    are sized from equity."""
    scale_by_conviction: bool = True
    """Multiply the size of an entry by the vote's confidence, and by the voters' size hint if they give one."""
    max_position_pct: Percent | None = None
    """Maximum notional of the position in one instrument, in percent of equity."""
    max_positions: Annotated[
        Count | None,
        CheckRow(
            "check_position_count",
            Reason("too many positions", When.LATER, "too many positions are open", needs="fewer open positions"),
            rank=30,
            counts=True,
        ),
    ] = None
    """Maximum number of symbols that are held or have a working entry. Under it, a signal gets a whole position or
    waits, and is never cut to the room that others leave. Without `order_pct`, 4 means positions of 25 % each."""
    max_exposure_pct: Percent | None = None
    """Maximum gross notional of all positions, in percent of equity."""
    max_net_exposure_pct: Percent | None = None
    """Maximum difference between the notional of long and of short positions, in percent of equity."""
    groups: Annotated[
        dict[
            Annotated[str, Meta(pattern=r"^[\w-]{1,40}$(?!\n)", description="one word of up to 40 characters")], Group
        ],
        Meta(max_length=50),
    ] = {}
    """Exposure limits for groups of correlated instruments, each group under a name of your choice."""
    max_quantity: Annotated[dict[str, Quantity], MANY] = {}
    """Maximum quantity of a position, by instrument, as in `{BTC/USDT: 2}`. A symbol without `@venue` covers every
    venue."""
    min_cash_pct: PercentOfAll | None = None
    """Cash that must remain free after an entry and its fee, in percent of equity. With 0, no entry is approved that
    would need a loan, even if the strategy asks for leverage."""
    max_initial_margin_pct: Percent | None = None
    """Maximum initial margin of all perpetuals and futures, in percent of equity."""
    max_maintenance_margin_pct: Percent | None = None
    """Maximum maintenance margin of all perpetuals and futures, in percent of equity."""
    min_liquidation_distance_pct: Annotated[
        PercentOfAll | None,
        CheckRow(
            "check_liquidation_distance",
            Reason(
                "too close to liquidation",
                When.LATER,
                "the position would be too close to liquidation",
                needs="less leverage",
            ),
            rank=150,
        ),
    ] = None
    """Adverse price move that the account must be able to survive without liquidation, in percent. The move is assumed
    to hit all perpetuals and futures at once."""
    min_reward_to_risk: Annotated[
        Weight | None,
        CheckRow(
            "check_entry_reward",
            Reason(
                "too little reward for the risk",
                When.LATER,
                "the reward is too small for the risk",
                needs="a farther target or a nearer stop",
            ),
            rank=140,
        ),
    ] = None
    """Minimum ratio of an entry's take-profit distance to its stop-loss distance. If this is set, an entry that lacks a
    take-profit or a stop is rejected."""
    collar_last_bps: Annotated[
        Collar | None,
        CheckRow("check_last_price_collar", _OUTSIDE_COLLAR, rank=90),
    ] = None
    """Maximum distance of an entry's price from the last price, in basis points. A market entry is then sent as a limit
    order at that distance (except to MetaTrader), so it cannot fill further away."""
    collar_mid_bps: Annotated[
        Collar | None,
        CheckRow("check_mid_price_collar", _OUTSIDE_COLLAR, rank=100),
    ] = None
    """Maximum distance of an entry's price from the mid price, in basis points. If this is set, an entry is also
    rejected when there is no fresh quote."""
    hours: Annotated[
        dict[str, TradingHours],
        CheckRow(
            "check_trading_hours",
            Reason("the venue is closed", When.OPEN, needs="a signal within trading hours"),
            rank=50,
            findings="it {value}",
        ),
    ] = {}
    """Hours in which you allow entries, by venue. Entries at other times are rejected, while exits and stops keep
    working. To say when the market itself is open, use the instrument's `calendar`."""
    restricted: Annotated[
        Names,
        CheckRow(
            "check_restricted_list",
            Reason(
                "restricted",
                When.EVENT,
                "the instrument is on the restricted list",
                needs="an instrument that is not on the restricted list",
            ),
            rank=30,
            findings="",
        ),
    ] = ()
    """Instruments in which nothing may be opened. Open positions keep their stops and exits. A symbol without `@venue`
    covers every venue."""
    max_open_orders: Annotated[
        Count | None,
        CheckRow(
            "check_working_entries",
            Reason("too many open orders", When.NEXT_BAR, "too many orders are open", needs="fewer open orders"),
            rank=20,
            counts=True,
        ),
    ] = None
    """Maximum number of entry orders that may be open at once. Exits, stops and take-profits do not count."""
    max_order_notional: Money | None = None
    """Maximum notional of one entry order, in the book's currency."""
    max_orders_per_day: Annotated[
        Count | None,
        CheckRow(
            "check_entries_today",
            Reason(
                "too many orders", When.LATER, "there were too many orders that day", needs="fewer entries that day"
            ),
            rank=10,
            counts=True,
        ),
    ] = None
    """Maximum number of entry orders per trading day. Without a calendar, days change at midnight UTC."""
    max_price_age_s: Annotated[
        Seconds,
        CheckRow(
            "check_price_age",
            Reason("stale price", When.NEXT_BAR, "the price is stale", needs="a newer price"),
            rank=60,
        ),
    ] = USUAL_PRICE_AGE_S
    """Maximum age of the last price on which an entry may be based, in seconds. The age counts from the price's
    timestamp at its source. An unfilled entry expires when its price reaches this age, but not before two bars have
    passed. A bar that arrives more than a minute late also counts as stale. To accept a delayed feed, take 300 or the
    length of two bars, whichever is more, and add the delay beyond that minute."""
    max_order_delay_s: Seconds = 10
    """Maximum time from deciding on an entry, or on an exit that follows a signal, to sending it to the venue, in
    seconds. After that, the order expires unsent, and the book decides again. Real orders are sent one at a time, so
    with `accounts` the default allows at least 4 seconds for each instrument at a venue."""
    confirm_above_notional: Money | None = None
    """Notional above which a person must confirm a trade, in the book's currency."""
    confirm_real_entries: bool = False
    """Have a person confirm every entry at one of the book's `accounts`. Exits and stops never wait, and neither does a
    backtest or `quorum paper`."""
    confirm_within_s: Seconds = 300
    """Time that a person has to confirm a trade, in seconds. An unconfirmed trade is then dropped."""
    manual_trades: bool = False
    """Allow operators to open positions by hand, and AI assistants to request trades through MCP. An operator can close
    a position even if this is false."""
    log_checks: bool = True
    """Log every pre-trade check that an approved entry passed, and every check that a rejected entry failed. With
    false, the checks still run, but backtests are faster and logs smaller."""
    may_rise_to: Annotated[dict[str, Money], MANY] = {}
    """How far `quorum control limits` may raise each limit, as in `{order_pct: 30}`. That command cannot raise an
    unlisted limit above its value in the book."""
    may_fall_to: Annotated[dict[str, Weight], MANY] = {}
    """How far `quorum control limits` may lower each minimum, as in `{min_cash_pct: 5}`. That command cannot lower an
    unlisted minimum below its value in the book."""
    code: Code | None = None
    """Python file with your own risk checks and breakers, relative to the book."""


SIZING_NUMBERS = {
    "target_volatility_pct": "volatility",
    "risk_per_trade_pct": "risk_per_trade",
    "kelly_fraction": "kelly",
    "min_kelly_trades": "kelly",
}
"""The method that reads each number. A book that states the number and no `sizing` gets that method."""

NUMERIC_LIMITS = tuple(
    name for name, kind in get_type_hints(RiskSettings).items() if kind in (int, float, int | None, float | None)
)
"""Limits that `RulesChanged` may set."""


def is_lower_bound(name: str) -> bool:
    """Return whether a limit gets looser as it falls. All others get looser as they rise."""
    return name.startswith("min_") or name.endswith("_threshold")
