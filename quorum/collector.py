"""Pauses garbage collection during a run: each collection would scan everything in memory and free almost nothing."""

from __future__ import annotations

import gc
import sys
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def gc_paused() -> Iterator[None]:
    """Disable garbage collection within the context.

    For work that creates few reference cycles: imports, replays, audits.
    """
    was_on = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_on:
            gc.enable()


def freeze() -> None:
    """Exempt all objects from collection, for when they will last until the process ends.

    Not with DuckDB or PyTorch's Triton loaded: their bindings would report the frozen objects as leaked.
    """
    if sys.modules.keys().isdisjoint(("duckdb", "triton")):
        gc.freeze()
