"""When a market does not let an order trade: a suspension, a locked price limit, or a sale on the day of purchase.

Market data does not name these states, so they are inferred from prices and volumes. The functions here know nothing
of orders and change no state. docs/fills.md has the rules with examples.
"""

from typing import Literal, NamedTuple

from msgspec.structs import replace

from quorum.ledger.money import exact, remainder
from quorum.ledger.order_states import SIGN
from quorum.market.calendar import Calendar
from quorum.market.frame import BAR, QUOTE, TRADE
from quorum.replay.exchange.state import (
    ASK,
    ASK_SIZE,
    BAR_VOLUME,
    BID,
    BID_SIZE,
    CLOSE,
    INTERVAL_NS,
    PRICE,
    SIZE,
    Moment,
)
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.book.book import Instrument
from quorum.schemas.events.execution import Side

Obstacle = Literal["suspension", "price_limit", "same_day_sale"]
UNKNOWN_TICK = 0.0025
"""How far rounding may move a limit if the tick is unknown, as a share of the price: half a cent at 2 yuan."""
NEAR_LIMIT = 0.9
"""Share of the smallest limit from which a day at one price is locked. A dividend that is not booked hides the rest."""
_SIZE_AND_PRICE_COLUMNS = {
    BAR: ((BAR_VOLUME, CLOSE),),
    TRADE: ((SIZE, PRICE),),
    QUOTE: ((BID_SIZE, BID), (ASK_SIZE, ASK)),
}


class EarlierData(NamedTuple):
    """The facts from an instrument's earlier data that reveal suspensions and price limits."""

    previous_close: float
    """Last price of the previous trading day, adjusted for corporate actions since; 0 if unknown."""
    has_volume: bool
    """Whether a bar has had any volume."""
    has_range: bool
    """Whether a bar has had more than one price. Otherwise the data may be closes only."""


def in_units(instrument: Instrument, row: Moment) -> Moment:
    """Convert a bar's or tick's volume from money to shares or contracts."""

    def units(money: float, price: float) -> float:
        return float(f"{money / abs(price) / float(instrument.multiplier):.14g}")  # 999.99… would lose a lot

    values = row.values.copy()
    for size, price in _SIZE_AND_PRICE_COLUMNS[row.kind]:
        values[size] = units(values[size], values[price])
    return replace(row, values=values)


def is_suspended(instrument: Instrument, row: Moment, history: EarlierData) -> bool:
    """Return whether a bar shows a trading suspension: it has no volume, and its high equals its low.

    A changed close is no suspension if the data has never had volume, as in the early years of an index.
    """
    if row.kind != BAR or not instrument.has_volume:
        return False
    _, high, low, close, volume = row.values[:5]
    return not volume and high == low and (history.has_volume or row.price_before in (0.0, close))


def is_locked(instrument: Instrument, row: Moment, history: EarlierData, side: Side, *, at_close: bool) -> bool:
    """Return whether an order cannot fill because the market is locked limit-up (for a buy) or limit-down (for a sale).

    With `at_close`, only a bar's close has to be locked. A quote is locked up once its bid is at the limit.
    """
    if row.kind == BAR:
        _, high, low, price = row.values[:4]
        extreme = high if side == "buy" else low
        may_be_locked = high == low or (at_close and price == extreme)
        if not may_be_locked:
            return False
        is_whole_day = high == low and row.values[INTERVAL_NS] >= NS_PER_DAY and history.has_range
    else:
        column = ASK if side == "sell" else BID
        price = row.values[column if row.kind == QUOTE else PRICE]
        is_whole_day = False

    before = history.previous_close
    move = SIGN[side] * (price - before)
    if before <= 0.0 or move <= 0.0:
        return False

    # Exchanges round a limit by less than one tick. A price between two ticks is adjusted.
    tick = instrument.at(row.last_at).tick_size
    rounding = 0.999 * float(tick) if tick and not remainder(exact(price), tick) else UNKNOWN_TICK * before
    limits = [before * pct / 100 for pct in instrument.price_limits_pct]
    return any(abs(move - limit) < rounding or (is_whole_day and move >= NEAR_LIMIT * limit) for limit in limits)


def day_offset_ns(calendar: Calendar | None) -> int:
    """Return how long after midnight UTC one trading day gives way to the next.

    That is halfway between close and open, in all seasons, so auctions just outside a session belong to its day.
    """
    if calendar is None:
        return 0
    dates = calendar.days[-365:]
    opens = calendar.day_opens[-365:]
    closes = calendar.day_closes[-365:]
    return int((closes - dates).max() - NS_PER_DAY + (opens - dates).min()) // 2


def trading_day(row: Moment, offset_ns: int, *, at_open: bool) -> int:
    """Return the trading day of a fill on this bar or tick, in days since 1970.

    Trading days change `offset_ns` after midnight UTC. In a bar of several days, a fill `at_open` belongs to the first
    day, and any other fill to the last.
    """
    is_later = not at_open and row.kind == BAR and row.values[INTERVAL_NS] > NS_PER_DAY
    return ((row.last_at if is_later else row.starts_at) - offset_ns) // NS_PER_DAY
