"""The order intent, which `orders` passes to `risk` and gets back with an approval, all within one decision."""

from decimal import Decimal

from msgspec import Struct

from quorum.agents.instrument import InstrumentState
from quorum.agents.state.goals import PriceLevel, SizedLeg
from quorum.agents.state.orders import OrderParams
from quorum.agents.state.risk import Deferral
from quorum.schemas.events.decisions import Checked, Route


class OrderIntent(Struct, gc=False):
    """An entry order that a goal calls for, and that has not been placed. Risk fills in the fields with defaults."""

    instrument: InstrumentState
    leg: SizedLeg
    params: OrderParams
    quantity: Decimal
    stop: PriceLevel | None
    take_profit: PriceLevel | None

    execution_style_limit: Decimal | None = None
    """The limit price that the book's `execution.style` gives an entry at the market."""
    routes: tuple[Route, ...] = ()
    """The venues that were compared, if the symbol is routed."""
    proposal_id: str = ""
    """The id of the entry's `TradeProposed`, once there is one."""
    max_cost: Decimal | None = None
    """For a purchase without a loan: its share of the cash, in the book's currency."""
    passed_checks: list[Checked] = []
    """The checks that the entry has passed so far, for the log."""
    previous_deferral: Deferral | None = None
    """Why the instrument's entries were deferred at the decision before, if they were."""
