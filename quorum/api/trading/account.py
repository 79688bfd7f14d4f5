"""Builds a book's `AccountView` from its timeline, and follows each manual request to risk, a person and the venue."""

from collections.abc import Iterator
from decimal import Decimal
from functools import partial

from quorum.api.trading.views import (
    AccountView,
    OrderStatus,
    OrderView,
    PositionView,
    QuoteView,
    TickerView,
    VenueOrder,
)
from quorum.ledger.money import ZERO, exact, to_cent
from quorum.projection.state import BookState, InstrumentStatus
from quorum.projection.timeline.timeline import Timeline
from quorum.projection.wording.checks import describe_rejection
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book, Instrument
from quorum.schemas.events.control import TradeRequested
from quorum.schemas.events.decisions import (
    HALTING,
    ConfirmationRequested,
    Target,
    TradeApproved,
    TradeRejected,
)
from quorum.schemas.events.execution import CancelRequested, OrderFilled, OrderRequested, ends_order
from quorum.schemas.events.market import QuoteTicked
from quorum.schemas.events.operations import AlertRaised

MAX_QUOTE_LAG_NS = 5 * NS_PER_S
"""A quote that is older than the last price by more than this no longer says where one can trade."""
MAX_QUOTE_ROWS = 500
"""Number of the newest market events that are searched for a quote."""
DETAILS: dict[OrderStatus, str] = {
    "pending": "The request was sent, but the book has not answered yet. Check it later; do not send it again.",
    "awaiting_confirmation": "Nothing is traded unless a person confirms this in the inbox of the web UI.",
    "working": "Risk has approved the trade, and it is not completely filled yet.",
    "canceling": "The entry is being canceled, and may still fill until the venue answers.",
    "filled": "The trade is filled.",
    "ended": "The trade was canceled, expired or rejected at the venue. What had filled by then stays.",
}


def account_of(timeline: Timeline, id: str, status: str, now: int | None) -> AccountView:
    """Return a book's cash, prices, positions and open orders after its newest journal record.

    `now` is the current time in ns for a live book, and None for a finished run.
    """
    state = timeline.state_at(timeline.last_seq)
    book = timeline.book_at(timeline.last_seq)
    held = {each.instrument: each for each in state.instruments}
    tickers = [_ticker(timeline, book, state, terms, held[terms.id], now) for terms in book.instruments]
    positions = [_position(held[each.instrument], each) for each in tickers if held[each.instrument].quantity]
    gross = sum((abs(each.notional) for each in positions), ZERO)
    most_pct = state.changed_limits.get("max_exposure_pct", book.risk.max_exposure_pct)
    return AccountView(
        book=id,
        at=state.at,
        status=status,
        currency=state.currency,
        cash=state.cash,
        equity=state.equity,
        pnl=state.pnl,
        pnl_today=state.pnl_today,
        drawdown_pct=state.drawdown_pct,
        leverage=float(gross / state.equity) if state.equity > 0 else None,
        max_leverage=most_pct and most_pct / 100,
        slippage_bps=book.venue.slippage_bps,
        accepts_orders=book.risk.manual_trades and now is not None,
        breakers=[each.rule for each in state.breakers if each.response != "alert"],
        tickers=tickers,
        positions=positions,
        venue_orders=[venue_order(timeline, each.order, each.level) for each in state.orders],
        open_orders=list(_open_orders(timeline, state)),
    )


def _ticker(
    timeline: Timeline, book: Book, state: BookState, terms: Instrument, held: InstrumentStatus, now: int | None
) -> TickerView:
    sides: list[Target] = ["long", "short"] if terms.shortable else ["long"]
    halted = {each.key for each in state.breakers if each.response in HALTING}
    is_halted = terms.kept_flat or state.book in halted or terms.id in halted
    if terms.expiry and not book.is_current(terms, now or state.at):
        sides = []
    return TickerView(
        instrument=terms.id,
        price=held.price,
        priced_at=held.priced_at,
        is_stale=now is None or now >= held.stale_from,
        quote=_quote(timeline, terms.id, held.priced_at) if held.priced_at else None,
        lot_size=terms.lot_size,
        multiplier=terms.multiplier,
        taker_bps=book.venue.at(terms.id).taker_bps,
        may_open=[] if is_halted else sides,
    )


def _quote(timeline: Timeline, instrument: str, priced_at: int) -> QuoteView | None:
    prices = timeline.market[instrument]
    for row in range(prices.row_at(timeline.last_seq), -1, -1)[:MAX_QUOTE_ROWS]:
        event = prices.event(row, timeline.book.name)
        if priced_at - event.occurred_at > MAX_QUOTE_LAG_NS:
            break
        if isinstance(event, QuoteTicked):
            return QuoteView(event.bid, event.ask, event.bid_size, event.ask_size, event.occurred_at, event.depth)
    return None


def _position(held: InstrumentStatus, ticker: TickerView) -> PositionView:
    price = exact(held.price) if held.price else held.average_price or ZERO
    return PositionView(
        instrument=held.instrument,
        quantity=held.quantity,
        average_price=held.average_price,
        multiplier=ticker.multiplier,
        notional=to_cent(held.quantity * price * ticker.multiplier * held.rate),
        unrealised_pnl=held.unrealised_pnl,
        is_stale=ticker.is_stale,
        margin=held.margin,
    )


def _open_orders(timeline: Timeline, state: BookState) -> Iterator[OrderView]:
    """Yield the manual requests that wait for a person, or whose entry or exit is working."""
    approvals = (timeline.get(each.order.approval) for each in state.orders if each.order.role in ("entry", "exit"))
    ids = {each.request for each in approvals if isinstance(each, TradeApproved)}
    for id in sorted(ids.union(each.request for each in state.confirmations)):
        request = timeline.get(id, ["control"])
        if isinstance(request, TradeRequested):
            yield order_of(timeline, request)


def order_of[E: Event](timeline: Timeline, request: TradeRequested) -> OrderView:
    """Return the current status of a manual order request."""

    def since(kind: type[E]) -> list[E]:
        return timeline.between(request.seq, timeline.last_seq, kind)

    order = partial(OrderView, id=request.id, instrument=request.instrument, target=request.target)
    if alert := next((each for each in since(AlertRaised) if request.id in (each.refuses, each.cause)), None):
        return order(status="rejected" if alert.refuses else "ended", detail=alert.text)
    approvals = {each.id: each for each in since(TradeApproved) if each.request == request.id}
    rejection = next((each for each in since(TradeRejected) if each.request == request.id), None)
    if rejection and not approvals:
        return order(status="rejected", detail=f"Nothing was traded: {describe_rejection(rejection)}.")
    if approvals:
        sent = [each for each in since(OrderRequested) if each.approval in approvals and each.role in ("entry", "exit")]
        legs = [venue_order(timeline, each, each.limit_price) for each in sent]
        status = _status(timeline, request, list(approvals.values()), sent)
        quantity = min(approvals.values(), key=lambda each: each.reduce_only).quantity
        return order(status=status, detail=DETAILS[status], quantity=quantity, venue_orders=legs)
    if asked := next((each for each in since(ConfirmationRequested) if each.request == request.id), None):
        closes = f" It would close the present position of {asked.closes:f}." if asked.closes else ""
        detail = DETAILS["awaiting_confirmation"] + closes
        return order(
            status="awaiting_confirmation", detail=detail, quantity=asked.quantity, expires_at=asked.expires_at
        )
    return order(status="pending", detail=DETAILS["pending"])


def _status(
    timeline: Timeline, request: TradeRequested, approvals: list[TradeApproved], sent: list[OrderRequested]
) -> OrderStatus:
    """Return how far an approved request has come. Each order takes what those before it have left."""
    last_seq = timeline.last_seq
    answers = {each.id: timeline.answers_to(each.id) for each in sent}
    if len(sent) < len(approvals):
        return "working"  # orders may be read later than their approvals
    if working := {id for id, own in answers.items() if not any(map(ends_order, own))}:
        cancels = timeline.between(request.seq, last_seq, CancelRequested)
        return "canceling" if any(x.order in working for x in cancels) else "working"
    newest = {each.role: venue_order(timeline, each, None) for each in sent}
    lacks_entry = request.target != "flat" and "entry" not in newest
    if not lacks_entry and all(each.filled >= each.quantity for each in newest.values()):
        return "filled"
    is_undecided = timeline.moment_of(answers[sent[-1].id][-1].seq)[1] > last_seq
    return "working" if is_undecided and lacks_entry else "ended"


def venue_order(timeline: Timeline, order: OrderRequested, level: Decimal | None) -> VenueOrder:
    """Return the API's view of an order, with the quantity that has filled. `level` is the price to show for it."""
    fills = (each.quantity for each in timeline.answers_to(order.id) if isinstance(each, OrderFilled))
    return VenueOrder(
        instrument=order.instrument,
        role=order.role,
        side=order.side,
        quantity=order.quantity,
        filled=sum(fills, Decimal(0)),
        level=level,
    )
