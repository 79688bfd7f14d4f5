"""How tests wait and limit time, so that a busy machine makes them slower but never fails them."""

from __future__ import annotations

import gc
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

PATIENCE_S = 300.0
"""Longest wait, in seconds. Healthy tests need a fraction of it, even on a busy machine."""
FIRST_USE_S = 60.0
"""CPU seconds allowed for importing libraries."""


def is_reached(is_done: Callable[[], bool], timeout_s: float = PATIENCE_S) -> bool:
    """Wait until a condition is true, and return False if the time is up first."""
    until = time.monotonic() + timeout_s
    while (began := time.monotonic()) < until:
        if is_done():
            return True
        time.sleep(min(0.05 + time.monotonic() - began, 1.0))  # a costly check must not starve what it waits for
    return is_done()


def wait_for(is_done: Callable[[], bool]) -> None:
    """Wait until a condition is true; fail after `PATIENCE_S`."""
    assert is_reached(is_done), f"not within {PATIENCE_S:g} s"


@dataclass
class CpuLimit:
    """CPU time that a block may use. The block may change it."""

    seconds: float


@contextmanager
def cpu_limit(seconds: float, what: str = "it") -> Iterator[CpuLimit]:
    """Fail if the block uses more CPU time.

    Garbage collection and imports do not count: their cost depends on which tests ran before.
    """
    limit, modules, began = CpuLimit(seconds), len(sys.modules), time.process_time()
    gc.disable()
    try:
        yield limit
        used_s = time.process_time() - began
    finally:
        gc.enable()
    is_first_use = len(sys.modules) > modules
    assert used_s < limit.seconds + (FIRST_USE_S if is_first_use else 0), f"{what} took {used_s:.1f} CPU seconds"
