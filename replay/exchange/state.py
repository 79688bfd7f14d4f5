"""What the simulated exchange remembers: orders, positions, and what the market rows have shown.

Positions follow the venue's own fills, which the book learns about later. Times are in ns.
"""

from collections.abc import Sequence
from decimal import Decimal
from typing import NamedTuple

import msgspec
import numpy as np

from quorum.agents.state.snapshot import NEVER, Reindex
from quorum.ledger.money import ZERO, add, subtract
from quorum.ledger.position import BookedPosition
from quorum.market.frame import BAR, QUOTE
from quorum.schemas.errors import BookError
from quorum.schemas.events.execution import OrderRequested, Side

VOLUME = 1
RANGE = 2
"""Bits of `Seen.bars_have`."""

OPEN, HIGH, LOW, CLOSE, BAR_VOLUME, INTERVAL_NS = range(6)
"""Columns of a bar's values. `OPEN` is also the first price of a tick: a trade's price, or a quote's bid."""
PRICE, SIZE = range(2)
"""Columns of a trade's values."""
BID, ASK, BID_SIZE, ASK_SIZE = range(4)
"""Columns of a quote's values."""


class Moment(msgspec.Struct, frozen=True, gc=False):
    """A bar, trade or quote with its timing: its prices occurred from `starts_at` to `last_at`, and were known at
    `observed_at`.
    """

    kind: int
    values: list[float]
    starts_at: int
    last_at: int
    occurred_at: int
    observed_at: int
    is_coarse: bool
    """Whether it is a trade of an instrument that has quotes."""
    may_gap: bool
    """Whether the market may have jumped to its first price: it is the first tick of a session, or a bar before which
    it `may_have_closed`."""
    price_before: float = 0.0
    """The last price before it; 0 if there is none."""
    spreads: tuple[float, ...] = ()
    """Those of a bar with a bid and an ask; see `quoted_bars`."""

    @property
    def is_quoted(self) -> bool:
        """Whether an order fills at a bid or an ask, and so pays the spread in its price."""
        return self.kind == QUOTE or bool(self.spreads)


class Working(msgspec.Struct, eq=False, gc=False):
    """An order at the venue or on its way there. It is active from `active_at` up to, but not including, `ends_at`."""

    request: OrderRequested
    arrival: int
    """Number of orders that the venue accepted before it."""
    active_at: int
    ends_at: int
    open: Decimal
    """Unfilled quantity."""
    reducing: bool
    """Whether it can only reduce the position, to zero at most."""
    triggered: bool
    """Whether it is a market order or has become one."""
    is_dormant: bool
    """Whether it protects an entry that holds nothing."""
    told_at: int
    """`observed_at` of its last event."""
    answers: int = 1
    """Number of its events so far."""
    level: float = 0.0
    """Limit or trigger price; 0 for a market order, and while it depends on an entry that has not filled yet."""
    may_take: bool = True
    """Whether it has not come to rest yet: it has met no row, or `is_taking`."""
    is_taking: bool = False
    """Whether it is a limit order that has been marketable ever since it arrived."""
    cancel_reason: str | None = None
    """Set if `ends_at` is the time of a cancel, not the order's own expiry."""
    awaits_row: bool = False
    """Whether only a row can show if the order filled before `ends_at`."""
    commission: Decimal | None = None
    """What its fills would have paid without the minimum fee, if there are both."""
    informed_at: int = NEVER
    """Time of the latest price or news that may have led to it."""
    has_waited: bool = False
    """Whether a rule of the market has kept it from filling."""


class SimulatedLot(NamedTuple):
    """The part of a position that one entry has opened."""

    first_price: Decimal
    quantity: Decimal
    """What the entry has filled, less what has been closed of it."""


class Funding(NamedTuple):
    """A funding rate's event, its time in ns, and what one unit of a long position pays in the quote currency."""

    id: str
    at: int
    per_unit: Decimal


class InstrumentAccount(BookedPosition, kw_only=True):
    """The book's position and orders in one instrument."""

    orders: dict[str, Working] = msgspec.field(default_factory=dict)
    """By id, in order of arrival."""
    lots: dict[str, SimulatedLot] = msgspec.field(default_factory=dict)
    """By id of the entry, oldest first."""
    known_at: int = 0
    """When the book learns of the last fill. No later fill is reported before it, even on a late tick."""
    fills: tuple[tuple[int, Decimal], ...] = ()
    """Time and signed quantity of the latest fills. This field and the next ones are kept for contracts only."""
    last_fill: str = ""
    entered_at: int = 0
    """When an order last took liquidity to add to the position."""
    funded_at: int = 0
    fundings: tuple[Funding, ...] = ()
    """The rates since the last price, before which the next bar may show a fill."""
    doubt: float = 0.0
    """What its fills would have cost more at their pessimistic prices, in the book's currency."""
    traded_at_open: dict[Side, Decimal] = msgspec.field(default_factory=dict)
    """What the book has used of the volume of the bar that began at `opened_at`, whose open was traded ahead of it."""
    opened_at: int = 0
    unfunded_bar: Moment | None = None
    """A bar that its purchases meet only once the other instruments have theirs; see `funds`."""
    is_awaited: bool = False
    """Whether such a bar of another instrument waits for this one's."""
    pending_bar: Moment | None = None
    """A bar that its orders meet only once the other cross positions have theirs: a liquidation may come first."""
    unpriced_at: int = 0
    """When other positions were first liquidated while this one's bar was missing; 0 if never."""
    withdrawn: tuple[Working, ...] = ()
    """Resting entries that have ended inside the coming bar, which cannot show whether they filled before that."""
    avoided_loss: float = 0.0
    """What such entries would have lost by the close of a bar that reached them, in the book's currency."""
    bought: Decimal = ZERO
    """Part of the position that was bought on the trading day `bought_on`, if it cannot be sold on that day."""
    bought_on: int = 0
    waits: dict[str, int] = msgspec.field(default_factory=dict)
    """Number of orders that had to wait, by their first `market_rules.Obstacle`. It is replaced, never changed."""
    outsized: int = 0
    """Number of fills of more than a tenth of their bar's volume, if the book has no cap on that."""
    beyond_volume: int = 0
    """Number of those that were many times that volume."""
    excess_steps: dict[int, int] = msgspec.field(default_factory=dict)
    """Numbers of the outsized fills by their `excess_step`. It is replaced, never changed."""
    guessed_trails: int = 0
    """Number of bars in which the result of a stop that follows ticks rests on the assumed path."""
    first_at: dict[str, int] = msgspec.field(default_factory=dict)
    """Time of the first row that counted in `waits`, by obstacle, or as "outsized". It is replaced, never changed."""
    guessed_bars: int = 0
    """Number of other bars whose result rests on the assumed path."""
    worst_paths_loss: float = 0.0
    """What their worst paths would have lost against the assumed ones by the close, in the book's currency."""
    best_paths_gain: float = 0.0
    guess_errors: dict[str, int] = msgspec.field(default_factory=dict)
    """What the guesses so far have rounded away, in percent, by question; see `likely_path`."""

    def share_out(self, entry: str, change: Decimal, price: Decimal) -> None:
        """Assign a position change to the entries (lots) that it affects. A reduction hits `entry`, then the oldest."""
        if not self.quantity or change.copy_negate() == self.quantity:  # most fills open or close the whole position
            self.lots = {} if self.quantity else {entry: SimulatedLot(price, change.copy_abs())}
            return

        lots = self.lots
        size = change.copy_abs()
        held = self.quantity.copy_abs()
        closed = min(size, held) if (change > ZERO) != (self.quantity > ZERO) else ZERO
        opened = subtract(size, closed)

        if closed == held:
            lots.clear()
        while closed and lots:
            name = entry if entry in lots else next(iter(lots))
            first_price, quantity = lots[name]
            if quantity > closed:
                lots[name] = SimulatedLot(first_price, subtract(quantity, closed))
                break

            # The whole lot is closed, so its stop and take-profit have nothing left to protect.
            closed = subtract(closed, lots.pop(name).quantity)
            for protective in self.orders.values():
                if protective.request.protects == name:
                    protective.is_dormant = True
                    protective.triggered = False
                    protective.awaits_row = False

        if opened:
            first_price, quantity = lots.get(entry) or (price, ZERO)
            lots[entry] = SimulatedLot(first_price, add(quantity, opened))


class Seen(msgspec.Struct, gc=False):
    """The simulated exchange's summary of an instrument's market data so far.

    Bars that finer data covers are ignored.
    """

    source: int = BAR
    """The kind of row at which market orders fill now."""
    last_price: float = 0.0
    """0 if there is none yet."""
    last_at: int = 0
    """`occurred_at` of the last row."""
    next_at: int = 0
    """End of the next bar, if it follows the last one without a gap."""
    last_bar: Sequence[float] = (0.0, 0.0, 0.0)
    """Open, high and low of the last row, if that is a bar."""
    unquoted_since: int = 0
    """Time of the first trade after the last quote; 0 if there is none."""
    earlier_price: float = 0.0
    """The last price from before `last_at`; 0 if there is none."""
    bars_have: int = 0
    """The bits VOLUME and RANGE, if a bar since the last tick has had these."""
    previous_close: float = 0.0
    """Last price of the trading day before that of the last row; 0 if unknown. Kept for price limits only."""
    next_day_at: int = 0
    """When the next trading day begins, at which `previous_close` changes."""
    last_spread: float = 0.0
    """The spread at the close of the last row, if that is a bar with a bid and an ask."""


def columns_of(seen: Sequence[Seen]) -> list[np.ndarray]:
    """Convert each instrument's summary of market data (`Seen`) to one array per field, for a snapshot."""
    return [np.array(column) for column in zip(*map(msgspec.structs.astuple, seen), strict=True)]


def seen_in(columns: Sequence[np.ndarray]) -> list[Seen]:
    """Rebuild each instrument's `Seen` from a snapshot's arrays.

    Fields that an older release did not save get defaults.
    """
    return [Seen(*row) for row in zip(*(column.tolist() for column in columns), strict=True)]


class LateTrades(msgspec.Struct, frozen=True):
    """What was traded after the opens of the bars that end at one time. A purchase at an open knows nothing of it."""

    at: int
    paid: dict[str, Decimal] = {}
    """By currency; negative if received."""
    contracts: dict[str, Decimal] = {}
    """Changes of the positions in perpetuals and futures, by instrument."""


class ExchangeState(msgspec.Struct):
    """The exchange's complete state. Lists and arrays are indexed by instrument, in the book's order."""

    instruments: tuple[str, ...]
    held: list[InstrumentAccount]
    seen: list[np.ndarray]
    """The `columns_of` what the tape had seen at the last snapshot."""
    known: dict[str, None] = {}
    """Ids of the orders that were accepted or refused, oldest first."""
    accepted: int = 0
    """Number of orders accepted so far."""
    net_outflow: Decimal = ZERO
    """Cash paid for positions, fees and funding so far, less cash received, in the book's own currency."""
    foreign_cash: dict[str, Decimal] = {}
    """Cash in the other currencies. It is replaced, never changed."""
    carry_at: int = NEVER
    """When the next night is booked."""
    corrected_at: int = 0
    """Time of the last payment that corrects past nights."""
    unjudged_at: int = 0
    """End of the bars on which the positions that share their margin have yet to be judged; 0 if there are none."""
    judge_by: int = NEVER
    """When that happens without the bars that are still missing."""
    fund_by: int = NEVER
    """When the bars that wait for their share of the cash are traded without the bars that are still missing."""
    late_trades: tuple[LateTrades, ...] = ()
    """The newest ones, oldest first."""
    unchecked_at: int = 0
    """End of the rows after which the account has yet to be checked for ruin; 0 if there are none."""
    check_by: int = NEVER
    """When that happens without the bars that are still missing."""
    traded_at: int = 0
    """Time of the latest fill or corporate action."""
    began_at: int = 0
    """When the first order was sent, since when funding rates are known to have been passed in."""

    def moved_to(self, instruments: Sequence[str]) -> ExchangeState:
        """Return the state for a book with these instruments. Raises BookError if a position or order would be lost."""
        open_in = {name for name, held in zip(self.instruments, self.held, strict=True) if held.quantity or held.orders}
        if lost := sorted(open_in.difference(instruments)):
            raise BookError(
                f"the simulated exchange has positions or orders in {', '.join(lost)}, which the book does not trade: "
                "add them to `instruments` again with `closing: true` until they are closed"
            )

        fresh = empty_state(instruments)
        reindex = Reindex(self.instruments, instruments)
        held = reindex.items(self.held, fresh.held)
        seen = columns_of(reindex.items(seen_in(self.seen), seen_in(fresh.seen)))
        return msgspec.structs.replace(self, instruments=fresh.instruments, held=held, seen=seen)


def empty_state(instruments: Sequence[str]) -> ExchangeState:
    """Return the state of a venue without positions and orders."""
    return ExchangeState(
        tuple(instruments), [InstrumentAccount() for _ in instruments], columns_of([Seen()] * len(instruments))
    )
