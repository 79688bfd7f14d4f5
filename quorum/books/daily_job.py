"""What the book of `quorum ask` states about its questions, so that a backtest, paper and live ask the same ones."""

from typing import Any

from quorum.connectors.keys import ALPACA_KEYS
from quorum.runtime.environment import VARIABLES
from quorum.schemas.book.bar_defaults import DAY_MIN
from quorum.schemas.migrations.books import lifted_file
from quorum.schemas.zones import DAY_S

ARCHIVE = "archive"
CASSETTE = "cassette"
TEXT_AGE_S = 8 * DAY_S
"""A first question has the filings of a week."""
_KEYS = {"alpaca": ALPACA_KEYS, "finnhub": ("FINNHUB_API_KEY",), "edgar": ("EDGAR_IDENTITY",)}


def is_in_ask_folder(written: dict[str, Any]) -> bool:
    """Return whether a book's file keeps its downloads and answers where `quorum ask` does."""
    replay = written.get("replay")
    return written.get("archive") == ARCHIVE and isinstance(replay, dict) and replay.get("cassette") == CASSETTE


def text_settings(horizon_min: int) -> dict[str, int]:
    """Return the section `text` of a daily job. Models have no memory, so a story is repeated while a vote holds."""
    return {"max_age_s": TEXT_AGE_S, "window_min": max(DAY_MIN, horizon_min)}


def up_to_date(written: dict[str, Any]) -> dict[str, Any]:
    """Return the settings of a book's file in today's form. For a daily job, that may depend on the user's keys."""
    sources_with_keys = [source for source, variables in _KEYS.items() if all(map(VARIABLES.get, variables))]
    return lifted_file(written, sources_with_keys)
