"""Decides which texts models may see: from a known source, fresh, not a duplicate, not contradicted by prices.

Every text gets exactly one answer: vetted, discarded with a reason, or flagged. A flagged text may wait for a person
or, if it makes a claim, for a second source. It is then vetted or discarded. The one answer that is ever taken back is
to a claim about prices that the book had not seen yet: `on_timer` flags that text if they refute it.
"""

from collections.abc import Iterable, Iterator

from quorum.agents import agenda
from quorum.agents.desk import Desk
from quorum.agents.ingestion import price_check, text_window
from quorum.agents.state.ingestion import ComparedText, UnpricedText
from quorum.agents.text.disguise import cleaned, skeleton
from quorum.agents.text.examination import Examination, examine
from quorum.agents.text.headlines import adds_nothing, is_retelling, may_differ
from quorum.agents.text.injection import MIN_FLAGGED_SCORE
from quorum.agents.text.similarity import are_similar, is_contained_in_any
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

    on_timer(desk)  # this text may cause a question, which must not show texts that prices have refuted
    decisions = [*_vet(desk, event, source, text, headline=headline)]
    answer = decisions[-1]
    # A flagged text is kept too, since it may yet be vetted. A duplicate article adds a source to its original.
    if desk.has_voters and not isinstance(answer, NewsDiscarded):
        text_window.keep_wording(desk, event, source, text if event.text else headline)
    elif isinstance(answer, NewsDiscarded) and answer.reason == "duplicate" and isinstance(event, NewsPublished):
        text_window.count_copy(desk, event)

    vetted = [each for each in decisions if isinstance(each, NewsVetted)]
    for each in vetted:
        text_window.include(desk, each)
    return vetted


def _sources(desk: Desk) -> frozenset[str]:
    return frozenset(source.casefold() for source in desk.book.text.sources)


def _skeletons(desk: Desk) -> frozenset[str]:
    return frozenset(map(skeleton, desk.book.text.sources))


def compares_by_similarity(desk: Desk) -> bool:
    """Return whether news items are compared for similarity, and not only for identical wording."""
    text = desk.book.text
    return bool(text.similar_pct or text.corroborate_min or text.meaning_pct)


def _vet(desk: Desk, event: Event, source: str, text: str, *, headline: str) -> Iterator[Event]:
    """Yield `NewsVetted` for each waiting text that this one confirms, then the answer to this one."""
    if unfit := _unfit_source(desk, event, source):
        yield desk.emit(NewsDiscarded, event.key, event.id, source=source, reason=unfit)
        return

    examined = examine(
        text, headline, is_article=isinstance(event, NewsPublished), compares_by_similarity=compares_by_similarity(desk)
    )
    is_stale = event.observed_at - event.occurred_at > desk.book.text.max_age_s * NS_PER_S
    if is_stale or not examined.has_words:
        reason = "stale" if examined.has_words else "empty"
        yield desk.emit(NewsDiscarded, event.key, event.id, source=source, reason=reason)
        return

    compared = _as_compared(event, source, examined)
    screening = examined.injection
    if screening.score >= MIN_FLAGGED_SCORE:
        claim = ", ".join(screening.rules)
        yield _flag(desk, compared, text, "injection", claim, score=screening.score)
        return

    # A claim may need a second source, or be the one that waiting texts need. A claim about prices must match them.
    needs_source = bool(desk.book.text.corroborate_min and compared.claims)
    if needs_source:
        compared.doubts = examined.doubts
    confirmed = _claiming_the_same(desk, compared, desk.texts.waiting.values())
    move = price_check.doubted_move(desk, event, text) if examined.mentions_price_move else None

    # Only recent texts make this one a duplicate.
    _forget(desk, compared.observed_at)
    _forget_words(desk, compared.observed_at)
    worded_before = _was_worded_before(desk, compared.fingerprint, compared.key)
    _note_words(desk, compared, examined)

    if _is_duplicate(desk, compared, worded_before=worded_before, confirms=bool(confirmed)):
        yield desk.emit(NewsDiscarded, event.key, event.id, source=source, reason="duplicate")
    elif move and price_check.is_priced(desk, move):
        yield _flag(desk, compared, text, "no_price_move", move.words, move_pct=price_check.shown_pct(desk, move))
    elif needs_source and not (confirmed or _claiming_the_same(desk, compared, desk.texts.vetted)):
        yield _flag(desk, compared, text, "uncorroborated", ", ".join(compared.claims))
    else:
        for each in confirmed:
            del desk.texts.waiting[each.id]
            yield _accept(desk, event, each, text=each.id)

        # The prices up to the text's time have yet to come, so `on_timer` looks at its claim again.
        if move and len(desk.texts.unpriced) < MAX_WAITING:
            desk.texts.unpriced.append(UnpricedText(compared, cleaned(text)[:EXCERPT_CHARS], move))
            agenda.set_timer(desk, desk.now + desk.bar_s * NS_PER_S)
        yield _accept(desk, event, compared)


def _unfit_source(desk: Desk, event: Event, source: str) -> str:
    """Return why a text is discarded before its content is checked, or an empty string."""
    listed = desk.derived(_sources)
    name = source.casefold()
    if listed and name not in listed:
        return "disguised" if skeleton(source) in desk.derived(_skeletons) else "unknown_source"

    # Without a list, a name is disguised if it only looks like that of a source whose text was vetted before.
    if not listed and not source.isascii():
        lookalike = desk.texts.names.get(skeleton(source), name)
        if lookalike != name:
            return "disguised"

    if event.id in desk.texts.waiting:
        return "duplicate"  # from the other topic; a person who accepts that id means the first text
    return ""


def _as_compared(event: Event, source: str, examined: Examination) -> ComparedText:
    """Return what is kept of a text for comparing it with later ones."""
    return ComparedText(
        id=event.id,
        key=event.key,
        source=source,
        observed_at=event.observed_at,
        sentiment=examined.sentiment,
        claims=examined.claims,
        wording=examined.wording_vector,
        features=examined.features,
        is_article=isinstance(event, NewsPublished),
        is_repost=isinstance(event, TweetPosted) and (event.is_retweet or event.text.startswith("RT @")),
        fingerprint=examined.fingerprint,
    )


# Duplicates


def _note_words(desk: Desk, compared: ComparedText, examined: Examination) -> None:
    """Remember a text's words, so that a later text with the same ones is a duplicate."""
    now = compared.observed_at
    _remember_words(desk, compared.fingerprint, compared.key, now)

    # A plain article is remembered also without its numbers, which is how a post that repeats it is compared.
    has_claim_or_stance = compared.claims or (compared.features and compared.features.stances)
    if compared.is_article and not has_claim_or_stance:
        _forget_words(desk, now)
        _remember_words(desk, examined.words_only_fingerprint, compared.key, now)


def _is_duplicate(desk: Desk, compared: ComparedText, *, worded_before: bool, confirms: bool) -> bool:
    """Return whether a text repeats a recent one. `worded_before` says whether its exact words have been seen.

    A text that `confirms` a waiting claim as its second source may repeat that claim.
    """
    if _is_copy(desk, compared, desk.texts.vetted):
        return True
    if confirms:
        return False

    # A text also repeats a waiting one with the same claims, if their wording is alike.
    waiting = [each for each in desk.texts.waiting.values() if _has_same_claims(each, compared)]
    if not compared.is_repost:  # a waiting repost cannot be confirmed, so its original must wait too
        same_words = [each for each in (*waiting, *desk.texts.vetted) if each.fingerprint == compared.fingerprint]
        if same_words and all(each.is_repost for each in same_words):
            worded_before = False
        waiting = [each for each in waiting if not each.is_repost]
    return worded_before or _is_copy(desk, compared, waiting) or _is_paraphrase(desk, compared)


def _is_paraphrase(desk: Desk, compared: ComparedText) -> bool:
    """Return whether a vetted text from the last `window_min` already tells this story.

    It must come from a listed source or the same one. Otherwise anyone could silence news by posting a guess.
    """
    if compared.features is None or not desk.book.text.meaning_pct:
        return False

    oldest = compared.observed_at - desk.book.text.window_min * NS_PER_MIN
    return any(
        is_retelling(each.features, compared.features, desk.book.text.meaning_pct)
        for each in desk.texts.vetted
        if each.observed_at > oldest
        and each.features
        and each.key == compared.key
        and all(kind in each.claims for kind in compared.claims)
        and each.sentiment * compared.sentiment >= 0  # their tones are not opposite
        and (each.source == compared.source or each.source.casefold() in desk.derived(_sources))
    )


def _is_copy(desk: Desk, compared: ComparedText, others: list[ComparedText]) -> bool:
    """Return whether a text is worded much like one of `others` under the same key, or is contained in one."""
    similar_pct = desk.book.text.similar_pct
    if not similar_pct:
        return False

    # However alike their wording, texts that differ in what they say are no copies.
    features = compared.features
    by_one_word = bool(desk.book.text.meaning_pct or compared.claims)  # a flood of mood must not pass with synonyms
    by_numbers = compared.is_article
    wordings = [
        each.wording
        for each in others
        if each.key == compared.key
        and not (
            features
            and each.features
            and may_differ(features, each.features, by_one_word=by_one_word, by_numbers=by_numbers)
        )
    ]

    if any(are_similar(compared.wording, wordings, similar_pct)):
        return True
    return is_contained_in_any(compared.wording, wordings, max(CONTAINED_PCT, similar_pct))


def _forget(desk: Desk, now: int) -> None:
    """Forget texts that are too old to count. A claim that found no second source in time may be made again."""
    oldest = now - desk.book.text.dedupe_hours * 3600 * NS_PER_S
    vetted = desk.texts.vetted
    while vetted and (len(vetted) > MAX_COMPARED or vetted[0].observed_at < oldest):
        del vetted[0]

    waiting = desk.texts.waiting
    for text_id in [text_id for text_id, each in waiting.items() if each.expires_at < now]:
        expired = waiting.pop(text_id)
        if expired.reason == "uncorroborated":
            desk.texts.seen.pop(expired.fingerprint, None)
            for instrument in text_window.instruments_concerned(desk, expired.key):
                desk.texts.seen.pop(f"{expired.fingerprint}/{instrument}", None)


def _was_worded_before(desk: Desk, fingerprint: str, key: str) -> bool:
    """Return whether every instrument that `key` concerns has had the same words recently."""
    seen = desk.texts.seen
    concerned = text_window.instruments_concerned(desk, key)
    return fingerprint in seen or all(f"{fingerprint}/{instrument}" in seen for instrument in concerned)


def _forget_words(desk: Desk, now: int) -> None:
    """Drop the fingerprints that are too old to count, and the oldest ones if there is no room for another."""
    seen = desk.texts.seen
    oldest = now - desk.book.text.dedupe_hours * 3600 * NS_PER_S
    while seen and (len(seen) >= MAX_REMEMBERED or next(iter(seen.values())) < oldest):
        del seen[next(iter(seen))]


def _remember_words(desk: Desk, fingerprint: str, key: str, now: int) -> None:
    """Remember a text about all instruments once, and any other once for each of its instruments."""
    if _was_worded_before(desk, fingerprint, key):
        return
    concerned = text_window.instruments_concerned(desk, key)
    is_for_all = len(concerned) == len(desk.instrument_ids)
    seen_keys = [fingerprint] if is_for_all else [f"{fingerprint}/{instrument}" for instrument in concerned]
    for seen_key in seen_keys:
        desk.texts.seen.setdefault(seen_key, now)


# Claims


def on_timer(desk: Desk) -> None:
    """Flag accepted news items whose claims about a price move are contradicted by prices that have arrived since."""
    texts = desk.texts
    if not texts.unpriced:
        return

    unpriced = texts.unpriced
    texts.unpriced = []
    for each in unpriced:
        compared, excerpt, move = each
        if move.instrument not in desk.instruments:
            continue
        shown_pct = price_check.shown_pct(desk, move)
        if shown_pct >= move.needed_pct:  # the claim was true
            continue

        if price_check.is_priced(desk, move):
            texts.vetted = [other for other in texts.vetted if other.id != compared.id]
            text_window.exclude(desk, compared)
            _flag(desk, compared, excerpt, "no_price_move", move.words, move_pct=shown_pct, was_vetted=True)
        else:
            texts.unpriced.append(each)


def _has_same_claims(known: ComparedText, new: ComparedText) -> bool:
    """Return whether two texts make and doubt the same kinds of claims. An injection counts for nothing."""
    return known.reason != "injection" and (known.claims, known.doubts) == (new.claims, new.doubts)


def _claiming_the_same(desk: Desk, compared: ComparedText, others: Iterable[ComparedText]) -> list[ComparedText]:
    """Return the recent texts that make the same claim and come from other sources that the book lists."""
    features = compared.features
    may_confirm = compared.source.casefold() in desk.derived(_sources) and not compared.is_repost
    if not (desk.book.text.corroborate_min and compared.claims and features and may_confirm):
        return []

    oldest = compared.observed_at - desk.book.text.corroborate_min * NS_PER_MIN
    candidates = [
        each
        for each in others
        if each.observed_at >= oldest
        and each.key == compared.key
        and each.source.casefold() != compared.source.casefold()
        and each.source.casefold() in desk.derived(_sources)
        and not each.is_repost
        and _has_same_claims(each, compared)
    ]

    # Both texts will be vetted, so neither may add anything.
    candidates = [
        each
        for each in candidates
        if each.features and adds_nothing(each.features, features) and adds_nothing(features, each.features)
    ]

    # The two must also be alike: in meaning if the book compares that, and otherwise in wording.
    if desk.book.text.meaning_pct:
        return [
            each
            for each in candidates
            if each.features and is_retelling(each.features, features, desk.book.text.meaning_pct)
        ]
    alike = are_similar(compared.wording, [each.wording for each in candidates], CLAIM_SIMILAR_PCT)
    return [each for each, is_alike in zip(candidates, alike, strict=True) if is_alike]


# Answers


def _accept(desk: Desk, cause: Event, compared: ComparedText, text: str = "") -> NewsVetted:
    """Vet a text, and remember it for comparison."""
    if compares_by_similarity(desk):
        compared.reason = ""
        compared.expires_at = 0
        desk.texts.vetted.append(compared)

    # Without a list of sources, their names are remembered, so that a later lookalike is found out.
    if not desk.derived(_sources):
        names = desk.texts.names
        while len(names) >= MAX_REMEMBERED:
            del names[next(iter(names))]
        names.setdefault(skeleton(compared.source), compared.source.casefold())

    return desk.emit(
        NewsVetted, compared.key, cause.id, source=compared.source, sentiment=compared.sentiment, text=text
    )


def _flag(
    desk: Desk,
    compared: ComparedText,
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
    wait_ns = max(settings.review_wait_min, second_source_min) * NS_PER_MIN

    if wait_ns:
        alike = [each for each in desk.texts.waiting.values() if each.reason == reason]
        if reason == "injection" and _is_copy(desk, compared, alike):
            return desk.emit(NewsDiscarded, compared.key, compared.id, source=compared.source, reason="duplicate")

        # A text that is flagged after it was vetted waits from now, and any other from its arrival.
        compared.expires_at = (desk.now if was_vetted else compared.observed_at) + wait_ns
        compared.reason = reason
        desk.texts.waiting[compared.id] = compared
        while len(desk.texts.waiting) > MAX_WAITING:
            del desk.texts.waiting[next(iter(desk.texts.waiting))]

    return desk.emit(
        NewsFlagged,
        compared.key,
        compared.id,
        source=compared.source,
        reason=reason,
        claim=claim[:200],
        move_pct=move_pct,
        score=score,
        excerpt=cleaned(text)[:EXCERPT_CHARS] if wait_ns else "",
        expires_at=compared.expires_at,
        was_vetted=was_vetted,
    )


def review(desk: Desk, event: TextAccepted | TextRejected) -> list[NewsVetted]:
    """Accept or discard a flagged news item, as a person has decided.

    Return its `NewsVetted` event if it is accepted.
    """
    _forget(desk, event.observed_at)
    compared = desk.texts.waiting.pop(event.text, None)
    if compared is None:
        desk.refuse(f"text {event.text} does not wait for a person: it was decided, came too late, or is unknown")
    elif isinstance(event, TextAccepted):
        vetted = _accept(desk, event, compared, text=compared.id)
        text_window.include(desk, vetted)
        return [vetted]
    else:
        desk.emit(NewsDiscarded, compared.key, event.id, source=compared.source, reason="rejected", text=compared.id)
    return []
