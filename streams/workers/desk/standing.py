"""A book's state and stops as its desk knows them, for the gauges of a desk on Kafka.

A desk may read neither `fills` nor `executors`. Unlike `quorum status`, it cannot tell that another worker is missing,
or whether a stop rests at the venue.
"""

from collections.abc import Iterator, Mapping

from quorum.agents.desk import Desk
from quorum.agents.state.breakers import Restriction
from quorum.projection.state import State, kind_of_money, price_state
from quorum.schemas.base import venue_of
from quorum.schemas.events.decisions import HALTING
from quorum.schemas.events.operations import JournalProcessed
from quorum.streams.supervisor.monitoring.metrics import BookGauges
from quorum.streams.workers.desk.book_runner import BookRunner


def standing_of(host: BookRunner, progress: JournalProcessed | None) -> BookGauges | None:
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
    """Return the state of a book that has not failed. A command counts first, then a halt, then its prices."""
    restrictions = desk.breakers.restrictions
    commanded = [each.response for each in restrictions.values() if each.source == "operator"]
    if "close" in commanded:
        return "closing" if progress.gross_quantity or progress.working_orders else "killed"
    if commanded:
        return "paused"

    if _is_halted(restrictions) or all(_is_halted(each.restrictions) for each in desk.instrument_list):
        return "halted"
    return price_state(progress.valuation)


def _is_halted(restrictions: Mapping[str, Restriction]) -> bool:
    return any(each.source == "breaker" and each.response in HALTING for each in restrictions.values())


def _widest_stops(desk: Desk) -> Iterator[tuple[tuple[str, str], float]]:
    """Yield the price of each position's widest stop, labeled with the instrument and with where the stop is kept."""
    for instrument in desk.instrument_list:
        if not instrument.position.quantity:
            continue

        # A stop counts only once its entry has filled.
        prices = []
        for order in instrument.orders.protective.values():
            lot = instrument.orders.lots.get(order.protects)
            is_working_stop = order.params.role == "stop" and not order.is_canceling
            if is_working_stop and order.level and order.level.price and lot and lot.quantity:
                prices.append(order.level.price)
        if not prices:
            continue

        account = desk.book.accounts.get(venue_of(instrument.name))
        if account is None:
            kept = "simulated"
        elif account.kind == "own":
            kept = "own"
        else:
            kept = "unknown"
        widest = min(prices) if instrument.position.quantity > 0 else max(prices)
        yield (instrument.name, kept), float(widest)
