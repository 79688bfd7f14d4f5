"""Which news, posts and documents a book's models may read."""

from decimal import Decimal
from typing import Annotated

from msgspec import Meta

from quorum.schemas.book.settings import (
    MANY,
    Amount,
    HalfLife,
    Hours,
    Likeness,
    Minutes,
    MinutesOrNone,
    Names,
    Percent,
    Seconds,
    Section,
    Weight,
    within,
)

PATIENCE_S = 25.0
"""How long all the sources that a book follows are waited for. GDELT's responses have been measured at 13 to 22 s."""
PACE_S = 1.2
"""A long watchlist gets this much for each symbol instead, because Yahoo and Finnhub take a request a second."""


def poll_patience_s(instrument_count: int) -> float:
    """Return how long one poll of the sources that a book follows may take."""
    return max(PATIENCE_S, PACE_S * instrument_count)


class TextSettings(Section, frozen=True, kw_only=True):
    """Which texts (news and posts) the book accepts, and how they are checked before a model sees them."""

    keys: Names = ()
    """Subjects whose texts the book uses, such as `[BTC]`. Empty uses those about its instruments and those with the
    key `market`. A listed subject that is none of the book's instruments is shown, under its name, in the questions
    about every instrument."""
    sources: Names = ()
    """Authors and publishers whose texts are accepted. Empty accepts every source."""
    max_age_s: Seconds = 3600
    """Maximum time from a text's publication to its arrival, in seconds. A text that arrives later is dropped as
    stale."""
    window_min: Minutes = 60
    """How long a text keeps appearing in the questions to voters, in minutes of trading time. If no question is asked
    in that time, the text still reaches the next question."""
    max_texts: Annotated[int, within(0, 64)] = 8
    """Maximum number of news stories in one question to the voters. The question shows the most important stories, and
    says how many texts were left out."""
    max_tokens: Annotated[int, within(50, 100_000)] | None = None
    """Budget for the news in a question about one instrument, in tokens of about four characters. Stories are added in
    the order of their importance until the next one does not fit. Null sets no budget."""
    max_chars: Annotated[int, within(40, 4_000)] = 400
    """Maximum length of each text in a question, in characters. Longer texts are cut. A company's own filing may have
    five times as many."""
    crash_move_pct: Percent | None = 2.0
    """Price move that confirms a text's claim of a crash or a surge, in percent. If the price has not moved that far in
    the last day or two, the text is withheld from models. A claim with a size needs half of that size instead: "down
    20 %" needs a fall of 10 %. Null turns this check off."""
    dedupe_hours: Hours = 24
    """How long a text is remembered so that its duplicates can be dropped, in hours."""
    source_weights: Annotated[
        dict[Annotated[str, Meta(pattern="^[^A-Z]+$", description="in lower case")], Weight], MANY
    ] = {}
    """Weight of each author or publisher in the mean sentiment that voters see. Write the names in lower case, as in
    `{reuters: 2}`. Sources that are not listed have a weight of 1."""
    half_life_min: HalfLife | None = None
    """Age, in minutes, at which a text has half the weight of a new one in the mean sentiment. With null, age does not
    matter."""
    similar_pct: Likeness = 0
    """Similarity of wording at or above which a text is dropped as a duplicate, in percent. 75 is a good value. With 0,
    a text is a duplicate only if it has the same words as a recent text."""
    corroborate_min: MinutesOrNone | None = None
    """How long a text with a major claim waits for a second source, in minutes. A text that reports a hack, a ban, an
    approval or the like is withheld from models until another of the `sources` reports the same. This also holds back
    much genuine news. 0 or null turns the check off."""
    review_min: MinutesOrNone | None = None
    """How long a suspicious text waits for a person to approve it, in minutes. Models do not see it meanwhile. 0 drops
    such texts at once, and null uses `window_min`."""
    meaning_pct: Likeness = 0
    """Similarity of meaning at or above which two headlines count as one story, in percent. They must also have the
    same stance, names and numbers. The later headline is then a duplicate, or a second source for the earlier headline.
    60 is a good value. With 0, only the wording is compared."""

    @property
    def review_wait_min(self) -> int:
        """Minutes for which a flagged text waits for a person's review: `review_min`, or `window_min` if that
        is unset.
        """
        return self.window_min if self.review_min is None else self.review_min


DEFAULT_SEARCHES_USD = Decimal("0.1")


class DocumentSettings(Section, frozen=True, kw_only=True):
    """A library of filings, reports or playbooks. Relevant passages are quoted in the questions to models."""

    library: Annotated[str, Meta(min_length=1, max_length=4096)]
    """The file that `quorum import documents` wrote, relative to the book's file."""
    passages: Annotated[int, within(0, 20)] = 3
    """Number of passages that a question quotes for each instrument."""
    per_day_usd: Amount = DEFAULT_SEARCHES_USD
    """Maximum spending on searches of the library per UTC day, in USD. It matters only if the library uses Amazon Titan
    embeddings, which charge for each query. All searches of the book on this machine count toward the cap."""
