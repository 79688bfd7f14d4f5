"""Runs a step in the background of a benchmark."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from threading import Event, Thread


@contextmanager
def repeating(step: Callable[[], object], pause_s: float) -> Iterator[None]:
    """Repeat a step in a thread until the block ends."""

    def repeat() -> None:
        while not is_over.wait(pause_s):
            step()

    is_over = Event()
    thread = Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()
