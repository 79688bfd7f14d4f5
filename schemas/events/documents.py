"""Searches in a book's documents. Embeddings differ between machines, so what was found is an input."""

from typing import Annotated

from quorum.schemas.base import Event, derived_event
from quorum.schemas.events.parts import Passage
from quorum.schemas.fields import FEW, Name, Note, Time


class PassagesRetrieved(Event, frozen=True, kw_only=True):
    """The result of a search in the book's document library. `cause` is the `PassagesRequested`."""

    question: Name
    """Id of the question that the voters were asked."""
    passages: Annotated[tuple[Passage, ...], FEW] = ()
    """The passages that match the query, best first."""
    failure: Note = ""
    """Why the documents could not be searched; empty if the search worked."""


class PassagesRequested(Event, frozen=True, kw_only=True):
    """A request to search the book's document library for passages about the instrument in `key`.

    A question to the models waits for the result. Only documents that were known at this time are searched.
    """

    question: Name
    """Id of the question that the voters were asked."""
    query: Note
    """The search text: one line that describes the market, and one line for each of the newest texts."""
    deadline_at: Time
    """When the question stops waiting for passages."""

    def answer(self, at: int, passages: tuple[Passage, ...] = (), failure: str = "") -> PassagesRetrieved:
        """Build the event that answers this search with `passages`, or with the error `failure`. `at` is in ns."""
        fields = {
            "key": self.key,
            "cause": self.id,
            "question": self.question,
            "passages": passages,
            "failure": failure,
        }
        return derived_event(PassagesRetrieved, self.id, "documents", 0, book=self.book, at=at, **fields)
