"""Counts the calls in a profile."""

from cProfile import Profile
from types import CodeType


def python_calls(profile: Profile) -> int:
    """Return how often Python functions were called. `runcall` records builtins too, whatever the profile was told."""
    return sum(each.callcount for each in profile.getstats() if isinstance(each.code, CodeType))
