"""Reads the caveats of a stored run. Quorum 0.4.0 and earlier stored only their sentences."""

from collections.abc import Mapping

import msgspec

from quorum.runs.caveat import Caveat

_CODE_OF_PHRASE = {
    "Partial: ": "partial",
    "No trade was made": "no_trade",
    "stopped trading": "stopped",
    "The account owes": "debt",
    "equity was below zero": "debt",
    "The venue closed": "forced_close",
    "With pessimistic fills": "pessimistic",
    "is optimistic": "same_close",
    "lessons.avoid": "lessons",
    "means something only if": "predictions",
    "may remember": "cutoff",
    "searches the web": "web_search",
    "looks ahead": "look_ahead",
    "can look ahead": "look_ahead",
    "times the equity; for 60 %": "leverage",
    "but counts as weights": "leverage",
    "the price jumps": "split",
    "a tenth of their bar's volume": "volume",
    "the bars close on other days": "offset_bars",
    "The unit is basis points": "units",
    "write stop_pct=3": "units",
    "for 3 %, write 3": "units",
}
"""Only the codes that decide where a caveat is shown, or what a what-if need not ask."""


def as_record(stored: Caveat | str) -> Caveat:
    """Return a stored caveat as a record. That of a sentence has no values, and the remedy is part of its finding."""
    if isinstance(stored, Caveat):
        return stored
    code = next((code for phrase, code in _CODE_OF_PHRASE.items() if phrase in stored), "other")
    return Caveat(code, stored.removesuffix("."))


def frame_caveats(facts: Mapping[str, object]) -> tuple[Caveat, ...] | None:
    """Return the caveats on a run's frames, given the facts in its summary; None if it was not made from frames."""
    stored = msgspec.convert(facts.get("frame_caveats"), list[Caveat | str] | None)
    return None if stored is None else tuple(map(as_record, stored))
