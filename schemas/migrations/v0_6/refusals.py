"""Finds the code of a dead letter that was stored with a sentence alone. These sentences are frozen."""

import re

_CODES = {
    r": is a duplicate of an event taken before$": "duplicate",
    r": is that of another event taken before$": "conflict",
    r": is stale: (written [\d,]+ s after it was observed|[\d,]+ s before the newest tick)$": "stale",
    r": (there is no book .*|.* has been retired)$": "unknown_key",
    r"(: belongs on topic|, so it reads only) [a-z-]+$": "wrong_topic",
    r"^record\b": "unreadable",
}


def refusal_code(reason: str) -> str:
    """Return the code for the sentence with which a record was refused."""
    return next((code for pattern, code in _CODES.items() if re.search(pattern, reason)), "invalid")
