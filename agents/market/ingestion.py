"""Decides which texts models may see: from a known source, fresh, not a duplicate, not contradicted by prices.

Every text gets exactly one answer: vetted, discarded with a reason, or flagged. A flagged text may wait for a person
or, if it makes a claim, for a second source. It is then vetted or discarded.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from hashlib import blake2b

from quorum.agents.common.frame import Floats
from quorum.agents.common.indicators import ANCHOR_BARS
from quorum.agents.common.records import ANCHOR_BEFORE, BARS, PRICE, RETURN
from quorum.agents.market.agent import Market
from quorum.agents.state.market import ComparedText
from quorum.agents.text.disguise import cleaned, folded, skeleton
from quorum.agents.text.gist import backs, covers, differ, doubts_in, gist_of, numbers_in
from quorum.agents.text.injection import FLAGGED_FROM, screen
from quorum.agents.text.lexicon import MOVE_CLAIMS, claims, polarity, words
from quorum.agents.text.similarity import contained, similar, sketch
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.events.control import TextAccepted, TextRejected
from quorum.schemas.events.decisions import NewsDiscarded, NewsFlagged, NewsVetted
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.texts import NewsPublished, TweetPosted

MAX_REMEMBERED = 4096
"""Maximum number of word fingerprints, and of source names, that are remembered. The oldest are dropped first."""
MAX_COMPARED = 512
"""Maximum number of vetted texts kept for comparison by similarity. The oldest are dropped first."""
MAX_WAITING = 256
EXCERPT_CHARS = 280
CONTAINED_PCT = 80
"""A text is a duplicate if another contains this percentage of it, such as a headline that comes without its
article."""
CLAIM_SIMILAR_PCT = 30
"""Minimum similarity, in percent, at which two texts with the same kind of claim make the same claim."""


def on_tweet_posted(market: Market, event: TweetPosted) -> Iterator[Event]:
    """Vet a post."""
    return _vet(market, event, event.author, event.text, headline=event.text)


def on_news_published(market: Market, event: NewsPublished) -> Iterator[Event]:
    """Vet an article."""
    return _vet(market, event, event.source, f"{event.title}. {event.text}", headline=event.title)


def _vet(market: Market, event: Event, source: str, text: str, *, headline: str) -> Iterator[Event]:
    """Yield `NewsVetted` for each waiting text that this one confirms, then the answer to this one."""
    tokens = words(folded(cleaned(text)))
    unfit = _unfit(market, event, source, tokens)
    if unfit:
        yield market.emit(NewsDiscarded, event, event.key, source=source, reason=unfit)
        return
    entry = _record(market, event, source, tokens, headline)
    if (screening := screen(text)).score >= FLAGGED_FROM:
        claim = ", ".join(screening.rules)
        yield _flag(market, event, entry, text, "injection", claim, score=screening.score)
        return
    if needs_source := market.book.text.second_source_wait_min and entry.claims:
        entry.doubts = doubts_in(folded(cleaned(text)))
    released = _claiming_the_same(market, entry, market.state.ingestion.waiting.values())
    if _is_again(market, entry, tokens, released=bool(released)):
        yield market.emit(NewsDiscarded, event, event.key, source=source, reason="duplicate")
    elif (move_pct := _missing_move(market, event, tokens)) is not None:
        claim = " ".join(token for token in tokens if token in MOVE_CLAIMS)
        yield _flag(market, event, entry, text, "no_price_move", claim, move_pct=move_pct)
    elif needs_source and not (released or _claiming_the_same(market, entry, market.state.ingestion.vetted)):
        yield _flag(market, event, entry, text, "uncorroborated", ", ".join(entry.claims))
    else:
        for each in released:
            del market.state.ingestion.waiting[each.id]
            yield _pass(market, event, each, text=each.id)
        yield _pass(market, event, entry)


def _unfit(market: Market, event: Event, source: str, tokens: list[str]) -> str:
    """Return why a text is discarded before its content is checked, or an empty string."""
    if market.sources and source.casefold() not in market.sources:
        return "disguised" if skeleton(source) in market.source_skeletons else "unknown_source"
    if not source.isascii() and not market.sources:
        name = source.casefold()
        if market.state.ingestion.names.get(skeleton(source), name) != name:
            return "disguised"
    if event.id in market.state.ingestion.waiting:
        return "duplicate"  # from the other topic; a person who accepts that id means the first text
    if not tokens:
        return "empty"
    return "stale" if event.observed_at - event.occurred_at > market.book.text.max_age_s * NS_PER_S else ""


def _record(market: Market, event: Event, source: str, tokens: list[str], headline: str) -> ComparedText:
    """Return a text's record. Words lack digits and question marks, so the fingerprint adds numbers and stance."""
    gist = gist_of(headline) if market.compares else None
    numbers = numbers_in(headline) if isinstance(event, NewsPublished) else ()
    wording = [*tokens, *gist.stances, *gist.numbers] if gist and gist.stances else [*tokens, *numbers]
    return ComparedText(
        id=event.id,
        key=event.key,
        source=source,
        observed_at=event.observed_at,
        sentiment=polarity(tokens),
        claims=claims(tokens) if market.compares else (),
        sketch=sketch(tokens) if market.compares else b"",
        gist=gist,
        is_article=isinstance(event, NewsPublished),
        is_repost=isinstance(event, TweetPosted) and (event.is_retweet or event.text.startswith("RT @")),
        fingerprint=_fingerprint(wording),
    )


def _fingerprint(tokens: list[str]) -> str:
    return blake2b(" ".join(tokens).encode(), digest_size=8).hexdigest()


# Duplicates


def _is_again(market: Market, entry: ComparedText, tokens: list[str], *, released: bool) -> bool:
    """Return whether a text repeats a recent one. A second source may repeat a claim that waits for one."""
    _forget(market, entry.observed_at)
    worded_before = _was_worded_before(market, entry.fingerprint, entry.key, entry.observed_at)
    if entry.is_article and not (entry.claims or (entry.gist and entry.gist.stances)):
        # Remember it also without its numbers, which is how a post that repeats it is compared.
        _was_worded_before(market, _fingerprint(tokens), entry.key, entry.observed_at)
    if _is_copy(market, entry, market.state.ingestion.vetted):
        return True
    if released:
        return False
    waiting = [each for each in market.state.ingestion.waiting.values() if _has_same_claims(each, entry)]
    if not entry.is_repost:  # a waiting repost cannot be confirmed, so its original must wait too
        known = *waiting, *market.state.ingestion.vetted
        same = [each.is_repost for each in known if each.fingerprint == entry.fingerprint]
        worded_before &= not (same and all(same))
        waiting = [each for each in waiting if not each.is_repost]
    return worded_before or _is_copy(market, entry, waiting) or _is_paraphrase(market, entry)


def _is_paraphrase(market: Market, entry: ComparedText) -> bool:
    """Return whether a vetted text from the last `window_min` already tells this story.

    It must come from a listed source or the same one. Otherwise anyone could silence news by posting a guess.
    """
    oldest = entry.observed_at - market.book.text.window_min * NS_PER_MIN
    if entry.gist is None or not market.book.text.meaning_pct:
        return False
    return any(
        covers(each.gist, entry.gist, market.book.text.meaning_pct)
        for each in market.state.ingestion.vetted
        if each.observed_at > oldest
        and each.gist
        and each.key == entry.key
        and all(kind in each.claims for kind in entry.claims)
        and each.sentiment * entry.sentiment >= 0
        and (each.source == entry.source or each.source.casefold() in market.sources)
    )


def _is_copy(market: Market, entry: ComparedText, others: list[ComparedText]) -> bool:
    if not market.book.text.similar_pct:
        return False
    by_one_word = bool(market.book.text.meaning_pct or entry.claims)  # a flood of mere mood must not pass with synonyms
    gist = entry.gist
    near = [
        each.sketch
        for each in others
        if each.key == entry.key
        and not (gist and each.gist and differ(gist, each.gist, by_one_word=by_one_word, by_numbers=entry.is_article))
    ]
    return any(similar(entry.sketch, near, market.book.text.similar_pct)) or any(
        contained(entry.sketch, near, max(CONTAINED_PCT, market.book.text.similar_pct))
    )


def _forget(market: Market, now: int) -> None:
    """Forget texts that are too old to count. A claim that found no second source in time may be made again."""
    oldest = now - market.book.text.dedupe_hours * 3600 * NS_PER_S
    vetted, waiting = market.state.ingestion.vetted, market.state.ingestion.waiting
    while vetted and (len(vetted) > MAX_COMPARED or vetted[0].observed_at < oldest):
        del vetted[0]
    for text in [text for text, entry in waiting.items() if entry.expires_at < now]:
        if (entry := waiting.pop(text)).reason == "uncorroborated":
            for suffix in ("", *(f"/{instrument}" for instrument in market.view.concerned(entry.key))):
                market.state.ingestion.seen.pop(entry.fingerprint + suffix, None)


def _was_worded_before(market: Market, fingerprint: str, key: str, now: int) -> bool:
    """Return whether every instrument that `key` concerns has had the same words recently, and remember them."""
    seen = market.state.ingestion.seen
    oldest = now - market.book.text.dedupe_hours * 3600 * NS_PER_S
    while seen and (len(seen) >= MAX_REMEMBERED or next(iter(seen.values())) < oldest):
        del seen[next(iter(seen))]
    concerned = market.view.concerned(key)
    if fingerprint in seen or all(f"{fingerprint}/{instrument}" in seen for instrument in concerned):
        return True
    is_for_all = len(concerned) == len(market.view.instruments)
    for entry in [fingerprint] if is_for_all else [f"{fingerprint}/{instrument}" for instrument in concerned]:
        seen.setdefault(entry, now)
    return False


# Claims


def _missing_move(market: Market, event: Event, tokens: list[str]) -> float | None:
    """Return the largest price move, in percent, if a text claims a violent move that did not happen, else None."""
    if MOVE_CLAIMS.isdisjoint(tokens):
        return None
    rows = [row for k in market.view.concerned(event.key).values() if (row := market.state.rows[k])[BARS] > ANCHOR_BARS]
    if any(100.0 * abs(row[RETURN]) >= market.book.text.crash_move_pct for row in rows):
        return None
    largest = max((abs(window_move_pct(row)) for row in rows), default=None)
    return None if largest is None or largest >= market.book.text.crash_move_pct else largest


def _has_same_claims(known: ComparedText, new: ComparedText) -> bool:
    """Return whether two texts make and doubt the same kinds of claims. An injection counts for nothing."""
    return known.reason != "injection" and (known.claims, known.doubts) == (new.claims, new.doubts)


def _claiming_the_same(market: Market, entry: ComparedText, others: Iterable[ComparedText]) -> list[ComparedText]:
    """Return the recent texts that make the same claim and come from other sources that the book lists."""
    gist, is_listed = entry.gist, entry.source.casefold() in market.sources
    if not (market.book.text.second_source_wait_min and entry.claims and gist and is_listed) or entry.is_repost:
        return []
    oldest = entry.observed_at - market.book.text.second_source_wait_min * NS_PER_MIN
    near = [
        each
        for each in others
        if each.observed_at >= oldest
        and each.key == entry.key
        and each.source.casefold() != entry.source.casefold()
        and each.source.casefold() in market.sources
        and not each.is_repost
        and _has_same_claims(each, entry)
    ]
    # Both texts will be vetted, so neither may add anything.
    near = [each for each in near if each.gist and backs(each.gist, gist) and backs(gist, each.gist)]
    if market.book.text.meaning_pct:
        return [each for each in near if each.gist and covers(each.gist, gist, market.book.text.meaning_pct)]
    alike = similar(entry.sketch, [each.sketch for each in near], CLAIM_SIMILAR_PCT)
    return [each for each, is_alike in zip(near, alike, strict=True) if is_alike]


# Answers


def _pass(market: Market, cause: Event, entry: ComparedText, text: str = "") -> Event:
    """Vet a text, and remember it for comparison."""
    if market.compares:
        entry.reason, entry.expires_at = "", 0
        market.state.ingestion.vetted.append(entry)
    if not market.sources:
        names = market.state.ingestion.names
        while len(names) >= MAX_REMEMBERED:
            del names[next(iter(names))]
        names.setdefault(skeleton(entry.source), entry.source.casefold())
    return market.emit(NewsVetted, cause, entry.key, source=entry.source, sentiment=entry.sentiment, text=text)


def _flag(
    market: Market,
    event: Event,
    entry: ComparedText,
    text: str,
    reason: str,
    claim: str,
    move_pct: float = 0.0,
    score: int = 0,
) -> Event:
    """Withhold a text from the models, and let it wait if the book says so.

    A copy of a waiting injection is discarded instead.
    """
    settings = market.book.text
    second_source_min = settings.second_source_wait_min if reason == "uncorroborated" else 0
    patience = max(settings.review_wait_min, second_source_min) * NS_PER_MIN
    if patience:
        alike = [each for each in market.state.ingestion.waiting.values() if each.reason == reason]
        if reason == "injection" and _is_copy(market, entry, alike):
            return market.emit(NewsDiscarded, event, entry.key, source=entry.source, reason="duplicate")
        entry.reason, entry.expires_at = reason, entry.observed_at + patience
        market.state.ingestion.waiting[entry.id] = entry
        while len(market.state.ingestion.waiting) > MAX_WAITING:
            del market.state.ingestion.waiting[next(iter(market.state.ingestion.waiting))]
    return market.emit(
        NewsFlagged,
        event,
        entry.key,
        source=entry.source,
        reason=reason,
        claim=claim[:200],
        move_pct=move_pct,
        score=score,
        excerpt=cleaned(text)[:EXCERPT_CHARS] if patience else "",
        expires_at=entry.expires_at,
    )


def on_text_reviewed(market: Market, event: TextAccepted | TextRejected) -> Iterator[Event]:
    """Vet or discard a waiting text."""
    _forget(market, event.observed_at)
    entry = market.state.ingestion.waiting.pop(event.text, None)
    if entry is None:
        notice = f"text {event.text} does not wait for a person: it was decided, came too late, or is unknown"
        yield market.emit(AlertRaised, event, severity="warning", text=notice)
    elif isinstance(event, TextAccepted):
        yield _pass(market, event, entry, text=entry.id)
    else:
        yield market.emit(NewsDiscarded, event, entry.key, source=entry.source, reason="rejected", text=entry.id)


def window_move_pct(row: Floats) -> float:
    """Return the move from the close 30 to 60 bars ago to the last price, in percent."""
    anchor = float(row[ANCHOR_BEFORE])
    return 100.0 * (float(row[PRICE]) / anchor - 1.0) if anchor > 0.0 else 0.0
