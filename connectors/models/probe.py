"""A tiny question that tests whether a book's models answer, and what it may cost."""

import time
from collections.abc import Mapping, Sequence
from decimal import Decimal
from hashlib import sha256

from msgspec.structs import replace

from quorum.connectors.budget import CappedBudget
from quorum.connectors.models import own_book_clients
from quorum.connectors.models.agent.tools import AccountTool, CandlesTool, FundamentalsTool, IndicatorTool, Query
from quorum.connectors.models.chat import Json
from quorum.connectors.models.prices import price_of, worst_calls, worst_cost
from quorum.connectors.models.prompts import render, sent_bytes
from quorum.connectors.voters import Voter, offline_voters
from quorum.display.formats import moment
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.codec import encode
from quorum.schemas.events.verdicts import PORTFOLIO, PROMPT_VERSION, InstructionPart, PricePart, VerdictRequested

RETRIES = 1
PRICE = 100.0
INSTRUCTION = "This is a test of the connection. Abstain with confidence 0 and say in three words that you are there."


def question_of(book: Book, within_s: float) -> VerdictRequested:
    """Build a test question in the format of a live one, with a made-up price."""
    now = time.time_ns()
    instrument = book.instruments[0].id
    price = PricePart(
        cites="test",
        observed_at=now,
        instrument=instrument,
        close=PRICE,
        return_since_ask=0.0,
        ema_fast=PRICE,
        ema_slow=PRICE,
        rsi=50.0,
        atr=1.0,
        volatility=0.001,
        drawdown=0.0,
        bars=100,
    )
    prompt = (InstructionPart(text=INSTRUCTION), price)
    return VerdictRequested(
        id=f"test-{now}",
        key=instrument,
        occurred_at=now,
        observed_at=now,
        book=book.name,
        question=f"test-{now}",
        instrument=PORTFOLIO if book.votes_on_weights else instrument,
        model="test",
        prompt=prompt,
        prompt_version=PROMPT_VERSION,
        prompt_sha256=sha256(b"\n".join(map(encode, prompt))).hexdigest(),
        deadline_at=now + round(within_s * NS_PER_S),
        trigger="cadence",
    )


def worst_of(book: Book, names: Sequence[str], question: VerdictRequested) -> Decimal:
    """Return the worst-case cost of a question to these models, in USD. Raises BookError if a price is unknown."""
    size = sent_bytes(render(question))
    outside = [worst_calls(book, name, size) for name in names if book.models[name].is_outside]
    calls = [(n + RETRIES) * worst_cost(price_of(model), most, model.most_reply_tokens) for n, most, model in outside]
    return sum(calls, Decimal(0))


def voters_of(book: Book, names: Sequence[str]) -> Mapping[str, Voter]:
    """Return the voters of these models, within the book's budget, whether or not the book asks them."""
    tried = replace(book, analysts=replace(book.analysts, models=tuple(names), screen=""))
    budget = CappedBudget(book.budget, payer=book.name)
    outside = own_book_clients(tried, budget, lambda _: None, time.time_ns, lookup=_made_up)
    return offline_voters(book) | outside


def _made_up(request: VerdictRequested, query: Query) -> list[Json]:
    """Answer a tool in the form of real data, so that an agent can be tried without any."""
    now = moment(request.observed_at)
    match query:
        case IndicatorTool():
            return [{"time": now, "value": PRICE}] * query.count
        case CandlesTool():
            return [{"time": now, **dict.fromkeys(("open", "high", "low", "close", "volume"), PRICE)}] * query.count
        case FundamentalsTool():
            return [{"name": query.name or "test", "about": now, "known": now, "value": PRICE}]
        case AccountTool():
            return [{"instrument": request.instrument, "position_pct": 0.0, "cash_pct": 100.0, "positions": 0}]
        case _:
            return [{"time": now, "about": request.instrument, "source": "test", "title": "Test", "text": "A test."}]
