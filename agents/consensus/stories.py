"""Groups news and tweets into stories, and chooses those that a prompt shows. New texts that do not fit are counted."""

from __future__ import annotations

import re

from quorum.agents.desk import Desk, InstrumentState
from quorum.agents.ingestion.text_window import concerned, is_foreign, unread_min
from quorum.agents.state.ingestion import Bookmark, SeenText
from quorum.schemas.base import NS_PER_MIN, text_keys_of
from quorum.schemas.events.verdicts import TextPart
from quorum.schemas.names import names_of

NAMED_IN_HEADLINE = 3
NAMED_IN_BODY = 1
FILED_UNDER_IT_OR_MARKET = 2
"""Points of relevance."""
MOST_SOURCES = 3
"""Each source of a story adds a point, up to this many."""


def stories_of(desk: Desk, instrument: InstrumentState) -> tuple[list[TextPart], int]:
    """Select the news stories for a prompt about an instrument. Return them, and the number of unread texts left out.

    A story is a group of texts about the same event. The most relevant are chosen, and listed newest first. Stories
    from before the last question are added only if the new ones do not fill `text.max_texts`. A story quotes its first
    text, so that nobody can replace it by copying its headline.
    """
    prompt = desk.book.analysts.prompt
    most = desk.book.text.max_texts
    if not most or (prompt and "texts" not in prompt.shows):
        return [], 0

    bookmark = desk.texts.bookmarks.get(instrument.name) or Bookmark()
    new, old = _candidates(desk, instrument, bookmark)
    chosen = _most_relevant(desk, instrument, new, most)
    left_out = bookmark.unread - len([text for story in chosen for text in story])
    chosen += _most_relevant(desk, instrument, old, most - len(chosen))

    newest_first = sorted(chosen, key=lambda story: (story[0].observed_at, story[0].number), reverse=True)
    parts = [
        TextPart(
            cites=first.id,
            observed_at=first.observed_at,
            source=first.source,
            text=first.text,
            sentiment=first.sentiment,
            about=first.key if is_foreign(desk, first.key) else "",
            retellings=len(others),
            last_headline=others[-1].headline if others and others[-1].headline != first.headline else "",
            is_old=first.number <= bookmark.number,
        )
        for first, *others in newest_first
    ]
    return parts, max(left_out, 0)  # an instrument that has just been added has not counted the earlier texts


def _candidates(
    desk: Desk, instrument: InstrumentState, bookmark: Bookmark
) -> tuple[list[list[SeenText]], list[list[SeenText]]]:
    """Return the texts since the last question by story, and the other stories within the window."""
    window_ns = desk.book.text.window_min * NS_PER_MIN
    unread_ns = unread_min(desk) * NS_PER_MIN

    new: dict[int, list[SeenText]] = {}
    old: dict[int, list[SeenText]] = {}
    for each in desk.texts.quoted:
        if each.vetted and instrument.name in concerned(desk, each.key):
            age = instrument.clock.age(each.observed_at, desk.now)
            if each.number > bookmark.number and age <= unread_ns:
                new.setdefault(each.story, []).append(each)
            elif age < window_ns:
                old.setdefault(each.story, []).append(each)
    return [*new.values()], [texts for story, texts in old.items() if story not in new]


def _most_relevant(
    desk: Desk, instrument: InstrumentState, stories: list[list[SeenText]], count: int
) -> list[list[SeenText]]:
    """Return up to `count` stories with the most points. In a tie, the one that was last retold wins."""
    if not 0 < count < len(stories):
        return stories[:count]
    return sorted(stories, key=lambda story: (_relevance(desk, instrument, story), story[-1].number))[-count:]


def _relevance(desk: Desk, instrument: InstrumentState, story: list[SeenText]) -> float:
    """Return a story's points, times the weight of its best source."""
    first = story[0]
    sources = dict.fromkeys(each.source.casefold() for each in story)
    points = min(len(sources), MOST_SOURCES)
    if not is_foreign(desk, first.key):
        points += FILED_UNDER_IT_OR_MARKET
    if found := desk.derived(_mentions)[instrument.name].search(first.text):
        points += NAMED_IN_HEADLINE if found.start() < first.title_chars else NAMED_IN_BODY
    return points * max(desk.book.text.source_weights.get(source, 1.0) for source in sources)


def _mentions(desk: Desk) -> dict[str, re.Pattern[str]]:
    """Return what finds each instrument in a text: its ticker as it is written, or a name in any case."""
    patterns = {}
    for each in desk.book.instruments:
        names = (f"(?i:{re.escape(name)})" for name in names_of(each.id, each.name))
        words = "|".join([re.escape(text_keys_of(each.id)[-1]), *names])
        patterns[each.id] = re.compile(rf"(?<!\w)(?:{words})(?!\w)", re.ASCII)
    return patterns
