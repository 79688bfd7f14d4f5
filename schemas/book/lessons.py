"""The sections in which a book learns from its closed trades: the memory of similar ones, and lessons."""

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
    """Compares each entry with the book's closed trades, and rejects it if the most similar ones lost too often."""

    min_similar_trades: Neighbours = 3
    """Number of similar closed trades that are needed to judge an entry. An entry with fewer is rejected, except during
    the start that `first_trades` allows."""
    first_trades: Annotated[int, within(0, 150_000)] | None = 50
    """Number of closed trades to collect before entries are rejected for having too few similar trades. Only trades
    within `max_age_days` count. With null, no entry is rejected for that reason."""
    min_weighted_win_rate: Share = 0.5
    """Win rate of the similar closed trades below which an entry is rejected. Trades are weighted by similarity and
    age. With 0, the similar trades are logged, but nothing is rejected."""
    max_similar_trades: Neighbours = 10
    """Maximum number of closed trades by which an entry is judged. The most similar trades are used."""
    min_similarity: Annotated[float, within(0.01, 1)] = 0.5
    """How similar the market at a closed trade's entry must be to the present market for that trade to count. 1 means
    identical."""
    half_life_days: Days = 30.0
    """Age at which a trade has half the weight of a new one, in days."""
    max_age_days: Days = 120.0
    """Age at which a closed trade no longer counts, in days. A rejected entry produces no new trade, so a series of
    rejections ends only when the losing trades reach this age."""
    max_trades: Annotated[int, within(1, 150_000)] = 100_000
    """Maximum number of closed trades that the book remembers. The oldest are dropped first. The upper bound limits the
    size of the book's snapshots."""
    show_to_models: bool = False
    """Show the similar closed trades and their results to the models in every question."""

    @property
    def holds_unfamiliar(self) -> bool:
        """Whether an entry can be blocked because there are too few similar past trades to judge it by."""
        return self.first_trades is not None and self.min_weighted_win_rate > 0


class LessonSettings(Section, frozen=True, kw_only=True):
    """A lesson is a filter that rejects entries under conditions in which the book has lost money.

    An example is "no short entries on Sundays". The book can find lessons in its closed trades, or you can write them
    yourself.
    """

    learn: bool = False
    """Search the closed trades for conditions under which the book loses, and propose them as lessons."""
    every_hours: Hours | None = 24
    """Interval between reviews of the closed trades, in hours. With 24, the review is at midnight UTC. With null, only
    `quorum control learn` starts a review."""
    trust: bool = False
    """Apply proposed lessons at once, without waiting for an operator's approval."""
    min_trades: Annotated[int, within(5, 1_000)] = 20
    """Minimum number of trades that must meet a lesson's conditions. It applies twice: to the earlier trades in which
    the lesson is found, and to the later trades on which it is tested."""
    window_trades: Annotated[int, within(30, 10_000)] = 2_000
    """Number of most recent closed trades that are searched for lessons. It is bounded because the book makes no
    trading decisions during a search."""
    max_p_value: Share = 0.01
    """Highest p-value at which a lesson passes its out-of-sample test on later trades."""
    ttl_days: Annotated[int, within(1, 3_660)] = 90
    """Time from the proposal of a lesson to its expiry, in days."""
    avoid: tuple[Conditions, ...] = ()
    """Conditions under which you want entries rejected. For example, `[[weekday=sun, side=short]]` rejects short
    entries on Sundays. Each inner list is a lesson that never expires, and all of its conditions must hold."""

    @property
    def is_on(self) -> bool:
        """Whether the book filters entries by lessons, either learned (`learn`) or written by hand (`avoid`)."""
        return self.learn or bool(self.avoid)

    @property
    def fewest_trades(self) -> int:
        """The minimum number of closed trades from which a lesson can be learned.

        The last third of them must have room for `min_trades` trades that match the lesson, and as many that do not.
        """
        return 6 * self.min_trades


def known_conditions(models: Iterable[str]) -> Conditions:
    """Return every condition that a lesson (a filter on entries) may use, such as `side=long` or `hour=09`.

    Each name in `models` adds a condition `model=NAME`.
    """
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
    """Join a lesson's conditions into a phrase, such as `side=long and hour=09`."""
    return " and ".join(conditions)
