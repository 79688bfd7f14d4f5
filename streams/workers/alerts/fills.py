"""Writes the notification for each fill: whether the money was real, what was traded, and why."""

from collections.abc import Iterable, Iterator, Sequence
from logging import getLogger

from msgspec.structs import replace

from quorum.display import formats
from quorum.projection.state import MONEY_WORDS, Money, kind_of_money
from quorum.projection.wording.evidence import OrderReason
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.decisions import TradeApproved, TradeProposed
from quorum.schemas.events.execution import EXTERNAL, OrderFilled, OrderRequested, forced_by
from quorum.schemas.events.notices import NoticeQueued
from quorum.schemas.topics import FILLS, PAPER_FILLS, TOPIC_OF
from quorum.streams.event_log import EventLog
from quorum.streams.workers.alerts.outbox import notice_of

TOLD = (None, "fee", "dust")
"""The position changes that a fill message covers: the fill, a fee paid in the base asset, and dust."""
log = getLogger("quorum.alerts")


def fill_notices[E: Event](
    event_log: EventLog, book: Book | None, changes: Sequence[PositionChanged]
) -> Iterator[NoticeQueued]:
    """Yield a notification for each fill among one book's position changes.

    Pass only changes caused by a fill, by a fee in the base asset or by dust (see `TOLD`).

    `book` is None if its settings are unknown. The details of all fills are looked up in one pass over each topic, and
    a notification says so if a detail cannot be found.
    """
    name = changes[0].book
    causes = {each.cause for each in changes if each.reason is None}

    def find(kind: type[E], ids: Iterable[str], topic: str = "") -> dict[str, E]:
        return _find(event_log, topic or TOPIC_OF[kind], name, kind, set(ids))

    on_paper = {} if book and book.accounts else find(OrderFilled, causes, PAPER_FILLS)
    fills = on_paper | find(OrderFilled, causes.difference(on_paper), FILLS)
    orders = find(OrderRequested, (each.order for each in changes if not each.order.startswith(EXTERNAL)))
    approvals = find(TradeApproved, (each.approval for each in orders.values()))
    proposals = find(TradeProposed, (each.proposal for each in approvals.values()))
    trail = {**orders, **approvals, **proposals}
    for change in _netted(changes):
        fill = fills.get(change.cause)
        why = OrderReason.of(change.order, lambda _, id: trail.get(id)).why()
        if change.order.startswith(EXTERNAL) and not forced_by(change.order):
            why = "someone else has traded at the venue"
        why = why.replace(".py ", " ")  # a chat would take a rule's file for a host name
        words = MONEY_WORDS["paper" if change.cause in on_paper else _money_of(book)]
        money = words[0].upper() + words[1:]
        text = f"{money}: {_trade(change, fill)}. {_result(change, book)}. Why: {why or 'the strategy gave no reason'}"
        yield notice_of(change.id, "fill", "info", text, at=(fill or change).occurred_at, book=name, cause=change.cause)


def _netted(changes: Sequence[PositionChanged]) -> list[PositionChanged]:
    """Count a fee in the coin, or dust, as part of the fill just before it. One that is booked later stays apart."""
    netted: list[PositionChanged] = []
    for each in changes:
        if each.reason and netted and (last := netted[-1]).order == each.order:
            netted[-1] = replace(last, quantity=each.quantity, realised_pnl=last.realised_pnl + each.realised_pnl)
        else:
            netted.append(each)
    return netted


def _find[E: Event](event_log: EventLog, topic: str, book: str, kind: type[E], ids: set[str]) -> dict[str, E]:
    """Return the events with these ids, searching back from the topic's end."""
    found: dict[str, E] = {}
    try:
        for block in event_log.newest(topic, book) if ids else ():
            found |= {each.id: each for each in block if each.id in ids and isinstance(each, kind)}
            if len(found) == len(ids):
                break
    except event_log.errors as error:  # one lost topic must not stop all alerts
        log.warning("a fill's message lacks details", extra={"book": book, "topic": topic, "error": str(error)})
    return found


def _money_of(book: Book | None) -> Money:
    """Return the kind of money of a fill that is not on `paper-fills`."""
    return kind_of_money(book.accounts.values()) if book and book.accounts else "unknown"


def _trade(change: PositionChanged, fill: OrderFilled | None) -> str:
    if change.reason == "fee":
        return f"the last fill's fee was taken from the position in {change.instrument}"
    if change.reason == "dust":
        return f"wrote off the rest of {change.instrument}, which is too small to sell"
    if fill is None:
        return f"traded {change.instrument}, but the fill is not in the log"
    verb = "bought" if fill.side == "buy" else "sold"
    rest = f", {fill.leaves_quantity:,f} of the order unfilled" if fill.leaves_quantity and change.quantity else ""
    return f"{verb} {fill.quantity:,f} {change.instrument} at {fill.price:,f}{rest}"


def _result(change: PositionChanged, book: Book | None) -> str:
    position = f"{'long' if change.quantity > 0 else 'short'} {abs(change.quantity):,f}" if change.quantity else "flat"
    realised = f", realized {formats.signed(change.realised_pnl)}" if change.realised_pnl else ""
    fee = "" if change.reason else f", fee {formats.number(change.fee)}"
    return f"Now {position}{realised}{fee}{f' {book.currency}' if book and (realised or fee) else ''}"
