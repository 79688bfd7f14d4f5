"""Book files that `quorum new` and `quorum ask` wrote up to 0.5.0."""

import re
from collections.abc import Sequence
from typing import Any

from quorum.schemas.zones import DAY_S

_DAY_MIN = 1_440
_TEXT_AGE_S = 8 * DAY_S
_GENERATED_BUDGET = (
    r"(?m)^(budget: \{per_day_usd: 10\} +# for all models, per real day, also in a backtest"
    r"|  per_day_usd: 10 +# Maximum spending per UTC day, in USD\.)$"
)


def without_generated_budget(written: dict[str, Any], text: str) -> dict[str, Any]:
    """Return a file's settings without the default budget that Quorum wrote. Untouched, it is none of the user's."""
    budget = _section(written, "budget")
    if "per_day_usd" not in budget or not re.search(_GENERATED_BUDGET, text):
        return written
    return written | {"budget": {name: value for name, value in budget.items() if name != "per_day_usd"}}


def with_inputs_of_daily_job(written: dict[str, Any], sources_with_keys: Sequence[str]) -> dict[str, Any]:
    """Return a file's settings. A daily job gets the sources and texts that `quorum ask` then added by itself."""
    if not _is_daily_job(written):
        return written

    added = [source for source in (*sources_with_keys, "yahoo", "earnings") if source not in written["follow"]]
    horizon_min = written["strategy"].get("bias_ttl_min")
    window_min = max(_DAY_MIN, horizon_min) if isinstance(horizon_min, int) else 4 * _DAY_MIN
    usual = {"max_age_s": _TEXT_AGE_S, "window_min": window_min}
    return written | {
        "follow": [*written["follow"], *added],
        "analysts": written["analysts"] | {"exact_times": True},
        "text": usual | written.get("text", {}) | {"max_age_s": _TEXT_AGE_S},
    }


def _is_daily_job(written: dict[str, Any]) -> bool:
    """Return whether `quorum ask` wrote a file up to 0.5.0. Since then it states `analysts.exact_times`."""
    analysts = _section(written, "analysts")
    is_in_ask_folder = written.get("archive") == "archive" and _section(written, "replay").get("cassette") == "cassette"
    is_well_formed = isinstance(written.get("follow"), list) and isinstance(written.get("text", {}), dict)
    is_daily = _section(written, "features").get("bar_s") == DAY_S
    votes_alone = "models" in analysts and _section(written, "strategy").get("rule") == "none"
    return is_in_ask_folder and is_well_formed and is_daily and votes_alone and "exact_times" not in analysts


def _section(written: dict[str, Any], name: str) -> dict[str, Any]:
    """Return a section of a book's file; an empty one if it is no map, which the book's parser reports."""
    section = written.get(name)
    return section if isinstance(section, dict) else {}
