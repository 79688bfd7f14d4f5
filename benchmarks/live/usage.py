"""What a process and its descendants use of the machine."""

from collections.abc import Callable
from contextlib import suppress

import psutil


def _total(pid: int, measure: Callable[[psutil.Process], float]) -> float:
    parent = psutil.Process(pid)
    total = 0.0
    for process in parent, *parent.children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            total += measure(process)
    return total


def cpu_seconds(pid: int) -> float:
    """Return the processor time, including that of descendants that have ended."""
    return _total(pid, lambda process: sum(process.cpu_times()[:4]))


def resident_mb(pid: int) -> float:
    """Return the resident memory, in MiB."""
    return _total(pid, lambda process: process.memory_info().rss / 2**20)


def threads(pid: int) -> int:
    """Return the number of threads."""
    return int(_total(pid, lambda process: process.num_threads()))
