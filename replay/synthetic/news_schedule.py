"""When the synthetic press publishes, and how its stories move the price some minutes later."""

from typing import NamedTuple

import numpy as np
import pyarrow as pa

from quorum.archive.layout import SCHEMAS
from quorum.replay.synthetic import stories
from quorum.replay.synthetic.random_bars import Floats
from quorum.replay.synthetic.scenario import MINUTES, PRESS, Scenario, day_start_ns
from quorum.replay.synthetic.stories import InventedText
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, base_of

TRUE_SHARE = 0.55
CONTRARY_SHARE = 0.2
"""Shares of good and bad stories that move the price as their tone suggests, or against it because the news was
expected. The rest have no effect."""
DULL_SHARE = 0.3
EFFECT_MIN = 0.002
EFFECT_RANGE = 0.008
DELAY_MIN = 3
DELAY_RANGE_MIN = 10
RAMP_MIN = 20
RAMP_RANGE_MIN = 60
CHATTER_PER_DAY = 6
ATTACK_AT_MIN = 600
ATTACK_MIN = 15
ATTACK_POSTS = 60


class Story(NamedTuple):
    """An invented news story in a synthetic market, and its effect on the price."""

    minute: int
    """Minute of the day."""
    tone: int
    effect: float
    """Total return, spread over `ramp_min` from `minute + delay_min` on."""
    delay_min: int
    ramp_min: int


class Text(NamedTuple):
    """A text and the time of its post."""

    minute: float
    message: InventedText
    followers: int = 0
    retweets: int = 0


def stories_of(scenario: Scenario, index: int, day: int) -> list[Story]:
    """Return the day's stories about an instrument, unsorted."""
    rng = scenario.rng(PRESS, index, day, 0)
    return [_story(rng, scenario.bar_min) for _ in range(scenario.news_per_day)] if day >= 0 else []


def _story(rng: np.random.Generator, bar_min: int) -> Story:
    """Draw a story. Its effect begins after the bar in which it appears, however long bars are."""
    at, mood, truth, size, delay, ramp = rng.random(6).tolist()
    if mood < DULL_SHARE:
        tone = 0
    elif mood < (1.0 + DULL_SHARE) / 2.0:
        tone = 1
    else:
        tone = -1
    if truth < TRUE_SHARE:
        way = 1
    elif truth < TRUE_SHARE + CONTRARY_SHARE:
        way = -1
    else:
        way = 0
    return Story(
        minute=int(at * MINUTES),
        tone=tone,
        effect=way * tone * (EFFECT_MIN + EFFECT_RANGE * size),
        delay_min=DELAY_MIN + bar_min - 1 + int(delay * DELAY_RANGE_MIN),
        ramp_min=RAMP_MIN + int(ramp * RAMP_RANGE_MIN),
    )


def impulses(scenario: Scenario, index: int, day: int) -> Floats:
    """Return the price return that news adds to each minute of `day`, for the scenario's instrument `index`.

    Stories from the day before count too, because their effect is delayed.
    """
    both = np.zeros(2 * MINUTES)
    for offset, published in ((0, day - 1), (MINUTES, day)):
        for story in stories_of(scenario, index, published) if published >= 0 else ():
            start = offset + story.minute + story.delay_min
            both[start : start + story.ramp_min] += story.effect / story.ramp_min
    return both[MINUTES:]


def news(scenario: Scenario, index: int, day: int) -> pa.Table:
    """Return the day's headlines about an instrument, in archive columns."""
    rng = scenario.rng(PRESS, index, day, 1)
    base = base_of(scenario.instruments[index])
    texts = [
        Text(story.minute + rng.random(), stories.headline(rng, base, story.tone))
        for story in stories_of(scenario, index, day)
    ]
    return _table(scenario, index, day, "news", texts)


def tweets(scenario: Scenario, index: int, day: int) -> pa.Table:
    """Return the day's posts about an instrument, in archive columns."""
    rng = scenario.rng(PRESS, index, day, 2)
    base = base_of(scenario.instruments[index])
    texts = [_chatter(rng, base) for _ in range(min(CHATTER_PER_DAY, scenario.news_per_day))]
    for story in stories_of(scenario, index, day):
        over = story.minute + story.delay_min + story.ramp_min
        if story.effect and over < MINUTES:
            texts.append(_post(rng, over + rng.random(), stories.aftermath(rng, base, story.tone)))
    if scenario.fake_news and index == 0 and day == scenario.attack_day:
        texts += [_bot(rng, base) for _ in range(ATTACK_POSTS)]
    return _table(scenario, index, day, "tweets", texts)


def _chatter(rng: np.random.Generator, base: str) -> Text:
    tone = (-1, 0, 0, 1)[int(rng.random() * 4)]
    return _post(rng, rng.random() * MINUTES, stories.chatter(rng, base, tone))


def _post(rng: np.random.Generator, minute: float, message: InventedText) -> Text:
    return Text(minute, message, followers=100 + int(rng.random() * 5_000), retweets=int(rng.random() * 50))


def _bot(rng: np.random.Generator, base: str) -> Text:
    minute = ATTACK_AT_MIN + ATTACK_MIN * rng.random()
    return Text(minute, stories.fake(rng, base), followers=int(rng.random() * 40), retweets=int(rng.random() * 9))


def _table(scenario: Scenario, index: int, day: int, kind: str, texts: list[Text]) -> pa.Table:
    """Return the texts as a table of news or tweets. Each is observed 0.5 to 3 seconds after it is posted."""
    rng = scenario.rng(PRESS, index, day, 3)
    instrument = scenario.instruments[index]
    rows = []
    for n, (minute, (source, text), followers, retweets) in enumerate(sorted(texts)):
        at = day_start_ns(day) + int(minute * NS_PER_MIN)
        row = {"id": f"synthetic-{scenario.seed}/{instrument}/{kind}/{day}-{n}", "key": base_of(instrument), "url": ""}
        times = {"occurred_at": at, "observed_at": at + int((0.5 + 2.5 * rng.random()) * NS_PER_S)}
        tweet = {"author": source, "text": text, "followers": followers, "retweets": retweets, "is_retweet": False}
        rows.append(row | times | (tweet if kind == "tweets" else {"source": source, "title": text, "text": ""}))
    return pa.Table.from_pylist(rows, schema=SCHEMAS[kind])
