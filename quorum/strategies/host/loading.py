"""Runs a strategy file as an ordinary module. It may import anything, so the caller decides whether to trust it."""

from __future__ import annotations

import linecache
import sys
from types import ModuleType

from quorum.agents.series.define import Definition
from quorum.agents.series.loading import rule_in
from quorum.connectors.files.consent import guard_keys
from quorum.schemas.book.code import Code
from quorum.strategies.library import library


def load_strategy(code: Code) -> Definition:
    """Return a file's rule or portfolio. The file runs anew each time, so no run sees the globals of another.

    Raises BookError unless it marks exactly one function, and whatever the file itself raises.
    """
    if code not in library().values():
        guard_keys(code)
    name = f"quorum_strategy_{code.sha256[:16]}"
    module = sys.modules[name] = ModuleType(name)  # dataclasses and pickle look a class's module up there
    # Tracebacks and debuggers then show the text that runs, even if the file has been edited since.
    linecache.cache[code.file] = len(code.source), None, code.source.splitlines(keepends=True), code.file
    exec(compile(code.source, code.file, "exec", dont_inherit=True), vars(module))  # noqa: S102 - that is the point
    return rule_in(code, vars(module))
