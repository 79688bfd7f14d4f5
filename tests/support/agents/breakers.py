"""A stage on which each circuit breaker can be brought to its limit."""

from collections.abc import Callable
from typing import Any, NamedTuple

from msgspec import convert
from msgspec.structs import replace

from quorum.agents.settings import new_desk
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.breakers import BreakerSettings
from quorum.schemas.events.decisions import (
    Breaker,
    BreakerTripped,
    ConsensusFailed,
)
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.verdicts import VerdictFailed
from tests.support.agents.answers import filled, wants
from tests.support.agents.builders import (
    BTC,
    ETH,
    bar,
    clock,
    make_input,
    quote,
    target_book,
)
from tests.support.agents.invariants import step_or_vote
from tests.support.agents.scene import Scene, all_of
from tests.support.agents.trading import abandon

DAY = 1440
RISK = {"order_pct": 50, "max_position_pct": 90, "max_exposure_pct": 200, "max_price_age_s": 10**6}


def book_with(risk: dict[str, Any] | None = None, cash: int = 100_000, models: int = 0, **breakers: Any) -> Book:
    settings = {"cooldown_min": 10, "rate_window": 10} | breakers
    book = target_book([BTC, ETH], models, cash=cash, risk=RISK | (risk or {}))

    # The tests send the results of votes themselves, so a breaker on votes acts here without voters.
    return replace(book, breakers=convert(settings, BreakerSettings))


class Stage(Scene):
    """A flat book with 100,000 in cash, whose entries are 500 units at a price of 100."""

    def __init__(self, **settings: Any) -> None:
        super().__init__(book_with(**settings))
        self.send(clock(0), bar(1, 100.0), bar(1, 100.0, key=ETH))

    def moment(self, *events: Event) -> list[Event]:
        restarted = new_desk(self.desk.book)
        first = len(self.journal)
        restarted.restore(self.snapshot())
        answers = super().moment(*events)
        assert [answer for entry in self.journal[first:] for answer in step_or_vote(restarted, entry)] == answers
        assert restarted.snapshot() == self.snapshot()
        return answers

    def use(self, **settings: Any) -> list[Event]:
        return self.change(book_with(**settings))

    def order(self, minutes: float, target: str = "long", key: str = BTC, **terms: Any) -> OrderRequested:
        return all_of(OrderRequested, self.send(wants(minutes, target, key, **terms)))[-1]

    def trips(self) -> list[BreakerTripped]:
        return all_of(BreakerTripped, self.emitted)


def lose(stage: Stage, pct: float) -> None:
    stage.send(filled(stage.order(1.5), 100), bar(2, 100.0, key=ETH), bar(2, 100.0 - 2 * pct))


def lose_trades(stage: Stage, count: int) -> None:
    for n in range(count):
        stage.send(filled(stage.order(1.1 + n / 10), 100))
        stage.send(filled(stage.order(1.15 + n / 10, "flat"), 99.99))


def reject_orders(stage: Stage, pct: int) -> None:
    for n in range(pct // 10):
        abandon(stage, stage.order(1.1 + n / 10))


def fail(stage: Stage, kind: type[Event], count: int, **fields: Any) -> None:
    stage.send(*(make_input(kind, 2, BTC, instrument=BTC, question=f"q{n}", **fields) for n in range(count)))


class Case(NamedTuple):
    limit: float
    values: tuple[float, float, float]
    """Two that must pass, the second as near to tripping as can be, and one that must trip."""
    cause: Callable[[Stage, Any], object]


CASES: dict[Breaker, Case] = {
    "drawdown": Case(5, (4.99, 5, 5.01), lose),
    "daily_loss": Case(2, (1.99, 2, 2.01), lose),
    "rolling_loss": Case(5, (4.99, 5, 5.01), lose),
    "losing_streak": Case(3, (1, 2, 3), lose_trades),
    "flash_move": Case(5, (4.99, 5, 5.01), lambda s, pct: s.send(bar(2, 100.0 - pct))),
    "fast_move": Case(10, (9.99, 10, 10.01), lambda s, pct: s.market([97.0, 94.0, 100.0 - pct], 2)),
    "spread": Case(50, (49, 50, 51), lambda s, bps: s.send(quote(2, 100 - bps / 200, 100 + bps / 200, 1))),
    "data_gap": Case(90, (89, 90, 91), lambda s, gap: s.send(bar(2, 100.0, key=ETH), clock(1 + gap / 60))),
    "slippage": Case(50, (49, 50, 51), lambda s, bps: s.send(filled(s.order(2), 100 + bps / 100))),
    "rejected_orders": Case(20, (10, 20, 30), reject_orders),
    "model_outage": Case(3, (1, 2, 3), lambda s, n: fail(s, ConsensusFailed, n, reason="no_quorum", votes=())),
    "failed_verdicts": Case(
        20, (10, 20, 30), lambda s, p: fail(s, VerdictFailed, p // 10, model="m", reason="timeout")
    ),
    "disagreement": Case(
        20, (10, 20, 30), lambda s, pct: fail(s, ConsensusFailed, pct // 10, reason="disagreement", votes=())
    ),
}
