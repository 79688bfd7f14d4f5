"""Decides which log a book's name means, if several have a book of that name. Commands and the server share it."""

from collections.abc import Callable, Sequence
from enum import IntEnum


class Activity(IntEnum):
    """What a book does on one log. The higher value wins."""

    ABSENT = 0
    RETIRED = 1
    STOPPED = 2
    RUNNING = 3

    @classmethod
    def in_state(cls, state: str) -> Activity:
        """Return the activity of a book with this state in `quorum status`."""
        return {"retired": cls.RETIRED, "no worker": cls.STOPPED}.get(state, cls.RUNNING)


def most_active[T](candidates: Sequence[T], activity_of: Callable[[T], Activity]) -> list[T]:
    """Return the candidates that a name may mean. If there are several, only the user can choose."""
    activities = list(map(activity_of, candidates))
    highest = max([Activity.RETIRED, *activities])
    return [candidate for candidate, activity in zip(candidates, activities, strict=True) if activity == highest]
