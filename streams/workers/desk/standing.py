"""A book's state and stops as its desk knows them, for the gauges of a desk on Kafka.

A desk may read neither `fills` nor `executors`. Unlike `quorum status`, it cannot tell that another worker is missing,
or whether a stop rests at the venue.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from quorum.agents.desk import Desk
from quorum.agents.state.breakers import Restriction
from quorum.reports.state import State, kind_of_money, price_state
from quorum.schemas.base import venue_of
from quorum.schemas.events.decisions import HALTING
from quorum.schemas.events.operations import JournalProcessed
from quorum.streams.supervisor.monitoring.metrics import BookGauges
from quorum.streams.workers.desk.bookhost import BookHost


def standing_of(host: BookHost, progress: JournalProcessed | None) -> BookGauges | None:
    """Return a book's state and stop prices for the metrics.

    Return None if there is no new `progress` report and the book has not stopped.
    """
    desk = host.running.desk
    if host.failure is not None:
        state: State = "stopped"
    elif desk and progress:
        state = _state(desk, progress)
    else:
        return None
    if desk is None:
        return BookGauges(state, "unknown", {})
    return BookGauges(state, kind_of_money(desk.book.accounts.values()), dict(_widest_stops(desk)))


def _state(desk: Desk, progress: JournalProcessed) -> State:
    constraints = desk.breakers.restrictions
    commanded = [each.response for each in constraints.values() if each.source == "operator"]
    if "close" in commanded:
        return "closing" if progress.gross_quantity or progress.working_orders else "killed"
    if commanded:
        return "paused"
    if _is_halted(constraints) or all(_is_halted(each.restrictions) for each in desk.listed):
        return "halted"
    return price_state(progress.valuation)


def _is_halted(constraints: Mapping[str, Restriction]) -> bool:
    return any(each.source == "breaker" and each.response in HALTING for each in constraints.values())


def _widest_stops(desk: Desk) -> Iterator[tuple[tuple[str, str], float]]:
    for instrument in (each for each in desk.listed if each.position.quantity):
        orders = instrument.orders
        prices = [
            order.level.price
            for order in orders.protective.values()
            if order.terms.role == "stop" and not order.is_canceling and order.level and order.level.price
            if (lot := orders.lots.get(order.protects)) and lot.held
        ]
        if prices:
            account = desk.book.accounts.get(venue_of(instrument.name))
            if account is None:
                kept = "simulated"
            elif account.kind == "own":
                kept = "own"
            else:
                kept = "unknown"
            yield (instrument.name, kept), float(min(prices) if instrument.position.quantity > 0 else max(prices))
