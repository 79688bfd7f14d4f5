"""The simulated exchange, made more like the session's venue with each step: delays, fees, prices, rejections."""

from decimal import Decimal
from functools import partial

from msgspec.structs import replace

from quorum.ledger.money import ZERO, plain, price_step, quantize
from quorum.ledger.order_states import PROTECTIVE
from quorum.market.frame import Frame
from quorum.replay.engine import FILLS_RANK
from quorum.replay.exchange.costs import FEE_STEP, Costs, FillTerms
from quorum.replay.exchange.instrument_orders import WOULD_TAKE, Listing
from quorum.replay.exchange.matching import Hit, Liquidity
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.replay.exchange.state import Moment, Working
from quorum.research.gap.session import ORDER_KIND, Counterparts, GapStep, LiveSession, Timed, live_rank, nearest
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book, Instrument
from quorum.schemas.book.venue import VenueSettings
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.execution import (
    CancelRequested,
    FundingPaid,
    OrderAnswer,
    OrderCanceled,
    OrderFilled,
    OrderRejected,
    OrderRequested,
)


class _Queue:
    """Keeps an instrument's orders, or its fills, in order. An entry that overtook its exit would trip a breaker."""

    def __init__(self) -> None:
        self._last: dict[str, tuple[tuple[int, int], bool]] = {}

    def place(self, instrument: str, wanted: tuple[int, int], *, is_recorded: bool) -> tuple[int, int]:
        """Return the time and rank of the next event. It overtakes the last only if both did so in the session."""
        last, was_recorded = self._last.get(instrument, (wanted, True))
        place = wanted if is_recorded and was_recorded else max(wanted, last)
        self._last[instrument] = place, is_recorded
        return place


class Reports:
    """Looks up the real venue's fills and rejections for the live order that matches a simulated one."""

    def __init__(self, session: LiveSession) -> None:
        """Index the reports by order."""
        self._end = session.end
        self._bar_ns = session.book.features.bar_s * NS_PER_S
        self._counterparts = Counterparts(session.orders, *ORDER_KIND)
        self._twins: dict[str, str] = {}
        self._ways_back: dict[str, int] = {}
        self._cancels = {cancel.order: cancel for cancel in reversed(session.derived(CancelRequested))}
        self._answers: dict[str, list[OrderAnswer]] = {order.id: [] for order in session.orders}
        self._fills: dict[tuple[str, str], list[OrderFilled]] = {}
        self._by_id = {each.id: each for each in session.entries if isinstance(each, OrderAnswer | FundingPaid)}
        for each in self._by_id.values():
            if isinstance(each, OrderAnswer) and each.order in self._answers:
                self._answers[each.order].append(each)
                if isinstance(each, OrderFilled):
                    self._fills.setdefault((each.key, each.liquidity), []).append(each)
        self._answered = [each for each in session.orders if self._answers[each.id] and each.role not in PROTECTIVE]
        """Orders that show the delay. An executor holds stops and take-profits back until their entry fills."""
        self._outward = _Queue()
        self._back = _Queue()
        self.held = {each.cause: each.quantity for each in session.derived(PositionChanged)}
        """The session's position after each booking."""

    def of(self, order: str) -> list[OrderAnswer]:
        """Return the real venue's reports on the live order that matches a simulated order."""
        return self._answers.get(self._twins.get(order, ""), [])

    def fills(self, order: str, at: int) -> list[OrderFilled]:
        """Return the live fills for a simulated order: those that occurred at `at`, or all of them if none did."""
        fills = [each for each in self.of(order) if isinstance(each, OrderFilled)]
        return [fill for fill in fills if fill.occurred_at == at] or fills

    def nearest_fill(self, instrument: str, liquidity: Liquidity, at: int) -> list[OrderFilled]:
        """Return the live fill in this instrument, as maker or taker, that is nearest to the time `at`.

        It shows what the venue charged then. The list has one item, or none.
        """
        found = nearest(self._fills.get((instrument, liquidity), []), at)
        return [found] if found else []

    def order_delay(self, order: OrderRequested, assumed_ns: int) -> int:
        """Return how long the matching live order, or else the nearest one in time, took to reach the venue."""
        twin = self._counterparts.take(order, self._bar_ns)
        if twin:
            self._twins[order.id] = twin.id
        delay, self._ways_back[order.id] = self._delays(twin or nearest(self._answered, order.observed_at), assumed_ns)
        if order.role in PROTECTIVE or delay == self._end:
            return delay
        arrives_at, _ = self._outward.place(order.key, (order.observed_at + delay, 0), is_recorded=twin is not None)
        return arrives_at - order.observed_at

    def cancel_delay(self, request: CancelRequested, assumed_ns: int) -> int:
        """Return how long a simulated cancel takes to reach the venue, in ns, judging by the live session.

        If the live cancel lost the race against a fill, the delay is long enough for this one to lose too. `assumed_ns`
        is the latency that the backtest assumes.
        """
        delay, _ = self._delays(nearest(self._answered, request.observed_at), assumed_ns)
        if sent := self._cancels.get(self._twins.get(request.order, "")):
            for answer in self.of(request.order):
                took = answer.occurred_at - sent.observed_at
                if isinstance(answer, OrderCanceled) and answer.reason == sent.reason:
                    return max(0, took)
                delay = max(delay, took + 1)
        return delay

    def _delays(self, live: OrderRequested | None, assumed_ns: int) -> tuple[int, int]:
        """Return how long an order took to the venue, and its first report back."""
        if live is None:
            return assumed_ns, assumed_ns
        answers = self._answers[live.id]
        if not answers:
            return self._end, 0  # it never arrives
        arrived_at = max(live.observed_at, min(answer.occurred_at for answer in answers))
        return arrived_at - live.observed_at, answers[0].observed_at - arrived_at

    def timed(self, report: Event) -> Timed:
        """Return a simulated order report with its arrival time and tie-breaking rank.

        It arrives when the matching live report did. Without one, it is delayed like the order's first live report.
        """
        order = report.order if isinstance(report, OrderAnswer) else ""
        alike = (each for each in (self._by_id.get(report.id), *self.of(order)) if isinstance(each, type(report)))
        live = next((each for each in alike if each.occurred_at == report.occurred_at), None)
        usual_at = max(report.observed_at, report.occurred_at + self._ways_back.get(order, 0))
        at, rank = (live.observed_at, live_rank(live)) if live else (usual_at, FILLS_RANK)
        if isinstance(report, OrderFilled):
            at, rank = self._back.place(report.key, (at, rank), is_recorded=live is not None)
        return at, rank, report


class AdoptingExchange(SimulatedExchange):
    """A simulated exchange that adopts a live session's real delays, fees, prices and rejections, step by step.

    Before `GapStep.ORDER_DELAYS`, it behaves as in any backtest.
    """

    def __init__(self, book: Book, reports: Reports, step: GapStep) -> None:
        """Start without positions."""
        super().__init__(book, partial(_SessionCosts, reports, step))
        self._reports = reports
        self._step = step
        self.matched_at = 0
        """When the last row that could affect an order was observed."""

    def on_row(self, frame: Frame, row: int) -> list[Event]:
        """Match the working orders against one row of market data, and return the resulting fills and other reports."""
        self.matched_at = frame.observed_at.item(row)
        return super().on_row(frame, row)

    def submit(self, order: OrderRequested) -> list[Event]:
        """Submit a simulated order. From `GapStep.ORDER_DELAYS` on, it is delayed as much as in the live session."""
        if self._step >= GapStep.ORDER_DELAYS:
            extra_ns = self._reports.order_delay(order, self.latency_ns) - self.latency_ns
            order = replace(order, observed_at=order.observed_at + extra_ns)
        return super().submit(order)

    def cancel(self, request: CancelRequested) -> list[Event]:
        """Cancel a simulated order. From `GapStep.ORDER_DELAYS` on, this is delayed as much as in the live session."""
        if self._step >= GapStep.ORDER_DELAYS:
            extra_ns = self._reports.cancel_delay(request, self.latency_ns) - self.latency_ns
            request = replace(request, observed_at=request.observed_at + extra_ns)
        return super().cancel(request)

    def charge(self, paid: FundingPaid, held: Decimal) -> FundingPaid:
        """Book and return a live funding payment, scaled from the live position to this replay's position `held`."""
        live = self._reports.held.get(paid.id)
        if live and live != held:
            paid = replace(paid, amount=quantize(paid.amount * held / live, FEE_STEP))
        self._state.net_outflow += paid.amount
        self._by_name[paid.key].held.funded_at = paid.occurred_at  # so that no funding is assumed beside it
        self._review()
        return paid

    def _refusal(self, order: OrderRequested, listing: Listing | None) -> str:
        for answer in self._reports.of(order.id) if self._step >= GapStep.REJECTIONS else ():
            if isinstance(answer, OrderRejected) and answer.reason != WOULD_TAKE:  # which the next row decides
                return answer.reason or "rejected"
        return super()._refusal(order, listing)


class _SessionCosts(Costs):
    """The fees and prices of the session's fills, from the steps that take them over."""

    def __init__(self, reports: Reports, step: GapStep, venue: VenueSettings, instrument: Instrument) -> None:
        super().__init__(venue, instrument)
        self._reports = reports
        self._step = step

    def price(self, order: Working, hit: Hit, row: Moment, at: int) -> Decimal:
        fills = self._fills(order, at) if self._step >= GapStep.PRICES else []
        if not fills:
            return super().price(order, hit, row, at)
        mean = _value(fills) / sum(fill.quantity for fill in fills)
        tick = self.instrument.tick_size
        return quantize(mean, price_step(mean, tick and tick * FEE_STEP))

    def fee_of_fill(self, order: Working, deal: FillTerms, at: int) -> Decimal:
        modeled = self.fee(deal, order)
        multiplier = self.instrument.multiplier
        if self._step >= GapStep.FEE_RATES:
            fills = self._fills(order, at) or self._reports.nearest_fill(self.instrument.id, deal.liquidity, at)
            deals = (replace(deal, side=x.side, quantity=x.quantity, notional=_value([x]) * multiplier) for x in fills)
            if [x.fee for x in fills] != list(map(self.fee, deals)):
                paid = sum(x.fee for x in fills)
                return plain(quantize(paid * deal.notional / (_value(fills) * multiplier), FEE_STEP))
        return modeled

    def _fills(self, order: Working, at: int) -> list[OrderFilled]:
        """Return the session's fills that stand for this one. Many trades can share one time."""
        fills = self._reports.fills(order.request.id, at)
        return [x for x in fills if x.occurred_at == at and x.quantity + x.leaves_quantity == order.open] or fills


def _value(fills: list[OrderFilled]) -> Decimal:
    return sum((fill.price * fill.quantity for fill in fills), ZERO)
