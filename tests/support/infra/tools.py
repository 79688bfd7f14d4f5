"""The type of a command-line tool that a test runs."""

from __future__ import annotations

from collections.abc import Callable

Tool = Callable[..., str]
