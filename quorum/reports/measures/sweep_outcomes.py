"""The outcomes of a sweep: the result of each setting, and the settings that made no difference."""

from collections.abc import Collection, Iterable, Iterator, Sequence
from decimal import Decimal
from typing import Literal

import msgspec
import numpy as np
from msgspec.structs import replace

from quorum.projection.handlers import handlers_of
from quorum.reports.league.listing import ListedCall
from quorum.reports.league.samples import Sample
from quorum.reports.measures.halts import Stop
from quorum.reports.measures.pessimistic import pessimistic_caveat
from quorum.reports.measures.swings import Swings
from quorum.reports.measures.trades import Activity
from quorum.runs.caveat import Caveat, RefusedRunError
from quorum.runs.swept_books import SweptRow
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
    listed: dict[str, list[ListedCall]] = {}
    """The latest, the best and the worst of those calls, with their reasons."""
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
    activity: Activity | None = None
    """The totals from which the measures of trades follow. They are kept only if runs are to be chained."""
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
    swings: Swings = ()
    """The run's lowest and highest equity and its drawdown, by which runs are chained; see `measures.swings`."""
    market_swings: Swings = ()
    """The same for buy and hold on each of the days; empty if a day has one close."""
    warmed: bool | None = None
    """Whether earlier data sufficed to warm the indicators; None if the run failed."""
    trial: LoggedTrial | None = None
    """The run's entry for `record_trials`."""
    votes: VoteWatch = VoteWatch()
    """Measured only in an arena."""
    modules: dict[str, str] = {}
    """Digests of the user's modules that its process had imported, by path. Set only until it is stored."""
    failure: str = ""
    """Why the run has no figures: it failed, or was refused."""
    excluded: str = ""
    """Why it cannot be the best of its sweep, if so."""
    refusal: Caveat | None = None
    """The finding for which it was refused."""
    allow: tuple[str, ...] = ()
    """The `replay.allow` that this row needs in order to run alone, if only the other rows show that it is meant."""
    is_proved: bool = True
    """Whether it comes from the full engine. A screened result has no caveats and no pessimistic return."""

    def refused(self, refusal: Caveat) -> SweepOutcome:
        """Return the outcome without its figures, which are probably wrong. Its votes do not depend on those."""
        failure = f"refused: {refusal.refusal('terminal')}"
        return SweepOutcome(setting=self.setting, votes=self.votes, failure=failure, refusal=refusal)

    @property
    def swept_row(self) -> SweptRow:
        """What a replay of this backtest must reproduce."""
        return SweptRow([], self.fills, self.end_equity, self.failure, self.is_proved, self.allow)

    @property
    def error(self) -> str:
        """Why the run failed. A refusal is no error: it is a result, and running again would give the same."""
        return "" if self.refusal else self.failure

    @property
    def cash_returns(self) -> tuple[float, ...]:
        """What cash earned on each of the days."""
        return self.cash or (0.0,) * len(self.returns)

    @property
    def held(self) -> SweepOutcome:
        """The same days, with what buy and hold has done on them in place of the book."""
        return replace(self, returns=self.market, swings=self.market_swings, metrics={}, activity=None)

    @property
    def traded_to_the_end(self) -> bool:
        """Whether the book traded and could do so to the end of its run."""
        return self.fills > 0 and self.stopped is None


HOW_PROVED = "Proved means that the full engine computed the row, and says nothing of skill. Other rows were screened."


def with_figures(outcomes: Iterable[SweepOutcome]) -> list[SweepOutcome]:
    """Return the outcomes that neither failed nor were refused."""
    return [outcome for outcome in outcomes if not outcome.failure]


def refuse_if_none_is_left(outcomes: Collection[SweepOutcome]) -> None:
    """Raise RefusedRunError if refusals have left no row with figures."""
    refused = next((outcome for outcome in outcomes if outcome.refusal), None)
    if refused and refused.refusal and not with_figures(outcomes):
        row = f"No row has figures. With {values_in_words(refused.setting)}: " if refused.setting else ""
        refusal = replace(refused.refusal, finding=row + refused.refusal.finding)
        raise RefusedRunError(refusal.refusal("terminal"), refusal)


def values_in_words(setting: Setting) -> str:
    """Return a combination as in "risk.order_pct 5, strategy.stop_atr 2"."""
    return ", ".join(f"{place} {value}" for place, value in setting.items())


def of_refused_rows(outcomes: Collection[SweepOutcome]) -> Iterator[Caveat]:
    """Yield a caveat for each code that refused rows, worded as for the first of them."""
    rows_by_code: dict[str, list[tuple[Setting, Caveat]]] = {}
    for outcome in outcomes:
        if outcome.refusal:
            rows_by_code.setdefault(outcome.refusal.code, []).append((outcome.setting, outcome.refusal))
    for rows in rows_by_code.values():
        setting, refusal = rows[0]
        values = values_in_words(setting)
        finding = f"Refused, and so without figures: {len(rows):,} of {len(outcomes):,} rows. With {values}: "
        yield replace(refusal, finding=finding + refusal.finding, is_refusal=True)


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
    done = with_figures(outcomes)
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


def of_ranking(ranking: Sequence[SweepOutcome]) -> Iterator[Caveat]:
    """Yield the caveats of rows that are sorted best first. One that several rows have is worded as for the best."""
    rows = with_figures(ranking)
    for best in rows[:1]:
        total_pct = best.metrics.get("total_return_pct") or 0.0
        yield from pessimistic_caveat(total_pct, best.pessimistic_return_pct, "the best run's")
    yield from without_effect(rows)
    seen = set[str]()
    for row in rows:
        yield from (each for each in row.caveats if each.code not in seen)
        seen.update(each.code for each in row.caveats)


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
