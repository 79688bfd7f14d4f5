"""Searches in a book's documents. Embeddings differ between machines, so what was found is an input."""

from __future__ import annotations

from typing import Annotated

from quorum.schemas.base import Event, derived_event
from quorum.schemas.events.parts import Passage
from quorum.schemas.fields import FEW, Name, Note, Time


class PassagesRetrieved(Event, frozen=True, kw_only=True):
    """The passages that are nearest to a query, best first. `cause` is the request."""

    question: Name
    passages: Annotated[tuple[Passage, ...], FEW] = ()
    failure: Note = ""
    """Why the documents could not be searched."""


class PassagesRequested(Event, frozen=True, kw_only=True):
    """A question waits for passages about the instrument `key`, from the documents that are known now."""

    question: Name
    query: Note
    """A line about the market, and one for each of the newest texts."""
    deadline_at: Time

    def answer(self, at: int, passages: tuple[Passage, ...] = (), failure: str = "") -> PassagesRetrieved:
        """Return the answer to this request, observed at a time."""
        fields = {
            "key": self.key,
            "cause": self.id,
            "question": self.question,
            "passages": passages,
            "failure": failure,
        }
        return derived_event(PassagesRetrieved, self.id, "documents", 0, book=self.book, at=at, **fields)
