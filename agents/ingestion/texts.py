"""Decides which texts models may see: on topic, from a known source, fresh, new, and not contradicted by prices.

Every text gets exactly one answer: vetted, discarded with a reason, or flagged. A flagged text may wait for a person
or, if it makes a claim, for a second source. It is then vetted or discarded. The one answer that is ever taken back is
to a claim about prices that the book had not seen yet: `recheck_price_claims` flags that text if they refute it.

A text's `key` is the subject that it is filed under. A *claim* is a kind of news that would move a market, such as a
hack or a ban. A *trusted* source is one that the book lists in `text.sources`.
"""

from collections.abc import Iterable

from quorum.agents import agenda
from quorum.agents.desk import Desk
from quorum.agents.ingestion import price_check, text_window
from quorum.agents.state.ingestion import ClaimedMove, ComparedText, UncheckedPriceClaim
from quorum.agents.text.disguise import cleaned, skeleton
from quorum.agents.text.examination import Examination, examine
from quorum.agents.text.headlines import adds_nothing, is_retelling, may_differ
from quorum.agents.text.injection import MIN_FLAGGED_SCORE
from quorum.agents.text.similarity import are_similar, is_contained_in_any
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.texts import TextSettings
from quorum.schemas.events.control import TextAccepted, TextRejected
from quorum.schemas.events.decisions import NewsDiscarded, NewsFlagged, NewsVetted
from quorum.schemas.events.texts import NewsPublished, TweetPosted

MAX_REMEMBERED = 4096
"""Maximum number of word fingerprints, and of source names, that are remembered. The oldest are dropped first."""
MAX_COMPARED = 512
"""Maximum number of vetted texts kept for comparison by similarity. The oldest are dropped first."""
MAX_WAITING = 256
"""Maximum number of flagged texts that wait for a person or a second source, and of unchecked claims about prices."""
EXCERPT_CHARS = 280
MAX_CLAIM_CHARS = 200
CONTAINED_PCT = 80
"""A text is a duplicate if another contains this percentage of it, as an article contains its headline."""
CLAIM_SIMILAR_PCT = 30
"""Minimum similarity, in percent, at which two texts with the same kind of claim make the same claim."""


def vet(desk: Desk, event: TweetPosted | NewsPublished) -> list[NewsVetted]:
    """Accept, discard or flag a news item or a tweet, and store it for the voters unless it is discarded.

    If it is accepted, return the `NewsVetted` events of the waiting texts that it confirms, followed by its own.
    """
    if isinstance(event, TweetPosted):
        source = event.author
        headline = event.text
        full_text = event.text
    else:
        source = event.source
        headline = event.title
        full_text = f"{event.title}. {event.text}"

    recheck_price_claims(desk)  # this text may cause a question, which must not show texts that prices have refuted
    outcomes = _apply_filters(desk, event, source, headline, full_text)
    outcome = outcomes[-1]  # the earlier ones are of the texts that this one confirms

    if isinstance(outcome, NewsDiscarded):
        if outcome.reason == "duplicate" and isinstance(event, NewsPublished):
            text_window.add_copying_source(desk.texts, event)
    elif desk.has_voters:  # a flagged text is stored too, since it may yet be vetted
        text_window.store_for_prompts(desk, event, source, full_text if event.text else headline)

    vetted_events = [emitted for emitted in outcomes if isinstance(emitted, NewsVetted)]
    for vetted_event in vetted_events:
        text_window.release_to_voters(desk, vetted_event)
    return vetted_events


def compares_by_similarity(book: Book) -> bool:
    """Return whether the book compares texts for similarity, and not only for identical wording."""
    settings = book.text
    return bool(settings.similar_pct or settings.corroborate_min or settings.meaning_pct)


def _trusted_sources(desk: Desk) -> frozenset[str]:
    """Return the names of the sources that the book trusts, in lower case."""
    return frozenset(source.casefold() for source in desk.book.text.sources)


def _trusted_skeletons(desk: Desk) -> frozenset[str]:
    """Return the trusted sources' names in the form that lookalike spellings share, for detecting impostors."""
    return frozenset(map(skeleton, desk.book.text.sources))


def _apply_filters(desk: Desk, event: Event, source: str, headline: str, full_text: str) -> list[Event]:
    """Run a news item or a tweet through the filters, and emit and return the outcome: vetted, discarded or flagged.

    If the text confirms waiting texts as their second source, their `NewsVetted` events come first.
    """
    discard_reason = _why_discarded_unread(desk, event, source)
    if discard_reason:
        return [desk.emit(NewsDiscarded, event.key, event.id, source=source, reason=discard_reason)]

    is_article = isinstance(event, NewsPublished)
    examination = examine(
        full_text, headline, is_article=is_article, compares_by_similarity=compares_by_similarity(desk.book)
    )
    if not examination.has_words:
        return [desk.emit(NewsDiscarded, event.key, event.id, source=source, reason="empty")]
    if event.observed_at - event.occurred_at > desk.book.text.max_age_s * NS_PER_S:
        return [desk.emit(NewsDiscarded, event.key, event.id, source=source, reason="stale")]

    text = _to_compared_text(event, source, examination)
    injection = examination.injection
    if injection.score >= MIN_FLAGGED_SCORE:
        return [_flag(desk, text, full_text, "injection", ", ".join(injection.rules), score=injection.score)]
    return _check_against_news_and_prices(desk, event, text, examination, full_text)


def _check_against_news_and_prices(
    desk: Desk, event: Event, text: ComparedText, examination: Examination, full_text: str
) -> list[Event]:
    """Vet a text, unless it is a duplicate, claims a price move that did not happen, or still needs a second source.

    Return the emitted events: `NewsVetted` for the waiting texts that this one confirms, and then its own outcome.
    """
    # A market-moving claim, such as a hack, may need a second source, or be the second source of waiting texts.
    needs_second_source = bool(desk.book.text.corroborate_min and text.claims)
    if needs_second_source:
        text.doubts = examination.doubts  # "not hacked" must not confirm "hacked"
    confirmed_texts = _corroborating_texts(desk, text, desk.texts.waiting.values())

    unconfirmed_move = None
    if examination.mentions_price_move:
        unconfirmed_move = price_check.find_unconfirmed_move(desk, event, full_text)

    # Only recent texts make this one a duplicate. Its fingerprint is looked up before it is added.
    _drop_expired_texts(desk, text.observed_at)
    _drop_old_fingerprints(desk.texts.fingerprints, desk.book.text, text.observed_at)
    has_known_fingerprint = _is_fingerprint_known(desk, text.fingerprint, text.key)
    _remember_fingerprints(desk, text, examination.words_only_fingerprint)
    if _is_duplicate(desk, text, has_known_fingerprint=has_known_fingerprint, is_second_source=bool(confirmed_texts)):
        return [desk.emit(NewsDiscarded, event.key, event.id, source=text.source, reason="duplicate")]

    # A claimed move that prices do not show is false only if the prices up to the text's time have arrived.
    if unconfirmed_move:
        market = desk.instruments[unconfirmed_move.instrument].market
        if price_check.has_prices_to_check(market, unconfirmed_move):
            actual_pct = price_check.actual_move_pct(market, unconfirmed_move.side)
            return [_flag(desk, text, full_text, "no_price_move", unconfirmed_move.phrase, move_pct=actual_pct)]

    # The other source may be a text that waits, or one that was vetted before.
    if needs_second_source:
        has_second_source = bool(confirmed_texts or _corroborating_texts(desk, text, desk.texts.vetted))
        if not has_second_source:
            return [_flag(desk, text, full_text, "uncorroborated", ", ".join(text.claims))]

    # The text has passed, and so have the waiting texts that it confirms.
    outcomes: list[Event] = []
    for confirmed in confirmed_texts:
        del desk.texts.waiting[confirmed.id]
        outcomes.append(_accept(desk, event, confirmed, has_waited=True))
    if unconfirmed_move:
        _check_price_claim_later(desk, text, full_text, unconfirmed_move)
    outcomes.append(_accept(desk, event, text, has_waited=False))
    return outcomes


def _why_discarded_unread(desk: Desk, event: Event, source: str) -> str:
    """Return why a text is discarded for its key, source or id, whatever it says, or an empty string if it is not.

    A source is "disguised" if its name only looks like a known one. Lookalike names have the same `skeleton`.
    """
    if not text_window.instruments_concerned(desk, event.key):
        return "other_subject"

    trusted_sources = desk.cached(_trusted_sources)
    source_name = source.casefold()
    if trusted_sources and source_name not in trusted_sources:
        return "disguised" if skeleton(source) in desk.cached(_trusted_skeletons) else "unknown_source"

    # A book without a list of trusted sources knows those whose texts it has vetted before.
    if not trusted_sources and not source.isascii():
        known_source = desk.texts.source_by_skeleton.get(skeleton(source))
        if known_source is not None and known_source != source_name:
            return "disguised"

    # A tweet and a news item may have the same id. A person who accepts that id must mean only one text.
    if event.id in desk.texts.waiting:
        return "duplicate"
    return ""


def _to_compared_text(event: Event, source: str, examination: Examination) -> ComparedText:
    """Return what is kept of a text for comparing it with later ones."""
    return ComparedText(
        id=event.id,
        key=event.key,
        source=source,
        observed_at=event.observed_at,
        sentiment=examination.sentiment,
        claims=examination.claims,
        wording_vector=examination.wording_vector,
        features=examination.features,
        is_article=isinstance(event, NewsPublished),
        is_repost=isinstance(event, TweetPosted) and (event.is_retweet or event.text.startswith("RT @")),
        fingerprint=examination.fingerprint,
    )


# Duplicates


def _is_duplicate(desk: Desk, text: ComparedText, *, has_known_fingerprint: bool, is_second_source: bool) -> bool:
    """Return whether a text repeats a recent one: word for word, in nearly the same words, or as a paraphrase.

    `has_known_fingerprint` says whether a recent text had exactly its words. `is_second_source` says whether it
    confirms a flagged text that waits for one.
    """
    if _is_near_copy(desk.book.text, text, desk.texts.vetted):
        return True

    # A second source is meant to repeat the claim that it confirms.
    if is_second_source:
        return False

    waiting_texts = [waiting for waiting in desk.texts.waiting.values() if _has_same_claims(waiting, text)]
    is_exact_copy = has_known_fingerprint

    # An original may arrive after its reposts (retweets), and must not be discarded as their copy: a second source can
    # confirm only the original, so the claim would never be vetted.
    if not text.is_repost:
        same_wording = [
            earlier for earlier in (*waiting_texts, *desk.texts.vetted) if earlier.fingerprint == text.fingerprint
        ]
        has_only_reposts_before = bool(same_wording) and all(earlier.is_repost for earlier in same_wording)
        if has_only_reposts_before:
            is_exact_copy = False
        waiting_texts = [waiting for waiting in waiting_texts if not waiting.is_repost]

    return is_exact_copy or _is_near_copy(desk.book.text, text, waiting_texts) or _is_paraphrase(desk, text)


def _is_paraphrase(desk: Desk, text: ComparedText) -> bool:
    """Return whether a vetted text from the last `window_min` already tells a new text's story in other words."""
    settings = desk.book.text
    if text.features is None or not settings.meaning_pct:  # the book does not compare texts by meaning
        return False

    window_start = text.observed_at - settings.window_min * NS_PER_MIN
    for earlier in desk.texts.vetted:
        if earlier.observed_at <= window_start or earlier.key != text.key or earlier.features is None:
            continue

        adds_claim = any(claim not in earlier.claims for claim in text.claims)
        has_opposite_sentiment = earlier.sentiment * text.sentiment < 0
        if adds_claim or has_opposite_sentiment:
            continue

        # Only the same source or a trusted one counts. Otherwise anyone could silence news by posting a guess first.
        is_credible = earlier.source == text.source or earlier.source.casefold() in desk.cached(_trusted_sources)
        if is_credible and is_retelling(earlier.features, text.features, settings.meaning_pct):
            return True
    return False


def _is_near_copy(settings: TextSettings, text: ComparedText, earlier_texts: list[ComparedText]) -> bool:
    """Return whether a text is worded much like an earlier one about the same subject, or is contained in one."""
    if not settings.similar_pct:
        return False

    # One replaced word can be the news. It is ignored in a text without a claim, unless the book compares meanings,
    # so that a flood of cheering posts cannot pass by using synonyms.
    one_word_matters = bool(settings.meaning_pct or text.claims)

    # However alike their wording, texts that may say different things are no copies.
    candidate_vectors = []
    for earlier in earlier_texts:
        if earlier.key != text.key:
            continue
        may_say_otherwise = (
            text.features is not None
            and earlier.features is not None
            and may_differ(text.features, earlier.features, by_one_word=one_word_matters, by_numbers=text.is_article)
        )
        if not may_say_otherwise:
            candidate_vectors.append(earlier.wording_vector)

    if any(are_similar(text.wording_vector, candidate_vectors, settings.similar_pct)):
        return True
    return is_contained_in_any(text.wording_vector, candidate_vectors, max(CONTAINED_PCT, settings.similar_pct))


def _drop_expired_texts(desk: Desk, now: int) -> None:
    """Drop the vetted texts that are too old to have duplicates, and the flagged texts whose wait has ended."""
    texts = desk.texts
    dedupe_since = now - desk.book.text.dedupe_hours * 3600 * NS_PER_S
    while texts.vetted and (len(texts.vetted) > MAX_COMPARED or texts.vetted[0].observed_at < dedupe_since):
        del texts.vetted[0]

    expired_ids = [text_id for text_id, waiting in texts.waiting.items() if waiting.expires_at < now]
    for text_id in expired_ids:
        expired = texts.waiting.pop(text_id)

        # A claim that found no second source in time may be made again, so its words must not count as a duplicate.
        if expired.flag_reason == "uncorroborated":
            texts.fingerprints.pop(expired.fingerprint, None)
            for instrument in text_window.instruments_concerned(desk, expired.key):
                texts.fingerprints.pop(f"{expired.fingerprint}/{instrument}", None)


def _is_fingerprint_known(desk: Desk, fingerprint: str, key: str) -> bool:
    """Return whether every instrument that a text's key concerns has recently had a text with the same words."""
    fingerprints = desk.texts.fingerprints
    if fingerprint in fingerprints:  # a text about all instruments had them
        return True
    instruments = text_window.instruments_concerned(desk, key)
    return all(f"{fingerprint}/{instrument}" in fingerprints for instrument in instruments)


def _drop_old_fingerprints(observed_at_by_fingerprint: dict[str, int], settings: TextSettings, now: int) -> None:
    """Drop the fingerprints that are too old to make a text a duplicate, and enough others to leave room for one."""
    dedupe_since = now - settings.dedupe_hours * 3600 * NS_PER_S
    while observed_at_by_fingerprint:
        oldest_fingerprint, observed_at = next(iter(observed_at_by_fingerprint.items()))
        if observed_at >= dedupe_since and len(observed_at_by_fingerprint) < MAX_REMEMBERED:
            return
        del observed_at_by_fingerprint[oldest_fingerprint]


def _remember_fingerprints(desk: Desk, text: ComparedText, words_only_fingerprint: str) -> None:
    """Remember the hash of a text's words, so that a later text with the same words is discarded as a duplicate."""
    _add_fingerprint(desk, text.fingerprint, text.key, text.observed_at)

    # The fingerprint of a post leaves out its numbers, unless the post asserts something, such as a rise or a hack.
    # That of an article always includes them. So that a post which copies an article still matches, an article that
    # asserts nothing gets a second fingerprint without numbers.
    asserts_something = text.claims or (text.features and text.features.stances)
    if text.is_article and not asserts_something:
        _drop_old_fingerprints(desk.texts.fingerprints, desk.book.text, text.observed_at)
        _add_fingerprint(desk, words_only_fingerprint, text.key, text.observed_at)


def _add_fingerprint(desk: Desk, fingerprint: str, key: str, observed_at: int) -> None:
    """Record when the instruments that a text's key concerns first had a text with this fingerprint."""
    if _is_fingerprint_known(desk, fingerprint, key):
        return

    # The same words may be news for another instrument, so they are recorded per instrument unless they concern all.
    instruments = text_window.instruments_concerned(desk, key)
    if len(instruments) == len(desk.instrument_ids):
        desk.texts.fingerprints.setdefault(fingerprint, observed_at)
    else:
        for instrument in instruments:
            desk.texts.fingerprints.setdefault(f"{fingerprint}/{instrument}", observed_at)


# Claims


def _check_price_claim_later(desk: Desk, text: ComparedText, full_text: str, move: ClaimedMove) -> None:
    """Have a text's claim of a price move checked again within one bar, when the prices up to its time may be in."""
    if len(desk.texts.unchecked_price_claims) < MAX_WAITING:
        desk.texts.unchecked_price_claims.append(UncheckedPriceClaim(text, cleaned(full_text)[:EXCERPT_CHARS], move))
        agenda.set_timer(desk, desk.now + desk.bar_s * NS_PER_S)


def recheck_price_claims(desk: Desk) -> None:
    """Withdraw and flag the vetted texts whose claims of a price move are refuted by prices that have arrived since."""
    texts = desk.texts
    if not texts.unchecked_price_claims:
        return

    claims = texts.unchecked_price_claims
    texts.unchecked_price_claims = []
    for claim in claims:
        text, excerpt, move = claim
        if move.instrument not in desk.instruments:  # new settings have removed it
            continue

        market = desk.instruments[move.instrument].market
        actual_pct = price_check.actual_move_pct(market, move.side)
        if actual_pct >= move.min_confirming_pct:  # the claim was true
            continue
        if not price_check.has_prices_to_check(market, move):
            texts.unchecked_price_claims.append(claim)
            continue

        texts.vetted = [other for other in texts.vetted if other.id != text.id]
        text_window.withdraw(desk.texts, text)
        _flag(desk, text, excerpt, "no_price_move", move.phrase, move_pct=actual_pct, was_vetted=True)


def _has_same_claims(earlier: ComparedText, new: ComparedText) -> bool:
    """Return whether two texts make and doubt the same kinds of claims. A prompt injection never counts as such."""
    return earlier.flag_reason != "injection" and (earlier.claims, earlier.doubts) == (new.claims, new.doubts)


def _corroborating_texts(desk: Desk, text: ComparedText, earlier_texts: Iterable[ComparedText]) -> list[ComparedText]:
    """Return the earlier texts in which another trusted source has recently made the same claim as a new text.

    Each of them and the new text confirm one another. Reposts confirm nothing, since they are not independent.
    """
    settings = desk.book.text
    trusted_sources = desk.cached(_trusted_sources)
    source_name = text.source.casefold()
    features = text.features
    may_confirm = source_name in trusted_sources and not text.is_repost
    if not (settings.corroborate_min and text.claims and features and may_confirm):
        return []

    window_start = text.observed_at - settings.corroborate_min * NS_PER_MIN
    candidates = []
    for earlier in earlier_texts:
        if earlier.observed_at < window_start or earlier.key != text.key:
            continue
        earlier_source = earlier.source.casefold()
        is_independent = earlier_source != source_name and earlier_source in trusted_sources and not earlier.is_repost
        if not (is_independent and _has_same_claims(earlier, text)):
            continue
        # Both texts will be vetted, so neither may add a name or a number that the other does not confirm.
        if earlier.features and adds_nothing(earlier.features, features) and adds_nothing(features, earlier.features):
            candidates.append(earlier)

    # The two must also be alike: in meaning if the book compares that, and otherwise in wording.
    if settings.meaning_pct:
        return [
            earlier
            for earlier in candidates
            if earlier.features and is_retelling(earlier.features, features, settings.meaning_pct)
        ]
    candidate_vectors = [earlier.wording_vector for earlier in candidates]
    wording_matches = are_similar(text.wording_vector, candidate_vectors, CLAIM_SIMILAR_PCT)
    return [earlier for earlier, is_alike in zip(candidates, wording_matches, strict=True) if is_alike]


# Outcomes


def _accept(desk: Desk, cause: Event, text: ComparedText, *, has_waited: bool) -> NewsVetted:
    """Emit `NewsVetted` for a text, and remember the text for detecting its copies.

    `cause` is the text's event. For a text that has waited, it is the second source or the person's approval.
    """
    if compares_by_similarity(desk.book):
        text.flag_reason = ""
        text.expires_at = 0
        desk.texts.vetted.append(text)

    # A book without a list of trusted sources remembers their names, to detect a later impostor with a lookalike name.
    if not desk.cached(_trusted_sources):
        known_sources = desk.texts.source_by_skeleton
        while len(known_sources) >= MAX_REMEMBERED:
            oldest_skeleton = next(iter(known_sources))
            del known_sources[oldest_skeleton]
        known_sources.setdefault(skeleton(text.source), text.source.casefold())

    waited_text_id = text.id if has_waited else ""
    return desk.emit(NewsVetted, text.key, cause.id, source=text.source, sentiment=text.sentiment, text=waited_text_id)


def _flag(
    desk: Desk,
    text: ComparedText,
    wording: str,
    reason: str,
    claim: str,
    *,
    move_pct: float = 0.0,
    score: int = 0,
    was_vetted: bool = False,
) -> Event:
    """Withhold a text from the voters and emit `NewsFlagged`. If the book allows, it waits for a person or a source.

    `claim` says what was suspicious. `move_pct` is the actual move for a refuted claim about prices, and `score` is
    that of a prompt injection. A copy of an injection that already waits gets `NewsDiscarded` instead.
    """
    settings = desk.book.text
    second_source_wait_min = (settings.corroborate_min or 0) if reason == "uncorroborated" else 0
    wait_ns = max(settings.review_wait_min, second_source_wait_min) * NS_PER_MIN

    if wait_ns > 0:
        waiting = desk.texts.waiting
        # A person need not review the same attack twice.
        if reason == "injection":
            waiting_injections = [other for other in waiting.values() if other.flag_reason == "injection"]
            if _is_near_copy(settings, text, waiting_injections):
                return desk.emit(NewsDiscarded, text.key, text.id, source=text.source, reason="duplicate")

        # A text that is flagged after it was vetted waits from now, and any other from its arrival.
        text.expires_at = (desk.now if was_vetted else text.observed_at) + wait_ns
        text.flag_reason = reason
        waiting[text.id] = text
        while len(waiting) > MAX_WAITING:
            oldest_id = next(iter(waiting))
            del waiting[oldest_id]

    return desk.emit(
        NewsFlagged,
        text.key,
        text.id,
        source=text.source,
        reason=reason,
        claim=claim[:MAX_CLAIM_CHARS],
        move_pct=move_pct,
        score=score,
        excerpt=cleaned(wording)[:EXCERPT_CHARS] if wait_ns > 0 else "",  # for the person who reviews it
        expires_at=text.expires_at,
        was_vetted=was_vetted,
    )


def review(desk: Desk, event: TextAccepted | TextRejected) -> list[NewsVetted]:
    """Accept or discard a flagged text, as a person has decided. Return its `NewsVetted` event if it is accepted."""
    _drop_expired_texts(desk, event.observed_at)
    text_id = event.text
    text = desk.texts.waiting.pop(text_id, None)
    if text is None:
        desk.refuse("text_review_refused", text=text_id)
        return []

    if isinstance(event, TextRejected):
        desk.emit(NewsDiscarded, text.key, event.id, source=text.source, reason="rejected", text=text.id)
        return []

    vetted_event = _accept(desk, event, text, has_waited=True)
    text_window.release_to_voters(desk, vetted_event)
    return [vetted_event]
