"""Where the profit of a run came from, as tables that each add up to it, to the cent. See docs/explaining.md.

A round trip, with its adds and partial exits, belongs to the group of its first entry.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from decimal import Decimal, localcontext
from math import ceil, floor
from operator import itemgetter

import msgspec
import numpy as np

from quorum.agents.common.money import CENT, CONTEXT, ZERO, exact, total
from quorum.agents.common.snapshot import NEVER
from quorum.agents.frame import Floats, Ints
from quorum.reports.cents import in_cents
from quorum.reports.explain.evidence import Proposal
from quorum.reports.measures.curves import total_return
from quorum.reports.measures.trades import RoundTrip
from quorum.reports.pages.results import Results
from quorum.schemas.base import NS_PER_MIN, NS_PER_MS
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.trades import TradeClosed
from quorum.schemas.topics import TOPIC_OF

TITLES = {
    "source": "Source",
    "model": "Model",
    "instrument": "Instrument",
    "regime": "Regime at entry",
    "side": "Side",
    "holding": "Holding time",
    "hour": "Hour of entry, UTC",
}
UNEXPLAINED = "unexplained"


class Part(msgspec.Struct, frozen=True):
    """One row of a table."""

    name: str
    pnl: Decimal
    trades: int | None
    """Round trips that have a part in it; null if it is no group of round trips."""


class Attribution(msgspec.Struct, frozen=True):
    """The profit of a run, and its parts by each key of `TITLES`."""

    currency: str
    profit: Decimal
    by: dict[str, list[Part]]
    notes: list[str]


def attribute(results: Results) -> Attribution:
    """Split the change in equity. If the round trips do not account for all of it, the rest gets its own row."""
    with localcontext(CONTEXT):
        trips = [*results.trading.closed, *results.trading.open()]
        pnls = [trip.net if trip.closed_at is not None else trip.net + unrealised(results, trip) for trip in trips]
        profit = (exact(results.summary.end_equity) - results.book.cash).quantize(CENT)
        cash = results.trading.cash_results(results.prices)
        by = {"source": _rounded(_sources(results, trips, total(pnls)) | cash, {}, profit)}
        by |= {name: _grouped(trips, pnls, grouping, cash, profit) for name, grouping in _groupings(results).items()}
    return Attribution(results.book.currency, profit, by, list(_notes(by)))


def unrealised(results: Results, trip: RoundTrip) -> Decimal:
    """Return the result of an open round trip's position at the last price."""
    held = results.trading.positions[trip.instrument]
    gain = (
        held.quantity * (_last_price(results, trip) - held.average_price) * results.trading.multiplier[trip.instrument]
    )
    return gain * results.trading.rate(trip.instrument, results.prices, NEVER)


def _grouped(
    trips: Sequence[RoundTrip], pnls: Sequence[Decimal], grouping: Grouping, cash: dict[str, Decimal], profit: Decimal
) -> list[Part]:
    shares = defaultdict[str, list[Decimal]](list)
    for trip, pnl in zip(trips, pnls, strict=True):
        groups = grouping(trip)
        for group in groups:
            shares[group].append(pnl / len(groups) if len(groups) > 1 else pnl)
    sums = {group: sum(shares[group], ZERO) for group in sorted(shares, key=_rank)}
    return _rounded(sums | cash, {group: len(own) for group, own in shares.items()}, profit)


def _rounded(sums: Mapping[str, Decimal], counts: Mapping[str, int], profit: Decimal) -> list[Part]:
    rest = round(profit - total(sums.values()), 8)
    parts = {**sums, UNEXPLAINED: rest} if abs(rest) >= CENT else sums
    rounded = zip(parts, in_cents(parts.values(), profit), strict=True)
    return [Part(name, pnl, counts.get(name)) for name, pnl in rounded]


def _notes(by: Mapping[str, Sequence[Part]]) -> Iterator[str]:
    names = {key: {part.name for part in parts} for key, parts in by.items()}
    yield (
        "Market: what the same trades would earn at random times, all at one size. Timing: what the real entries and"
        " exits added. Sizing: what the real sizes, adds and partial exits added. Fees, slippage and funding are the"
        " costs. Delay: how far prices moved between a decision or a trigger and its fill, such as overnight."
    )
    yield (
        "Groups are after costs, with open positions at the last price. Some group always does best by chance, so test"
        " a filter on other data before you use it."
    )
    if names["model"] - {NO_VOTE, NOT_LOGGED}:
        yield (
            "Models share the entries that they voted for before the quorum was complete."
            " `quorum explain RUN --voters` shows what each added, including exits and the trades that it prevented."
        )
    if NOT_LOGGED in names["model"]:
        yield "Votes are logged only with --log full."
    if NOT_LOGGED in names["regime"]:
        yield "To log the regime of every closed trade, add `rag: {min_weighted_win_rate: 0}` to the book."
    if UNEXPLAINED in names["source"]:
        yield "The round trips do not add up to the change in equity; check the run with `quorum audit`."


NO_VOTE, NOT_LOGGED, STILL_OPEN = "no vote", "not logged", "still open"
HOLDING_LIMITS_MIN = (5, 60, 240, 1440, 10_080)
HOLDING_TIMES = ("under 5 min", "5 min to 1 h", "1 to 4 h", "4 h to 1 d", "1 to 7 d", "7 d or more")
_RANKED = (*HOLDING_TIMES, STILL_OPEN, NO_VOTE, NOT_LOGGED)

Grouping = Callable[[RoundTrip], Sequence[str]]
"""Returns the groups that share a round trip equally."""


def _groupings(results: Results) -> dict[str, Grouping]:
    """Return every way to group the round trips of a run, by name."""
    entries = _Entries(results)
    return {
        "model": entries.models,
        "instrument": lambda trip: [trip.instrument],
        "regime": lambda trip: [entries.regime(trip)],
        "side": lambda trip: [trip.side],
        "holding": lambda trip: [_holding_time(trip)],
        "hour": lambda trip: [f"{trip.opened_at // (60 * NS_PER_MIN) % 24:02}:00"],
    }


def _rank(group: str) -> tuple[int, str]:
    """Return a sort key: names by the alphabet, holding times by length, and the leftovers last."""
    return _RANKED.index(group) if group in _RANKED else -1, group


def _holding_time(trip: RoundTrip) -> str:
    if trip.closed_at is None:
        return STILL_OPEN
    return HOLDING_TIMES[bisect_right(HOLDING_LIMITS_MIN, (trip.closed_at - trip.opened_at) // NS_PER_MIN)]


class _Entries:
    """What the log says about the first entry of each round trip."""

    def __init__(self, results: Results) -> None:
        self._reasons, self._max_age = results.reasons, results.book.strategy.bias_ttl_min * NS_PER_MIN
        closed = results.run.events(TOPIC_OF[TradeClosed], TradeClosed)
        self._regimes = {trade.proposal: trade.situation.regime for trade in closed}
        self._predicted: dict[str, list[tuple[int, str]]] = defaultdict(list)
        """Time and regime of the predictions, by instrument."""
        for each in results.outcomes:
            if each.regime:
                self._predicted[each.instrument].append((each.observed_at - each.horizon_ms * NS_PER_MS, each.regime))
        for predictions in self._predicted.values():
            predictions.sort()

    def models(self, trip: RoundTrip) -> Sequence[str]:
        """Return the models whose votes for the entry's side were counted."""
        proposal = self._proposal(trip)
        if proposal is None or not proposal.consensus:
            return [NO_VOTE]
        signal = self._reasons.signals.get(proposal.consensus)
        if signal is None:
            return [NOT_LOGGED]
        (action, side), key = ("BUY", 1) if trip.side == "long" else ("SELL", -1), proposal.instrument
        backers = (x for x in signal.votes if x.action == action or side * (x.weights or {}).get(key, 0.0) > 0.0)
        return [vote.model for vote in backers] or [NO_VOTE]

    def regime(self, trip: RoundTrip) -> str:
        """Return the regime at the proposal, or else at the last prediction that could still be in force."""
        proposal = self._proposal(trip)
        if proposal is None:
            return NOT_LOGGED
        if proposal.id in self._regimes:
            return self._regimes[proposal.id]
        predictions, at = self._predicted[proposal.instrument], proposal.observed_at
        count = bisect_right(predictions, at + NS_PER_MS, key=itemgetter(0))  # horizons are whole milliseconds
        return predictions[count - 1][1] if count and at - predictions[count - 1][0] <= self._max_age else NOT_LOGGED

    def _proposal(self, trip: RoundTrip) -> Proposal | None:
        return self._reasons.chain(trip.entries.orders[0])[1] if trip.entries.orders else None


def _sources(results: Results, trips: Sequence[RoundTrip], profit: Decimal) -> dict[str, Decimal]:
    """Split `profit`, the result of `trips`, into market, timing, sizing and costs. A cost is negative.

    Three imagined books without costs lead to the real one. The first makes its round trips at random times, all at the
    average size (market). The second makes them at the real times (timing). The third has the real sizes (sizing).
    """
    intended: dict[str, Decimal] = {}
    shortfall, slippage, slip = ZERO, ZERO, exact(results.book.venue.slippage_bps) / 10_000
    for fill, position, _ in results.fills:
        if not isinstance(fill, OrderFilled):
            continue
        price, point_value = _intended_price(results, fill), results.trading.point_value(position)
        intended.setdefault(fill.order, price)
        bought = fill.quantity if fill.side == "buy" else -fill.quantity
        shortfall += bought * (price - fill.price) * point_value
        if slip:
            slippage += bought * (_market_price(results, fill, slip) - fill.price) * point_value
    costs = {
        "fees": -results.trading.fees,
        "slippage": slippage,
        "delay": shortfall - slippage,
        "funding": -results.trading.funding,
    }

    values = total_return(results.prices, results.trading.actions)
    drift = {name: _Drift(*sampled) for name, sampled in values.items() if len(sampled[0]) and sampled[1].min() > 0}
    sizes = expected = returned = ZERO
    for trip in trips:
        first = intended[trip.entries.orders[0]] / trip.shares if trip.entries.orders else trip.entry_price
        if trip.closed_at is None:
            last, until = _last_price(results, trip), int(results.marks.times[-1])
        elif trip.is_delisted:
            last, until = trip.exit_price or ZERO, trip.closed_at
        else:
            last, until = intended[trip.exits.orders[-1]] if trip.exits.orders else first, trip.closed_at
        sign = 1 if trip.side == "long" else -1
        sizes += trip.quantity * first * trip.multiplier
        expected += sign * drift[trip.instrument].over(until - trip.opened_at) if trip.instrument in drift else ZERO
        returned += sign * ((last + trip.dividends / trip.shares) / first - 1) if first else ZERO
    size = sizes / len(trips) if trips else ZERO
    return {
        "market": size * expected,
        "timing": size * (returned - expected),
        "sizing": profit - total(costs.values()) - size * returned,
        **costs,
    }


def _last_price(results: Results, trip: RoundTrip) -> Decimal:
    """Return the price at which an open round trip is valued: the last one, or its cost if there is none."""
    sampled = results.prices.get(trip.instrument)
    return exact(float(sampled[1][-1])) if sampled else results.trading.positions[trip.instrument].average_price


def _intended_price(results: Results, fill: OrderFilled) -> Decimal:
    """Return the price that a fill aimed at: its trigger, or the price at its approval. A maker gets its own price."""
    order = results.reasons.orders.get(fill.order)
    if order is None or fill.liquidity == "maker":
        return fill.price
    if trigger := results.trading.trigger(order, fill):
        return trigger
    approval = results.reasons.approvals.get(order.approval)
    if approval and (approval.instrument, approval.side) == (order.instrument, order.side):
        return results.trading.carried(approval.price, approval.seq, fill) or fill.price
    return fill.price


def _market_price(results: Results, fill: OrderFilled, slip: Decimal) -> Decimal:
    """Return a fill's price without the venue's slippage, which is this fraction. Limit orders have none."""
    order = results.reasons.orders.get(fill.order)
    if order is None or order.limit_price or fill.liquidity == "maker":
        return fill.price
    return fill.price / (1 + slip if (fill.side == "buy") == (fill.price > 0) else 1 - slip)


class _Drift:
    """What an instrument returns over a holding time that starts at a random moment.

    A holding that passes the end of the run goes on at its start, so every move counts equally, and a holding as long
    as the run earns exactly the run's return.
    """

    def __init__(self, times: Ints, prices: Floats) -> None:
        self._span_ns, self._steps = int(times[-1] - times[0]), len(prices) - 1
        self._twice = np.append(prices, prices[1:] * (prices[-1] / prices[0]))
        self._means = {0: 0.0}

    def over(self, held_ns: int) -> Decimal:
        """Return the mean return, interpolated between whole numbers of price samples."""
        if not self._span_ns or held_ns <= 0:
            return ZERO
        steps = min(held_ns / self._span_ns, 1) * self._steps
        shorter, longer = self._mean(floor(steps)), self._mean(ceil(steps))
        return exact(shorter + (longer - shorter) * (steps % 1))

    def _mean(self, steps: int) -> float:
        if steps not in self._means:
            starts, ends = self._twice[: self._steps], self._twice[steps : steps + self._steps]
            self._means[steps] = float((ends / starts - 1).sum()) / self._steps
        return self._means[steps]
