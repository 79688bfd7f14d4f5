"""Keeps what was built from a timeline's events until those events change."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from itertools import chain
from typing import Generic, TypeVar
from weakref import WeakKeyDictionary

from quorum.reports.timeline.timeline import Timeline
from quorum.schemas.base import Event

T = TypeVar("T")


class Derived(Generic[T]):
    """Builds in a thread, once for all callers. A result is freed with its timeline."""

    def __init__(self, build: Callable[[Sequence[Event]], T], *types: type[Event]) -> None:
        """`build` receives the events of these types: type by type, and each type in log order."""
        self._build, self._types = build, types
        self._built: WeakKeyDictionary[Timeline, tuple[int, object, asyncio.Future[T]]] = WeakKeyDictionary()

    async def of(self, timeline: Timeline) -> T:
        """Return the result for the events that the timeline has now."""
        revision, built_from, result = self._built.get(timeline, (0, None, None))
        if result is None or revision != timeline.revision:
            lists = [timeline.of(kind) for kind in self._types]
            mark = [(len(events), events[:1]) for events in lists]  # only the oldest events are ever removed
            if result is None or mark != built_from:
                result = asyncio.ensure_future(asyncio.to_thread(self._build, list(chain.from_iterable(lists))))
            self._built[timeline] = timeline.revision, mark, result
        return await asyncio.shield(result)
