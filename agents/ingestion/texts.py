"""Decides which texts models may see: from a known source, fresh, not a duplicate, not contradicted by prices.

Every text gets exactly one answer: vetted, discarded with a reason, or flagged. A flagged text may wait for a person
or, if it makes a claim, for a second source. It is then vetted or discarded. The one answer that is ever taken back is
to a claim about prices that the book had not seen yet: `recheck` flags that text if they refute it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from quorum.agents.desk import Desk
from quorum.agents.ingestion import price_check, text_window
from quorum.agents.state.ingestion import ComparedText, UnpricedText
from quorum.agents.text.disguise import cleaned, skeleton
from quorum.agents.text.examination import Examined, examine
from quorum.agents.text.gist import backs, covers, differ
from quorum.agents.text.injection import FLAGGED_FROM
from quorum.agents.text.similarity import contained, similar
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.events.control import TextAccepted, TextRejected
from quorum.schemas.events.decisions import NewsDiscarded, NewsFlagged, NewsVetted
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


def vet(desk: Desk, event: TweetPosted | NewsPublished) -> list[NewsVetted]:
    """Accept, discard or flag a news item or a tweet.

    If it is accepted, return the `NewsVetted` events of any held items that it confirms, followed by its own.
    """
    if isinstance(event, TweetPosted):
        source = event.author
        headline = event.text
        text = event.text
    else:
        source = event.source
        headline = event.title
        text = f"{event.title}. {event.text}"
    recheck(desk)  # this text may cause a question
    decisions = [*_vet(desk, event, source, text, headline=headline)]
    if desk.has_voters and type(decisions[-1]) is not NewsDiscarded:
        text_window.keep_wording(desk, event, source, text if event.text else headline)
    vetted = [each for each in decisions if isinstance(each, NewsVetted)]
    for each in vetted:
        text_window.include(desk, each)
    return vetted


def _sources(desk: Desk) -> frozenset[str]:
    return frozenset(source.casefold() for source in desk.book.text.sources)


def _skeletons(desk: Desk) -> frozenset[str]:
    return frozenset(map(skeleton, desk.book.text.sources))


def compares(desk: Desk) -> bool:
    """Return whether news items are compared for similarity, and not only for identical wording."""
    text = desk.book.text
    return bool(text.similar_pct or text.corroborate_min or text.meaning_pct)


def _vet(desk: Desk, event: Event, source: str, text: str, *, headline: str) -> Iterator[Event]:
    """Yield `NewsVetted` for each waiting text that this one confirms, then the answer to this one."""
    if unfit := _unfit_source(desk, event, source):
        yield desk.emit(NewsDiscarded, event.key, event.id, source=source, reason=unfit)
        return
    found = examine(text, headline, is_article=isinstance(event, NewsPublished), compares=compares(desk))
    is_stale = event.observed_at - event.occurred_at > desk.book.text.max_age_s * NS_PER_S
    if is_stale or not found.has_words:
        yield desk.emit(
            NewsDiscarded, event.key, event.id, source=source, reason="stale" if found.has_words else "empty"
        )
        return

    entry = _record(event, source, found)
    screening = found.screening
    if screening.score >= FLAGGED_FROM:
        claim = ", ".join(screening.rules)
        yield _flag(desk, entry, text, "injection", claim, score=screening.score)
        return
    if needs_source := desk.book.text.corroborate_min and entry.claims:
        entry.doubts = found.doubts
    released = _claiming_the_same(desk, entry, desk.texts.waiting.values())
    move = price_check.doubted_move(desk, event, text) if found.mentions_move else None
    if _is_again(desk, entry, found, released=bool(released)):
        yield desk.emit(NewsDiscarded, event.key, event.id, source=source, reason="duplicate")
    elif move and price_check.is_priced(desk, move):
        yield _flag(desk, entry, text, "no_price_move", move.words, move_pct=price_check.shown_pct(desk, move))
    elif needs_source and not (released or _claiming_the_same(desk, entry, desk.texts.vetted)):
        yield _flag(desk, entry, text, "uncorroborated", ", ".join(entry.claims))
    else:
        for each in released:
            del desk.texts.waiting[each.id]
            yield _pass(desk, event, each, text=each.id)
        if move and len(desk.texts.unpriced) < MAX_WAITING:
            desk.texts.unpriced.append(UnpricedText(entry, cleaned(text)[:EXCERPT_CHARS], move))
            desk.set_timer(desk.now + desk.bar_s * NS_PER_S)
        yield _pass(desk, event, entry)


def _unfit_source(desk: Desk, event: Event, source: str) -> str:
    """Return why a text is discarded before its content is checked, or an empty string."""
    if desk.derived(_sources) and source.casefold() not in desk.derived(_sources):
        return "disguised" if skeleton(source) in desk.derived(_skeletons) else "unknown_source"
    if not source.isascii() and not desk.derived(_sources):
        name = source.casefold()
        if desk.texts.names.get(skeleton(source), name) != name:
            return "disguised"
    if event.id in desk.texts.waiting:
        return "duplicate"  # from the other topic; a person who accepts that id means the first text
    return ""


def _record(event: Event, source: str, found: Examined) -> ComparedText:
    """Return what is kept of a text for comparing it with later ones."""
    return ComparedText(
        id=event.id,
        key=event.key,
        source=source,
        observed_at=event.observed_at,
        sentiment=found.sentiment,
        claims=found.claims,
        sketch=found.sketch,
        gist=found.gist,
        is_article=isinstance(event, NewsPublished),
        is_repost=isinstance(event, TweetPosted) and (event.is_retweet or event.text.startswith("RT @")),
        fingerprint=found.fingerprint,
    )


# Duplicates


def _is_again(desk: Desk, entry: ComparedText, found: Examined, *, released: bool) -> bool:
    """Return whether a text repeats a recent one. A second source may repeat a claim that waits for one."""
    _forget(desk, entry.observed_at)
    worded_before = _was_worded_before(desk, entry.fingerprint, entry.key, entry.observed_at)
    if entry.is_article and not (entry.claims or (entry.gist and entry.gist.stances)):
        # Remember it also without its numbers, which is how a post that repeats it is compared.
        _was_worded_before(desk, found.fingerprint_of_words, entry.key, entry.observed_at)
    if _is_copy(desk, entry, desk.texts.vetted):
        return True
    if released:
        return False
    waiting = [each for each in desk.texts.waiting.values() if _has_same_claims(each, entry)]
    if not entry.is_repost:  # a waiting repost cannot be confirmed, so its original must wait too
        known = *waiting, *desk.texts.vetted
        same = [each.is_repost for each in known if each.fingerprint == entry.fingerprint]
        worded_before &= not (same and all(same))
        waiting = [each for each in waiting if not each.is_repost]
    return worded_before or _is_copy(desk, entry, waiting) or _is_paraphrase(desk, entry)


def _is_paraphrase(desk: Desk, entry: ComparedText) -> bool:
    """Return whether a vetted text from the last `window_min` already tells this story.

    It must come from a listed source or the same one. Otherwise anyone could silence news by posting a guess.
    """
    oldest = entry.observed_at - desk.book.text.window_min * NS_PER_MIN
    if entry.gist is None or not desk.book.text.meaning_pct:
        return False
    return any(
        covers(each.gist, entry.gist, desk.book.text.meaning_pct)
        for each in desk.texts.vetted
        if each.observed_at > oldest
        and each.gist
        and each.key == entry.key
        and all(kind in each.claims for kind in entry.claims)
        and each.sentiment * entry.sentiment >= 0
        and (each.source == entry.source or each.source.casefold() in desk.derived(_sources))
    )


def _is_copy(desk: Desk, entry: ComparedText, others: list[ComparedText]) -> bool:
    if not desk.book.text.similar_pct:
        return False
    by_one_word = bool(desk.book.text.meaning_pct or entry.claims)  # a flood of mere mood must not pass with synonyms
    gist = entry.gist
    near = [
        each.sketch
        for each in others
        if each.key == entry.key
        and not (gist and each.gist and differ(gist, each.gist, by_one_word=by_one_word, by_numbers=entry.is_article))
    ]
    return any(similar(entry.sketch, near, desk.book.text.similar_pct)) or any(
        contained(entry.sketch, near, max(CONTAINED_PCT, desk.book.text.similar_pct))
    )


def _forget(desk: Desk, now: int) -> None:
    """Forget texts that are too old to count. A claim that found no second source in time may be made again."""
    oldest = now - desk.book.text.dedupe_hours * 3600 * NS_PER_S
    vetted = desk.texts.vetted
    waiting = desk.texts.waiting
    while vetted and (len(vetted) > MAX_COMPARED or vetted[0].observed_at < oldest):
        del vetted[0]
    for text in [text for text, entry in waiting.items() if entry.expires_at < now]:
        if (entry := waiting.pop(text)).reason == "uncorroborated":
            for suffix in ("", *(f"/{instrument}" for instrument in text_window.concerned(desk, entry.key))):
                desk.texts.seen.pop(entry.fingerprint + suffix, None)


def _was_worded_before(desk: Desk, fingerprint: str, key: str, now: int) -> bool:
    """Return whether every instrument that `key` concerns has had the same words recently, and remember them."""
    seen = desk.texts.seen
    oldest = now - desk.book.text.dedupe_hours * 3600 * NS_PER_S
    while seen and (len(seen) >= MAX_REMEMBERED or next(iter(seen.values())) < oldest):
        del seen[next(iter(seen))]
    concerned = text_window.concerned(desk, key)
    if fingerprint in seen or all(f"{fingerprint}/{instrument}" in seen for instrument in concerned):
        return True
    is_for_all = len(concerned) == len(desk.instrument_ids)
    for entry in [fingerprint] if is_for_all else [f"{fingerprint}/{instrument}" for instrument in concerned]:
        seen.setdefault(entry, now)
    return False


# Claims


def recheck(desk: Desk) -> None:
    """Flag accepted news items whose claims about a price move are contradicted by prices that have arrived since."""
    texts = desk.texts
    if not texts.unpriced:
        return
    unpriced = texts.unpriced
    texts.unpriced = []
    for each in unpriced:
        entry, excerpt, move = each
        if move.instrument not in desk.instruments or (shown := price_check.shown_pct(desk, move)) >= move.needed_pct:
            continue
        if price_check.is_priced(desk, move):
            texts.vetted = [other for other in texts.vetted if other.id != entry.id]
            text_window.exclude(desk, entry)
            _flag(desk, entry, excerpt, "no_price_move", move.words, move_pct=shown, was_vetted=True)
        else:
            texts.unpriced.append(each)


def _has_same_claims(known: ComparedText, new: ComparedText) -> bool:
    """Return whether two texts make and doubt the same kinds of claims. An injection counts for nothing."""
    return known.reason != "injection" and (known.claims, known.doubts) == (new.claims, new.doubts)


def _claiming_the_same(desk: Desk, entry: ComparedText, others: Iterable[ComparedText]) -> list[ComparedText]:
    """Return the recent texts that make the same claim and come from other sources that the book lists."""
    gist = entry.gist
    is_listed = entry.source.casefold() in desk.derived(_sources)
    if not (desk.book.text.corroborate_min and entry.claims and gist and is_listed) or entry.is_repost:
        return []
    oldest = entry.observed_at - desk.book.text.corroborate_min * NS_PER_MIN
    near = [
        each
        for each in others
        if each.observed_at >= oldest
        and each.key == entry.key
        and each.source.casefold() != entry.source.casefold()
        and each.source.casefold() in desk.derived(_sources)
        and not each.is_repost
        and _has_same_claims(each, entry)
    ]
    # Both texts will be vetted, so neither may add anything.
    near = [each for each in near if each.gist and backs(each.gist, gist) and backs(gist, each.gist)]
    if desk.book.text.meaning_pct:
        return [each for each in near if each.gist and covers(each.gist, gist, desk.book.text.meaning_pct)]
    alike = similar(entry.sketch, [each.sketch for each in near], CLAIM_SIMILAR_PCT)
    return [each for each, is_alike in zip(near, alike, strict=True) if is_alike]


# Answers


def _pass(desk: Desk, cause: Event, entry: ComparedText, text: str = "") -> NewsVetted:
    """Vet a text, and remember it for comparison."""
    if compares(desk):
        entry.reason = ""
        entry.expires_at = 0
        desk.texts.vetted.append(entry)
    if not desk.derived(_sources):
        names = desk.texts.names
        while len(names) >= MAX_REMEMBERED:
            del names[next(iter(names))]
        names.setdefault(skeleton(entry.source), entry.source.casefold())
    return desk.emit(NewsVetted, entry.key, cause.id, source=entry.source, sentiment=entry.sentiment, text=text)


def _flag(
    desk: Desk,
    entry: ComparedText,
    text: str,
    reason: str,
    claim: str,
    *,
    move_pct: float = 0.0,
    score: int = 0,
    was_vetted: bool = False,
) -> Event:
    """Withhold a text from the models, and let it wait if the book says so.

    A copy of a waiting injection is discarded instead.
    """
    settings = desk.book.text
    second_source_min = (settings.corroborate_min or 0) if reason == "uncorroborated" else 0
    patience = max(settings.review_wait_min, second_source_min) * NS_PER_MIN
    if patience:
        alike = [each for each in desk.texts.waiting.values() if each.reason == reason]
        if reason == "injection" and _is_copy(desk, entry, alike):
            return desk.emit(NewsDiscarded, entry.key, entry.id, source=entry.source, reason="duplicate")
        entry.expires_at = (desk.now if was_vetted else entry.observed_at) + patience
        entry.reason = reason
        desk.texts.waiting[entry.id] = entry
        while len(desk.texts.waiting) > MAX_WAITING:
            del desk.texts.waiting[next(iter(desk.texts.waiting))]
    return desk.emit(
        NewsFlagged,
        entry.key,
        entry.id,
        source=entry.source,
        reason=reason,
        claim=claim[:200],
        move_pct=move_pct,
        score=score,
        excerpt=cleaned(text)[:EXCERPT_CHARS] if patience else "",
        expires_at=entry.expires_at,
        was_vetted=was_vetted,
    )


def review(desk: Desk, event: TextAccepted | TextRejected) -> list[NewsVetted]:
    """Accept or discard a flagged news item, as a person has decided.

    Return its `NewsVetted` event if it is accepted.
    """
    _forget(desk, event.observed_at)
    entry = desk.texts.waiting.pop(event.text, None)
    if entry is None:
        desk.refuse(f"text {event.text} does not wait for a person: it was decided, came too late, or is unknown")
    elif isinstance(event, TextAccepted):
        vetted = _pass(desk, event, entry, text=entry.id)
        text_window.include(desk, vetted)
        return [vetted]
    else:
        desk.emit(NewsDiscarded, entry.key, event.id, source=entry.source, reason="rejected", text=entry.id)
    return []
