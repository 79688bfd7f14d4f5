"""Progress bars of a replay and of the questions that it asks, for a terminal or a notebook."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from rich.progress import BarColumn, MofNCompleteColumn, TaskProgressColumn, TextColumn, TimeRemainingColumn

from quorum.display.console import ProgressBar
from quorum.display.formats import moment
from quorum.replay.settings import Progress, Reached
from quorum.runtime.interrupt import stopped_by_interrupt

if TYPE_CHECKING:
    from quorum.replay.run import RunningReplay, RunSummary


def run_with_progress(run: RunningReplay) -> RunSummary:
    """Run a replay with its progress bars. Ctrl-C ends it with a partial result."""
    with replay_progress() as on_progress, asking_progress(run.stop) as on_asked:
        return run.run(on_progress, on_asked)


@contextmanager
def replay_progress() -> Iterator[Callable[[Progress], None]]:
    """Yield a function that updates a progress bar with the simulated date and events/s."""
    bar = ProgressBar(
        TextColumn("{task.fields[date]}"),
        BarColumn(),
        TaskProgressColumn(),
        TextColumn("{task.fields[rate]}"),
        TimeRemainingColumn(),
    )
    task = bar.add_task("", total=1.0, date="", rate="")

    def show(reached: Progress) -> None:
        elapsed_s = bar.tasks[0].elapsed or 1e-9
        done = (reached.now - reached.first) / max(1, reached.last - reached.first)
        date = moment(reached.now)[:-3]
        bar.update(task, completed=min(1.0, done), date=date, rate=f"{reached.events / elapsed_s:,.0f} events/s")

    with bar:
        yield show


@contextmanager
def asking_progress(stop: Callable[[], None]) -> Iterator[Callable[[Reached], None]]:
    """Yield a function that shows cost so far, worst-case cost to come and time left. Ctrl-C calls `stop`."""
    bar = ProgressBar(
        TextColumn("asking"),
        BarColumn(),
        MofNCompleteColumn(),
        TextColumn("${task.fields[cost]} spent, ${task.fields[worst]} at most to come,"),
        TimeRemainingColumn(),
        TextColumn("left"),
    )
    task = bar.add_task("", total=None, cost="0", worst="?")
    started = False

    def show(reached: Reached) -> None:
        nonlocal started
        if not started:
            started = True
            bar.start()
        bar.update(
            task,
            total=reached.whole,
            completed=reached.done,
            cost=f"{reached.cost_usd:.4f}",
            worst=f"{reached.worst_left_usd:.2f}",
        )

    try:
        with stopped_by_interrupt(stop):
            yield show
    finally:
        if started:
            bar.stop()
