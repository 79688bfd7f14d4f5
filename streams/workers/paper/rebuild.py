"""Builds a simulated exchange from a desk's state, for a paper account whose own history is not the journal's.

That happens when the journal is restored from a lake that ends earlier. The book has booked every fill, whichever
history it came from, so its cash and positions are right. Its resting stops and take-profits are placed again. All its
other orders are canceled, after which it requests the exits that it still needs.
"""

from collections.abc import Mapping

from msgspec.structs import replace

from quorum.agents.desk import Desk
from quorum.agents.state.orders import Order
from quorum.agents.state.snapshot import pack
from quorum.ledger.money import subtract
from quorum.replay.exchange.clearing import Clearing
from quorum.replay.exchange.costs import Costs
from quorum.replay.exchange.instrument_orders import Listing
from quorum.replay.exchange.state import Seen, SimulatedLot, columns_of, empty_state
from quorum.schemas.base import derived_event
from quorum.schemas.events.execution import OrderCanceled, OrderRequested

REBUILT = "the paper account was rebuilt"


def orders_in(desk: Desk) -> dict[str, Order]:
    """Return all orders that a desk counts as working, by id."""
    return {
        id: order
        for each in desk.instrument_list
        for id, order in (each.orders.working | each.orders.protective).items()
    }


def exchange_of(desk: Desk, requests: Mapping[str, OrderRequested], now: int) -> tuple[bytes, list[OrderCanceled]]:
    """Return a snapshot of a simulated exchange with the desk's cash and positions, and cancel events for orders.

    Resting stops and take-profits are placed again, and all other orders are canceled. `requests` are the open orders
    by id, including any that the desk does not know because their journal records were lost. `now`, in ns, makes new
    ids differ from all that were used before.
    """
    book = desk.book
    accounts = desk.accounts
    state = empty_state(list(desk.instrument_ids))
    ended = [id for each in desk.instrument_list for id in (*each.orders.ended, *each.orders.lots)]
    state.net_outflow = subtract(book.cash, accounts.cash)
    state.known = dict.fromkeys([*ended, *orders_in(desk)])
    state.foreign_cash = {currency: each.cash for currency, each in accounts.balances.items()}
    state.seen = columns_of([Seen(last_price=each.market.price) for each in desk.instrument_list])
    for holding, held in zip(desk.instrument_list, state.held, strict=True):
        position = holding.position
        lots = holding.orders.lots
        held.quantity = position.quantity
        held.cost = position.cost
        held.last_fill = f"{book.name}/{holding.name}/{now}"
        held.lots = {
            id: SimulatedLot(holding.entry_price(), lot.quantity)
            for id, lot in lots.items()
            if lot.quantity and held.quantity
        }
    clearing = Clearing(book, [Costs(book.venue, instrument) for instrument in book.instruments], state)
    canceled = {id: request.instrument for id, request in requests.items() if id not in state.known}
    for holding, held in zip(desk.instrument_list, state.held, strict=True):
        for id, order in (holding.orders.working | holding.orders.protective).items():
            price = order.level and order.level.price  # unlike the request, it has followed any split
            if (
                id in requests
                and price
                and order.protects in held.lots
                and order.is_accepted
                and not order.is_canceling
            ):
                terms = {
                    "quantity": order.open_quantity,
                    "trigger_price": price,
                    "trigger_distance": None,
                    "trigger_pct": None,
                }
                Listing(holding.index, clearing).accept(replace(requests[id], **terms), requests[id].observed_at)
                held.orders[id].answers = now
            else:
                canceled[id] = holding.name
    return pack(state), [
        derived_event(
            OrderCanceled, id, "exchange", now, book=book.name, at=now, key=key, cause=id, order=id, reason=REBUILT
        )
        for id, key in canceled.items()
    ]
