"""Builds a simulated exchange from a desk's state, for a paper account whose own history is not the journal's.

That happens when the journal is restored from a lake that ends earlier. The book has booked every fill, whichever
history it came from, so its cash and positions are right. Its resting stops and targets are placed again. All its other
orders are canceled, after which it requests the exits that it still needs.
"""

from __future__ import annotations

from collections.abc import Mapping

import numpy as np
from msgspec.structs import replace

from quorum.agents.common.money import ZERO, multiply, subtract, total
from quorum.agents.common.order import SIGN
from quorum.agents.common.snapshot import pack
from quorum.agents.desk import Desk
from quorum.replay.exchange.clearing import Clearing
from quorum.replay.exchange.costs import Costs
from quorum.replay.exchange.instrument_orders import Listing
from quorum.replay.exchange.state import Lot, empty_state
from quorum.schemas.base import derived_event
from quorum.schemas.events.execution import OrderCanceled, OrderRequested

REBUILT = "the paper account was rebuilt"


def exchange_of(desk: Desk, requests: Mapping[str, OrderRequested], now: int) -> tuple[bytes, list[OrderCanceled]]:
    """Return the snapshot of an exchange that holds what the desk holds, and the cancels of the orders that it lacks.

    `requests` are the open orders by id, including those of the lost history, which the desk does not know. `now`, in
    ns, makes new ids differ from all that were used before.
    """
    book, orders, accounts = desk.book, desk.view.orders, desk.view.portfolio
    state = empty_state([instrument.id for instrument in book.instruments])
    state.net_outflow, state.known = subtract(book.cash, accounts.cash), dict.fromkeys(orders.done | orders.working)
    state.foreign_cash = {currency: each.cash for currency, each in accounts.balances.items()}
    state.seen.last_price[:] = np.nan_to_num(desk.view.market.prices)
    for name, held, position in zip(state.instruments, state.held, accounts.positions, strict=True):
        held.quantity, held.cost, held.last_fill = position.quantity, position.cost, f"{book.name}/{name}/{now}"
    clearing = Clearing(book, [Costs(book.venue, instrument) for instrument in book.instruments], state)
    for id, order in reversed((orders.done | orders.working).items()):  # the latest entries hold the position
        held = state.held[order.index]
        rest = subtract(multiply(held.quantity, SIGN[order.side]), total(lot.quantity for lot in held.lots.values()))
        if order.role == "entry" and (left := min(subtract(order.filled, order.closed), rest)) > ZERO:
            held.lots = {id: Lot(order.first_price, left)} | held.lots
    canceled = {id: request.instrument for id, request in requests.items() if not orders.known(id)}
    for id, order in orders.working.items():
        held, entry = state.held[order.index], orders.known(order.protects)
        if id in requests and entry and entry.filled and order.status != "requested" and not order.canceling:
            trigger = entry.trigger_of(order.role)  # unlike the request, it has followed any split
            terms = {
                "quantity": order.quantity,
                "trigger_price": trigger,
                "trigger_distance": None,
                "trigger_pct": None,
            }
            Listing(order.index, clearing).accept(replace(requests[id], **terms), requests[id].observed_at)
            held.orders[id].open, held.orders[id].answers = order.left, now
        else:
            canceled[id] = state.instruments[order.index]
    return pack(state), [
        derived_event(
            OrderCanceled, id, "exchange", now, book=book.name, at=now, key=key, cause=id, order=id, reason=REBUILT
        )
        for id, key in canceled.items()
    ]
