"""Tables, colors and progress bars. Their text is printed literally: no markup, no terminal control codes."""

import os
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import IO, Any

from rich import console, progress
from rich.segment import Segment

from quorum.display.output import guard_output, is_guarded, unguarded, visible

REDRAW_S = 0.1
NOTEBOOK_COLUMNS = 90
PROGRESS_MARK = "\x06"
"""Begins a line with the share that is done. Printed text cannot forge it, because control characters are escaped."""


class Console(console.Console):
    """A rich console on standard output, or on `file`, that prints text literally."""

    def __init__(self, file: IO[str] | None = None, **options: Any) -> None:  # noqa: ANN401 - those of rich
        super().__init__(file=unguarded(file or sys.stdout), markup=False, emoji=False, **options)

    def render(
        self, renderable: console.RenderableType, options: console.ConsoleOptions | None = None
    ) -> Iterable[Segment]:
        """Yield the segments to print, with control characters in their text escaped."""
        for part in super().render(renderable, options):
            yield part if part.control else part._replace(text=visible(part.text))


class ProgressBar(progress.Progress):
    """A progress bar that disappears when done: on standard error if that is a terminal, or in a notebook's cell.

    rich needs ipywidgets to draw in a notebook, so there the bar is a line of text that overwrites itself.
    """

    is_watched = False
    """Whether a server reads the progress from standard error."""

    def __init__(self, *columns: str | progress.ProgressColumn) -> None:
        """Use the given columns, or description, bar, percentage and time left."""
        on = Console(file=sys.stderr)
        super().__init__(
            *(columns or _columns()), console=on, transient=True, disable=on.is_jupyter or not on.is_terminal
        )
        self._drawn_at = 0.0
        self._told_pct: int | None = None

    def start(self) -> None:
        """Start drawing the bar. If control codes in printed text were being escaped, they still are."""
        was_guarded = is_guarded()
        super().start()
        if was_guarded:
            guard_output()
        if self.console.is_jupyter:
            self._draw_in_cell(self.get_renderable())

    def update(self, task_id: progress.TaskID, **changes: Any) -> None:  # noqa: ANN401 - those of rich
        """Change a task's progress."""
        super().update(task_id, **changes)
        if self.is_watched:
            self._tell_server()
        if self.console.is_jupyter and (self.finished or self.get_time() - self._drawn_at >= REDRAW_S):
            self._draw_in_cell(self.get_renderable())

    def stop(self) -> None:
        """Erase the bar."""
        super().stop()
        if self.console.is_jupyter:
            self._draw_in_cell("")

    def _tell_server(self) -> None:
        """Report every whole percent. A limit by time would drop the last report before a long step."""
        done_pct = int(self.tasks[0].percentage)
        if done_pct == self._told_pct:
            return
        self._told_pct = done_pct
        with suppress(BrokenPipeError):
            os.write(2, f"{PROGRESS_MARK}{done_pct / 100}\n".encode())

    def _draw_in_cell(self, bar: console.RenderableType) -> None:
        plain = Console(force_jupyter=False, color_system=None, width=NOTEBOOK_COLUMNS)
        line = "".join(part.text for part in plain.render(bar)).rstrip()
        sys.stdout.write(f"\r{line:{NOTEBOOK_COLUMNS}}\r")
        sys.stdout.flush()
        self._drawn_at = self.get_time()


def _columns() -> tuple[progress.ProgressColumn, ...]:
    description = progress.TextColumn("{task.description}", markup=False)
    return description, progress.BarColumn(), progress.TaskProgressColumn(), progress.TimeRemainingColumn()


@contextmanager
def fetch_progress(what: str, total: int) -> Iterator[Callable[[int], None]]:
    """Yield a function that advances a progress bar of length `total` by the amount given."""
    with ProgressBar() as bar:
        task = bar.add_task(what, total=total)
        yield lambda more: bar.update(task, advance=more)


@contextmanager
def staged_progress() -> Iterator[Callable[[str, int, int], None]]:
    """Yield a function that shows a step's name, the amount done and the total. It may be called for every item."""
    with ProgressBar() as bar:
        task = bar.add_task("", total=None)
        shown = ("", 0)

        def show(what: str, done: int, total: int) -> None:
            nonlocal shown
            if (state := (what, 1_000 * done // (total or 1))) != shown:
                (bar.update if what == shown[0] else bar.reset)(task, description=what, completed=done, total=total)
                shown = state

        yield show


@contextmanager
def counted_progress(what: str) -> Iterator[Callable[[int, int], None]]:
    """Yield a function that sets a progress bar to the amount done and the total."""
    with ProgressBar() as bar:
        task = bar.add_task(what, total=None)
        yield lambda done, total: bar.update(task, completed=done, total=total)
