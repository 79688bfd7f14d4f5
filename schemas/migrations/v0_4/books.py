"""Brings the settings of a book of 0.4.0 up to date."""

from typing import Any

import msgspec


class _Venue(msgspec.Struct):
    debit_pct: float | None = None


class _Book(msgspec.Struct):
    venue: _Venue = msgspec.field(default_factory=_Venue)


def is_current(stored: bytes | str) -> bool:
    """Return whether the JSON of a stored book is newer than 0.4.0. Raises msgspec.DecodeError."""
    return msgspec.json.decode(stored, type=_Book).venue.debit_pct is not None


def migrated(stored: dict[str, Any]) -> dict[str, Any]:
    """Return a stored book's settings with the overnight rates at which it ran. Those that it leaves out were 0."""
    venue = stored.get("venue", {})
    if not isinstance(venue, dict):
        return stored

    free = {"borrow_pct": 0.0, "funding_pct": 0.0}
    rated: dict[str, Any] = free | {"debit_pct": 0.0} | venue
    if isinstance(fees := venue.get("fees"), dict):
        rated["fees"] = {name: free | own if isinstance(own, dict) else own for name, own in fees.items()}
    return without_retired(stored) | {"venue": rated}


def without_retired(settings: dict[str, Any]) -> dict[str, Any]:
    """Return a book's settings without `rollout.horizon_min`. A rollout is scored over the questions' horizon."""
    rollout = settings.get("rollout")
    if not isinstance(rollout, dict):
        return settings
    return settings | {"rollout": {name: value for name, value in rollout.items() if name != "horizon_min"}}
