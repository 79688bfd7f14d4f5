"""Groups news and tweets into stories, and chooses those that a prompt shows. New texts that do not fit are counted."""

from collections.abc import Collection
from dataclasses import dataclass
from enum import IntEnum
from itertools import compress

from quorum.agents.desk import Desk
from quorum.agents.ingestion.text_window import (
    MIN_SHOWN_DELAY_S,
    instruments_concerned,
    is_about_other_subject,
    retention_min,
)
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.ingestion import Bookmark, QuotableText
from quorum.agents.text.headlines import HeadlineFeatures, features_of
from quorum.agents.text.routine import is_routine
from quorum.agents.text.similarity import are_similar
from quorum.schemas.base import NS_PER_MIN, text_keys_of
from quorum.schemas.events.verdicts import TextPart
from quorum.schemas.names import names_of
from quorum.schemas.press_names import Mentions

NAMED_IN_HEADLINE = 3
NAMED_IN_BODY = 1
FILED_UNDER_IT_OR_MARKET = 2
"""Points of relevance."""
MOST_SOURCES = 3
"""Each source of a story adds a point, up to this many. Further sources only break ties."""
FEW_STORIES = 8
"""Up to this many stories, none can crowd out another."""
SAME_TOPIC_PCT = 60
"""Similarity in meaning from which two headlines are about the same topic."""
CHARS_PER_TOKEN = 4
LABEL_TOKENS = 15
"""For the line that gives a story's source and age."""
Story = list[QuotableText]
"""Texts about the same event, oldest first."""


class Rank(IntEnum):
    """The kinds of story, from the least important to the most."""

    ROUTINE = 0
    OLD = 1
    """It was known at the last question, and nobody has retold it since."""
    REPEAT = 2
    """It retells an old story, or a more important story has its topic."""
    NEW = 3
    FILING = 4


@dataclass(slots=True)
class Ranked:
    """A story, with what decides its place in a question."""

    story: Story
    rank: Rank
    sources: dict[str, None]


def stories_of(desk: Desk, instrument: InstrumentState) -> tuple[list[TextPart], int]:
    """Select the news stories for a prompt about an instrument. Return them, and the number of unread texts left out.

    They are listed in the order of their importance, as far as `text.max_texts` and `text.max_tokens` allow. A story
    quotes its first text, so that nobody can replace it by copying its headline.
    """
    settings = desk.book.text
    if not settings.max_texts or all(prompt and "texts" not in prompt.shows for prompt in desk.book.prompts):
        return [], 0

    bookmark = desk.texts.bookmarks.get(instrument.name) or Bookmark()
    stories = _ranked(desk, instrument, _candidates(desk, instrument, bookmark), bookmark)

    parts: list[TextPart] = []
    tokens = 0
    # All unread texts count as left out, until their story is shown. The first story may exceed `max_tokens`.
    left_out = bookmark.unread
    for story in stories[: settings.max_texts]:
        part = _part_of(desk, story, bookmark)
        tokens += LABEL_TOKENS + (len(part.text) + len(part.last_headline)) // CHARS_PER_TOKEN
        if parts and settings.max_tokens and tokens > settings.max_tokens:
            break
        parts.append(part)
        left_out -= 0 if part.is_old else len(story)
    return parts, max(left_out, 0)  # an instrument that has just been added has not counted the earlier texts


def _part_of(desk: Desk, story: Story, bookmark: Bookmark) -> TextPart:
    """Return a story as a prompt shows it: its first text, how often it was retold, and its newest headline."""
    first, *others = story
    return TextPart(
        cites=first.id,
        observed_at=first.observed_at,
        source=first.source,
        text=first.text,
        sentiment=first.sentiment,
        about=first.key if is_about_other_subject(desk, first.key) else "",
        retellings=len(others),
        last_headline=others[-1].headline if others and others[-1].headline != first.headline else "",
        is_old=first.number <= bookmark.number,
        delay_s=first.delay_s if first.delay_s > MIN_SHOWN_DELAY_S else 0,
    )


def _candidates(desk: Desk, instrument: InstrumentState, bookmark: Bookmark) -> list[Story]:
    """Return the texts since the last question by story, and the other stories within the window."""
    window_ns = desk.book.text.window_min * NS_PER_MIN
    unread_ns = retention_min(desk) * NS_PER_MIN

    new: dict[int, Story] = {}
    old: dict[int, Story] = {}
    for each in desk.texts.quoted:
        if each.vetted and instrument.name in instruments_concerned(desk, each.key):
            age = instrument.clock.age(each.observed_at, desk.now)
            if each.number > bookmark.number and age <= unread_ns:
                new.setdefault(each.story, []).append(each)
            elif age < window_ns:
                old.setdefault(each.story, []).append(each)
    return [*new.values(), *(texts for story, texts in old.items() if story not in new)]


def _ranked(desk: Desk, instrument: InstrumentState, stories: list[Story], bookmark: Bookmark) -> list[Story]:
    """Return stories in the order of their rank, their relevance, their sources, and when they were last told."""
    if len(stories) <= 1:
        return stories
    ranked = []
    for story in stories:
        sources = [source.casefold() for each in story for source in (each.source, *each.copied_by)]
        ranked.append(Ranked(story, _rank(desk, story[0], bookmark), dict.fromkeys(sources)))

    def importance(each: Ranked) -> tuple[float, ...]:
        points = _relevance(desk, instrument, each.story[0], each.sources)
        return each.rank, points, len(each.sources), each.story[-1].number

    ranked.sort(key=importance, reverse=True)
    # Joining topics changes ranks and sources, so the stories are sorted again.
    if len(ranked) > FEW_STORIES:
        _join_topics([each for each in ranked if each.rank == Rank.NEW and each.story[0].is_article])
        ranked.sort(key=importance, reverse=True)
    return [each.story for each in ranked]


def _join_topics(articles: list[Ranked]) -> None:
    """Let the first story on each topic stand for it, with the sources of all, and rank the others as repeats.

    A big event is told in many ways, which differ too much to be one story. They would crowd out all other news. A
    denial never counts as a repeat of what it denies.
    """
    leaders: list[tuple[Ranked, HeadlineFeatures]] = []
    for article in articles:
        features = features_of(article.story[0].headline)
        alike = are_similar(features.vector, [known.vector for _, known in leaders], SAME_TOPIC_PCT)
        same_topic = (
            leader
            for leader, known in compress(leaders, alike)
            if ("not" in known.stances) == ("not" in features.stances)
        )
        if leader := next(same_topic, None):
            leader.sources |= article.sources
            article.rank = Rank.REPEAT
        else:
            leaders.append((article, features))


def _rank(desk: Desk, first: QuotableText, bookmark: Bookmark) -> Rank:
    """Return the rank of the story that begins with `first`. Texts up to `bookmark` predate the last question."""
    is_old = first.number <= bookmark.number
    if first.is_filing and not is_about_other_subject(desk, first.key):
        return Rank.REPEAT if is_old else Rank.FILING
    if is_routine(first.headline):
        return Rank.ROUTINE
    if is_old:
        return Rank.OLD
    return Rank.REPEAT if first.story <= bookmark.number else Rank.NEW


def _relevance(desk: Desk, instrument: InstrumentState, first: QuotableText, sources: Collection[str]) -> float:
    """Return the points of the story that begins with `first`, times the weight of its best source."""
    points = min(len(sources), MOST_SOURCES)
    if not is_about_other_subject(desk, first.key):
        points += FILED_UNDER_IT_OR_MARKET
    named_at = desk.derived(_mentions)[instrument.name].find(first.text)
    if named_at is not None:
        points += NAMED_IN_HEADLINE if named_at < first.title_chars else NAMED_IN_BODY
    return points * max(desk.book.text.source_weights.get(source, 1.0) for source in sources)


def _mentions(desk: Desk) -> dict[str, Mentions]:
    """Return what finds each instrument in a text."""
    return {
        each.id: Mentions(text_keys_of(each.id)[-1], [*each.press_names, *names_of(each.id)])
        for each in desk.book.instruments
    }
