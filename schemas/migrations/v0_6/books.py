"""Books up to 0.6.0 were stored and printed with every default, and without a record of who had chosen a value."""

from decimal import Decimal, InvalidOperation
from typing import Any

_CHOSEN_CASH = {usual * scale for usual in (100_000, 10_000_000) for scale in (1, 100, 1_000, 10_000)}
"""The amounts that Quorum chose, by the currency and by whether the book had futures."""
_ONLY_WHEN_PRINTED = frozenset(
    "calendars currency cash periods_per_year mark_every_min replay features text analysts consensus rollout strategy"
    " exits risk breakers rag lessons execution venue models budget on_unrecorded operators accounts".split()
)
"""Nobody types all of these. `quorum books show` and `quorum new --full` printed them."""


def is_printed(written: dict[str, Any]) -> bool:
    """Return whether a file is a book that was printed with all its defaults."""
    return "origins" not in written and written.keys() >= _ONLY_WHEN_PRINTED


def origins_of(settings: dict[str, Any]) -> dict[str, Any]:
    """Return the section `origins` for a book with all its defaults. Any other value counts as its user's."""
    has_written_budget = "budget.per_day_usd" in _listed(
        _section(with_agreed_limits(settings), "budget"), "agreed_limits"
    )
    assumed = _inherited_costs(_section(settings, "venue"))
    if (cash := _number(settings.get("cash"))) in _CHOSEN_CASH and _may_be_scaled(settings):
        assumed.append(_entry("cash", cash))
    if not _section(settings, "analysts").get("models"):
        assumed.append("strategy.mode=advisory")
    return {"stated": ["budget.per_day_usd"] if has_written_budget else [], "assumed": assumed}


def lacks_agreed_limits(stored: bytes) -> bool:
    """Return whether the JSON of a book was stored before it listed the limits that are its user's consent."""
    return b'"agreed_limits"' not in stored


def with_agreed_limits(stored: dict[str, Any]) -> dict[str, Any]:
    """Return a stored book's settings with the limits under which it paid without asking.

    Those were all that differed from their defaults. A written daily limit of $10 was recorded as `*` in `agreed`.
    """
    budget = _section(stored, "budget")
    if not budget or "agreed_limits" in budget:
        return stored

    sections = {"budget": budget, "documents": _section(stored, "documents")}
    for name in _section(budget, "models"):
        sections[f"budget.models.{name}"] = _section(budget["models"], name)
    limits = {
        f"{path}.per_{span}_usd": _number(section.get(f"per_{span}_usd"))
        for path, section in sections.items()
        for span in ("hour", "day", "run")
    }

    agreed = _listed(budget, "agreed")
    defaults = {"budget.per_day_usd": None if "*" in agreed else 10, "documents.per_day_usd": Decimal("0.1")}
    written = sorted(path for path, usd in limits.items() if usd not in (None, defaults.get(path)))
    return stored | {"budget": budget | {"agreed": [id for id in agreed if id != "*"], "agreed_limits": written}}


def _listed(section: dict[str, Any], name: str) -> list[Any]:
    listed = section.get(name)
    return list(listed) if isinstance(listed, list | tuple) else []


def _may_be_scaled(settings: dict[str, Any]) -> bool:
    instruments = settings.get("instruments")
    listed = instruments if isinstance(instruments, list | tuple) else ()
    has_futures = any(isinstance(instrument, dict) and instrument.get("kind") == "future" for instrument in listed)
    return has_futures or settings.get("currency") in ("JPY", "INR", "HUF", "KRW", "CLP", "IDR", "VND")


def _inherited_costs(venue: dict[str, Any]) -> list[str]:
    """Return the costs under `fees` that equal those of their venue, or else the book's."""
    fees = _section(venue, "fees")
    inherited = []
    for name in map(str, fees):
        parent = _section(fees, name.rpartition("@")[2]) if "@" in name else {}
        for cost, value in _section(fees, name).items():
            if value == (parent or venue).get(cost):
                inherited.append(_entry(f"venue.fees.{name}.{cost}", _number(value)))
    return inherited


def _entry(path: str, number: Decimal | None) -> str:
    return f"{path}=null" if number is None else f"{path}={number.normalize():f}"


def _number(value: object) -> Decimal | None:
    """Return a number that may be stored as text."""
    try:
        number = Decimal(str(value))
    except InvalidOperation:
        return None
    return number if number.is_finite() else None


def _section(settings: dict[str, Any], name: str) -> dict[str, Any]:
    """Return a section of a book; an empty one if it is no map, which the book's parser reports."""
    section = settings.get(name)
    return section if isinstance(section, dict) else {}
