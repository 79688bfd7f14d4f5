"""A book's state and stops as its desk knows them, for the gauges of a desk on Kafka.

A desk may read neither `fills` nor `executors`. Unlike `quorum status`, it cannot tell that another worker is missing,
or whether a stop rests at the venue.
"""

from collections.abc import Iterator, Mapping
from decimal import Decimal

from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.breakers import Restriction
from quorum.projection.state import State, kind_of_money, price_state
from quorum.schemas.base import venue_of
from quorum.schemas.events.decisions import HALTING
from quorum.schemas.events.operations import JournalProcessed
from quorum.streams.supervisor.monitoring.metrics import BookGauges
from quorum.streams.workers.desk.book_runner import BookRunner


def state_and_stop_prices_of(runner: BookRunner, progress: JournalProcessed | None) -> BookGauges | None:
    """Return a book's state and stop prices for the metrics.

    Return None if there is no new `progress` report and the book has not stopped.
    """
    desk = runner.running.desk
    if runner.is_stopped:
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

    # A kill closes all positions, and is complete once nothing is open. Any other command is a pause.
    operator_responses = [
        restriction.response for restriction in restrictions.values() if restriction.source == "operator"
    ]
    if "close" in operator_responses:
        has_anything_open = bool(progress.gross_quantity or progress.working_orders)
        return "closing" if has_anything_open else "killed"
    if operator_responses:
        return "paused"

    if _is_halted(restrictions) or all(_is_halted(instrument.restrictions) for instrument in desk.instrument_list):
        return "halted"
    return price_state(progress.valuation)


def _is_halted(restrictions: Mapping[str, Restriction]) -> bool:
    """Return whether a circuit breaker has halted trading, given the restrictions of a book or an instrument."""
    return any(
        restriction.source == "breaker" and restriction.response in HALTING for restriction in restrictions.values()
    )


def _widest_stops(desk: Desk) -> Iterator[tuple[tuple[str, str], float]]:
    """Yield the price of each position's widest stop, labeled with the instrument and with where the stop is kept."""
    for instrument in desk.instrument_list:
        if not instrument.position.quantity:
            continue

        stop_prices = list(_active_stop_prices(instrument))
        if not stop_prices:
            continue

        # A desk on Kafka cannot see whether Quorum's executor has placed the stop at the venue.
        account = desk.book.accounts.get(venue_of(instrument.name))
        if account is None:
            stop_keeper = "simulated"
        elif account.kind == "own":
            stop_keeper = "own"
        else:
            stop_keeper = "unknown"

        # The widest stop is the lowest of a long position, and the highest of a short one.
        widest = min(stop_prices) if instrument.position.quantity > 0 else max(stop_prices)
        yield (instrument.name, stop_keeper), float(widest)


def _active_stop_prices(instrument: InstrumentState) -> Iterator[Decimal]:
    """Yield the prices of the stops that protect an instrument's position now."""
    for order in instrument.orders.protective.values():
        if order.params.role != "stop" or order.is_canceling:
            continue

        # A stop counts only once its entry has filled.
        lot = instrument.orders.lots.get(order.protects)
        protects_open_lot = bool(lot and lot.quantity)
        if protects_open_lot and order.level and order.level.price:
            yield order.level.price
