"""Decides which texts models may see: from a known source, fresh, not a duplicate, not contradicted by prices.

Every text gets exactly one answer: vetted, discarded with a reason, or flagged. A flagged text may wait for a person
or, if it makes a claim, for a second source. It is then vetted or discarded.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from hashlib import blake2b

import msgspec

from quorum.agents import features as f
from quorum.agents.agent import Agent, Handler, State
from quorum.agents.features import Features
from quorum.agents.rules.indicators import ANCHOR_BARS
from quorum.agents.text.disguise import cleaned, folded, skeleton
from quorum.agents.text.gist import Gist, backs, covers, differ, gist_of
from quorum.agents.text.injection import FLAGGED_FROM, screen
from quorum.agents.text.lexicon import MOVE_CLAIMS, claims, polarity, words
from quorum.agents.text.similarity import contained, similar, sketch
from quorum.agents.text.table import table
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.book.book import Book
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


class ComparedText(msgspec.Struct, kw_only=True):
    """A text kept for comparison. While it waits, `reason` says why and `expires_at` until when."""

    id: str
    key: str
    source: str
    observed_at: int
    sentiment: float
    claims: tuple[str, ...] = ()
    """Kinds of claims that the text makes."""
    sketch: bytes = b""
    """Feature vector, see `agents.text.similarity`; empty if the book compares only words."""
    gist: Gist | None = None
    """None if the book compared neither facts nor meaning when the text came."""
    reason: str = ""
    expires_at: int = 0


class FactcheckState(State, kw_only=True):
    """`seen` maps the fingerprint of a text's words to the time at which it was first observed, oldest first.

    If the text does not concern all instruments, there is an entry `FINGERPRINT/INSTRUMENT` for each that it concerns.
    """

    seen: dict[str, int]
    vetted: list[ComparedText] = msgspec.field(default_factory=list)
    """Vetted texts, oldest first; empty if the book compares only words."""
    waiting: dict[str, ComparedText] = msgspec.field(default_factory=dict)
    """Waiting texts by id, oldest first."""
    names: dict[str, str] = msgspec.field(default_factory=dict)
    """Skeleton of each vetted source's name to the name, if the book does not list its sources."""


class Factcheck(Agent[FactcheckState]):
    """Vets, discards or flags each text."""

    name = "factcheck"

    def __init__(self, book: Book, features: Features) -> None:
        """`features` provides the price moves."""
        super().__init__(book, FactcheckState(seen={}))
        self._features = features
        self._sources = frozenset(source.casefold() for source in book.text.sources)
        self._looks = frozenset(skeleton(source) for source in book.text.sources)
        settings = book.text
        self._similar_pct = settings.similar_pct
        self._contained_pct = max(CONTAINED_PCT, self._similar_pct)
        self._corroborate = settings.second_source_wait_min * NS_PER_MIN
        self._review = settings.review_wait_min * NS_PER_MIN
        self._meaning_pct = settings.meaning_pct
        self._compares = bool(self._similar_pct or self._corroborate or self._meaning_pct)
        self._reads_gists = bool(self._meaning_pct) or (self._compares and settings.compare_facts)
        if self._reads_gists:
            table()  # a damaged table stops the book at its start, not at the first text

    def handlers(self) -> Mapping[type[Event], Handler]:
        """Return handlers for posts, news, and a person's decisions on flagged texts."""
        return {
            TweetPosted: self.on_tweet_posted,
            NewsPublished: self.on_news_published,
            TextAccepted: self.on_text_accepted,
            TextRejected: self.on_text_rejected,
        }

    def on_tweet_posted(self, event: TweetPosted) -> Iterator[Event]:
        """Vet a post."""
        own = not event.is_retweet and not event.text.startswith("RT @")
        return self._vet(event, event.author, event.text, headline=event.text, own=own)

    def on_news_published(self, event: NewsPublished) -> Iterator[Event]:
        """Vet an article."""
        return self._vet(event, event.source, f"{event.title}. {event.text}", headline=event.title, own=True)

    def _vet(self, event: Event, source: str, text: str, *, headline: str, own: bool) -> Iterator[Event]:
        """Yield `NewsVetted` for each waiting text that this one confirms, then the answer to this one.

        `own` is false for reposts.
        """
        tokens = words(folded(cleaned(text)))
        unfit = self._unfit(event, source, tokens)
        if unfit:
            yield self.emit(NewsDiscarded, event, event.key, source=source, reason=unfit)
            return
        entry = self._record(event, source, tokens, headline)
        if (screening := screen(text)).score >= FLAGGED_FROM:
            claim = ", ".join(screening.rules)
            yield self._flag(event, entry, text, "injection", claim=claim, score=screening.score)
            return
        released = self._claiming_the_same(entry, self.state.waiting.values()) if own else []
        if self._is_again(entry, tokens, released=bool(released)):
            yield self.emit(NewsDiscarded, event, event.key, source=source, reason="duplicate")
        elif (move_pct := self._missing_move(event, tokens)) is not None:
            claim = " ".join(token for token in tokens if token in MOVE_CLAIMS)
            yield self._flag(event, entry, text, "no_price_move", claim=claim, move_pct=move_pct)
        elif self._corroborate and entry.claims and not (released or self._is_corroborated(entry, own=own)):
            yield self._flag(event, entry, text, "uncorroborated", claim=", ".join(entry.claims))
        else:
            for each in released:
                del self.state.waiting[each.id]
                yield self._pass(event, each, text=each.id)
            yield self._pass(event, entry)

    def _unfit(self, event: Event, source: str, tokens: list[str]) -> str:
        """Return why a text is discarded before its content is checked, or an empty string."""
        if self._sources and source.casefold() not in self._sources:
            return "disguised" if skeleton(source) in self._looks else "unknown_source"
        if not source.isascii() and not self._sources:
            name = source.casefold()
            if self.state.names.get(skeleton(source), name) != name:
                return "disguised"
        if event.id in self.state.waiting:  # from the other topic; a person who accepts that id means the first text
            return "duplicate"
        if not tokens:
            return "empty"
        return "stale" if event.observed_at - event.occurred_at > self.book.text.max_age_s * NS_PER_S else ""

    def _record(self, event: Event, source: str, tokens: list[str], headline: str) -> ComparedText:
        return ComparedText(
            id=event.id,
            key=event.key,
            source=source,
            observed_at=event.observed_at,
            sentiment=polarity(tokens),
            claims=claims(tokens) if self._corroborate or self._reads_gists else (),
            sketch=sketch(tokens) if self._compares else b"",
            gist=gist_of(headline) if self._reads_gists else None,
        )

    # Duplicates

    def _is_again(self, entry: ComparedText, tokens: list[str], *, released: bool) -> bool:
        """Return whether a text repeats a recent one. A second source may repeat a claim that waits for one."""
        self._forget(entry.observed_at)
        if entry.gist and entry.gist.stances:  # words alone have no digits and no question mark
            tokens = [*tokens, *entry.gist.stances, *entry.gist.numbers]
        worded_before = self._was_worded_before(tokens, entry.key, entry.observed_at)
        if self._is_copy(entry, self.state.vetted):
            return True
        if released:
            return False
        waiting = [each for each in self.state.waiting.values() if each.reason != "injection"]
        return worded_before or self._is_copy(entry, waiting) or self._is_paraphrase(entry)

    def _is_paraphrase(self, entry: ComparedText) -> bool:
        """Return whether a vetted text from the last `window_min` already tells this story.

        It must come from a listed source or the same one. Otherwise anyone could silence news by posting a guess.
        """
        oldest = entry.observed_at - self.book.text.window_min * NS_PER_MIN
        if entry.gist is None or not self._meaning_pct:
            return False
        return any(
            covers(each.gist, entry.gist, self._meaning_pct)
            for each in self.state.vetted
            if each.observed_at > oldest
            and each.gist
            and each.key == entry.key
            and all(kind in each.claims for kind in entry.claims)
            and each.sentiment * entry.sentiment >= 0
            and (each.source == entry.source or each.source.casefold() in self._sources)
        )

    def _is_copy(self, entry: ComparedText, others: list[ComparedText]) -> bool:
        if not self._similar_pct:
            return False
        by_one_word = bool(self._meaning_pct or entry.claims)  # a flood of mere mood must not pass with synonyms
        near = [
            each.sketch
            for each in others
            if each.key == entry.key
            and not (entry.gist and each.gist and differ(entry.gist, each.gist, by_one_word=by_one_word))
        ]
        return any(similar(entry.sketch, near, self._similar_pct)) or any(
            contained(entry.sketch, near, self._contained_pct)
        )

    def _forget(self, now: int) -> None:
        """Forget texts that are too old to count."""
        oldest = now - self.book.text.dedupe_hours * 3600 * NS_PER_S
        vetted, waiting = self.state.vetted, self.state.waiting
        while vetted and (len(vetted) > MAX_COMPARED or vetted[0].observed_at < oldest):
            del vetted[0]
        for text in [text for text, entry in waiting.items() if entry.expires_at < now]:
            del waiting[text]

    def _was_worded_before(self, tokens: list[str], key: str, now: int) -> bool:
        """Return whether every instrument that `key` concerns has had the same words recently, and remember them."""
        seen = self.state.seen
        oldest = now - self.book.text.dedupe_hours * 3600 * NS_PER_S
        while seen and (len(seen) >= MAX_REMEMBERED or next(iter(seen.values())) < oldest):
            del seen[next(iter(seen))]
        fingerprint = blake2b(" ".join(tokens).encode(), digest_size=8).hexdigest()
        each = [f"{fingerprint}/{instrument}" for instrument in self._concerned(key)]
        if fingerprint in seen or all(entry in seen for entry in each):
            return True
        seen |= {entry: now for entry in self._entries(fingerprint, key) if entry not in seen}
        return False

    def _entries(self, fingerprint: str, key: str) -> list[str]:
        """Return the entries of `seen` for a text."""
        concerned = self._concerned(key)
        is_for_all = len(concerned) == len(self._features.instruments)
        return [fingerprint] if is_for_all else [f"{fingerprint}/{instrument}" for instrument in concerned]

    def _concerned(self, key: str) -> list[str]:
        return [instrument for instrument in self._features.instruments if self._features.concerns(key, instrument)]

    # Claims

    def _missing_move(self, event: Event, tokens: list[str]) -> float | None:
        """Return the largest price move, in percent, if a text claims a violent move that did not happen, else None."""
        moves = [
            f.window_move_pct(row)
            for instrument, row in zip(self._features.instruments, self._features.state.rows, strict=True)
            if row[f.BARS] > ANCHOR_BARS and self._features.concerns(event.key, instrument)
        ]
        largest = max((abs(move) for move in moves), default=None)
        if largest is None or largest >= self.book.text.crash_move_pct:
            return None
        return largest if any(token in MOVE_CLAIMS for token in tokens) else None

    def _claiming_the_same(self, entry: ComparedText, others: Iterable[ComparedText]) -> list[ComparedText]:
        """Return the recent texts that make the same claim and come from other sources that the book lists."""
        if not (self._corroborate and entry.claims) or entry.source.casefold() not in self._sources:
            return []
        oldest = entry.observed_at - self._corroborate
        near = [
            each
            for each in others
            if each.observed_at >= oldest
            and each.key == entry.key
            and each.reason != "injection"
            and each.source.casefold() != entry.source.casefold()
            and each.source.casefold() in self._sources
            and any(kind in entry.claims for kind in each.claims)
        ]
        if gist := entry.gist:  # both texts will be vetted, so neither may add anything
            near = [each for each in near if each.gist and backs(each.gist, gist) and backs(gist, each.gist)]
            if self._meaning_pct:
                return [each for each in near if each.gist and covers(each.gist, gist, self._meaning_pct)]
        alike = similar(entry.sketch, [each.sketch for each in near], CLAIM_SIMILAR_PCT)
        return [each for each, is_alike in zip(near, alike, strict=True) if is_alike]

    def _is_corroborated(self, entry: ComparedText, *, own: bool) -> bool:
        """Return whether another source has made the same claim in a vetted text."""
        return own and bool(self._claiming_the_same(entry, self.state.vetted))

    # Answers

    def _pass(self, cause: Event, entry: ComparedText, text: str = "") -> Event:
        """Vet a text, and remember it for comparison."""
        if self._compares:
            entry.reason, entry.expires_at = "", 0
            self.state.vetted.append(entry)
        if not self._sources:
            names = self.state.names
            while len(names) >= MAX_REMEMBERED:
                del names[next(iter(names))]
            names.setdefault(skeleton(entry.source), entry.source.casefold())
        return self.emit(NewsVetted, cause, entry.key, source=entry.source, sentiment=entry.sentiment, text=text)

    def _flag(
        self,
        event: Event,
        entry: ComparedText,
        text: str,
        reason: str,
        *,
        claim: str,
        move_pct: float = 0.0,
        score: int = 0,
    ) -> Event:
        """Withhold a text from the models, and let it wait if the book says so.

        A copy of a waiting injection is discarded instead.
        """
        patience = max(self._review, self._corroborate if reason == "uncorroborated" else 0)
        if patience:
            alike = [each for each in self.state.waiting.values() if each.reason == reason]
            if reason == "injection" and self._is_copy(entry, alike):
                return self.emit(NewsDiscarded, event, entry.key, source=entry.source, reason="duplicate")
            entry.reason, entry.expires_at = reason, entry.observed_at + patience
            self.state.waiting[entry.id] = entry
            while len(self.state.waiting) > MAX_WAITING:
                del self.state.waiting[next(iter(self.state.waiting))]
        return self.emit(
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

    # Decisions by people

    def on_text_accepted(self, event: TextAccepted) -> Iterator[Event]:
        """Vet a waiting text."""
        entry = self._awaited(event, event.text)
        yield self._pass(event, entry, text=entry.id) if entry else self._too_late(event, event.text)

    def on_text_rejected(self, event: TextRejected) -> Iterator[Event]:
        """Discard a waiting text."""
        entry = self._awaited(event, event.text)
        if entry:
            yield self.emit(NewsDiscarded, event, entry.key, source=entry.source, reason="rejected", text=entry.id)
        else:
            yield self._too_late(event, event.text)

    def _awaited(self, event: Event, text: str) -> ComparedText | None:
        """Remove and return a waiting text, or None if it no longer waits."""
        self._forget(event.observed_at)
        return self.state.waiting.pop(text, None)

    def _too_late(self, event: Event, text: str) -> Event:
        notice = f"text {text} does not wait for a person: it was decided, came too late, or is unknown"
        return self.emit(AlertRaised, event, severity="warning", text=notice)
