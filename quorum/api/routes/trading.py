"""A book as a venue: its account, candles and manual orders. Every order must pass risk, and a person."""

import time
from collections.abc import Callable
from decimal import Decimal
from http import HTTPStatus
from typing import Annotated

from fastapi import APIRouter, HTTPException, Query
from msgspec.structs import replace
from pydantic import BaseModel, Field

from quorum.api.idempotent_commands import Receipt
from quorum.api.route_helpers import BookId, Caller, Commands, Json, Reason, RetryKey, Served, needs, returns
from quorum.api.routes.books import Opened
from quorum.api.routes.overview import health_of
from quorum.api.served_books import ServedBooks
from quorum.api.trading.account import DETAILS, account_of, order_of
from quorum.api.trading.views import AccountView, OrderView
from quorum.projection.candles import Candles, Shares
from quorum.projection.timeframes import Timeframe
from quorum.projection.timeline.timeline import Timeline
from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import NotFoundError, QuorumError
from quorum.schemas.events.control import RulesProposed, TradeRequested, TradeWithdrawn
from quorum.schemas.events.decisions import Target
from quorum.schemas.fields import MAX_PRICE, MAX_SIZE

router = APIRouter(prefix="/api/v1/books/{book}", tags=["trading"])
Price = Annotated[float, Field(gt=0, le=MAX_PRICE, strict=True)]
Wait = Annotated[float, Query(ge=0, le=300, description="Maximum seconds to wait for the book's answer.")]
UNANSWERED = {"description": "The request was sent, but the book has not answered yet."}


class OrderRequest(BaseModel, extra="forbid"):
    """A manual order that asks to be long, short or flat.

    It cannot add to a position or close a part, so `flat` takes no quantity or prices.
    """

    instrument: str
    target: Target
    reason: Reason
    max_quantity: Annotated[Decimal, Field(gt=0, le=MAX_SIZE)] | None = Field(
        default=None, description="An entry has the book's order size, but no more than this."
    )
    limit_price: Price | None = None
    stop_price: Price | None = None
    take_profit_price: Price | None = None


class LeverageRequest(BaseModel, extra="forbid"):
    """A new limit for gross notional divided by equity."""

    max_leverage: Annotated[float, Field(gt=0, le=200, strict=True)]
    reason: Reason


@router.get("/account", **returns(AccountView))
async def get_account(book: BookId, sources: Served, timeline: Opened) -> Json:
    """Return the book's money, last prices, positions and open orders."""
    health = health_of(sources, sources.find(book))
    if health is None:
        return Json(account_of(timeline, book, "finished", None))
    account = account_of(timeline, book, health.state, health.now)
    may_be_real = health.money in ("real", "unknown")
    return Json(replace(account, real_money=may_be_real, positions_known=health.positions_known))


@router.get("/candles", **returns(Candles))
async def get_candles(
    timeline: Opened,
    instrument: str,
    interval_s: Annotated[int, Query(ge=1, le=86_400)] = 60,
    limit: Annotated[int, Query(ge=1, le=1_000)] = 100,
) -> Json:
    """Return the candles of the last `limit` intervals before the last price. The newest may be unfinished."""
    _check_instrument(timeline, instrument)
    prices = timeline.market.get(instrument)
    interval_ns = interval_s * NS_PER_S
    if timeline.is_sampled:
        raise QuorumError("this run has only samples of its prices; put its archive back to get candles")
    if not prices:
        return Json(Candles())
    if prices.shortest_bar_ns and interval_ns % prices.shortest_bar_ns:
        raise QuorumError(f"the interval must be a multiple of the book's bars, {prices.shortest_bar_ns // NS_PER_S} s")
    end = prices.times.item(-1)
    start = (end // interval_ns - limit) * interval_ns
    candles = prices.candles(start, end, Timeframe(interval_s), Shares([], 1.0))
    # A bar that was observed after `start` may belong to the interval before, of which it is only a part.
    first = max(len(candles.time_s) - limit, sum(each * NS_PER_S < start for each in candles.time_s))
    return Json(Candles(**{name: getattr(candles, name)[first:] for name in Candles.__struct_fields__}))


@router.post("/orders", dependencies=[needs("propose")], responses={202: UNANSWERED}, **returns(OrderView))
async def create_order(
    commander: Commands,
    caller: Caller,
    sources: Served,
    book: BookId,
    timeline: Opened,
    given: OrderRequest,
    wait_s: Wait = 10,
    idempotency_key: RetryKey = "",
) -> Json:
    """Propose a trade to a live book. If risk allows it, it waits until a person confirms it in the web UI.

    Needs the scope `propose`, and `risk.manual_trades` in the book. If it is rejected, the status code is 409.
    """
    _check_instrument(timeline, given.instrument)
    fields = given.model_dump() | {"needs_confirmation": True}
    until = time.monotonic() + wait_s
    receipt = await commander.send(caller, book, TradeRequested, fields, wait_s, idempotency_key)

    def current() -> OrderView:
        sent = timeline.get(receipt.id, ["control"])
        if isinstance(sent, TradeRequested):
            return order_of(timeline, sent)
        detail = DETAILS["pending"]
        return OrderView(
            id=receipt.id, instrument=given.instrument, target=given.target, status="pending", detail=detail
        )

    is_answered = await _await_answer(sources, receipt, lambda: current().status != "pending", until)
    if (order := current()).status == "rejected":
        raise HTTPException(HTTPStatus.CONFLICT, order.detail)
    return Json(order, HTTPStatus.OK if is_answered else HTTPStatus.ACCEPTED)


@router.get("/orders/{order:path}", **returns(OrderView))
async def get_order(timeline: Opened, order: str) -> Json:
    """Return what has come of a manual order."""
    return Json(order_of(timeline, _request(timeline, order)))


@router.delete(
    "/orders/{order:path}", dependencies=[needs("propose")], responses={202: UNANSWERED}, **returns(OrderView)
)
async def cancel_order(
    commander: Commands,
    caller: Caller,
    sources: Served,
    book: BookId,
    timeline: Opened,
    order: str,
    reason: Reason,
    wait_s: Wait = 10,
) -> Json:
    """Withdraw an order that awaits confirmation, or cancel what is left of its entry. Stops and exits stay.

    Needs the scope `propose`, and also `operate` if the order is somebody else's.
    """
    sent = _request(timeline, order)
    until = time.monotonic() + wait_s
    if "operate" not in caller.scopes and not order.startswith(f"{caller.holder}/"):
        raise HTTPException(HTTPStatus.FORBIDDEN, f"{caller.holder} can cancel only its own orders")
    receipt = await commander.send(caller, book, TradeWithdrawn, {"request": order, "reason": reason}, wait_s)
    unchanged = ("pending", "awaiting_confirmation", "working")
    is_answered = await _await_answer(sources, receipt, lambda: order_of(timeline, sent).status not in unchanged, until)
    return Json(order_of(timeline, sent), HTTPStatus.OK if is_answered else HTTPStatus.ACCEPTED)


@router.post("/leverage", dependencies=[needs("propose")], responses={202: UNANSWERED}, **returns(Receipt))
async def propose_leverage(
    commander: Commands, caller: Caller, book: BookId, given: LeverageRequest, wait_s: Wait = 10
) -> Json:
    """Propose another `risk.max_exposure_pct` to a live book's operators, who get an alert. It changes nothing.

    Needs the scope `propose`, and `risk.manual_trades` in the book. If it is refused, the status code is 409.
    """
    fields = {"changes": {"max_exposure_pct": 100 * given.max_leverage}, "reason": given.reason}
    receipt = await commander.send(caller, book, RulesProposed, fields, wait_s)
    if receipt.status == "refused":
        raise HTTPException(HTTPStatus.CONFLICT, receipt.detail)
    return Json(receipt, HTTPStatus.OK if receipt.status == "done" else HTTPStatus.ACCEPTED)


async def _await_answer(sources: ServedBooks, receipt: Receipt, is_answered: Callable[[], bool], until: float) -> bool:
    """Return whether this server has read the book's answer in time. Raises HTTPException for a refused command."""
    if receipt.status == "refused":
        raise HTTPException(HTTPStatus.CONFLICT, receipt.detail)
    return await sources.until(is_answered, until - time.monotonic())


def _request(timeline: Timeline, id: str) -> TradeRequested:
    found = timeline.get(id, ["control"])
    if not isinstance(found, TradeRequested):
        raise NotFoundError("the book's journal has no manual order with this id; a pending one may still arrive")
    return found


def _check_instrument(timeline: Timeline, instrument: str) -> None:
    known = [each.id for each in timeline.book.instruments]
    if instrument not in known:
        raise NotFoundError(f"the book does not trade this instrument, only {', '.join(known)}")
