"""Pauses garbage collection during a run: each collection would scan everything in memory and free almost nothing."""

import gc
import sys
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def gc_paused(*, is_lasting: bool = False) -> Iterator[None]:
    """Disable garbage collection within the context.

    For work that creates few reference cycles: imports, replays, audits. If what it creates `is_lasting`, that goes to
    the oldest generation, which saves the pass over all of it when the pause ends.
    """
    was_on = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if is_lasting and not gc.get_freeze_count():
            gc.freeze()
            gc.unfreeze()
        if was_on:
            gc.enable()


def freeze() -> None:
    """Exempt all existing objects from garbage collection.

    Call it when they will last until the process ends. It does nothing if DuckDB or PyTorch's Triton is loaded: their
    bindings would report the objects as leaked.
    """
    if sys.modules.keys().isdisjoint(("duckdb", "triton")):
        gc.freeze()


def tune_garbage_collector(*, has_batches: bool) -> None:
    """Make full collections rare in a live process or a worker, because each stops all work for over 100 ms.

    A batch of records frees itself unless a collection makes it old, so the threshold is above its size. Without
    batches, young objects are collected a few at a time, in under a millisecond.
    """
    gc.set_threshold(*((20_000,) if has_batches else (1_000, 0, 1_000)))
