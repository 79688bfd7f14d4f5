"""Decides which of a book's spending limits are the user's consent to pay.

A limit counts if the user gives it in a command or a call, or if it stands in a file that they trust. Its path is then
listed in `budget.agreed_limits`, and travels with the book, also to a gateway on another machine. No file can fill that
list: `read_settings` replaces it.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from msgspec.structs import replace

from quorum.schemas.book.book import Book

_CONSENT = "agreed", "agreed_limits"
_WITH_LIMITS = "budget", "documents"
_LIMITS_ON_SUMS = "per_hour_usd", "per_day_usd", "per_run_usd"


def limits_in(settings: Mapping[str, Any]) -> list[str]:
    """Return the paths of the spending limits in nested settings, whose keys may be dotted paths."""
    sections = {name: value for name, value in settings.items() if str(name).partition(".")[0] in _WITH_LIMITS}
    return [path for path in _paths_in(sections) if path.rpartition(".")[2] in _LIMITS_ON_SUMS]


def _paths_in(settings: Mapping[str, Any]) -> Iterator[str]:
    for name, value in settings.items():
        if isinstance(value, Mapping):
            yield from (f"{name}.{path}" for path in _paths_in(value))
        else:
            yield str(name)


def agreed_in(settings: Mapping[str, Any]) -> list[str]:
    """Return the paths of the limits that the user has agreed to, in a book's settings."""
    budget = settings.get("budget")
    listed = budget.get("agreed_limits") if isinstance(budget, dict) else None
    return list(map(str, listed)) if isinstance(listed, list | tuple) else []


def with_consent(settings: dict[str, Any], limits: Iterable[str]) -> dict[str, Any]:
    """Return a book's settings in which the user has agreed to these limits, and to nothing else."""
    budget = settings.get("budget", {})
    if not isinstance(budget, dict):  # the book's parser reports it
        return settings
    budget = {name: value for name, value in budget.items() if name not in _CONSENT}
    if agreed := sorted(set(limits)):
        budget["agreed_limits"] = agreed
    return settings | {"budget": budget} if budget or "budget" in settings else settings


def agreed_to(book: Book, limits: Iterable[str] = (), model_ids: Iterable[str] = ()) -> Book:
    """Return a book whose user has agreed to these limits, has said yes to these models, and to nothing else."""
    budget = replace(book.budget, agreed=tuple(sorted(set(model_ids))), agreed_limits=tuple(sorted(set(limits))))
    return replace(book, budget=budget)
