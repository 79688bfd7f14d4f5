"""The retry policy: exponential backoff with jitter, and never sooner than the other side has asked.

It only computes waits. Callers supply clock and randomness, so the pure executor shares it with the connectors.
"""

_MAX_DOUBLINGS = 32


def backoff_s(
    failures: int, first_s: float, longest_s: float, *, doublings: int = 1, asked_s: float = 0.0, draw: float = 1.0
) -> float:
    """Return the seconds to wait after `failures` consecutive failures.

    The wait starts at `first_s` and doubles `doublings` times with each further failure, up to `longest_s`. `draw` is a
    random number for jitter: 0 halves the wait and 1 leaves it unchanged. The result is at least `asked_s`, the delay
    that a server has asked for.
    """
    wait_s = min(first_s * (1 << min(doublings * (failures - 1), _MAX_DOUBLINGS)), longest_s)
    return max(wait_s * (1 + draw) / 2, asked_s)
