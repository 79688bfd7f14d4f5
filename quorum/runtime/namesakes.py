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


def outranking[T](stated: Sequence[T], remembered: Sequence[T], activity_of: Callable[[T], Activity]) -> list[T]:
    """Return the remembered candidates in which a book is more active than in any that the operator has stated.

    A name never means one of them. But the operator may be mistaken, so a command must not go to the stated one either.
    """
    highest_stated = max(map(activity_of, stated), default=Activity.ABSENT)
    return [candidate for candidate in remembered if activity_of(candidate) > highest_stated]
