"""Lists what the venue holds in the book's instruments, so that a kill is confirmed by the venue and not by the log."""

from quorum.agents.executor.constants import FAST_POLL_NS, POLL_NS, RECONCILE_NS
from quorum.agents.executor.state import ExecutorState, VenueInventory
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.money import ZERO, plain
from quorum.schemas.venue import OrderReport


def describe_order(report: OrderReport) -> str:
    """Return an open order in words, such as `sell 40 at 22.5`."""
    trigger = f" at {plain(report.trigger_price):f}" if report.trigger_price else ""
    return f"{report.side} {plain(report.quantity - report.filled):f}{trigger}"


def build_inventory(state: ExecutorState) -> VenueInventory:
    """List the positions and open orders that the last reconciliation saw, as the book's or someone else's.

    Anything of doubtful ownership counts as the book's.
    """
    book_positions_and_orders: list[str] = []
    other_positions_and_orders: list[str] = []
    mismatched_ids = {mismatch.instrument for mismatch in state.rounds_by_mismatch if mismatch.kind == "position"}
    for instrument_id, instrument in state.instruments.items():
        is_in_doubt = instrument_id in mismatched_ids or instrument.share_count_status == "differs"
        if instrument.account_holding != ZERO:
            descriptions = (
                book_positions_and_orders if is_in_doubt or instrument.position != ZERO else other_positions_and_orders
            )
            descriptions.append(f"{plain(instrument.account_holding):f} {instrument_id}")

        if instrument.is_listed_at_venue:
            for report in instrument.venue_open_orders:
                descriptions = (
                    book_positions_and_orders
                    if is_in_doubt or report not in instrument.owner_orders
                    else other_positions_and_orders
                )
                descriptions.append(f"order {report.venue_order} in {instrument_id} to {describe_order(report)}")
    return VenueInventory(
        state.reconcile_started_at, tuple(book_positions_and_orders), tuple(other_positions_and_orders)
    )


def next_kill_check_at(state: ExecutorState) -> int:
    """Return when to check the venue next, to confirm that a recent kill switch has left the account flat."""
    if state.now > state.killed_at + RECONCILE_NS:  # no kill is recent
        return NEVER

    # The check waits until closing is done, since both share a rate limit.
    if any(instrument.position != ZERO or instrument.working_placements for instrument in state.instruments.values()):
        return NEVER

    # The inventory lists what the last reconciliation saw at the venue. Even a clean one is repeated: it counts only if
    # it began after the kill by the operator's clock, which may be ahead.
    is_confirmed_flat = state.inventory.read_at >= state.killed_at and not state.inventory.book_positions_and_orders
    return state.reconciled_at + (POLL_NS if is_confirmed_flat else FAST_POLL_NS)
