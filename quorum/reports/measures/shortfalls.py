"""Counts where a run traded less than its strategy wanted, and says so."""

from collections import Counter, defaultdict
from collections.abc import Iterator
from decimal import Decimal
from typing import Any

from quorum.agents.policy.rejections import NOT_SHORTABLE, VETOED
from quorum.agents.policy.sizing import SCALINGS
from quorum.projection.wording.describe import setting_of
from quorum.projection.wording.reasons import because
from quorum.runs.caveat import Caveat, Remedy, first_values
from quorum.schemas.book.book import Book
from quorum.schemas.book.check_row import When
from quorum.schemas.book.model import model_of
from quorum.schemas.book.pre_trade import when_retried
from quorum.schemas.book.risk import NUMERIC_LIMITS
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.decisions import PositionWanted, TradeApproved, TradeRejected
from quorum.schemas.events.execution import AT_LIMIT, NO_CASH, PASSED, PAYMENTS, OrderCanceled, OrderExpired
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.weights import PortfolioScaled, WeightsWanted
from quorum.schemas.migrations.codes import code_of

SCALED_BELOW = 0.99
CUT_BELOW = Decimal("0.9")
"""Shares of a portfolio's weights, and of an increase, below which a limit's effect is reported."""


class _Cases:
    """How often something has happened, and where it happened first."""

    def __init__(self) -> None:
        self.values: dict[str, Any] = {}
        """`count`, and the `instrument` and `day` of the first case, for a finding."""

    def add(self, instrument: str, at: int) -> None:
        self.values = self.values or {"count": 0, **first_values(instrument, at)}
        self.values["count"] += 1

    def __bool__(self) -> bool:
        return bool(self.values)


class Shortfalls:
    """Follows a run's entries and rebalances. The finding of each caveat says what its count means."""

    def __init__(self) -> None:
        # What the market did to entries.
        self._expired = _Cases()
        self._expired_in_part = 0
        self._unfinished = _Cases()
        self._missed = _Cases()
        self._cut_at_fill = _Cases()
        self._lacked_cash = _Cases()

        # What the book's limits and voters did to them.
        self._not_shorted = _Cases()
        self._crowded_out = _Cases()
        self._capped = defaultdict[str, _Cases](_Cases)
        self._denied = defaultdict[str, _Cases](_Cases)
        self._vetoed = 0
        self._stop_waits = ""

        # A portfolio's rebalances. Each counts once.
        self._scaled = Counter[str]()
        self._waited = self._unheld = 0
        self._weights: dict[str, float] = {}
        self._unfilled = set[str]()
        """Instruments that have had no position on the side of their weight since the last rebalance."""
        self._has_waited = False
        self._cut_by = set[str]()

        # By instrument: the position's size, what its last approved entry was to make it, and the last entry to fill.
        self._size = defaultdict[str, Decimal](Decimal)
        self._wanted_size = defaultdict[str, Decimal](Decimal)
        self._filling: dict[str, str] = {}

    def on_position_changed(self, event: PositionChanged) -> None:
        if event.reason not in PAYMENTS:
            before = self._size[event.instrument]
            if not before or abs(event.quantity) > before:
                self._filling[event.instrument] = event.order
            self._size[event.instrument] = abs(event.quantity)
            if float(event.quantity) * self._weights.get(event.instrument, 0.0) > 0:
                self._unfilled.discard(event.instrument)

    def on_order_expired(self, event: OrderExpired) -> None:
        self._expired.add(event.key, event.observed_at)
        self._expired_in_part += self._filling.get(event.key) == event.order

    def on_order_canceled(self, event: OrderCanceled) -> None:
        self._vetoed += event.reason == VETOED
        if event.reason == PASSED:
            self._missed.add(event.key, event.observed_at)
        if event.reason == AT_LIMIT:
            self._cut_at_fill.add(event.key, event.observed_at)
        elif event.reason == NO_CASH:
            if self._size[event.key] < CUT_BELOW * self._wanted_size[event.key]:
                self._lacked_cash.add(event.key, event.observed_at)
        elif self._filling.get(event.key) == event.order:
            self._unfinished.add(event.key, event.observed_at)

    def on_position_wanted(self, event: PositionWanted) -> None:
        if NOT_SHORTABLE in event.reason:
            self._not_shorted.add(event.instrument, event.observed_at)

    def on_weights_wanted(self, event: WeightsWanted) -> None:
        # A position that a stop or another exit has closed since was no failed order.
        self._unheld += len(self._unfilled - event.held.keys())
        self._weights = event.weights
        self._unfilled = {name for name, weight in event.weights.items() if weight * event.held.get(name, 0.0) <= 0}
        self._has_waited = False
        self._cut_by = set()

    def on_portfolio_scaled(self, event: PortfolioScaled) -> None:
        if event.scale < SCALED_BELOW:
            self._scaled[event.limit] += 1

    def on_alert_raised(self, event: AlertRaised) -> None:
        if code_of(event) == "stop_awaits_fill":
            self._stop_waits = self._stop_waits or event.text

    def on_trade_approved(self, event: TradeApproved) -> None:
        if not event.reduce_only:
            self._wanted_size[event.instrument] = (event.adds_to or 0) + event.quantity
        for clamp in event.clamps:
            if self._weights:
                if clamp.after < CUT_BELOW * clamp.before and clamp.limit in NUMERIC_LIMITS:
                    self._scaled[clamp.limit] += clamp.limit not in self._cut_by
                    self._cut_by.add(clamp.limit)
            elif clamp.limit == "max_exposure_pct":
                self._crowded_out.add(event.instrument, event.observed_at)
            elif clamp.limit not in SCALINGS:
                self._capped[clamp.limit].add(event.instrument, event.observed_at)

    def on_trade_rejected(self, event: TradeRejected) -> None:
        when = when_retried(event.reason)
        if event.adds or (event.limit and when not in (When.EXIT, When.NOT_REFUSED)):
            self._denied[because(event.reason, event.limit)].add(event.instrument, event.observed_at)
        if when is When.EXIT and self._weights and not self._has_waited:
            self._waited += 1
            self._has_waited = True

    def caveats(self, book: Book, *, has_traded: bool) -> Iterator[Caveat]:
        """Yield where the run differs from what its rule or its portfolio asked for."""
        has_own_rule = not isinstance(book.strategy.rule, str)
        if has_own_rule:
            yield from self._of_own_rule()
        if has_own_rule or book.votes_on_weights:
            yield from self._of_unfilled(book)
            yield from self._of_entries(has_traded=has_traded)
            yield from _of_predictions(book)
        yield from self._of_portfolio(book)

    def _of_own_rule(self) -> Iterator[Caveat]:
        """Yield where a rule may not have done what its author expects."""
        if self._vetoed:
            yield Caveat.of(
                "differs_live",
                "Entries that a vote canceled after they were sent: {count:,}. In an open market, a real market order"
                " fills before the models answer",
                "check that their latency is realistic",
                count=self._vetoed,
            )
        if self._stop_waits:
            yield Caveat("orders_waited", self._stop_waits)

    def _of_entries(self, *, has_traded: bool) -> Iterator[Caveat]:
        """Yield where a run's entries differ from what its rule asked for."""
        if self._not_shorted:
            yield Caveat.of(
                "limited_entries",
                "Short positions that the rule wanted and the book did not take: {count:,} (first in {instrument} on"
                " {day})",
                "To allow them, set `shortable: true` in `instruments`",
                **self._not_shorted.values,
            )
        for limit, found in sorted(self._capped.items()):
            yield Caveat.of(
                "limited_entries",
                "Entries that {limit} kept smaller than the rule wanted: {count:,} (first in {instrument} on {day})",
                limit=setting_of(limit) or limit,
                **found.values,
            )
        if self._cut_at_fill:
            yield Caveat.of(
                "limited_entries",
                "Entries that were cut at their fill, because the price had risen: {count:,} (first in {instrument} on"
                " {day})",
                "For whole fills, leave room under risk.max_position_pct, a contract's `leverage` and the other limits",
                **self._cut_at_fill.values,
            )
        if self._lacked_cash:
            yield Caveat.of(
                "lacked_cash",
                "Purchases that left their position over {share:.0%} smaller than wanted, for lack of cash: {count:,}"
                " (first in {instrument} on {day}). A book borrows only if its signals or weights add up to more than"
                " 1",
                share=float(1 - CUT_BELOW),
                **self._lacked_cash.values,
            )
        if self._missed:
            yield Caveat.of(
                "unfilled",
                "Entries canceled for free because the price had passed their stop or take-profit: {count:,} (first in"
                " {instrument} on {day}). A market entry then waits for a new signal. An engine or a venue that fills"
                " it and closes it at once has one more trade, with its costs and any loss",
                **self._missed.values,
            )
        if self._crowded_out:
            yield Caveat.of(
                "limited_entries",
                "Entries that {limit} kept smaller than the rule wanted: {count:,} (first in {instrument} on {day}). A"
                " position counts against it until its exit has filled, and simultaneous entries share the room",
                limit="risk.max_exposure_pct",
                **self._crowded_out.values,
            )
        for reason, found in self._denied.items() if has_traded else ():
            yield Caveat.of(
                "limited_entries",
                "Entries and wider stops that risk refused because {reason}: {count:,} (first in {instrument} on"
                " {day})",
                reason=reason,
                **found.values,
            )

    def _of_unfilled(self, book: Book) -> Iterator[Caveat]:
        """Yield where the market did not fill a run's entries."""
        if self._expired:
            yield Caveat.of(
                "unfilled",
                "Entries that expired: {count:,} (first in {instrument} on {day}), of which {in_part:,} left a smaller"
                " position than the rule wanted",
                "see venue.max_volume_pct and risk.max_price_age_s",
                in_part=self._expired_in_part,
                **self._expired.values,
            )
        if self._unfinished:
            yield Caveat.of(
                "unfilled",
                "Entries that had filled only in part when they were canceled: {count:,} (first in {instrument} on"
                " {day})",
                **self._unfinished.values,
            )
        has_parts = self._expired_in_part or self._unfinished
        if has_parts and book.venue.max_volume_pct is not None and any(x.has_volume for x in book.instruments):
            yield Caveat.of(
                "unfilled",
                "The book fills at most {max_volume_pct:g} % of a bar's volume. If the data counts ticks instead of"
                " units, as MetaTrader's does, positions are far too small",
                Remedy("set {setting}", "instruments.volume", "ticks"),
                max_volume_pct=book.venue.max_volume_pct,
            )

    def _of_portfolio(self, book: Book) -> Iterator[Caveat]:
        """Yield where a run differs from the weights of its portfolio."""
        for limit, count in sorted(self._scaled.items()):
            finding = "Times that {limit} scaled the portfolio or its purchases down: {count:,}"
            if limit == "max_net_exposure_pct":
                finding += ". A hedge counts only once it has filled, so each side grows by at most that limit per bar"
            yield Caveat.of("limited_entries", finding, limit=setting_of(limit), count=count)
        if self._waited:
            yield Caveat.of(
                "lacked_cash",
                "Rebalances whose purchases waited for the sales that pay for them: {count:,}. They follow at the same"
                " open if the sales fill there",
                Remedy("If your account may buy first, raise {setting}", "risk.max_exposure_pct"),
                count=self._waited,
            )
        if self._unheld:
            yield Caveat.of(
                "unfilled",
                "Weights that got no position before the next rebalance: {count:,}. They were less than a lot, refused,"
                + " voted down," * bool(book.analysts.models)
                + " not filled yet or not listed",
                "see weights.csv and `quorum why RUN --at TIME`",
                count=self._unheld,
            )


def _of_predictions(book: Book) -> Iterator[Caveat]:
    if (model := model_of(book)) and model.files:
        yield Caveat.of(
            "predictions",
            "This result means something only if each prediction of {files} was learned from earlier data. A replay"
            " cannot check that",
            files=", ".join(map(str, model.files)),
        )
