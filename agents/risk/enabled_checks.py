"""Finds the checks that a book has turned on, and those of them that an entry fails."""

from msgspec.structs import asdict

from quorum.agents.desk import Desk
from quorum.agents.intents import OrderIntent
from quorum.agents.policy.rejections import Rejection
from quorum.agents.risk import checks
from quorum.agents.risk.checks import PreTradeCheck, run_checks
from quorum.ledger.money import ZERO
from quorum.schemas.book.check_row import CheckRow
from quorum.schemas.book.pre_trade import CHECKS
from quorum.schemas.events.decisions import Checked


def enabled_entry_checks(desk: Desk) -> list[PreTradeCheck]:
    """Return the book's checks of a single entry, in order. An entry that fails one asks for no headroom."""
    return _enabled(desk, [row for row in CHECKS if not row.counts])


def enabled_count_checks(desk: Desk) -> list[PreTradeCheck]:
    """Return the book's checks that count entries. They are applied last, as each entry is approved."""
    return _enabled(desk, [row for row in CHECKS if row.counts])


def _enabled(desk: Desk, rows: list[CheckRow]) -> list[PreTradeCheck]:
    """Return the checks whose setting is not empty, each with its function. A check without a setting is always on."""
    settings = asdict(desk.book.breakers) | asdict(desk.limits)
    return [
        PreTradeCheck(row.reason.code, row.limit, getattr(checks, row.function))
        for row in rows
        if settings.get(row.limit, True) not in (None, (), {})
    ]


def all_failed_checks(desk: Desk, entry: OrderIntent, first_rejection: Rejection) -> tuple[Checked, ...]:
    """Return the check that has rejected an entry, followed by all other pre-trade checks that it would fail."""
    rejections = [first_rejection]
    if entry.instrument.market.price > 0.0 and entry.leg.price > ZERO:  # the checks need prices
        for check in desk.cached(enabled_entry_checks) + desk.cached(enabled_count_checks):
            rejection = run_checks(desk, entry, [check]).rejection
            if rejection and rejection not in rejections:
                rejections.append(rejection)

    # A rejection for too small a size brings its own list, of the limits that are full.
    return first_rejection.checks + tuple(
        Checked(
            limit=rejection.limit, limit_value=rejection.limit_value, value=rejection.value, reason=rejection.reason
        )
        for rejection in rejections
        if not rejection.checks
    )
