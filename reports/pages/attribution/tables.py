"""Builds the tables of an attribution. Each adds up to the run's profit, to the cent."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from decimal import Decimal, localcontext

import msgspec

from quorum.agents.common.money import CENT, CONTEXT, exact, total
from quorum.reports.cents import in_cents
from quorum.reports.measures.trades import RoundTrip
from quorum.reports.pages.attribution.groups import NO_VOTE, NOT_LOGGED, Grouping, groupings, rank
from quorum.reports.pages.attribution.sources import last_price, sources
from quorum.reports.pages.results import Results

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
        pnls = [trip.net if trip.closed_at is not None else trip.net + _unrealised(results, trip) for trip in trips]
        profit = (exact(results.summary.end_equity) - results.book.cash).quantize(CENT)
        by = {"source": _rounded(sources(results, trips, total(pnls)), {}, profit)}
        by |= {name: _grouped(trips, pnls, grouping, profit) for name, grouping in groupings(results).items()}
    return Attribution(results.book.currency, profit, by, list(_notes(by)))


def _unrealised(results: Results, trip: RoundTrip) -> Decimal:
    held = results.trading.positions[trip.instrument]
    return held.quantity * (last_price(results, trip) - held.average_price) * trip.multiplier


def _grouped(trips: Sequence[RoundTrip], pnls: Sequence[Decimal], grouping: Grouping, profit: Decimal) -> list[Part]:
    sums: dict[str, Decimal] = defaultdict(Decimal)
    counts = Counter[str]()
    for trip, pnl in zip(trips, pnls, strict=True):
        groups = grouping(trip)
        for group in groups:
            sums[group] += pnl / len(groups)
            counts[group] += 1
    return _rounded({group: sums[group] for group in sorted(sums, key=rank)}, counts, profit)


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
