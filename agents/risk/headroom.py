"""Shares the unused capacity under the risk limits among entries, whatever the names and order of their instruments."""

from collections.abc import Iterator, Mapping
from decimal import Decimal
from math import nextafter

from msgspec import Struct

from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.risk.limits import Exposure, Limit, exposure_of, limits_of
from quorum.ledger.money import ONE, ZERO, exact
from quorum.schemas.events.decisions import Clamp

ROUNDING = Decimal("1.000000001")
"""Factor by which weights may exceed a limit, since floats that are meant to add up to 1 seldom do."""
Asks = dict[tuple[str, int], Decimal]
"""Notional by instrument and side."""


class Bound(Struct, frozen=True, gc=False):
    """What one risk limit leaves for one entry."""

    limit: Limit
    left: Decimal
    """The notional that still fits; negative if the limit is already exceeded."""
    used: Decimal
    """How much of the limit is used without the entry."""
    rate: Decimal
    """How much of the limit each unit of the entry's notional uses."""


class ApprovedSize(Struct, gc=False):
    """The size of an entry after the risk limits have reduced it. Amounts are in the book's currency."""

    quantity: Decimal
    unit: Decimal
    """Notional of one unit."""
    price: Decimal
    """At which the venue values the order."""
    max_notional: Decimal
    """Of the whole position, at the fill; infinite if no limit bounds it."""
    clamps: list[Clamp]
    bounds: list[Bound]
    is_final: bool
    """False if the rest is entered once this has filled."""


class Headroom:
    """The unused capacity under each risk limit, tracked while simultaneous entries are approved."""

    def __init__(self, desk: Desk, equity: Decimal) -> None:
        self.desk = desk
        self.equity = equity
        self.limits = limits_of(desk)
        self._used: dict[Limit, dict[str, Decimal]] = {limit: {} for limit in self.limits if limit.is_shared}
        self._totals = dict.fromkeys(self._used, ZERO)
        self._stale = dict.fromkeys(desk.active)
        """Instruments whose part of the sums has yet to be worked out."""
        self.stretch: dict[Limit, Decimal] = {}
        """The result of `_stretches` for the entries that `shares` has last divided the headroom among."""

    def changed(self, instrument: InstrumentState) -> None:
        """Mark an instrument's usage of the limits as out of date, because it has a new order."""
        self._stale[instrument.name] = None

    def others(self, limit: Limit, name: str = "") -> Decimal:
        """Return how much of a risk limit all instruments except `name` use; 0 if the limit is per instrument."""
        if not limit.is_shared:
            return ZERO

        # The sums are updated only when they are needed. That of `name` itself is not, so it may stay out of date.
        for stale in [each for each in self._stale if each != name]:
            del self._stale[stale]
            exposure = exposure_of(self.desk, self.desk.instruments[stale])
            for shared, used in self._used.items():
                before = used.get(stale, ZERO)
                used[stale] = shared.uses(exposure)
                self._totals[shared] += used[stale] - before
        return self._totals[limit] - self._used[limit].get(name, ZERO)

    def bounds(self, exposure: Exposure, side: int) -> Iterator[Bound]:
        """Yield what each risk limit leaves for an entry on this side. Limits that it does not use are left out."""
        for limit in self.limits:
            rate = limit.rate(exposure, side)
            if rate > ZERO:
                used = self.others(limit, exposure.instrument.name) + limit.uses_towards(exposure, side)
                yield Bound(limit, (limit.most(self.equity) - used) / rate, used, rate)

    def shares(self, asks: Asks, exposures: Mapping[str, Exposure]) -> dict[Limit, Asks]:
        """Divide the free capacity of the book-wide risk limits among simultaneous entries.

        `asks` is the wanted notional by (instrument, side). Return each limit that cannot fit them all, with the
        notional that it grants to each entry, in proportion to its need. The tightest limit is divided first, and what
        its entries then cannot use under other limits goes to the remaining entries (progressive filling).
        """
        shares: dict[Limit, Asks] = {}
        settled: Asks = {}
        while True:
            # Find the limit under which the entries that are not settled yet lack the largest part of their need.
            cuts = {x: self._cut(x, asks | settled, settled, exposures) for x in self._used if x not in shares}
            lacking = {limit: part for limit, (part, _) in cuts.items() if part}
            if not lacking:
                break
            tightest = max(lacking, key=lacking.__getitem__)
            _, shares[tightest] = cuts[tightest]
            settled |= shares[tightest]

        self.stretch = self._stretches(asks | settled, exposures) if len(exposures) > 1 else {}
        return shares

    def _stretches(self, granted: Asks, exposures: Mapping[str, Exposure]) -> dict[Limit, Decimal]:
        """Return, for each shared limit, the factor by which all simultaneous entries may grow before they break it.

        `granted` is the notional that each entry is approved for. If it fills for no more than that times the factor,
        the limit holds for all of them together, however their prices move.
        """
        factors = {}
        for limit in self._used:
            excess, _, _ = self._needs(limit, granted, {}, exposures)
            rates = {(name, side): limit.rate(exposures[name], side) for name, side in granted}
            total = sum((rate * granted[key] for key, rate in rates.items() if rate > ZERO), ZERO)
            if total > ZERO:
                factors[limit] = ONE + max(-excess, ZERO) / total
        return factors

    def _cut(self, limit: Limit, asks: Asks, settled: Asks, exposures: Mapping[str, Exposure]) -> tuple[Decimal, Asks]:
        """Return the share of their need that the unsettled entries lack under a limit, and what each then gets."""
        excess, unsettled, needs = self._needs(limit, asks, settled, exposures)
        if excess <= ZERO or not needs:
            return ZERO, {}

        # The share is at most 1: the unsettled entries cannot give up more than they need.
        lacking = excess / max(excess, unsettled)
        return lacking, {key: asks[key] - lacking * need for key, need in needs.items()}

    def _needs(
        self, limit: Limit, asks: Asks, settled: Asks, exposures: Mapping[str, Exposure]
    ) -> tuple[Decimal, Decimal, Asks]:
        """Return by how much the entries exceed a limit, how much of it the unsettled ones need, and each one's need.

        The excess is negative if they fit. A reversal first takes over the headroom of its old side.
        """
        headroom = limit.most(self.equity) - self.others(limit)
        needs: Asks = {}  # in notional
        largest: dict[str, tuple[Decimal, bool]] = {}  # by instrument: (need in the limit's unit, is unsettled)
        for (name, side), notional in asks.items():
            exposure = exposures[name]
            rate = limit.rate(exposure, side)
            if rate <= ZERO:
                continue
            is_unsettled = (name, side) not in settled

            # The need is what the instrument would use with this entry, less what it uses now.
            need = max(limit.uses_towards(exposure, side) + rate * notional - self._used[limit].get(name, ZERO), ZERO)
            needs[name, side] = need / rate if is_unsettled else ZERO

            # Of an instrument's two stop entries only one fills, so only the larger counts.
            largest[name] = max((need, is_unsettled), largest.get(name, (ZERO, False)))

        total = sum((need for need, _ in largest.values()), ZERO)
        unsettled = sum((need for need, is_unsettled in largest.values() if is_unsettled), ZERO)
        return total - headroom, unsettled, needs

    def oldest_reduction(self, limit: Limit) -> list[tuple[int, str]]:
        """Return the times and instruments of the two oldest pending exits or cancels that will free this limit.

        Two are enough, because an entry ignores only those of its own instrument.
        """
        placed_at: dict[str, int] = {}
        users = (name for name, used in self._used[limit].items() if used > ZERO)
        for name in users:
            for order in self.desk.instruments[name].orders.working.values():
                is_canceled_entry = order.params.role == "entry" and order.is_canceling
                is_market_exit = order.params.role != "entry" and not (order.params.limit or order.is_canceling)
                if is_canceled_entry or is_market_exit:
                    placed_at.setdefault(name, order.placed_at)
        return sorted((at, name) for name, at in placed_at.items())[:2]


def scale_of_weights(desk: Desk, weights: Mapping[str, float]) -> tuple[float, str]:
    """Return the largest factor, at most 1, that makes portfolio weights fit the risk limits set in percent of equity.

    The second value is the name of the binding limit, or an empty string if the weights fit as they are.
    """
    exposures = {name: exposure_of(desk, desk.instruments[name]) for name in weights}
    scale = ONE
    binding = ""
    for limit in limits_of(desk):
        if not weights or limit.most(ZERO):  # a limit that allows something without equity is a fixed amount
            continue

        # Weights are shares of equity, so they are measured against an equity of 1.
        parts = [exact(abs(x)) * limit.rate(exposures[name], 1 if x > 0 else -1) for name, x in weights.items()]
        needed = sum(parts, ZERO) if limit.is_shared else max(parts)
        most = limit.most(ONE)
        if needed > most * ROUNDING and most / needed < scale:
            scale = most / needed
            binding = limit.name

    # Rounding to a float must not lift the weights above the limit.
    factor = float(scale)
    if exact(factor) > scale:
        factor = nextafter(factor, 0.0)
    return factor, binding
