"""Classifies the reasons for which records were refused."""

from __future__ import annotations

import re

DUPLICATE = "duplicate"
CONFLICT = "conflict"
UNKNOWN_KEY = "unknown_key"
"""The record is valid, but no book used its key at that time."""
REASONS: tuple[tuple[str, re.Pattern[str]], ...] = (
    (DUPLICATE, re.compile(r": is a duplicate of an event taken before$")),
    (CONFLICT, re.compile(r": is that of another event taken before$")),
    ("stale", re.compile(r": is stale: (written [\d,]+ s after it was observed|[\d,]+ s before the newest tick)$")),
    (UNKNOWN_KEY, re.compile(r": (there is no book .*|.* has been retired)$")),
    ("wrong_topic", re.compile(r"(: belongs on topic|, so it reads only) [a-z-]+$")),
    ("unreadable", re.compile(r"^record\b")),
)
"""Classes of refusals, with a pattern for their messages. Any other refusal is `invalid`: a field has an invalid
value."""


def reason_class(reason: str) -> str:
    """Return the class of a refusal. The set of classes is fixed, so no outside text can become a metric label."""
    return next((name for name, pattern in REASONS if pattern.search(reason)), "invalid")
