"""Fake paid models for tests: they reserve budget, log their calls, and answer what the test decides."""

from collections.abc import Callable, Mapping
from decimal import Decimal

from quorum.connectors.budget import Budget, OverBudgetError
from quorum.connectors.models.prompts import render, sent_sha256
from quorum.connectors.models.provider import parameters_sha256
from quorum.connectors.voters import Answer, Failure, Opinion, Voter
from quorum.schemas.book.book import Book, Instrument, ModelSettings
from quorum.schemas.book.voters import BudgetSettings
from quorum.schemas.book.voting import AnalystSettings
from quorum.schemas.events.verdicts import ModelCallEnded, ModelCallStarted, VerdictRequested

WORST = Decimal("0.5")
COST = Decimal("0.2")
BUY = Opinion(action="BUY", confidence=0.9, reasoning="Because.")
Call = Callable[[VerdictRequested], Opinion | Failure]
Log = Callable[[ModelCallStarted | ModelCallEnded], None]


def paid_book(name: str = "b", **caps: str) -> Book:
    """Return a book that asks two outside models, `a` and `c`, at one endpoint."""
    models = {model: ModelSettings(kind="openai", model_id=model, endpoint="http://models.test:1") for model in "ac"}
    limits = {cap: Decimal(usd) for cap, usd in caps.items()}
    return Book(
        name=name,
        instruments=(Instrument(id="A@x"),),
        analysts=AnalystSettings(models=("a", "c")),
        models=models,
        budget=BudgetSettings(agreed_limits=("budget.per_day_usd",), **limits),  # type: ignore[arg-type]
    )


class FakePaidClient:
    """Fake model client that reserves `WORST` for each call and charges `COST`."""

    def __init__(self, name: str, book: Book, budget: Budget, log: Log, clock: Callable[[], int], call: Call) -> None:
        self._name = name
        self._book = book
        self._budget = budget
        self._log = log
        self._clock = clock
        self._call = call
        self._parameters = parameters_sha256(book.models[name])

    def answer(self, request: VerdictRequested, within_s: float) -> Answer:
        now = self._clock()
        cost = Decimal(0)
        try:
            hold = self._budget.reserve(self._name, WORST, now)
        except OverBudgetError as error:
            return Answer(said=Failure(reason="over_budget", detail=str(error)))
        started = ModelCallStarted(
            id=f"{request.id}/call/1/{now}",
            key=request.book,
            occurred_at=now,
            observed_at=now,
            book=request.book,
            cause=request.id,
            model=self._name,
            provider="openai",
            model_id=self._name,
            attempt=1,
            prompt_sha256=request.prompt_sha256,
            parameters_sha256=self._parameters,
            sent_sha256=sent_sha256(render(request)),
            worst_cost_usd=WORST,
        )
        try:
            self._log(started)
            cost = WORST
            result = self._call(request)
            cost = COST
            self._log(
                ModelCallEnded(
                    id=f"{started.id}/end",
                    key=request.book,
                    occurred_at=now,
                    observed_at=now,
                    book=request.book,
                    cause=started.id,
                    model=self._name,
                    request=request.id,
                    outcome="answered" if isinstance(result, Opinion) else "unavailable",
                    prompt_tokens=100,
                    reply_tokens=10,
                    cost_usd=COST,
                )
            )
        finally:
            self._budget.settle(hold, cost)
        return Answer(
            said=result, parameters_sha256=self._parameters, prompt_tokens=100, reply_tokens=10, cost_usd=COST
        )


def fake_paid_clients(call: Call) -> Callable[[Book, Budget, Log, Callable[[], int]], Mapping[str, Voter]]:
    """Return a factory of voters in which every outside model of a book answers with `call`."""
    return lambda book, budget, log, clock: {
        name: FakePaidClient(name, book, budget, log, clock, call)
        for name, model in book.models.items()
        if model.is_outside
    }
