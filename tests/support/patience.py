"""How tests wait and limit time, so that a busy machine makes them slower but never fails them."""

import gc
import sys
import time
from collections.abc import Callable
from functools import cache

PATIENCE_S = 300.0
"""Longest wait, in seconds. Healthy tests need a fraction of it, even on a busy machine."""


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


def cpu_limit[T](references: float, work: Callable[[], T]) -> T:
    """Return the result of `work`; fail if it takes more processor time than so many runs of a reference job.

    The reference is measured in this process, so a slower machine gets more time. Work that imports a module is done
    again, and only that run counts: whether it imports depends on which tests ran before.
    """
    modules = len(sys.modules)
    result, used_s = _measured(work)
    if len(sys.modules) > modules:
        result, used_s = _measured(work)
    used = used_s / _reference_s()
    assert used < references, f"it took as long as {used:.0f} reference jobs, and may take as long as {references:g}"
    return result


@cache
def _reference_s() -> float:
    """Return the processor time of the reference job, which is about a tenth of a second on a server of today."""
    _, used_s = _measured(lambda: sum(len(str(n)) for n in range(2_000_000)))
    return used_s


def _measured[T](work: Callable[[], T]) -> tuple[T, float]:
    """Return the result of `work` and its processor time, without garbage collection, which earlier tests make slow."""
    gc.disable()
    try:
        began = time.process_time()
        return work(), time.process_time() - began
    finally:
        gc.enable()
