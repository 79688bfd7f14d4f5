"""Where the profit of a run came from, as tables that each add up to it, to the cent. See docs/results.md.

A round trip, with its adds and partial exits, belongs to the group of its first entry.
"""

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from decimal import Decimal, localcontext
from functools import cache, partial
from math import ceil, floor

import msgspec
import numpy as np

from quorum.agents.state.scorecards import REGIMES
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.money import CENT, CONTEXT, ZERO, exact, total
from quorum.ledger.rates import currency_gain
from quorum.market.frame import Floats, Ints
from quorum.reports.cent_rounding import in_cents
from quorum.reports.league.calls import CALL, Rows
from quorum.reports.league.entrants import Entrant
from quorum.reports.measures.curves import total_return
from quorum.reports.measures.trades import NO_VOTE, NOT_LOGGED, RoundTrip
from quorum.reports.pages.results import Results
from quorum.schemas.base import NS_PER_MIN, NS_PER_MS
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
Groups = tuple[tuple[str, ...], str, str, str, str, str]
"""Where a round trip belongs in each table after the first. Its models share it equally."""
UNEXPLAINED = "unexplained"
EXECUTION = "execution"
_OF_EXECUTION = "fees", "slippage", "rounding", "delay", "funding"
_SOURCES = {
    "market": "Market: what the same trades would earn at random times, all at one size.",
    "timing": "Timing: what the real entries and exits added.",
    "sizing": "Sizing: what the real sizes, adds and partial exits added.",
    "rounding": "Rounding: what it cost to round fill prices to the tick size.",
    "delay": (
        "Delay: how far prices moved between a decision or a trigger and its fill, such as overnight. At a real venue,"
        " that counts as slippage."
    ),
    EXECUTION: "Execution: what these trades paid or gained in being carried out; `--by source` itemizes it.",
}


class ProfitGroup(msgspec.Struct, frozen=True):
    """The number of trades and the profit of one group, such as one instrument, in a breakdown of a run's profit."""

    name: str
    pnl: Decimal
    trades: int | None
    """Round trips that have a part in it; null if it is no group of round trips."""


class Attribution(msgspec.Struct, frozen=True):
    """A run's profit, broken down by instrument, side, holding time and the other groupings in `TITLES`."""

    currency: str
    profit: Decimal
    by: dict[str, list[ProfitGroup]]
    notes: list[str]


def attribute(results: Results) -> Attribution:
    """Break a run's profit down by instrument, side, holding time and other groupings."""
    with localcontext(CONTEXT):
        parts = Parts(results)
        for trip in results.trading.trips():
            parts.count(trip)
        return parts.attribution()


def informative(found: Attribution, asked: Sequence[str] = (), *, is_itemized: bool = True) -> Attribution:
    """Return the tables that were `asked` for, or else those that split the trades, without sources that are 0.

    Unless `is_itemized`, the costs are one row. That is for a page whose table of frictions already has figures for
    them, which differ because they include compounding and changed trades.
    """
    by = {key: found.by[key] for key in asked}
    if not asked:
        splits = {key: parts for key, parts in found.by.items() if sum(bool(part.trades) for part in parts) > 1}
        by = {"source": found.by["source"], **splits}

    if "source" in by:
        sums = defaultdict[str, Decimal](Decimal)
        for part in by["source"]:
            name = EXECUTION if part.name in _OF_EXECUTION and not is_itemized else part.name
            sums[name] = total((sums[name], part.pnl))
        by["source"] = [ProfitGroup(name, pnl, None) for name, pnl in sums.items() if pnl]

    by = {key: parts for key, parts in by.items() if parts}
    return Attribution(found.currency, found.profit, by, list(_notes(by)))


class Parts:
    """Adds up a run's round trips by their groups, one at a time."""

    def __init__(self, results: Results) -> None:
        self._results = results
        self._regimes = _Regimes(results)
        self._sources = _Sources(results)
        self._pnls = defaultdict[Groups, Decimal](Decimal)
        self._counts = defaultdict[Groups, int](int)

    def count(self, trip: RoundTrip) -> RoundTrip:
        """Add a round trip, and return it."""
        hour = _HOURS[trip.opened_at // (60 * NS_PER_MIN) % 24]
        groups = trip.backers, trip.instrument, self._regimes.of(trip), trip.side, _holding_time(trip), hour
        self._pnls[groups] += trip.net
        if trip.closed_at is None:
            self._pnls[groups] += self._results.trading.unrealised(trip.instrument, self._results.prices)
        self._counts[groups] += 1
        self._sources.add(trip)
        return trip

    def attribution(self) -> Attribution:
        """Split the change in equity. If the round trips do not account for all of it, the rest gets its own row."""
        results = self._results
        profit = (exact(results.summary.end_equity) - results.book.cash).quantize(CENT)
        cash = results.trading.cash_results(results.prices)
        by = {"source": _rounded(self._sources.split(total(self._pnls.values())) | cash, {}, profit)}
        for place, table in enumerate([*TITLES][1:]):
            sums = defaultdict[str, Decimal](Decimal)
            trades = Counter[str]()
            for groups, pnl in self._pnls.items():
                own = groups[place]
                names = [own] if isinstance(own, str) else own
                for name in names:
                    sums[name] += pnl / len(names)
                    trades[name] += self._counts[groups]
            by[table] = _rounded({name: sums[name] for name in sorted(sums, key=_rank)} | cash, trades, profit)
        return Attribution(results.book.currency, profit, by, list(_notes(by)))


def _rounded(sums: Mapping[str, Decimal], counts: Mapping[str, int], profit: Decimal) -> list[ProfitGroup]:
    rest = round(profit - total(sums.values()), 8)
    parts = {**sums, UNEXPLAINED: rest} if abs(rest) >= CENT else sums
    rounded = zip(parts, in_cents(parts.values(), profit), strict=True)
    return [ProfitGroup(name, pnl, counts.get(name)) for name, pnl in rounded]


def _notes(by: Mapping[str, Sequence[ProfitGroup]]) -> Iterator[str]:
    names = {key: {part.name for part in by.get(key, ())} for key in TITLES}
    if meanings := [meaning for name, meaning in _SOURCES.items() if name in names["source"]]:
        yield " ".join(meanings)
    if by.keys() - {"source"}:
        yield (
            "Groups are after costs, with open positions at the last price. Some group always does best by chance, so"
            " test a filter on other data before you use it."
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
        yield "The round trips do not add up to the change in equity; check the run with `quorum audit RUN`."


STILL_OPEN = "still open"
HOLDING_LIMITS_MIN = (5, 60, 240, 1440, 10_080)
HOLDING_TIMES = ("under 5 min", "5 min to 1 h", "1 to 4 h", "4 h to 1 d", "1 to 7 d", "7 d or more")
_RANKED = (*HOLDING_TIMES, STILL_OPEN, NO_VOTE, NOT_LOGGED)
_HOURS = [f"{hour:02}:00" for hour in range(24)]


def _rank(group: str) -> tuple[int, str]:
    """Return a sort key: names by the alphabet, holding times by length, and the leftovers last."""
    return _RANKED.index(group) if group in _RANKED else -1, group


def _holding_time(trip: RoundTrip) -> str:
    if trip.closed_at is None:
        return STILL_OPEN
    return HOLDING_TIMES[bisect_right(HOLDING_LIMITS_MIN, (trip.closed_at - trip.opened_at) // NS_PER_MIN)]


def _predicted_regimes(entrants: Sequence[Entrant], instrument: str) -> tuple[Rows, Rows]:
    """Return the times of the calls about an instrument, ascending, and the regime at each."""
    own = [
        each.calls[each.calls["symbol"] == each.symbols.index(instrument)]
        for each in entrants
        if instrument in each.symbols
    ]
    calls = np.concatenate([np.zeros(0, [*CALL.items()]), *own])
    calls = np.sort(calls[["at", "regime"]][calls["regime"] < len(REGIMES)], order=("at", "regime"))
    return calls["at"], np.array(REGIMES, object)[calls["regime"]]


class _Regimes:
    """What the log says about the regime at the first entry of each round trip."""

    def __init__(self, results: Results) -> None:
        self._predicted = cache(partial(_predicted_regimes, results.entrants))
        self._max_age = results.book.strategy.bias_ttl_min * NS_PER_MIN
        closed = results.run.events(TOPIC_OF[TradeClosed], TradeClosed)
        self._regimes = {trade.proposal: trade.situation.regime for trade in closed}

    def of(self, trip: RoundTrip) -> str:
        """Return the regime at the proposal, or else at the last prediction that could still be in force."""
        if trip.proposed is None:
            return NOT_LOGGED
        proposal, instrument, at = trip.proposed
        if proposal in self._regimes:
            return self._regimes[proposal]
        times, regimes = self._predicted(instrument)
        count = bisect_right(times, at + NS_PER_MS)  # horizons are whole milliseconds
        return str(regimes[count - 1]) if count and at - times[count - 1] <= self._max_age else NOT_LOGGED


class _Sources:
    """Splits the result of round trips into market, timing, sizing and costs. A cost is negative.

    Three imagined books without costs lead to the real one. The first makes its round trips at random times, all at the
    average size (market). The second makes them at the real times (timing). The third has the real sizes (sizing).
    """

    def __init__(self, results: Results) -> None:
        self._results = results
        self._count = 0
        self._sizes = ZERO
        self._returned = ZERO
        self._held: dict[str, dict[int, int]] = defaultdict(lambda: defaultdict(int))
        """Number of long round trips less that of short ones, by instrument and by holding time in ns."""

    def add(self, trip: RoundTrip) -> None:
        first = trip.entries.intended / trip.shares if trip.entries.orders else trip.entry_price
        if trip.closed_at is None:
            last = self._results.trading.last_price(trip.instrument, self._results.prices)
            until = int(self._results.marks.times[-1])
        elif trip.is_delisted:
            last = trip.exit_price or ZERO
            until = trip.closed_at
        else:
            last = trip.exits.intended if trip.exits.orders else first
            until = trip.closed_at
        sign = 1 if trip.side == "long" else -1
        self._count += 1
        self._sizes += trip.quantity * first * trip.multiplier
        self._held[trip.instrument][until - trip.opened_at] += sign
        self._returned += sign * ((last + trip.dividends / trip.shares) / first - 1) if first else ZERO

    def split(self, profit: Decimal) -> dict[str, Decimal]:
        trading = self._results.trading
        expected = ZERO
        for name, (times, values) in total_return(self._results.prices, trading.actions).items():
            if name in self._held and len(times) and values.min() > 0:
                drift = _Drift(times, values)
                expected += total(count * drift.over(held_ns) for held_ns, count in self._held[name].items())
        size = self._sizes / max(self._count, 1)
        slippage = trading.slippage
        costs = {
            "fees": -trading.fees,
            "slippage": slippage.rounding - slippage.paid,
            "rounding": -slippage.rounding,
            "delay": trading.shortfall + slippage.paid,
            "funding": -trading.funding,
        }
        on_rates = trading.currency_gains + total(
            currency_gain(held, trading.multiplier[name], trading.rate(name, self._results.prices, NEVER))
            for name, held in trading.positions.items()
        )
        if on_rates:
            costs["exchange rates"] = on_rates
        return {
            "market": size * expected,
            "timing": size * (self._returned - expected),
            "sizing": profit - total(costs.values()) - size * self._returned,
            **costs,
        }


class _Drift:
    """What an instrument returns over a holding time that starts at a random moment.

    A holding that passes the end of the run goes on at its start, so every move counts equally, and a holding as long
    as the run earns exactly the run's return.
    """

    def __init__(self, times: Ints, prices: Floats) -> None:
        self._span_ns = int(times[-1] - times[0])
        self._steps = len(prices) - 1
        self._twice = np.append(prices, prices[1:] * (prices[-1] / prices[0]))
        self._means = {0: 0.0}

    def over(self, held_ns: int) -> Decimal:
        """Return the mean return, interpolated between whole numbers of price samples."""
        if not self._span_ns or held_ns <= 0:
            return ZERO
        steps = min(held_ns / self._span_ns, 1) * self._steps
        shorter = self._mean(floor(steps))
        longer = self._mean(ceil(steps))
        return exact(shorter + (longer - shorter) * (steps % 1))

    def _mean(self, steps: int) -> float:
        if steps not in self._means:
            starts = self._twice[: self._steps]
            ends = self._twice[steps : steps + self._steps]
            self._means[steps] = float((ends / starts - 1).sum()) / self._steps
        return self._means[steps]
