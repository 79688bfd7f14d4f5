"""What `quorum ask` has found out, as data for programs and as lines for people."""

from collections.abc import Iterator
from decimal import Decimal
from textwrap import shorten, wrap

import msgspec

from quorum.display.formats import moment
from quorum.display.output import printable
from quorum.reports.league.table import League, LeagueRow
from quorum.schemas.events.parts import Action

SHOWN_STORIES = 5
REASON_CHARS = 400
HEADLINE_CHARS = 160
WIDTH = 100


class ModelOpinion(msgspec.Struct, frozen=True, kw_only=True):
    """One model's answer, or why it has given none."""

    model: str
    action: Action | None
    confidence: float | None
    reason: str
    verdict: str
    """The id for `quorum why`."""
    stop_price: float | None = None
    take_profit_price: float | None = None
    main_risk: str = ""


class ShownStory(msgspec.Struct, frozen=True, kw_only=True):
    """A story that was in the question."""

    headline: str
    source: str
    published_at: int
    url: str


class AllowedPosition(msgspec.Struct, frozen=True, kw_only=True):
    """The position that the vote and the limits lead to in the user's account. Quantities are negative if short."""

    quantity: Decimal
    held: Decimal
    """What the user has said that they hold."""
    trade: Decimal
    """What to buy, or to sell if negative, to get from `held` to `quantity`."""
    value: Decimal
    """In the book's currency. Prices are in the instrument's."""
    equity_pct: float
    stop_price: Decimal | None
    take_profit_price: Decimal | None
    binding_limit: str | None
    """The setting that keeps it from being larger; None if the vote wants no more."""
    limits: list[str]
    """How the limits have reduced or refused it."""


class SymbolOpinion(msgspec.Struct, frozen=True, kw_only=True):
    """Today's vote on one stock or coin. Times are in ns."""

    symbol: str
    instrument: str
    name: str
    price: float
    currency: str
    """Of its prices."""
    priced_at: int
    is_close: bool
    """False if the price is from a session that is not finished."""
    asked_at: int
    consensus: Action | None
    """None if too few models agree."""
    confidence: float | None
    votes: list[ModelOpinion]
    stories: list[ShownStory]
    """Most important first."""
    position: AllowedPosition
    lacks: list[str]
    """What the question was without, such as `news`."""


class Opinions(msgspec.Struct, frozen=True, kw_only=True):
    """The result of one `quorum ask`."""

    folder: str
    currency: str
    symbols: list[SymbolOpinion]
    league: League
    records: dict[str, LeagueRow]
    """The league's rows of the models that were asked."""
    horizon_days: int
    stake: float
    """What the records put on each call."""
    bill_usd: Decimal
    """What this command has cost."""
    problems: list[str]


def symbol_lines(opinion: SymbolOpinion, found: Opinions) -> Iterator[str]:
    """Yield the lines on one symbol. Texts from outside are cut, and have no control characters."""
    name = f" ({opinion.name})" if opinion.name else ""
    at = f"{moment(opinion.priced_at)[:16]} UTC"
    when = f"at the close of {at}" if opinion.is_close else f"in today's session, at {at}"
    price = f"{opinion.price:,.8g} {opinion.currency} {when}"
    yield f"{opinion.symbol}{printable(name)}: {_consensus(opinion)}; {price}"
    yield f"  Asked at {moment(opinion.asked_at)[:16]} UTC."

    for vote in opinion.votes:
        said = f"{vote.action} {vote.confidence:.2f}" if vote.action else "no answer"
        yield f"  {vote.model}: {said}  [{_record(found.records[vote.model])}]"
        yield from _indented(vote.reason, REASON_CHARS)
        if levels := _levels(vote.stop_price, vote.take_profit_price):
            yield f"    It suggests {levels}."
        if vote.main_risk:
            yield from _indented(f"Main risk: {vote.main_risk}", REASON_CHARS)

    if opinion.stories:
        seen = len(opinion.stories)
        yield f"  Stories, {min(seen, SHOWN_STORIES)} of the {seen} that the models saw:"
    else:
        yield "  The models were shown no news, so this vote rests on prices and figures alone."
    for story in opinion.stories[:SHOWN_STORIES]:
        headline = shorten(printable(story.headline), HEADLINE_CHARS, placeholder=" …")
        yield f"    {moment(story.published_at)[5:16]}  {headline} ({printable(story.source)})"

    if others := [each for each in opinion.lacks if each != "news"]:
        yield f"  Not in the question: {', '.join(others)}."
    yield from _position_lines(opinion.position, found.currency)


def _consensus(opinion: SymbolOpinion) -> str:
    if opinion.consensus is None:
        return "no consensus" if any(vote.action for vote in opinion.votes) else "no model has answered"
    agreeing = sum(vote.action == opinion.consensus for vote in opinion.votes)
    return f"{opinion.consensus}, by {agreeing} of {len(opinion.votes)}, confidence {opinion.confidence:.2f}"


def _indented(text: str, most_chars: int) -> list[str]:
    cut = shorten(printable(" ".join(text.split())), most_chars, placeholder=" …")
    return wrap(cut, WIDTH, initial_indent="    ", subsequent_indent="    ")


def _record(record: LeagueRow) -> str:
    if not (record.interval and record.hit_rate is not None):
        return "no call scored yet"
    low, high = record.interval
    doubt = "; too few to judge" if record.is_too_few else ""
    return f"right in {record.right} of {record.calls} calls, {record.hit_rate:.0%} ({low:.0%} to {high:.0%}){doubt}"


def _levels(stop: float | Decimal | None, take_profit: float | Decimal | None) -> str:
    named = {"a stop": stop, "a take-profit": take_profit}
    return " and ".join(f"{name} at {float(price):,.6g}" for name, price in named.items() if price)


def _position_lines(position: AllowedPosition, currency: str) -> Iterator[str]:
    allowed = "none"
    if position.quantity:
        allowed = f"{_quantity(position.quantity)}, {abs(position.value):,.0f} {currency}"
        allowed += f" or {position.equity_pct:.1f} % of equity"
    if levels := _levels(position.stop_price, position.take_profit_price):
        allowed += f", with {levels}"
    yield f"  Position that the limits allow: {allowed}"

    trade = f"{'buy' if position.trade > 0 else 'sell'} {abs(position.trade):,f}" if position.trade else "none"
    yield f"  Trade: {trade} (you hold {_quantity(position.held) if position.held else 'none'})"
    if position.binding_limit:
        yield f"  Limit that binds: {'; '.join([position.binding_limit, *position.limits])}"


def _quantity(quantity: Decimal) -> str:
    return f"{'long' if quantity > 0 else 'short'} {abs(quantity):,f}"
