"""Searches the books' documents on a thread of its own, so that no vote and no order waits for an embedding."""

from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor

from quorum.connectors.documents import embeddings, library_of, passages_for
from quorum.runtime.allowance import NO_ALLOWANCE
from quorum.schemas.book.book import Book
from quorum.schemas.errors import QuorumError
from quorum.schemas.events.documents import PassagesRequested, PassagesRetrieved
from quorum.schemas.fields import as_name


class DocumentSearch:
    """Searches the books' documents for passages to put in prompts, on a background thread.

    A search that a crash loses is not repeated: the desk then asks its question without passages.
    """

    def __init__(self, books: Sequence[Book], clock: Callable[[], int]) -> None:
        """Begin to load the books' embedding models in the background. If that fails, the first search says why."""
        self._books = {book.name: book for book in books if book.retrieves}
        self._clock = clock
        self._pool = ThreadPoolExecutor(1, "documents")
        self.pending: list[Future[PassagesRetrieved | None]] = []
        for book in self._books.values():
            self._pool.submit(_load_embedding_model, book)

    def start(self, request: PassagesRequested) -> None:
        """Queue a search."""
        self.pending.append(self._pool.submit(self._search, request))

    def _search(self, request: PassagesRequested) -> PassagesRetrieved | None:
        """Return the passages for a request, or why there are none. Return None if its deadline has passed."""
        if request.deadline_at <= self._clock():
            return None
        book = self._books[request.book]
        try:
            passages = passages_for(book, request, NO_ALLOWANCE)
        except Exception as error:  # noqa: BLE001 - the votes go on, whatever fails here
            reason = str(error) if isinstance(error, QuorumError) else f"the search failed ({type(error).__name__})"
            return request.answer(self._clock(), failure=as_name(reason))
        return request.answer(self._clock(), passages)

    def answers(self) -> list[PassagesRetrieved]:
        """Return the results of the document searches that have finished since the last call, in order of request."""
        results = []
        while self.pending and self.pending[0].done():
            results.append(self.pending.pop(0).result())
        return [result for result in results if result]  # a search that came too late has none

    def close(self) -> None:
        """Drop the searches that have not begun."""
        self._pool.shutdown(wait=False, cancel_futures=True)


def _load_embedding_model(book: Book) -> None:
    """Load the embedding model of a book's documents, so that the first search does not have to wait for that."""
    if library := library_of(book, NO_ALLOWANCE):
        embeddings.embedder(library.model)
