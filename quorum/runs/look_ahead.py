"""What a run has found out about look-ahead, as its summary stores it and as its reader is told."""

from collections.abc import Iterator, Mapping
from typing import Literal

import msgspec

from quorum.runs.caveat import Caveat
from quorum.schemas.book.book import Book
from quorum.strategies.library import FOLLOWERS, built_in_name, followed_suffix

LOOK_AHEAD = "look_ahead"
"""The name of the fact in a run's summary, and the code of the refusal."""
FEWEST_CHANGES = 12
"""Number of changes of position below which even perfect timing could be chance."""


class Foretold(msgspec.Struct, frozen=True):
    """How many bars ahead targets see, and their correlation with the prices' move until then."""

    bars: int
    correlation: float
    is_filled_forward: bool = False
    """Whether they see that far from the first bars of periods, as a resampled series does."""


class LookAheadCheck(msgspec.Struct, frozen=True, omit_defaults=True):
    """How a run's strategy was checked for look-ahead, and with what result."""

    is_recomputed: bool
    """Whether its answers were computed from earlier bars: bar by bar, or again without the later ones.

    That says nothing of the numbers that its code holds, such as a fitted model.
    """
    changes: int
    """How many changes of its targets were compared with the later prices."""
    foretold: Foretold | None = None
    zone: str = ""
    """The time zone of the user's frames, in which their days begin."""
    is_vectorized: bool = False
    """Whether it is a function of whole columns, which was called again on truncated ones."""
    reads_only_bars: bool = False
    """Whether it is a built-in rule that reads nothing but closed bars."""

    @property
    def verdict(self) -> Literal["found", "ruled out", "tested"]:
        """The result in a word or two, for programs."""
        if self.foretold:
            return "found"
        return "ruled out" if self.reads_only_bars else "tested"

    def in_brief(self) -> str:
        """Return what was done against look-ahead in a few words, or nothing if it was found or cannot be there."""
        if self.verdict != "tested":
            return ""
        recomputed = "recomputed without later bars" if self.is_vectorized else "run bar by bar"
        done = [recomputed] * self.is_recomputed + ["tested for foresight"] * (self.changes >= FEWEST_CHANGES)
        return f"Look-ahead: {', and '.join(done) or 'too few changes of position to test'}."

    def statement(self) -> str:
        """Return what was done against look-ahead and what could have passed, or nothing if it was found."""
        if self.foretold:
            return ""
        if self.reads_only_bars:
            return "The built-in rule cannot look ahead: it reads only the bars that have closed."

        done = []
        if self.is_recomputed and self.is_vectorized:
            done.append("the function was called again without the later bars at some points, and answered the same")
        elif self.is_recomputed:
            done.append("the strategy was shown one bar after the other")
        if self.changes >= FEWEST_CHANGES:
            done.append(f"{self.changes:,} changes of position were compared with later prices, and foretold nothing")
        found = f"Against look-ahead, {'; '.join(done)}. " if done else ""
        if self.changes < FEWEST_CHANGES:
            return f"{found}The position changed too seldom to show a leak in numbers that were made beforehand."
        return f"{found}A slight leak would pass, such as a number that was fitted on these bars."

    def caveats(self, book: Book) -> Iterator[Caveat]:
        """Yield the refusal if the targets foretell the prices."""
        foretold = self.foretold
        if foretold is None:
            return
        ahead = "one bar" if foretold.bars == 1 else f"{foretold.bars:,} bars"
        if foretold.is_filled_forward:
            yield Caveat.of(
                LOOK_AHEAD,
                "{name} foretells prices up to {ahead} ahead where a period starts, as a resampled series does once it"
                " is filled forward",
                "shift that series by one period before you fill it",
                name=_name_of_strategy(book),
                ahead=ahead,
            )
        else:
            yield Caveat.of(
                LOOK_AHEAD,
                "{name} foretells prices {ahead} ahead implausibly well (correlation {correlation:.2f}), as it would"
                " after `shift(-1)`, with a period's last value in its earlier rows, or from a model that was fitted on"
                " these bars",
                "compute each row, and fit each model, from that row and earlier ones",
                name=_name_of_strategy(book),
                ahead=ahead,
                correlation=foretold.correlation,
            )


def stored_check(facts: Mapping[str, object]) -> LookAheadCheck | None:
    """Return the check among a summary's facts; None if the run made none, as when only voters decide."""
    return msgspec.convert(facts.get(LOOK_AHEAD), LookAheadCheck | None)


def _name_of_strategy(book: Book) -> str:
    """Return the argument that has passed finished numbers, such as `signal[a]`, or else "The strategy"."""
    code = book.strategy.code
    arguments = {rule: argument for argument, rule in FOLLOWERS.items()}
    argument = arguments.get(built_in_name(code)) if code else None
    return argument + followed_suffix(code) if code and argument else "The strategy"
