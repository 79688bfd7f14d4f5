"""Rejects the entries of one instrument that no smaller size could save, before they compete for headroom.

`screen` runs before the entries are sized, and `check_entries` after that.
"""

from msgspec import Struct

from quorum.agents import valuation
from quorum.agents.desk import Desk
from quorum.agents.goals import styles
from quorum.agents.goals.progress import approve_entry_quantity
from quorum.agents.goals.sizer import is_too_small
from quorum.agents.instrument import InstrumentState
from quorum.agents.intents import OrderIntent
from quorum.agents.memory import recall
from quorum.agents.policy.rejections import Rejection
from quorum.agents.risk import approvals, checks, decisions
from quorum.agents.risk.enabled_checks import enabled_entry_checks
from quorum.agents.state.risk import Deferral
from quorum.ledger.money import plain, to_cent
from quorum.schemas.events.decisions import Checked, Route

MANY_LOTS = 10
"""The size of a position, in the venue's lots, from which a missing fraction of a lot is a matter of rounding."""


class Screening(Struct, gc=False):
    """What risk has decided about an instrument's entries before they are sized."""

    rejection: Rejection | None
    """Why none of the entries may be placed, if that is so."""
    side: int
    """The side of the first entry. `passed_checks` and `routes` apply only to the entries on this side."""
    passed_checks: list[Checked]
    routes: tuple[Route, ...]
    previous_deferral: Deferral | None
    """Why the instrument's entries were deferred at the decision before, if they were."""


def screen(desk: Desk, instrument: InstrumentState, first_entry: OrderIntent) -> Screening:
    """Run the checks that need no size on an instrument's first entry: restrictions, and the book's past trades.

    This begins a new try, so the instrument's deferral moves into the result.
    """
    previous_deferral = instrument.deferral
    instrument.deferral = None

    side = first_entry.leg.side
    rejection = checks.restriction_rejection(desk, instrument)
    passed_checks: list[Checked] = []

    # A rejection by past trades has priority over a restriction. Otherwise the signal would be retried when that ends.
    if desk.keeps_trades and _is_new_signal(first_entry):
        rejection_by_memory, passed_checks = recall.check_entry(desk, instrument, side)
        rejection = rejection_by_memory or rejection
    return Screening(rejection, side, passed_checks, first_entry.routes, previous_deferral)


def check_entries(
    desk: Desk, instrument: InstrumentState, entries: list[OrderIntent], screening: Screening
) -> list[OrderIntent]:
    """Run the pass-or-fail checks on an instrument's sized entries. Reject those that fail, and return those that pass.

    `screening` is the result of the checks that ran on the first entry before sizing. An entry is left out without a
    rejection if it has to wait, or follows one on its side that waits or has failed.
    """
    # While a person has yet to confirm an entry, all entries on its side wait.
    confirmations = instrument.pending_approvals.confirmations
    if confirmations:
        approvals.restore_proposal_ids(confirmations, entries)
        entries = approvals.entries_not_awaiting_person(confirmations, entries)

    # A rejection by the screening stops all entries, and is logged once.
    if screening.rejection and entries:
        decisions.reject(desk, entries[0], screening.rejection, screening.previous_deferral)
        return []

    accepted = []
    blocked_sides = []
    for entry in entries:
        # Each leg is sized on top of those before it on its side, so it cannot go ahead without them.
        side = entry.params.side
        if side in blocked_sides:
            continue
        entry.execution_style_limit = styles.limit_price(desk, instrument, entry.leg)
        entry.previous_deferral = screening.previous_deferral

        # The screening covers one side. A stop entry on the other side is another signal, so it needs a
        # separate check against the book's past trades.
        rejection = None
        if side == screening.side:
            entry.routes = screening.routes
            entry.passed_checks = list(screening.passed_checks)
        elif desk.keeps_trades and _is_new_signal(entry):
            rejection, entry.passed_checks = recall.check_entry(desk, instrument, side)

        # An add that is too small to trade counts as done. Such a new position is rejected later, with the limits.
        if is_too_small(instrument, entry.quantity, entry.leg.price) and instrument.position_with_entries(side):
            _drop_small_add(desk, entry)
            continue

        # A leg whose limit order has ended unfilled is priced again with the next bar.
        last_bar_end_s = instrument.market.closed_until
        awaits_next_bar = last_bar_end_s < entry.leg.earliest_retry_bar_end_s
        if awaits_next_bar:
            instrument.watch_next_close()
            blocked_sides.append(side)
            continue

        rejection = rejection or checks.check_entry(desk, entry, desk.cached(enabled_entry_checks))
        if rejection:
            decisions.reject(desk, entry, rejection, entry.previous_deferral)
            blocked_sides.append(side)
        else:
            accepted.append(entry)
    return accepted


def _drop_small_add(desk: Desk, entry: OrderIntent) -> None:
    """Let the goal settle for the present position, because the entry that would add to it is too small to trade."""
    instrument = entry.instrument
    leg = entry.leg

    # Only a new add gets a rejection in the log. The rest of an earlier order does not, nor does less than one lot
    # beside a large position, which is mere rounding, nor the rebalancing of a portfolio's weight.
    is_large_position = instrument.position_on(leg.side) >= MANY_LOTS * instrument.spec.lot_size
    is_rounding = leg is instrument.goal.market_leg and entry.quantity == 0 and is_large_position
    is_new_add = not (leg.is_approved or leg.has_filled or is_rounding)
    is_portfolio_weight = instrument.goal.unit == "weight"
    if is_new_add and not is_portfolio_weight:
        # A quantity of 0 was rounded down from less than one lot.
        limit_name = "lot_size" if entry.quantity == 0 else "min_notional"
        minimum = plain(getattr(instrument.spec, limit_name))
        notional = entry.quantity * valuation.unit_value(desk, instrument, leg.price)
        rejection = Rejection("too small", limit_name, f"{minimum:f}", str(to_cent(notional)))
        decisions.log_rejected_entry(desk, entry, rejection)

    # The leg's quantity is the whole position once it has filled. Without the add, the leg is complete.
    position_without_add = leg.quantity - entry.quantity
    approve_entry_quantity(instrument, leg, position_without_add)


def _is_new_signal(entry: OrderIntent) -> bool:
    """Return whether an entry opens a new position for the strategy. An add, a roll and a manual trade do not."""
    instrument = entry.instrument
    is_add = instrument.position_with_entries(entry.leg.side) > 0
    is_roll = instrument.trade is not None and instrument.trade.pending_roll is not None
    return not (is_add or is_roll or instrument.goal.is_manual)
