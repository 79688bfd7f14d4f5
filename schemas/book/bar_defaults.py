"""The defaults that follow the length of a book's bars."""

import math

from quorum.schemas.book.risk import USUAL_PRICE_AGE_S

HOUR_MIN = 60
DAY_MIN = 1440
LONG_BAR_MIN = 15
"""Bars at least this long, in minutes, get no questions between them and no latency."""
DAILY_NEWS_TOKENS = 1_200
"""Enough for a filing and 20 headlines. The whole question then still fits into a context of 4,096 tokens."""
_LONGEST_BAR_S = 366 * 86_400
"""Longer bars get the time limits of this length, which are still within their bounds."""


def defaults_for(bar_s: int) -> dict[str, object]:
    """Return the default values of the settings that depend on the bar length, for bars of `bar_s` seconds.

    The keys are dotted paths, such as `analysts.every_min`, in which `*` stands for any name. Long bars get no latency,
    so that a decision at the close fills at the next open.
    """
    bar_s = min(bar_s, _LONGEST_BAR_S)
    bar_min = math.ceil(bar_s / 60)
    every_min = max(15, bar_min)
    window_min = max(HOUR_MIN, bar_min)
    is_long = bar_min >= LONG_BAR_MIN
    is_daily = bar_min >= DAY_MIN
    return {
        "mark_every_min": min(window_min, DAY_MIN),
        "text.max_texts": 64 if is_daily else 8,
        "text.max_tokens": DAILY_NEWS_TOKENS if is_daily else None,
        "text.max_age_s": 60 * window_min,
        "text.window_min": window_min,
        "models.*.latency_ms": 0 if is_long else 200,
        "analysts.every_min": every_min,
        "analysts.deadline_s": min(max(30, bar_s // 10), 600),
        "analysts.on_news": not is_long,
        "strategy.bias_ttl_min": 4 * every_min,
        "risk.max_price_age_s": max(USUAL_PRICE_AGE_S, 120 * bar_min),
        "breakers.cooldown_min": window_min,
        "venue.latency_ms": 0 if is_long else 100,
    }
