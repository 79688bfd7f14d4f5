"""The outcomes of a sweep: the result of each setting, their ranking, and the settings that made no difference."""

from collections.abc import Iterable, Iterator, Sequence
from decimal import Decimal
from typing import Literal

import msgspec
import numpy as np

from quorum.projection.handlers import handlers_of
from quorum.reports.league.samples import Sample
from quorum.reports.measures.halts import Stop
from quorum.reports.measures.pessimistic import pessimistic_caveat
from quorum.runs.caveat import Caveat
from quorum.runs.trial_log import LoggedTrial
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.breakers import BREAKERS
from quorum.schemas.book.parse import Scalar
from quorum.schemas.events.decisions import BreakerTripped, TradeApproved, TradeRejected
from quorum.schemas.events.execution import OrderFilled

Setting = dict[str, Scalar]
"""Changed values, by their path in the book, such as `risk.order_pct`."""


class VoteWatch(msgspec.Struct, frozen=True):
    """A run's votes, their scores, the models' cost, and the share of failed answers."""

    failed_share: float = 0.0
    """Share of the answers that are missing, invalid or late."""
    cost_usd: Decimal = Decimal(0)
    samples: dict[str, Sample] = {}
    """The scored calls of each model, of their vote and of always-BUY."""
    stakes: dict[str, float] = {}
    """The result of each vote that had one, by its instrument and the time of its question."""
    versions: tuple[str, ...] = ()
    """The model versions that providers have reported."""


class SweepOutcome(msgspec.Struct, frozen=True, kw_only=True):
    """The result of one combination in a sweep.

    `metrics` are those of docs/results.md, or None if undefined.
    """

    setting: Setting
    orders: int = 0
    fills: int = 0
    breakers: int = 0
    """Number of times that a breaker tripped."""
    fees: float = 0.0
    end_equity: float = 0.0
    metrics: dict[str, float | None] = {}
    pessimistic_return_pct: float | None = None
    """Total return of the same trades at pessimistic prices; None if no bar left the price of a fill in doubt."""
    stopped: Stop | None = None
    """When and why trading stopped; None if the book could trade to the end or never traded."""
    unused: dict[str, str] = {}
    """Settings that had no effect on the run, by path, with the reason."""
    caveats: tuple[Caveat, ...] = ()
    """What the run does not model or count."""
    trades: int = 0
    """Number of closed round trips."""
    ends_open: bool = False
    """Whether a position was open at the end."""
    days: tuple[int, ...] = ()
    """Trading days since 1970, to the end of the data even if trading stopped before."""
    idle_days: int = 0
    """How many of them lie before the strategy's first signal. `metrics` leave those out."""
    utc_days: tuple[int, ...] = ()
    """The day in UTC on which each of them ends, by which experiments cut their windows; empty if it is the same."""
    returns: Sequence[float] = ()
    """The book's return on each of the days, as a fraction."""
    market: tuple[float, ...] = ()
    """The return of buy and hold on each of the days."""
    cash: tuple[float, ...] = ()
    """What cash earned on each of the days; empty if it earns nothing."""
    warmed: bool | None = None
    """Whether earlier data sufficed to warm the indicators; None if the run failed."""
    trial: LoggedTrial | None = None
    """The run's entry for `record_trials`."""
    votes: VoteWatch = VoteWatch()
    """Measured only in an arena."""
    failure: str = ""
    """Why the run failed. The other results are then invalid."""
    is_proved: bool = True
    """Whether it comes from the full engine. A screened result has no caveats and no pessimistic return."""

    @property
    def cash_returns(self) -> tuple[float, ...]:
        """What cash earned on each of the days."""
        return self.cash or (0.0,) * len(self.returns)

    @property
    def traded_to_the_end(self) -> bool:
        """Whether the book traded and could do so to the end of its run."""
        return self.fills > 0 and self.stopped is None

    @property
    def rank(self) -> tuple[bool, bool, float]:
        """The key by which a sweep is sorted. It has no digits in which a screened result differs from its proof."""
        return bool(self.failure), not self.traded_to_the_end, -float(f"{self.end_equity:.10g}")


HOW_RANKED = "Ranked by end equity; a run that stopped trading early, or never traded, ranks below all others."
HOW_PROVED = "A row that is not proved was screened in floats; the full engine has repeated the others."


def ranked(outcomes: Iterable[SweepOutcome]) -> list[SweepOutcome]:
    """Sort a sweep's results by final equity, the highest first, and drop those that failed.

    Runs that stopped trading early, or never traded, come last.
    """
    done = [outcome for outcome in outcomes if not outcome.failure]
    return sorted(done, key=lambda outcome: outcome.rank)


def _are_alike(outcomes: Sequence[SweepOutcome]) -> bool:
    first = outcomes[0]
    return all(
        (each.orders, each.fills, each.breakers) == (first.orders, first.fills, first.breakers)
        and np.allclose((each.fees, each.end_equity), (first.fees, first.end_equity), rtol=1e-9)
        and each.days == first.days
        and np.allclose(each.returns, first.returns, rtol=0, atol=1e-9)
        for each in outcomes[1:]
    )


def without_effect(outcomes: Sequence[SweepOutcome]) -> Iterator[Caveat]:
    """Yield a caveat for each parameter whose values all gave the same figures, with the reason if it is known."""
    done = [outcome for outcome in outcomes if not outcome.failure]
    for place in done[0].setting if done else ():
        groups: dict[tuple[object, ...], list[SweepOutcome]] = {}
        for outcome in done:
            others = tuple(value for name, value in outcome.setting.items() if name != place)
            groups.setdefault(others, []).append(outcome)
        if len(groups) < len(done) and all(map(_are_alike, groups.values())):
            reasons = {outcome.unused.get(place, "") for outcome in done if outcome.is_proved}
            why = reasons.pop() if len(reasons) == 1 else ""
            why = why or "all its values gave the same figures"
            yield Caveat.of("no_effect", "{setting} changed nothing: {why}", setting=place, why=why)


def sweep_caveat_records(outcomes: Sequence[SweepOutcome]) -> Iterator[Caveat]:
    """Yield what to know before quoting a sweep. A caveat that several runs have is worded as for the best."""
    rows = ranked(outcomes)
    for best in rows[:1]:
        total_pct = best.metrics.get("total_return_pct") or 0.0
        yield from pessimistic_caveat(total_pct, best.pessimistic_return_pct, "the best run's")
    yield from without_effect(outcomes)
    seen = set[str]()
    for row in rows:
        yield from (each for each in row.caveats if each.code not in seen)
        seen.update(each.code for each in row.caveats)


def sweep_caveats(outcomes: Sequence[SweepOutcome]) -> Iterator[str]:
    """Yield the sentences of `sweep_caveat_records`."""
    return map(str, sweep_caveat_records(outcomes))


_Level = float | Literal["price", "other"]
"""How an entry's stop or take-profit was given: in percent, as a price, or else in ATRs or not at all."""
_LIMITS = ("max_position_pct", "max_exposure_pct", "max_order_notional", "max_orders_per_day", "max_price_age_s")


class SettingsWatch:
    """Tracks which settings a run used."""

    def __init__(self) -> None:
        """Start with no setting used."""
        self._maker_fills = 0
        self._stops: set[_Level] = set()
        self._take_profits: set[_Level] = set()
        self._met: set[str] = set()
        """Limits that cut or refused an order, and breakers that tripped."""

    def apply(self, event: Event) -> None:
        """Process the next event; other types are ignored."""
        if handler := _HANDLERS.get(type(event)):
            handler(self, event)

    def on_limit_met(self, event: BreakerTripped | TradeRejected) -> None:
        self._met.add(event.rule if isinstance(event, BreakerTripped) else event.limit)

    def on_trade_approved(self, event: TradeApproved) -> None:
        self._met.update(clamp.limit for clamp in event.clamps)
        if not event.reduce_only:
            self._stops.add(_level(event.stop_pct, event.stop_price))
            self._take_profits.add(_level(event.take_profit_pct, event.take_profit_price))

    def on_order_filled(self, event: OrderFilled) -> None:
        self._maker_fills += event.liquidity == "maker"

    def unused(self, book: Book) -> dict[str, str]:
        """Return the settings that this run of the book did not use, each with the reason."""
        found: dict[str, str] = {}
        if not self._maker_fills:
            found["venue.maker_bps"] = "no order rested at the venue, so every fill paid the taker fee"
        found |= self._unused_levels(book)
        for rule, row in BREAKERS.items():
            if rule not in self._met:
                found[f"breakers.{row.setting}"] = "that breaker never tripped"
        found |= {f"risk.{limit}": "no entry reached that limit" for limit in _LIMITS if limit not in self._met}
        return found

    def _unused_levels(self, book: Book) -> dict[str, str]:
        """Return the settings of stops and take-profits that no entry got, because it had another."""
        levels = {
            "strategy.stop_atr": ("stop", self._stops, "other"),
            "strategy.take_profit_atr": ("take-profit", self._take_profits, "other"),
            "exits.stop_pct": ("stop", self._stops, book.exits.stop_pct),
            "exits.take_profit_pct": ("take-profit", self._take_profits, book.exits.take_profit_pct),
        }
        return {
            setting: f"every entry had its {name} from the vote, the rule or another setting"
            for setting, (name, used, own) in levels.items()
            if own and used and own not in used
        }


def _level(percent: Decimal | None, price: Decimal | None) -> _Level:
    if percent:
        return float(percent)
    return "price" if price else "other"


_HANDLERS = handlers_of(SettingsWatch)
