"""Stores the recent news and tweets that passed the filters: their sentiment scores, and their text for prompts."""

from collections import Counter
from collections.abc import Collection
from math import fsum

from quorum.agents.desk import Desk
from quorum.agents.state.ingestion import Bookmark, ComparedText, QuotableText, Tone
from quorum.agents.text.disguise import cleaned
from quorum.agents.text.headlines import features_of, may_differ
from quorum.agents.text.similarity import are_similar
from quorum.market.calendar import Clock
from quorum.schemas.base import MARKET, NS_PER_MIN, NS_PER_S, Event, by_text_key
from quorum.schemas.events.decisions import NewsVetted
from quorum.schemas.events.texts import NewsPublished

MAX_TEXTS = 512
TEXTS_PER_INSTRUMENT = 32
MAX_QUOTABLE_TEXTS = 4_096
"""A book with many instruments keeps the wording of more than `MAX_TEXTS`."""
SAME_STORY_PCT = 75
"""Similarity in meaning from which two headlines tell one story, unless they differ in stance, names or numbers."""
STORIES_COMPARED = 64
FILING_LENGTHS = 5
"""A filing may be this many times as long as another text, because its figures fill several paragraphs."""
MOST_COPIES = 32
MIN_SHOWN_DELAY_S = 3_600
"""A shorter delay is left out of a text's age, so that a replay finds the answers of a live book."""


def _named(desk: Desk) -> dict[str, dict[str, int]]:
    return by_text_key(desk.instrument_ids)


def _clocks(desk: Desk) -> list[Clock]:
    return [*dict.fromkeys(each.clock for each in desk.instrument_list)]


def instruments_concerned(desk: Desk, key: str) -> Collection[str]:
    """Return the instruments that a news item is about, by the id or base symbol in its key; all, if it names none of
    them.
    """
    return desk.derived(_named).get(key) or desk.instruments


def is_about_other_subject(desk: Desk, key: str) -> bool:
    """Return whether a news item is about something other than the book's instruments or the market as a whole."""
    return key != MARKET and key not in desk.derived(_named)


def retention_min(desk: Desk) -> int:
    """Return how long a news item is kept for the models to read, in trading minutes.

    This allows for one missed question.
    """
    return max(desk.book.text.window_min, 2 * desk.book.analysts.every_min)


def _is_too_old(desk: Desk, observed_at: int, minutes: int) -> bool:
    window = minutes * NS_PER_MIN
    return all(clock.age(observed_at, desk.now) > window for clock in desk.derived(_clocks))


def keep_wording(desk: Desk, event: Event, source: str, text: str) -> None:
    """Store the wording of a news item or a tweet, so that prompts can quote it once it has passed the filters."""
    texts = desk.texts.quoted
    # Old texts go first. If there is still no room, so does the oldest about the subject that has the most.
    while texts and _is_too_old(desk, texts[0].observed_at, retention_min(desk)):
        texts.pop(0)

    room = min(max(MAX_TEXTS, TEXTS_PER_INSTRUMENT * len(desk.instrument_list)), MAX_QUOTABLE_TEXTS)
    if len(texts) >= room:  # a flood about one symbol must not displace the news of another
        [(busiest, _)] = Counter(each.key for each in texts).most_common(1)
        places = (n for n, each in enumerate(texts) if each.key == busiest and not each.is_filing)
        del texts[next(places, 0)]

    # Some feeds repeat the title as the body. It is then quoted once.
    title = event.title if isinstance(event, NewsPublished) else ""
    repeats_title = text == f"{title}. {title}"
    seen = QuotableText(id=event.id, key=event.key, observed_at=event.observed_at, source=cleaned(source), text="")
    seen.title_chars = len(cleaned(title))
    most_chars = desk.book.text.max_chars * (FILING_LENGTHS if seen.is_filing else 1)
    seen.text = cleaned(title if repeats_title else text)[:most_chars]

    # Only a person's request is told a short delay.
    delay_s = max(event.observed_at - event.occurred_at, 0) // NS_PER_S
    seen.delay_s = delay_s if delay_s > MIN_SHOWN_DELAY_S or desk.book.analysts.when == "request" else 0
    _mark_unread(desk, seen)
    texts.append(seen)


def count_copy(desk: Desk, article: NewsPublished) -> None:
    """Note the source of a discarded duplicate. The more sources carry a story, the earlier a question shows it."""
    headline = cleaned(article.title).casefold()
    source = cleaned(article.source)
    for seen in reversed(desk.texts.quoted):
        if seen.key == article.key and seen.headline.casefold() == headline:
            if source not in seen.copied_by and len(seen.copied_by) < MOST_COPIES:
                seen.copied_by = (*seen.copied_by, source)
            return


def _mark_unread(desk: Desk, seen: QuotableText) -> None:
    """Make a text new to the next question about each instrument, which must then show it or count it."""
    for name in instruments_concerned(desk, seen.key):
        bookmark = desk.texts.bookmarks.setdefault(name, Bookmark())
        # A text that had to wait is marked twice. It counts again only if a question has come in between.
        if seen.number <= bookmark.number:
            bookmark.unread += 1

    desk.texts.numbered += 1
    seen.number = desk.texts.numbered


def mark_read(desk: Desk, instrument: str) -> None:
    """Mark all news so far about an instrument as seen by the models, so that the next prompt can tell which is new."""
    desk.texts.bookmarks[instrument] = Bookmark(desk.texts.numbered)


def include(desk: Desk, event: NewsVetted) -> None:
    """Add a news item or a tweet that passed the filters to the sentiment average, and allow prompts to quote it."""
    tones = desk.texts.tones
    weight = desk.book.text.source_weights.get(event.source.casefold(), 1.0)
    tones.append(Tone(event.observed_at, event.key, event.sentiment, weight))
    while tones and (_is_too_old(desk, tones[0].observed_at, desk.book.text.window_min) or len(tones) > MAX_TEXTS):
        tones.pop(0)

    # `event.text` is the id of a text that has waited. For any other text, `event.cause` is.
    for seen in reversed(desk.texts.quoted):
        if seen.id == (event.text or event.cause):
            if event.text:  # it has waited
                _mark_unread(desk, seen)
            seen.story = _story_of(desk, seen)  # while it is not vetted, so that it is not compared with itself
            seen.vetted = True
            seen.sentiment = event.sentiment
            break


def _story_of(desk: Desk, new: QuotableText) -> int:
    """Return the story that an article retells, or else its own number. Posts and filings stand alone."""
    if not new.is_article or new.is_filing:
        return new.number

    # The first article of each recent story stands for that story.
    articles = [each for each in desk.texts.quoted if each.key == new.key and each.vetted and each.is_article]
    firsts = [each for each in articles if each.story == each.number and not each.is_filing][-STORIES_COMPARED:]
    if not firsts:
        return new.number

    own = features_of(new.headline)
    known_features = [features_of(each.headline) for each in firsts]
    alike = are_similar(own.vector, [each.vector for each in known_features], SAME_STORY_PCT)
    for first, features, is_alike in zip(firsts, known_features, alike, strict=True):
        is_column = first.source == new.source and features == own  # a standing title, such as "Morning briefing"
        may_retell = is_alike and own.is_complete and features.is_complete and not is_column
        if may_retell and not may_differ(features, own, by_numbers=True):
            return first.story
    return new.number


def exclude(desk: Desk, compared: ComparedText) -> None:
    """Remove a news item or a tweet from the sentiment average and from prompts, after it was first accepted."""
    tones = desk.texts.tones
    own = (compared.observed_at, compared.key, compared.sentiment)
    if found := next((each for each in tones if (each.observed_at, each.key, each.score) == own), None):
        tones.remove(found)
    unquote(desk, compared.id)


def unquote(desk: Desk, text: str) -> None:
    """Keep the news item or tweet with this id out of all later prompts."""
    for seen in desk.texts.quoted:
        if seen.id == text:
            seen.vetted = False


def count_and_mean_sentiment(desk: Desk, instrument: str) -> tuple[int, float]:
    """Return the number of vetted texts about an instrument within the window, and their mean score.

    A text is weighted by its source, and by half / (half + age). That is 1/2 at the half-life, like exponential
    decay, but exact on every machine. If all weights are 0, so is the mean.
    """
    settings = desk.book.text
    clock = desk.instruments[instrument].clock
    window = settings.window_min * NS_PER_MIN
    half = (settings.half_life_min or 0) * NS_PER_MIN

    weights = []
    scores = []
    for observed_at, key, score, source_weight in desk.texts.tones:
        if instrument in instruments_concerned(desk, key) and (age := clock.age(observed_at, desk.now)) <= window:
            weight = source_weight if settings.source_weights else 1.0
            if half:
                weight *= half / (half + age)
            weights.append(weight)
            scores.append(weight * score)

    whole = fsum(weights)
    return len(weights), fsum(scores) / whole if whole else 0.0


def newest_texts(desk: Desk, instrument: str) -> list[str]:
    """Return the wording of up to `max_texts` vetted texts about an instrument within the window, newest first."""
    clock = desk.instruments[instrument].clock
    window = desk.book.text.window_min * NS_PER_MIN
    own = (
        each
        for each in reversed(desk.texts.quoted)
        if each.vetted and instrument in instruments_concerned(desk, each.key)
    )
    return [each.text for each in own if clock.age(each.observed_at, desk.now) <= window][: desk.book.text.max_texts]
