"""The timeline of a hostile live run."""

from quorum.projection.timeline.run_loader import add_events
from quorum.projection.timeline.spilled_events import Shelf
from quorum.projection.timeline.timeline import Timeline
from quorum.schemas.book.book import book_of
from quorum.schemas.events.lifecycle import BookChanged
from tests.support.simulation.hostile import Run


def empty(run: Run, shelf: Shelf | None = None) -> Timeline:
    first = run.answers[0][0]
    assert isinstance(first, BookChanged)
    timeline = Timeline(book_of(first.settings), shelf)
    timeline.last_seq = len(run.journal)
    return timeline


def filled(run: Run, shelf: Shelf | None = None) -> Timeline:
    timeline = empty(run, shelf)
    add_events(timeline, [event for answers in run.answers for event in answers] + run.journal)
    return timeline
