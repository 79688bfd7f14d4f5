"""Sorts and shortens a run's warnings, so that routine ones, such as free borrowing, do not bury the others."""

from __future__ import annotations

from collections.abc import Iterable

FREE_SHORTS = "short positions paid nothing for borrowing"
_IN_SHORT = {
    FREE_SHORTS: "no fee for borrowing",
}
"""From the most important to the least."""
_GRAVE = (
    "Partial: ",
    "No trade was made",
    "stopped trading",
    "The account owes",
    "equity was below zero",
    "The venue closed",
    "With pessimistic fills",
    "is optimistic",
    "is too good",
    "means something only if",
    "may remember",
    "searches the web",
)
"""Phrases of the caveats that can void a result. Those are never folded away."""
FEW = 3


def _rank(caveat: str) -> int:
    return next((n for n, phrase in enumerate(_IN_SHORT, 1) if phrase in caveat), 0)


def by_importance(*caveats: str) -> tuple[str, ...]:
    """Return caveats with the routine ones last. The others keep their order."""
    return tuple(sorted(caveats, key=_rank))


def most_important(caveats: Iterable[str]) -> tuple[list[str], list[str]]:
    """Split caveats into those to show beside a result, and the rest.

    All grave ones are shown. If they are fewer than `FEW`, the next ones that are not routine fill their place.
    """
    distinct = list(dict.fromkeys(caveats))
    first = [each for each in distinct if any(phrase in each for phrase in _GRAVE)]
    first += [each for each in distinct if each not in first and not _rank(each)][: max(0, FEW - len(first))]
    return first, [each for each in distinct if each not in first]


def digest(caveats: Iterable[str]) -> str:
    """Shorten caveats for display: each gets a line, but routine ones, such as free borrowing, share one."""
    distinct = dict.fromkeys(caveats)
    lines = [each for each in distinct if not _rank(each)]
    if names := [name for phrase, name in _IN_SHORT.items() if any(phrase in each for each in distinct)]:
        lines.append(f"Routine: {', '.join(names)}; the result's `caveats` has the details.")
    return "\n".join(lines)
