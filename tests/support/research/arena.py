"""Runs an arena's backtests in the test's process."""

from collections.abc import Callable, Iterator, Sequence


class InProcess:
    """A pool that spares the start of a process."""

    def run(self, work: Callable[[object], object], tasks: Sequence[object]) -> Iterator[tuple[int, object]]:
        return enumerate(map(work, tasks))

    def close(self) -> None:
        pass
