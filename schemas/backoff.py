"""The retry policy: exponential backoff with jitter, and never sooner than the other side has asked.

It only computes waits. Callers supply clock and randomness, so the pure executor shares it with the connectors.
"""

_MAX_DOUBLINGS = 32


def backoff_s(
    failures: int, first_s: float, longest_s: float, *, doublings: int = 1, asked_s: float = 0.0, draw: float = 1.0
) -> float:
    """Return the wait after this many failures in a row: `first_s`, then `doublings` per failure up to `longest_s`.

    A random `draw` from 0 to 1 shortens it by up to half. It is never less than `asked_s`.
    """
    wait_s = min(first_s * (1 << min(doublings * (failures - 1), _MAX_DOUBLINGS)), longest_s)
    return max(wait_s * (1 + draw) / 2, asked_s)
