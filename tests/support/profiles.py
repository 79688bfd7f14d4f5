"""Counts the calls in a profile."""

from cProfile import Profile
from types import CodeType


def python_calls(profile: Profile) -> int:
    """Return the number of calls to Python functions. `runcall` ignores `builtins=False`, so filter them here."""
    return sum(each.callcount for each in profile.getstats() if isinstance(each.code, CodeType))
