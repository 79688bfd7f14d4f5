"""Turns trades from a broker's statement into fills, when the venue no longer lists them.

Each must belong to one of the book's orders, and the venue must confirm the quantities: by what it says the order has
filled, or by what the account holds. Prices and fees are the operator's word.
"""

import csv
from collections.abc import Callable, Iterable, Sequence
from datetime import datetime
from decimal import Decimal, localcontext
from pathlib import Path
from typing import Annotated

import msgspec

from quorum.agents.executor.core import restore
from quorum.agents.executor.state import ExecutorState, Placed, TradedInstrument
from quorum.agents.executor.trades import book_missed, fill_id
from quorum.connectors.venues.protocol import Venue
from quorum.ledger.money import CONTEXT, ZERO, plain
from quorum.ledger.order_states import SIGN
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.book.account import AccountSettings
from quorum.schemas.codec import decode, encode
from quorum.schemas.errors import QuorumError
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.venue import TradeReport
from quorum.streams.workers.executor.driver import compare

SHOWN_ORDERS = 5


class MissedTrade(msgspec.Struct, frozen=True):
    """A trade from a broker's statement, to be booked by hand because the venue no longer lists it."""

    trade: Annotated[str, msgspec.Meta(min_length=1)]
    order: str
    """The client order id, or the venue's."""
    time: Annotated[datetime, msgspec.Meta(tz=True)]
    quantity: Decimal
    price: Decimal
    fee: Decimal
    """In the quote currency; positive if the account paid."""

    def __post_init__(self) -> None:
        """Raise ValueError if an amount is impossible."""
        if not all(each.is_finite() and each > 0 for each in (self.quantity, self.price)) or not self.fee.is_finite():
            raise ValueError("quantity and price must be positive, also for a sale, and the fee must be a number")

    @property
    def at(self) -> int:
        """The time of the trade in ns since 1970, rounded down to a second."""
        return int(self.time.timestamp()) * NS_PER_S


def read_statement(path: Path) -> list[MissedTrade]:
    """Read a CSV file whose columns are the fields of `MissedTrade`. Raises QuorumError, which names the line."""
    try:
        rows = csv.reader(path.read_text("utf-8-sig").splitlines(), skipinitialspace=True)
    except (OSError, UnicodeError) as error:
        raise QuorumError(f"{path} cannot be read: {error}") from None
    columns = list(MissedTrade.__struct_fields__)
    filled = ([cell.strip() for cell in row] for row in rows if "".join(row).strip())
    if [name.lower() for name in next(filled, [])] != columns:
        raise QuorumError(f"{path}: the first line must be {','.join(columns)}, with commas")
    trades: dict[tuple[str, str], MissedTrade] = {}
    for row in filled:
        where = f"{path}, line {rows.line_num}"
        if len(row) != len(columns):
            raise QuorumError(f"{where} has {len(row)} values; write one for each of {','.join(columns)}")
        try:
            trade = msgspec.convert(dict(zip(columns, row, strict=True)), MissedTrade)
        except msgspec.ValidationError as error:
            raise QuorumError(
                f"{where}: {error}; write a row like 71,ORDER,2026-03-02T23:41:07-05:00,2,99.5,1"
            ) from None
        if trades.setdefault((trade.order, trade.trade), trade) is not trade:
            raise QuorumError(f"{where} repeats trade {trade.trade}; give each trade its own id")
    if not trades:
        raise QuorumError(f"{path} has no trades; add a line for each")
    return list(trades.values())


def records_of(
    trades: Iterable[MissedTrade],
    book: str,
    account: AccountSettings,
    venue: Venue,
    clock: Callable[[], int],
    history: Sequence[Event],
) -> list[Event]:
    """Return the events for topic `fills` that book those trades of a broker's statement that `history` lacks.

    Nothing is written or sent. Raises QuorumError if any trade does not fit the log or the account, and VenueError if
    the account cannot be read.
    """
    markets = venue.markets()
    listed = compare(book, account, venue, history, clock)[1]
    state = restore(book, account, venue.instruments, markets, history)
    state.now = clock()
    with localcontext(CONTEXT):
        for trade in sorted(trades, key=lambda each: each.at):
            inst, placed = _placement(state, trade)
            if _is_booked(trade, fill_id(state, inst, trade.trade), placed, [*history, *state.outbox]):
                continue
            if reason := _objection(trade, inst, placed, venue, state.now):
                raise QuorumError(f"trade {trade.trade} {reason}; compare it with the statement")
            book_missed(state, inst, _as_report(trade, inst, placed), placed)
        records = [decode(encode(each)) for each in state.outbox]  # raises if a sequencer would refuse one
        _confirm(restore(book, account, venue.instruments, markets, [*history, *listed, *records]), records, venue)
    return records


def _placement(state: ExecutorState, trade: MissedTrade) -> tuple[TradedInstrument, Placed]:
    known = [(inst, each) for inst in state.instruments.values() for each in (*inst.past.values(), *inst.live.values())]
    found = [(inst, each) for inst, each in known if trade.order in (each.placement.id, *each.venue_orders)]
    if len(found) == 1:
        return found[0]
    unsettled = [each.placement for _, each in known if each.left and each.status != "ended"][-SHOWN_ORDERS:]
    shown = ", ".join(f"{x.id} ({x.order_type} to {x.side} {x.quantity:f} {x.instrument})" for x in unsettled)
    raise QuorumError(
        f"trade {trade.trade}: {trade.order!r} does not identify a recent order of the book;"
        f" orders that may lack trades: {shown or 'none'}"
    )


def _is_booked(trade: MissedTrade, name: str, placed: Placed, events: Iterable[Event]) -> bool:
    fill = next((each for each in events if isinstance(each, OrderFilled) and each.id == name), None)
    if fill is None:
        return False
    if (fill.cause, fill.quantity, fill.price, fill.fee) != (
        placed.placement.id,
        trade.quantity,
        trade.price,
        trade.fee,
    ):
        raise QuorumError(
            f"trade {trade.trade} is already booked for order {fill.cause}, as {fill.quantity:f} at {fill.price:f} with"
            f" a fee of {fill.fee:f}; that cannot be changed, so remove the row or correct its id"
        )
    return True


def _objection(trade: MissedTrade, inst: TradedInstrument, placed: Placed, venue: Venue, now: int) -> str:
    # The venue's clock may differ.
    sent = placed.placement
    earliest = placed.order.request.observed_at - NS_PER_MIN
    if not earliest <= trade.at <= now:
        return "is dated before its order or in the future"
    if trade.quantity > placed.left or trade.quantity % inst.market.lot_size:
        return f"must be in lots of {inst.market.lot_size:f}, and at most the {plain(placed.left):f} left of its order"
    if sent.limit_price and SIGN[sent.side] * (trade.price - sent.limit_price) > 0:
        return f"has a worse price than its order's limit of {sent.limit_price:f}"
    if any(each.id == trade.trade or each.at <= trade.at for each in venue.trades(sent.instrument, earliest)):
        return "is from a time whose trades the venue still lists, and the executor books those by itself"
    return ""


def _as_report(trade: MissedTrade, inst: TradedInstrument, placed: Placed) -> TradeReport:
    return TradeReport(
        id=trade.trade,
        venue_order=trade.order,
        instrument=inst.market.instrument,
        side=placed.placement.side,
        quantity=trade.quantity,
        price=trade.price,
        fee=trade.fee,
        fee_currency=inst.market.quote,
        at=trade.at,
    )


def _confirm(after: ExecutorState, records: Sequence[Event], venue: Venue) -> None:
    """Raise QuorumError unless the venue bears out `after`, a state with the new fills and all that it still lists."""
    holdings = venue.holdings()
    for fill in (each for each in records if isinstance(each, OrderFilled)):
        inst = after.instruments[fill.key]
        placed = inst.known(fill.cause)
        if placed and (report := venue.find(placed.placement)):
            if placed.booked > report.filled:
                raise QuorumError(
                    f"the trades of order {fill.cause} would add up to {plain(placed.booked):f}, but the venue says"
                    f" it has filled {plain(report.filled):f}; remove those that are booked or that the venue lists"
                )
            continue
        held = holdings.positions.get(fill.key, ZERO)
        if inst.position != held - inst.other:
            raise QuorumError(
                f"with these trades the book would hold {plain(inst.position):f} {fill.key}, but the venue holds"
                f" {plain(held - inst.other):f} for it; list all missing trades of the book's orders, and no others"
            )
