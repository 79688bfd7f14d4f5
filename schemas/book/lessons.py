"""The sections in which a book learns from its closed trades: the memory of similar ones, and lessons."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Annotated, get_args

from quorum.schemas.book.hours import WEEKDAYS
from quorum.schemas.book.settings import Hours, Section, Share, within
from quorum.schemas.events.trades import Direction, Pattern
from quorum.schemas.fields import Regime

Conditions = tuple[str, ...]
"""Facts about an entry, each as `kind=value`."""
HOUR_BLOCKS = ("00-04", "04-08", "08-12", "12-16", "16-20", "20-24")
"""Few books trade often enough to judge a single hour."""
Neighbours = Annotated[int, within(1, 100)]
Days = Annotated[float, within(0.001, 10_000)]


class RagSettings(Section, frozen=True, kw_only=True):
    """Holds an entry back if the most similar closed trades have lost too often."""

    min_similar_trades: Neighbours = 3
    """Number of similar trades needed to judge an entry. With fewer it is held back, but see `first_trades`."""
    first_trades: Annotated[int, within(0, 150_000)] | None = 50
    """While the memory has fewer trades than this within `max_age_days`, an entry that it cannot judge passes. With
    null, it always does."""
    min_weighted_win_rate: Share = 0.5
    """Weighted win rate of the similar trades below which an entry is rejected. 0 only records what the memory
    finds."""
    max_similar_trades: Neighbours = 10
    """Maximum number of similar trades that count; the most similar are used."""
    min_similarity: Annotated[float, within(0.01, 1)] = 0.5
    """Similarity from which a closed trade counts; 1 is the same market situation."""
    half_life_days: Days = 30.0
    """Age at which a trade has half the weight of a new one, in days."""
    max_age_days: Days = 120.0
    """Age from which a trade no longer counts, in days. Rejected entries add no new trades, so only this ends a series
    of rejections."""
    max_trades: Annotated[int, within(1, 150_000)] = 100_000
    """Number of closed trades that the book keeps. The oldest go first. A snapshot must fit into one Kafka record."""
    show_to_models: bool = False
    """Put the similar trades into every question."""

    @property
    def holds_unfamiliar(self) -> bool:
        """Whether an entry can be held back for want of similar trades."""
        return self.first_trades is not None and self.min_weighted_win_rate > 0


class LessonSettings(Section, frozen=True, kw_only=True):
    """Lessons, which refuse entries under conditions in which the book has lost."""

    learn: bool = False
    """Review closed trades and propose lessons."""
    every_hours: Hours | None = 24
    """Interval between reviews, in hours; 24 is at midnight UTC. With null, only `quorum control learn` starts one."""
    trust: bool = False
    """Put lessons in force without an operator's approval."""
    min_trades: Annotated[int, within(5, 1_000)] = 20
    """Number of matching trades that are needed to find a lesson, and again to test it on later trades."""
    window_trades: Annotated[int, within(30, 10_000)] = 2_000
    """Number of latest trades to learn from. The book decides nothing else during a search, hence the bound."""
    max_p_value: Share = 0.01
    """Highest p-value at which a lesson passes the test on later trades."""
    ttl_days: Annotated[int, within(1, 3_660)] = 90
    """Time from the proposal of a lesson to its expiry, in days."""
    avoid: tuple[Conditions, ...] = ()
    """Your own lessons, each a list of conditions, as in `[[weekday=sun, side=short]]`. They do not expire."""

    @property
    def is_on(self) -> bool:
        """Whether a lesson can refuse an entry."""
        return self.learn or bool(self.avoid)

    @property
    def fewest_trades(self) -> int:
        """Number of trades whose last third can have `min_trades` both inside and outside a lesson."""
        return 6 * self.min_trades


def known_conditions(models: Iterable[str]) -> Conditions:
    """Return every condition that can hold in a book with these models."""
    values = {
        "side": get_args(Direction),
        "regime": get_args(Regime),
        "weekday": WEEKDAYS,
        "hours": HOUR_BLOCKS,
        "hour": [f"{hour:02}" for hour in range(24)],
        "pattern": get_args(Pattern),
        "model": models,
    }
    return tuple(f"{kind}={value}" for kind, each in values.items() for value in each)


def name_of(conditions: Conditions) -> str:
    """Return a lesson's conditions as one phrase."""
    return " and ".join(conditions)
