"""The test venue behind the `Venue` port, without a wire format, for simulations that need thousands of runs."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

from quorum.connectors.venues.protocol import Venue
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.errors import OutageError, ThrottledError, VenueError
from quorum.schemas.venue import (
    Access,
    FundingReport,
    Holdings,
    Market,
    OrderReport,
    Placement,
    Quote,
    Refusal,
    TradeReport,
)
from quorum.testkit.venue.engine import MatchingEngine, RejectedError, Why
from quorum.testkit.venue.faults import Call, FaultError, Faults

_REFUSALS: dict[Why, Refusal] = {
    "duplicate": Refusal(kind="duplicate", reason="the client order id is in use"),
    "would_trigger": Refusal(kind="would_trigger", reason="the order would trigger at once"),
    "would_take": Refusal(kind="would_take", reason="the order would take liquidity"),
    "funds": Refusal(kind="funds", reason="the balance is too low"),
}


class DirectVenue(Venue):
    """A venue adapter that calls the test matching engine directly, without HTTP.

    Several adapters may share one engine.
    """

    def __init__(self, engine: MatchingEngine, faults: Faults | None = None) -> None:
        self.engine = engine
        self.faults = faults or Faults(engine)
        self.instruments: Sequence[Instrument] = [
            Instrument(id=key, kind="spot" if market.kind == "margin" else market.kind, multiplier=market.multiplier)
            for key, market in engine.markets.items()
        ]

    def access(self) -> Access:
        skew_ms = self._ask("account", lambda: self.engine.skew_ns // 1_000_000)
        return Access(can_trade=True, can_withdraw=self.engine.can_withdraw, clock_skew_ms=skew_ms)

    def markets(self) -> list[Market]:
        return self._ask("public", lambda: list(self.engine.markets.values()))

    def quote(self, instrument: str) -> Quote:
        engine = self.engine
        return self._ask("public", lambda: engine.stale_quotes.get(instrument) or engine.quotes[instrument], instrument)

    def place(self, placements: Sequence[Placement]) -> list[OrderReport] | Refusal:
        if any(self.engine.clock() > placement.send_by for placement in placements):
            return Refusal(kind="late", reason="the time to send the order has passed")
        try:
            return self.faults.run("place", lambda: [order.report() for order in self.engine.submit(placements)])
        except RejectedError as error:
            return _REFUSALS.get(error.why) or Refusal(kind="invalid", reason=f"the order fails the {error} check")
        except FaultError as error:
            if error.symptom in ("rate_limit", "maintenance"):
                return Refusal(kind="busy", reason=error.symptom, retry_after_s=error.retry_after_s)
            raise VenueError(f"test venue: {error}") from None

    def cancel(self, placement: Placement, venue_order: str) -> None:
        find = partial(self.engine.order, int(venue_order)) if venue_order else partial(self.engine.find, placement.id)
        self._ask("cancel", lambda: self.faults.cancel(find()), placement.instrument)

    def amend(self, placement: Placement) -> None:
        terms = placement.quantity, placement.trigger_price
        with suppress(RejectedError):
            self._ask("place", lambda: self.engine.amend(self.engine.find(placement.id), *terms), placement.instrument)

    def find(self, placement: Placement) -> OrderReport | None:
        order = self._ask("orders", lambda: self.engine.find(placement.id), placement.instrument)
        return order.report() if order else None

    def client_id(self, instrument: str, venue_order: str) -> str:
        order = self._ask("orders", lambda: self.engine.order(int(venue_order)), instrument)
        return order.placement.id if order else ""

    def open_orders(self, instrument: str) -> list[OrderReport]:
        return [each.report() for each in self._ask("orders", lambda: self.engine.open_orders(instrument), instrument)]

    def trades(self, instrument: str, since: int) -> list[TradeReport]:
        return self._ask("trades", lambda: self.faults.garble(self.engine.trades(instrument, since)), instrument)

    def funding(self, instrument: str, since: int) -> list[FundingReport]:
        payments = self._ask("account", lambda: self.engine.payments, instrument)
        return [payment for payment in payments if payment.instrument == instrument and payment.at >= since]

    def holdings(self) -> Holdings:
        return self._ask("account", self.engine.holdings)

    def _ask[T](self, call: Call, action: Callable[[], T], instrument: str = "") -> T:
        if instrument and instrument not in self.engine.markets:
            raise VenueError(f"test venue: {instrument} is not listed")
        try:
            return self.faults.run(call, action)
        except FaultError as error:
            raise (ThrottledError if error.symptom == "rate_limit" else OutageError)(f"test venue: {error}") from None
