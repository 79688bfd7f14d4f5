"""The contract of every agent: handle an event, answer with events, and keep everything else in its own state.

A handler is a function `(agent, event) -> events` in the agent's package, and `agents.pipeline` lists them all. It may
read any state through `agent.view`, and writes only `agent.state`. No agent holds another.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Container, Iterable
from typing import Any, ClassVar, Generic, TypeVar

from msgspec.structs import replace

from quorum.agents.common.snapshot import Reindex, State, pack, unpack
from quorum.agents.state.view import View
from quorum.schemas.base import Event, derived_id
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.fields import MAX_NOTE_CHARS

E = TypeVar("E", bound=Event)
S = TypeVar("S", bound=State)
Handler = Callable[[Any, Any], Iterable[Event]]
Gates = dict[Any, Callable[[Any, Any], Any]]
"""By type of event, a handler that may return None to let the event pass."""


def by_name(rows: dict[str, tuple[object, ...]]) -> dict[str, tuple[Handler, ...]]:
    """Replace each module or class in an event's row by its handler of that name, such as `on_order_filled`."""

    def handler(event: str, named: object) -> Handler:
        name = "on" + re.sub("(?=[A-Z])", "_", event).lower()
        return named if callable(named) and not isinstance(named, type) else getattr(named, name)

    return {event: tuple(handler(event, each) for each in row) for event, row in rows.items()}


class Agent(Generic[S]):
    """The owner of one part of a book's state. It also holds what follows from the book's settings."""

    name: ClassVar[str]
    """Name of its package, and of its state in the view."""
    state: S

    def __init__(self, view: View, state: S) -> None:
        """Start from an initial state."""
        self.view, self.book = view, view.book
        self.index_of, self.listings, self.lead_of = view.index_of, view.listings, view.lead_of
        self.author = f"{view.book.name}/{self.name}"
        self.answered: dict[str, int] = {}
        """Number of answers by cause. The desk clears it after each journal entry."""
        self._use(state)

    def _use(self, state: S) -> None:
        self.state = state
        self.view.register(self.name, state)

    def emit(self, kind: type[E], cause: Event, /, key: str = "", **fields: Any) -> E:  # noqa: ANN401
        """Create a derived event. Its id follows from the cause, the book, this agent and the index of the answer."""
        return self.derive(kind(id="", key=key or self.book.name, occurred_at=0, observed_at=0, **fields), cause)

    def refusal(self, command: Event, text: str) -> AlertRaised:
        """Create the warning that a command has no effect."""
        return self.emit(AlertRaised, command, severity="warning", text=text[:MAX_NOTE_CHARS], refuses=command.id)

    def derive(self, draft: E, cause: Event) -> E:
        """Complete a draft, which has its key and its own fields, as a derived event.

        This is cheaper than `emit`, most of all for a draft with at most 15 keywords: Python passes more in a dict.
        """
        cause_id, at = cause.id, cause.observed_at
        index = self.answered[cause_id] = self.answered.get(cause_id, -1) + 1
        event_id, book = derived_id(cause_id, self.author, index), self.book.name
        return replace(draft, id=event_id, occurred_at=at, observed_at=at, book=book, seq=cause.seq, cause=cause_id)

    def snapshot(self) -> bytes:
        """Encode the state."""
        return pack(self.state)

    def restore(self, data: bytes, reindex: Reindex, modules_off: Container[str] = ()) -> None:
        """Continue from a snapshot.

        A module that is off, or was off when the snapshot was taken, keeps its initial state.
        """
        saved, fresh = unpack(data, type(self.state)), self.state
        saved.move(fresh, reindex)
        for name, part in fresh.parts().items():
            if name in modules_off:
                setattr(saved, name, part)
        self._use(saved)
        self.restored(reindex)

    def restored(self, reindex: Reindex) -> None:
        """Rebuild the values that are derived from the state."""
