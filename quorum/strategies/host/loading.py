"""Runs a strategy file as an ordinary module. It may import anything, so the caller decides whether to trust it."""

from __future__ import annotations

import linecache
import sys
from collections.abc import Callable, Mapping
from dataclasses import replace
from types import ModuleType

from quorum.agents.series.define import Definition
from quorum.agents.series.loading import rule_in
from quorum.connectors.files.consent import guard_keys
from quorum.indicators import adjusted_close, ema
from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from quorum.strategies.library import library

Load = Callable[[Code], Mapping[str, object]]


def load_file(code: Code) -> Mapping[str, object]:
    """Return what a file defines. The file runs anew each time, so no run sees the globals of another.

    Raises whatever the file itself raises.
    """
    if code not in library().values():
        guard_keys(code)
    name = f"quorum_strategy_{code.sha256[:16]}"
    module = sys.modules[name] = ModuleType(name)  # dataclasses and pickle look a class's module up there
    # Tracebacks and debuggers then show the text that runs, even if the file has been edited since.
    linecache.cache[code.file] = len(code.source), None, code.source.splitlines(keepends=True), code.file
    exec(compile(code.source, code.file, "exec", dont_inherit=True), vars(module))  # noqa: S102 - that is the point
    return vars(module)


def load_strategy(book: Book, load: Load = load_file) -> Definition | None:
    """Return the rule or the portfolio that Quorum runs for a book. Raises BookError unless its file marks one."""
    if code := book.strategy.code:
        return rule_in(code, load(code))
    if book.strategy.rule != "ema_cross":
        return None
    cross = rule_in(code := library()["ema_cross"], load(code))
    periods = book.features.ema_fast, book.features.ema_slow
    cross.function.__defaults__ = tuple(ema(each, adjusted_close) for each in periods)  # a dividend is no fall
    return replace(cross, reenters=book.strategy.mode != "advisory")  # the desk then waits for a new vote
