"""The short form, in which trained models are asked: a few lines of prompt, and one token as the answer.

Training, evaluation and serving all use these functions, so a model reads the same bytes everywhere. The prompt names
no instrument, date or price level. Its probabilities of the three votes give the action and the confidence.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from math import exp

from quorum.connectors.models.prompts import quoted
from quorum.connectors.voters.lexicons import steady
from quorum.connectors.voters.protocol import Opinion
from quorum.schemas.events.verdicts import Action, InstructionPart, PricePart, QuestionEvent, TextPart
from quorum.schemas.prompts import TEXTS, slots_of

FORM = "short-1"
"""Stored in each trained model's file. Any change to the prompt or the votes requires a new name."""
VOTES: Mapping[Action, str] = {"BUY": " buy", "SELL": " sell", "HOLD": " hold"}
"""The token that answers with each action."""
CHAT_TEMPLATE = "{{ messages[-1]['content'] }}"
"""Makes a chat server pass the prompt on unchanged."""
MAX_TEXTS = 3
TEXT_CHARS = 200
_LINK = re.compile(r"(?:https?://|www\.|pic\.twitter\.com/)\S*")


def shown(request: QuestionEvent) -> tuple[PricePart | None, list[str]]:
    """Return what a trained model reads of a question: its prices (None if the prompt omits them) and first texts."""
    text = next(part.text for part in request.prompt if isinstance(part, InstructionPart))
    slots = {slot.name for slot in slots_of(text)}
    price = next((part for part in request.prompt if isinstance(part, PricePart)), None)
    texts = [part.text for part in request.prompt if isinstance(part, TextPart)]
    return price if slots - {TEXTS, "instrument"} else None, texts[:MAX_TEXTS]


def short_prompt(price: PricePart | None, texts: Sequence[str]) -> str:
    """Return the prompt for these prices and texts, most important first; empty if there is nothing to read."""
    plain = (" ".join(_LINK.sub(" ", text).split()) for text in texts[:MAX_TEXTS])
    lines = [f"News {quoted(text, TEXT_CHARS)}\n" for text in plain if text]
    if price is not None and price.atr > 0:
        trend = (price.ema_fast - price.ema_slow) / price.atr
        move = price.return_since_ask * price.close / price.atr
        bps = 1e4 * price.volatility
        lines.append(f"Market trend {trend:+z.1f} move {move:+z.0f} RSI {price.rsi:.0f} volatility {bps:.0f}\n")
    return f"{''.join(lines)}Action:" if lines else ""


def chances_of(logprobs: Iterable[tuple[str, float]]) -> dict[Action, float]:
    """Convert pairs of token and log probability to probabilities of BUY, SELL and HOLD that add up to 1.

    The result is empty if none of the three is among the tokens.
    """
    found = dict(logprobs)
    weights = {action: exp(found[token]) if token in found else 0.0 for action, token in VOTES.items()}
    total = sum(weights.values())
    return {action: weight / total for action, weight in weights.items()} if total else {}


def opinion_of(chances: Mapping[Action, float], horizon_ms: int | None) -> Opinion:
    """Return the most probable action, with its probability as the confidence."""
    action = max(chances, key=lambda each: (chances[each], each == "HOLD"))
    listed = ", ".join(f"{each} {chance:.0%}" for each, chance in chances.items())
    return Opinion(
        action=action,
        confidence=steady(chances[action]),
        reasoning=f"Probabilities: {listed}.",
        horizon_ms=None if action == "HOLD" else horizon_ms,
    )
