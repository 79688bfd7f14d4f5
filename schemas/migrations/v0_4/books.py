"""Books of 0.4.0: holding a position overnight was free unless the file named a rate, and a rollout had a horizon."""

from typing import Any

import msgspec


class _Venue(msgspec.Struct):
    debit_pct: float | None = None


class _Book(msgspec.Struct):
    venue: _Venue = msgspec.field(default_factory=_Venue)


def has_stored(stored: bytes | str) -> bool:
    """Return whether 0.4.0 has stored this JSON of a book. Raises msgspec.DecodeError."""
    return msgspec.json.decode(stored, type=_Book).venue.debit_pct is None


def with_free_nights(stored: dict[str, Any]) -> dict[str, Any]:
    """Return a stored book's settings with the overnight rates at which it ran. Those that it leaves out were 0."""
    venue = stored.get("venue", {})
    if not isinstance(venue, dict):
        return stored

    free = {"borrow_pct": 0.0, "funding_pct": 0.0}
    rated: dict[str, Any] = free | {"debit_pct": 0.0} | venue
    if isinstance(fees := venue.get("fees"), dict):
        rated["fees"] = {name: free | own if isinstance(own, dict) else own for name, own in fees.items()}
    return stored | {"venue": rated}


def without_unstated_rates(stored: dict[str, Any]) -> dict[str, Any]:
    """Return a stored book's settings without the rates that its file lacked, so that they get today's defaults.

    A rate for borrowing or for a loan that the file did not name was stored as 0.
    """
    venue = _without_zero(stored.get("venue", {}), "borrow_pct")
    for section, rate in ("fees", "borrow_pct"), ("interest", "debit_pct"):
        if isinstance(rates_by_name := venue.get(section), dict):
            venue[section] = {name: _without_zero(rates, rate) for name, rates in rates_by_name.items()}
    return stored | {"venue": venue}


def _without_zero(rates: Any, rate: str) -> Any:  # noqa: ANN401 - decoding the book reports any other value than a map
    if not isinstance(rates, dict):
        return rates
    return {name: value for name, value in rates.items() if (name, value) != (rate, 0)}


def without_rollout_horizon(settings: dict[str, Any]) -> dict[str, Any]:
    """Return a book's settings without `rollout.horizon_min`. A rollout is scored over the questions' horizon."""
    rollout = settings.get("rollout")
    if not isinstance(rollout, dict):
        return settings
    return settings | {"rollout": {name: value for name, value in rollout.items() if name != "horizon_min"}}
