"""Lifts the settings of a book, as a run or a log stored them, or as its user wrote them."""

from collections.abc import Sequence
from typing import Any

import msgspec

from quorum.schemas.migrations.v0_4 import books as v0_4
from quorum.schemas.migrations.v0_5 import books as v0_5
from quorum.schemas.migrations.v0_6 import books as v0_6


def as_it_ran(stored: bytes) -> bytes:
    """Return the JSON of a stored book, with the values that it ran with. Raises msgspec.DecodeError."""
    stored = _with_consent(stored)
    if not v0_4.has_stored(stored):
        return stored
    return msgspec.json.encode(settings_as_they_ran(msgspec.json.decode(stored)))


def _with_consent(stored: bytes) -> bytes:
    if not v0_6.lacks_agreed_limits(stored):
        return stored
    return msgspec.json.encode(v0_6.with_agreed_limits(msgspec.json.decode(stored, type=dict[str, Any])))


def settings_as_they_ran(stored: dict[str, Any]) -> dict[str, Any]:
    """Return what `as_it_ran` does, apart from consent, for settings that are already decoded."""
    return v0_4.with_free_nights(v0_4.without_rollout_horizon(stored))


def with_stored_origins(stored: dict[str, Any]) -> dict[str, Any]:
    """Return a stored book's settings with a section `origins`."""
    origins = stored.get("origins")
    is_traced = isinstance(origins, dict) and origins.get("stated") is not None
    return stored if is_traced else stored | {"origins": v0_6.origins_of(stored)}


def as_its_file_reads(stored: bytes) -> bytes:
    """Return the JSON of a stored book, with the values that its unedited file gets today. Raises DecodeError."""
    stored = _with_consent(stored)
    if not v0_4.has_stored(stored):
        return stored
    settings = v0_4.without_rollout_horizon(msgspec.json.decode(stored))
    return msgspec.json.encode(v0_4.without_unstated_rates(settings))


def lifted_file(written: dict[str, Any], sources_with_keys: Sequence[str]) -> dict[str, Any]:
    """Return the settings of a user's file in today's form. The user has the keys of `sources_with_keys`."""
    lifted = v0_5.with_inputs_of_daily_job(v0_4.without_rollout_horizon(written), sources_with_keys)
    return with_stored_origins(lifted) if v0_6.is_printed(lifted) else lifted


def as_the_user_stated(written: dict[str, Any], text: str) -> dict[str, Any]:
    """Return the settings that were parsed from a file's `text`, without any consent that Quorum has written itself."""
    return v0_5.without_generated_budget(written, text)
