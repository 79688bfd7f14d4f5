"""Keeps the recent texts that have been vetted: their tone, and their wording for questions."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection
from math import fsum

from quorum.agents.common.calendar import Clock
from quorum.agents.desk import Desk
from quorum.agents.state.texts import SeenText, Tone
from quorum.agents.text.disguise import cleaned
from quorum.schemas.base import MARKET, NS_PER_MIN, Event, by_text_key
from quorum.schemas.events.decisions import NewsVetted
from quorum.schemas.events.verdicts import TextPart

MAX_TEXTS = 512


def _named(desk: Desk) -> dict[str, dict[str, int]]:
    return by_text_key(desk.instruments)


def _clocks(desk: Desk) -> list[Clock]:
    return [*dict.fromkeys(each.clock for each in desk.listed)]


def concerned(desk: Desk, key: str) -> Collection[str]:
    """Return the instruments that a text's key names by id or base, or else all of them."""
    return desk.derived(_named).get(key) or desk.holdings


def _is_too_old(desk: Desk, observed_at: int) -> bool:
    window = desk.book.text.window_min * NS_PER_MIN
    return all(clock.age(observed_at, desk.now) > window for clock in desk.derived(_clocks))


def keep_wording(desk: Desk, event: Event, source: str, text: str) -> None:
    """Keep a text, so that questions can quote it once it is vetted."""
    texts = desk.texts.quoted
    while texts and _is_too_old(desk, texts[0].observed_at):
        texts.pop(0)
    if len(texts) >= MAX_TEXTS:  # a flood about one symbol must not displace the news of another
        keys = [each.key for each in texts]
        [(busiest, _)] = Counter(keys).most_common(1)
        del texts[keys.index(busiest)]
    cut = cleaned(text)[: desk.book.text.max_chars]
    texts.append(SeenText(id=event.id, key=event.key, observed_at=event.observed_at, source=cleaned(source), text=cut))


def include(desk: Desk, event: NewsVetted) -> None:
    """Count a vetted text towards the tone, and quote it from now on."""
    tones, weight = desk.texts.tones, desk.book.text.source_weights.get(event.source.casefold(), 1.0)
    tones.append(Tone(event.observed_at, event.key, event.sentiment, weight))
    while tones and (_is_too_old(desk, tones[0].observed_at) or len(tones) > MAX_TEXTS):
        tones.pop(0)
    for seen in reversed(desk.texts.quoted):
        if seen.id == (event.text or event.cause):
            seen.vetted, seen.sentiment = True, event.sentiment
            break


def tone(desk: Desk, instrument: str) -> tuple[int, float]:
    """Return the number of vetted texts about an instrument within the window, and their mean score.

    A text is weighted by its source, and by half / (half + age). That is 1/2 at the half-life, like exponential
    decay, but exact on every machine. If all weights are 0, so is the mean.
    """
    settings, clock = desk.book.text, desk.holdings[instrument].clock
    window, half = settings.window_min * NS_PER_MIN, (settings.half_life_min or 0) * NS_PER_MIN
    weights, scores = [], []
    for observed_at, key, score, source_weight in desk.texts.tones:
        if instrument in concerned(desk, key) and (age := clock.age(observed_at, desk.now)) <= window:
            weight = source_weight if settings.source_weights else 1.0
            if half:
                weight *= half / (half + age)
            weights.append(weight)
            scores.append(weight * score)
    whole = fsum(weights)
    return len(weights), fsum(scores) / whole if whole else 0.0


def text_parts(desk: Desk, instrument: str) -> list[TextPart]:
    """Return the newest vetted texts about an instrument, newest first.

    Texts under keys that the book does not know get more than half of the places only if these would stay empty.
    """
    clock, window = desk.holdings[instrument].clock, desk.book.text.window_min * NS_PER_MIN
    prompt = desk.book.analysts.prompt
    most = 0 if prompt and "texts" not in prompt.shows else desk.book.text.max_texts
    parts: list[TextPart] = []
    others: list[TextPart] = []
    for t in reversed(desk.texts.quoted):
        if (is_full := len(parts) == most) and len(others) <= most // 2:
            break
        about = "" if t.key == MARKET or t.key in desk.derived(_named) else t.key
        if is_full and about:
            continue
        if t.vetted and instrument in concerned(desk, t.key) and clock.age(t.observed_at, desk.now) <= window:
            part = TextPart(
                cites=t.id,
                observed_at=t.observed_at,
                source=t.source,
                text=t.text,
                sentiment=t.sentiment,
                about=about,
            )
            parts.append(part)
            if about:
                others.append(part)
            elif is_full:
                parts.remove(others.pop())
    return parts
