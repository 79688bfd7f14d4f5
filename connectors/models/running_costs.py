"""What a book's models cost while it runs on, and which of these costs the user has agreed to.

No question exists yet when these figures are needed, so they assume one of a usual size.
"""

from collections.abc import Iterable
from decimal import Decimal
from typing import NamedTuple

from quorum.connectors.models import comprehend
from quorum.connectors.models.prices import first_reply_limit, likely_reply_tokens, price_of, worst_calls, worst_cost
from quorum.schemas.book.book import Book
from quorum.schemas.book.voters import Caps
from quorum.schemas.events.verdicts import NOTHING
from quorum.schemas.zones import DAY_S

QUESTION_TOKENS = 4_000
"""About what a question with news and statements has."""
QUESTION_BYTES = 4 * QUESTION_TOKENS
LIKELY_CALLS = 12
"""Estimated number of calls of a voter that takes steps, until some of its answers are recorded."""
DAY_HOURS = 24


class DayCost(NamedTuple):
    """The cost of some voters in 24 hours, in USD, if no cap stopped them."""

    likely_usd: Decimal
    """Of the regular questions."""
    busiest_usd: Decimal
    """If news came all day, every vote had a second round, and every reply filled its first limit."""


def paid_voters(book: Book) -> list[str]:
    """Return the names of the voters that a book asks and pays for."""
    return [name for name in book.asked if _charged_ids(book, name)]


def unbudgeted(book: Book) -> list[str]:
    """Return the paid voters that no budget of the user's covers."""
    return [name for name in paid_voters(book) if not book.budget.covers(name)]


def model_ids(book: Book, voters: Iterable[str]) -> set[str]:
    """Return the models that these voters pay for, as `budget.agreed` lists them."""
    return {id for name in voters for id in _charged_ids(book, name)}


def agreed_voters(book: Book) -> set[str]:
    """Return the voters of a running book whose models the user has said yes to."""
    return {name for name in paid_voters(book) if _charged_ids(book, name) <= {*book.budget.agreed}}


def _charged_ids(book: Book, voter: str) -> set[str]:
    called = (book.models[name] for name in book.models[voter].uses or [voter])
    return {
        model.model_id or model.kind
        for model in called
        if model.costs_money and not model.usd_per_million_prompt_tokens == model.usd_per_million_reply_tokens == 0
    }


def likely_vote_usd(book: Book, voter: str) -> Decimal:
    """Return a guess of what one answer of a voter costs. Raises BookError if its price is unknown."""
    if book.models[voter].kind == "comprehend":
        return QUESTION_BYTES // comprehend.UNIT_CHARS * comprehend.USD_PER_UNIT
    calls, _, model = worst_calls(book, voter, 0)
    price = price_of(model)
    return min(calls, LIKELY_CALLS) * (price.cost(QUESTION_TOKENS, likely_reply_tokens(model)) + price.search_usd)


def worst_call_usd(book: Book, voter: str) -> Decimal:
    """Return about the most that one call of a voter reserves. Raises BookError if its price is unknown."""
    if book.models[voter].kind == "comprehend":
        return likely_vote_usd(book, voter)
    model = worst_calls(book, voter, 0)[2]
    return worst_cost(price_of(model), QUESTION_BYTES, first_reply_limit(model))


def day_cost(book: Book, voters: Iterable[str]) -> DayCost:
    """Return what some of a book's voters cost in a day on which markets never close. Raises BookError."""
    analysts = book.analysts
    subjects = 1 if book.votes_on_weights else sum(each.traded for each in book.instruments)
    regular = NOTHING if analysts.when == "request" else Decimal(DAY_S) / (60 * analysts.every_min)
    on_news = Decimal(DAY_S) / max(analysts.news_cooldown_s, 1) if analysts.on_news else NOTHING
    rounds = 2 if book.consensus.second_round else 1

    likely = worst = NOTHING
    for name in voters:
        likely += likely_vote_usd(book, name)
        worst += worst_calls(book, name, 0)[0] * worst_call_usd(book, name)
    return DayCost(subjects * regular * likely, subjects * (regular + on_news) * rounds * worst)


def most_per_day(book: Book) -> Decimal:
    """Return the most that the caps let a book's voters spend in a day; infinite if they set no bound."""
    own = (_daily_bound(book.budget.models.get(name, Caps())) for name in paid_voters(book))
    return min(_daily_bound(book.budget), sum(own, NOTHING))


def _daily_bound(caps: Caps) -> Decimal:
    """A cap per run does not count, because it starts anew with the process."""
    bounds = caps.per_day_usd, caps.per_hour_usd and DAY_HOURS * caps.per_hour_usd
    return min((usd for usd in bounds if usd is not None), default=Decimal("Infinity"))
