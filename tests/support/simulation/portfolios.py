"""Portfolios for the hostile markets, and a checker that holds their orders against their weights.

- No order takes a position above its weight, or below it, at the prices and the equity of its approval.
- No increase goes against the vote.
- A position that is not wanted is closed, and one that is wanted is asked for, unless something is in the way.
"""

from collections import Counter
from collections.abc import Iterator
from decimal import Decimal
from random import Random
from typing import TYPE_CHECKING

from msgspec.structs import replace

from quorum.ledger.money import UNLIMITED
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, Event
from quorum.schemas.book.book import ModelSettings
from quorum.schemas.book.exits import ExitSettings
from quorum.schemas.book.voting import ConsensusSettings
from quorum.schemas.events.control import RulesChanged
from quorum.schemas.events.decisions import (
    ConfirmationRequested,
    ConsensusFailed,
    ConsensusReached,
    TradeApproved,
    TradeRejected,
)
from quorum.schemas.events.market import BarClosed
from quorum.schemas.events.weights import IncreasesProposed, PortfolioScaled, WeightsWanted
from tests.support.simulation.accounts import ZERO
from tests.support.simulation.sessions import trading_time
from tests.support.strategies.portfolios import portfolio_file

if TYPE_CHECKING:
    from tests.support.simulation.checker import Checker
    from tests.support.simulation.hostile import Scenario

SLACK = 1 + Decimal("1e-8")
PATIENCE_BARS = 6
BODIES = (
    "{each: 1.0 for each in day.symbols}",
    "{each: 1.0 for each in top(gain, 1)}",
    "gain",
    "{each: covariance(recent)[each][each] * (recent[each][-1] - recent[each][0]) for each in recent}",
)


def with_portfolio(scenario: Scenario) -> Scenario:
    """Return a scenario whose strategy is a portfolio that goes to the book's limits."""
    random = Random(f"{scenario.seed}/portfolio")
    book = scenario.book
    gross = (book.risk.max_exposure_pct or 300) / random.choice((100, 100, 150))
    most = (book.risk.max_position_pct or 300) / 100
    shortable = tuple(name for each in book.instruments if each.shortable for name in (each.id, each.id.split("/")[0]))
    scores = random.choice(BODIES)
    body = f"""
        weights = normalized({scores}, {gross})
        return {{each: max(-{most} * (each in {shortable}), min(x, {most})) for each, x in weights.items()}}
    """
    inputs = "recent=across(window(4))" if "recent" in scores else "gain=across(close - sma(3))"
    terms = f'every="{random.choice((1, 2, 5, 20))} bars", tolerance_pct={random.choice((0, 0, 1))}'
    mode = "advisory" if book.strategy.mode == "advisory" else "consensus"
    rule = portfolio_file(body, inputs, terms)
    book = replace(
        book,
        strategy=replace(book.strategy, rule=rule, mode=mode, stop_atr=None, take_profit_atr=None, hold_exits=False),
        risk=replace(book.risk, sizing="fixed_fraction", order_quantity=None, min_reward_to_risk=None),
        execution=replace(book.execution, route=False),
        exits=ExitSettings(),
    )
    return scenario._replace(book=book)


def with_voted_weights(scenario: Scenario) -> Scenario:
    """Return a scenario in which three voters decide the weights."""
    book = with_portfolio(scenario).book
    names = ("a", "b", "c")
    book = replace(
        book,
        strategy=replace(book.strategy, rule="portfolio_vote", mode="consensus"),
        models=dict.fromkeys(names, ModelSettings(kind="trend")),
        analysts=replace(book.analysts, models=names, screen=""),
        consensus=ConsensusSettings(),
    )
    return scenario._replace(book=book)


class Weights:
    """Follows the weights of a run."""

    def __init__(self, checker: Checker) -> None:
        self._checker = checker
        self._instruments = {each.id: each for each in checker.book.instruments}
        self._weights: dict[str, Decimal] = {}
        self._scale = self._regained = Decimal(1)
        """The factor of the last weights, and by how much higher limits have since let their increases grow."""
        self._votes: dict[str, ConsensusReached] = {}
        self._asked: set[str] = set()
        self._with_person: dict[str, str] = {}
        """The instruments that await a confirmation, by proposal."""
        self._unconfirmed: dict[str, int] = {}
        """By instrument, the side that was not confirmed. If entries need a vote, it awaits the next one."""
        self._manual: set[str] = set()
        self._kept_flat_at: dict[str, int] = {}
        """When an operator last asked for `flat`. That overrules the weights of the same moment."""
        self._idle = Counter[str]()
        self._for_close: list[Event] = []
        """Weights and their scales that count only from 23:44:30 on."""

    def faults(self, event: Event) -> Iterator[str]:
        """Yield what is wrong with an event that the checker has just processed."""
        day = (event.observed_at + 31 * NS_PER_MIN // 2) // NS_PER_DAY
        while self._for_close and self._for_close[0].observed_at // NS_PER_DAY < day:
            yield from self._faults(self._for_close.pop(0))
        if self._checker.book.execution.at == "close" and isinstance(event, WeightsWanted | PortfolioScaled):
            self._for_close.append(event)
        else:
            yield from self._faults(event)

    def _faults(self, event: Event) -> Iterator[str]:  # noqa: C901, PLR0912 # one case per event type
        if name := self._checker.kept_flat_by(event):
            self._asked.add(name)
            self._kept_flat_at[name] = event.observed_at
        if isinstance(event, ConfirmationRequested) and not event.request:
            self._with_person[event.proposal] = event.key
        elif isinstance(event, TradeApproved | TradeRejected):
            self._with_person.pop(event.proposal, None)
        match event:
            case WeightsWanted():
                self._weights = {name: Decimal(repr(x)) for name, x in event.weights.items()}
                self._asked = set(self._with_person.values())
                self._asked |= {name for name, at in self._kept_flat_at.items() if at == event.observed_at}
            case PortfolioScaled():
                yield from self._of_scale(event)
            case RulesChanged() if any(self._weights.values()):
                self._regain()
            case IncreasesProposed():
                self._asked |= event.quantities.keys()
            case ConsensusReached():
                self._votes[event.key] = event
                self._unconfirmed.pop(event.key, None)
            case TradeRejected(reason="not confirmed in time" | "declined", adds=False, request=""):
                self._unconfirmed[event.key] = 1 if self._weights.get(event.key, ZERO) > 0 else -1
            case ConsensusFailed(key="portfolio") if self._has_expired(event):
                self._asked |= self._weights.keys()
            case TradeApproved() if event.request:
                self._manual.add(event.key)
            case TradeApproved():
                yield from self._of_approval(event)
            case BarClosed() if event.key not in self._manual and event.observed_at - event.occurred_at < NS_PER_MIN:
                yield from self._of_bar(event)

    def _has_expired(self, failure: ConsensusFailed) -> bool:
        vote = self._votes.get(failure.key)
        lifetime = self._checker.book.strategy.bias_ttl_min * NS_PER_MIN
        return vote is not None and failure.observed_at >= vote.observed_at + lifetime

    def _regain(self) -> None:
        sizes = [100 * abs(x) for x in self._weights.values()]
        limits = self._checker.limits
        position = limits["max_position_pct"] or UNLIMITED
        exposure = limits["max_exposure_pct"] or UNLIMITED
        self._regained = max(Decimal(1), min(1 / self._scale, position / max(sizes), exposure / sum(sizes)))

    def _of_scale(self, event: PortfolioScaled) -> Iterator[str]:
        self._scale = Decimal(repr(event.scale))
        self._regained = Decimal(1)
        self._weights = {name: x * Decimal(repr(event.scale)) for name, x in self._weights.items()}
        sizes = [ZERO, *map(abs, self._weights.values())]
        net = abs(sum(self._weights.values(), ZERO))
        for name, size in {
            "max_position_pct": max(sizes),
            "max_exposure_pct": sum(sizes),
            "max_net_exposure_pct": net,
        }.items():
            most = self._checker.limits[name]
            if most and (100 * size > most * SLACK or (name == event.limit and 100 * size * SLACK < most)):
                yield f"the weights were scaled to {100 * size:.4f} where {name} is {most}"

    def _lots(self, name: str) -> Decimal:
        """Return the signed number of lots that the weight pays for, unrounded."""
        accounts = self._checker.accounts
        if not self._weights.get(name) or accounts.price[name] <= 0:
            return ZERO
        try:
            lot = self._instruments[name].lot_size * accounts.price[name] * accounts.units[name] * accounts.rate(name)
        except KeyError:  # its currency has no rate yet
            return ZERO
        return self._weights[name] * max(accounts.equity(), ZERO) / lot

    def _is_voted_down(self, name: str, side: int, now: int) -> bool:
        book = self._checker.book
        vote = self._votes.get(name)
        is_valid = vote and trading_time(book, vote.observed_at, now) < book.strategy.bias_ttl_min * NS_PER_MIN
        voted = {"BUY": side, "SELL": -side, "HOLD": 0}[vote.action] if vote and is_valid else 0
        voted = min(voted, 0) if self._unconfirmed.get(name) == side else voted
        return voted < (book.strategy.mode != "advisory" and not book.votes_on_weights)

    def _of_approval(self, event: TradeApproved) -> Iterator[str]:
        name = event.key
        side = 1 if event.side == "buy" else -1
        held = self._checker.accounts.quantity[name]
        lot = self._instruments[name].lot_size
        if not event.reduce_only and self._weights.get(name, ZERO) * side <= 0:
            yield "an entry is on a side that has no weight"
        if event.reduce_only and self._checker.halted(name):  # a halt may close the position
            return
        wanted = self._lots(name)
        if event.reduce_only:
            if (max(-side * held - event.quantity, ZERO) / lot + 1) * SLACK <= -side * wanted:
                yield f"a reduction of {event.quantity} from {held} goes below the {wanted:.2f} lots that are wanted"
        elif (max(side * held, ZERO) + event.quantity) / lot > side * wanted * self._regained * SLACK:
            yield f"an increase of {event.quantity} from {held} goes above the {wanted:.2f} lots that are wanted"
        elif self._is_voted_down(name, side, event.observed_at):
            yield "an increase goes against the vote"

    def _of_bar(self, bar: BarClosed) -> Iterator[str]:
        checker = self._checker
        name = bar.key
        if not trading_time(checker.book, bar.occurred_at - bar.interval_ns, bar.occurred_at):
            return
        held = checker.accounts.quantity[name]
        weight = self._weights.get(name, ZERO)
        is_unwanted = held and held * weight <= 0
        is_large = abs(weight) * checker.accounts.equity() > 10 * self._instruments[name].min_notional
        is_missing = not held and name not in self._asked and is_large and abs(self._lots(name)) > 10
        is_barred = checker.halted(name) or self._is_voted_down(name, 1 if weight > 0 else -1, bar.observed_at)
        is_idle = (is_unwanted or (is_missing and not is_barred)) and not (
            checker.is_busy(name) or checker.is_catching_up()
        )
        self._idle[name] = self._idle[name] + 1 if is_idle else 0
        if self._idle[name] == PATIENCE_BARS:
            yield f"{held} are held for a weight of {weight:.4f}, and nothing is done about it"
