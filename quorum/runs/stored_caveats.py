"""Reads the caveats of a stored run."""

from collections.abc import Mapping

import msgspec

from quorum.runs.caveat import Caveat
from quorum.schemas.migrations.runs import code_and_finding


def as_record(stored: Caveat | str) -> Caveat:
    """Return a stored caveat as a record. That of a sentence has no values."""
    return stored if isinstance(stored, Caveat) else Caveat(*code_and_finding(stored))


def frame_caveats(facts: Mapping[str, object]) -> tuple[Caveat, ...] | None:
    """Return the caveats on a run's frames, given the facts in its summary; None if it was not made from frames."""
    stored = msgspec.convert(facts.get("frame_caveats"), list[Caveat | str] | None)
    return None if stored is None else tuple(map(as_record, stored))
