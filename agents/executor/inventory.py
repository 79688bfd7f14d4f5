"""Lists what the venue holds in the book's instruments, so that a kill is confirmed by the venue and not by the log."""

from quorum.agents.executor.state import POLL_NS, RECONCILE_NS, WATCH_NS, ExecutorState, VenueInventory
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.money import plain
from quorum.schemas.venue import OrderReport


def terms_of(order: OrderReport) -> str:
    """Return an open order in words, such as `sell 40 at 22.5`."""
    trigger = f" at {plain(order.trigger_price):f}" if order.trigger_price else ""
    return f"{order.side} {plain(order.quantity - order.filled):f}{trigger}"


def take(state: ExecutorState) -> VenueInventory:
    """List the positions and open orders that the last reconciliation saw, as the book's or someone else's.

    Anything of doubtful ownership counts as the book's.
    """
    books: list[str] = []
    others: list[str] = []
    in_doubt = {each.instrument for each in state.differences if each.kind == "position"}
    for key, instrument in state.instruments.items():
        is_in_doubt = key in in_doubt or instrument.count == "differs"
        if instrument.held:
            group = books if is_in_doubt or instrument.position else others
            group.append(f"{plain(instrument.held):f} {key}")

        if instrument.is_listed:
            for order in instrument.listing:
                group = books if is_in_doubt or order not in instrument.foreign else others
                group.append(f"order {order.venue_order} in {key} to {terms_of(order)}")
    return VenueInventory(state.round_at, tuple(books), tuple(others))


def due_at(state: ExecutorState) -> int:
    """Return when to check the venue next, to confirm that a recent kill switch has left the account flat.

    The check waits until closing is done, since both share a rate limit. Even a clean check is repeated: it counts only
    if it began after the kill by the operator's clock, which may be ahead.
    """
    is_closing = (instrument.position or instrument.live for instrument in state.instruments.values())
    if state.now > state.killed_at + RECONCILE_NS or any(is_closing):
        return NEVER
    is_confirmed = state.inventory.at >= state.killed_at and not state.inventory.books
    return state.reconciled_at + (POLL_NS if is_confirmed else WATCH_NS)
