"""The status of a lesson (a learned block on a kind of losing entry), and how to read that status from a log."""

from collections.abc import Iterable

from quorum.agents.state.memory import Lesson
from quorum.schemas.events.lessons import LessonApplied, LessonEnded, LessonProposed

LessonEvent = LessonProposed | LessonApplied | LessonEnded
LESSON_EVENTS: tuple[type[LessonEvent], ...] = (LessonProposed, LessonApplied, LessonEnded)


def lessons_in(events: Iterable[LessonEvent]) -> list[Lesson]:
    """Return the lessons (learned blocks on losing entries) that a log proposes, each with its last status."""
    lessons_by_id: dict[str, Lesson] = {}
    for event in events:
        if isinstance(event, LessonProposed):
            lessons_by_id[event.id] = Lesson(event)
            continue

        lesson = lessons_by_id.get(event.lesson)
        if lesson is None:  # it was proposed before these events
            continue
        lesson.status = event.reason if isinstance(event, LessonEnded) else "in force"
    return list(lessons_by_id.values())
