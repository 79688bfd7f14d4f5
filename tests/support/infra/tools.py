"""The type of a command-line tool that a test runs."""

from collections.abc import Callable

Tool = Callable[..., str]
