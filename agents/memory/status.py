"""The status of a lesson, and how to read it from a log."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Literal

import msgspec

from quorum.schemas.events.lessons import Ending, LessonApplied, LessonEnded, LessonProposed

LessonEvent = LessonProposed | LessonApplied | LessonEnded
LESSON_EVENTS: tuple[type[LessonEvent], ...] = (LessonProposed, LessonApplied, LessonEnded)


class Lesson(msgspec.Struct):
    """A proposal, and what has become of it."""

    proposal: LessonProposed
    status: Literal["waiting", "in force"] | Ending = "waiting"

    @property
    def is_open(self) -> bool:
        """Whether it waits or is in force."""
        return self.status in ("waiting", "in force")


def lessons_in(events: Iterable[LessonEvent]) -> list[Lesson]:
    """Return the lessons that a log proposes, each with its last status, oldest first."""
    lessons: dict[str, Lesson] = {}
    for event in events:
        if isinstance(event, LessonProposed):
            lessons[event.id] = Lesson(event)
        elif event.lesson in lessons:
            lessons[event.lesson].status = event.reason if isinstance(event, LessonEnded) else "in force"
    return list(lessons.values())
