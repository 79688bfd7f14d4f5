"""Masks a question on its way to a model, and scales the answer's prices back. Both are pure functions of the request.

Events always contain true names and prices, so no agent, cassette or audit ever handles a masked price.
"""

from __future__ import annotations

from fractions import Fraction

from msgspec.structs import replace

from quorum.connectors.models.mask.texts import ASSET, NAME, masked_text
from quorum.connectors.voters.protocol import Opinion
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.events.trades import Neighbour
from quorum.schemas.events.verdicts import InstructionPart, PricePart, PromptPart, TextPart, VerdictRequested
from quorum.schemas.fields import MAX_PRICE, MAX_TEXT_CHARS, MIN_PRICE

BASE = 100.0
"""The last price of every masked question. One factor for all questions would keep the shape of the chart."""
LOWEST, HIGHEST = BASE / 2, BASE * 2
"""A number outside this range is not taken for a price on the masked scale."""
MASKED_AT = 29_220 * NS_PER_DAY
"""The time of every masked question: 2050-01-01, of which no model remembers anything."""
MAX_BARS = 1000
"""Cap on the count of bars, which would otherwise give the date away."""
NOTE = "Prices are scaled so that the last price is 100; answer on that scale. ASSET in a text is the instrument."


def masked_close(request: VerdictRequested) -> float | None:
    """Return the true last price of a request that is to be masked, or None for other requests."""
    match request.prompt:
        case (InstructionPart(mask=True), PricePart(close=close), *_):
            return close
    return None


def scaled(price: float, old: float, new: float) -> float:
    """Return `price * new / old`, rounded once, so that the result never crosses `new`."""
    return float(Fraction(price) * Fraction(new) / Fraction(old))


def as_shown(request: VerdictRequested) -> VerdictRequested:
    """Return a request as an outside model may see it: masked if it asks for that, otherwise unchanged."""
    match request.prompt:
        case (InstructionPart(mask=True) as instruction, PricePart() as price, *rest):
            texts = [part for part in rest if isinstance(part, TextPart)]
        case _:
            return request

    def rebased(amount: float) -> float | None:
        level = amount / price.close * BASE
        return level if LOWEST <= level <= HIGHEST else None

    sources = list(dict.fromkeys(part.source for part in texts))
    prompt = (
        InstructionPart(text=f"{NOTE}\n\n{instruction.text}", sample=instruction.sample),
        _masked_price(price),
        *(
            replace(
                part,
                cites=NAME,
                about=part.about and NAME,
                source=f"{NAME} {sources.index(part.source) + 1}",
                text=masked_text(part.text, request.instrument, instruction.mask_names, rebased)[:MAX_TEXT_CHARS],
            )
            for part in texts
        ),
    )
    return relabeled(replace(request, prompt=prompt), ASSET, MASKED_AT)


def _masked_price(price: PricePart) -> PricePart:
    return replace(
        price,
        cites=NAME,
        close=BASE,
        ema_fast=scaled(price.ema_fast, price.close, BASE),
        ema_slow=scaled(price.ema_slow, price.close, BASE),
        atr=scaled(price.atr, price.close, BASE),
        bars=min(price.bars, MAX_BARS),
    )


def relabeled(request: VerdictRequested, instrument: str, at: int) -> VerdictRequested:
    """Return a request as if it were asked about another instrument at another time. Ages stay the same."""
    shift = at - request.observed_at

    def trade(each: Neighbour) -> Neighbour:
        name = instrument if each.instrument == request.instrument else NAME
        return replace(each, instrument=name, closed_at=each.closed_at + shift)

    def moved(part: PromptPart) -> PromptPart:
        if isinstance(part, PricePart):
            longs, shorts = tuple(map(trade, part.similar_longs)), tuple(map(trade, part.similar_shorts))
            part = replace(part, instrument=instrument, similar_longs=longs, similar_shorts=shorts)
        return part if isinstance(part, InstructionPart) else replace(part, observed_at=part.observed_at + shift)

    return replace(
        request,
        key=instrument,
        instrument=instrument,
        occurred_at=at,
        observed_at=at,
        deadline_at=request.deadline_at + shift,
        prompt=tuple(map(moved, request.prompt)),
    )


def scaled_back(opinion: Opinion, request: VerdictRequested) -> Opinion:
    """Return the opinion on a request with its stop and target in true prices.

    One that is not on the masked scale is dropped: a model that guessed the instrument may answer in true prices, and a
    stop that is scaled twice protects nothing.
    """
    close = masked_close(request)
    if close is None:
        return opinion
    if opinion.action == "HOLD":  # its levels are never used
        return replace(opinion, stop_price=None, target_price=None)
    return replace(
        opinion,
        stop_price=_true_price(opinion.stop_price, close),
        target_price=_true_price(opinion.target_price, close),
    )


def _true_price(level: float | None, close: float) -> float | None:
    if level is None or not LOWEST <= level <= HIGHEST:
        return None
    price = scaled(level, BASE, close)
    return price if MIN_PRICE <= price <= MAX_PRICE else None
