"""A library is one SQLite file with passages, the time at which each became known, and their embeddings.

Embeddings are whole numbers, so a passage's similarity is exact, whatever else the library holds. Those of queries are
kept too: a second replay runs no model, and finds the same passages on any machine.
"""

import os
import sqlite3
import threading
import time
import weakref
from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager, suppress
from decimal import Decimal
from functools import lru_cache
from itertools import zip_longest
from pathlib import Path
from typing import NamedTuple

import numpy as np

from quorum.connectors.budget import Budget, CappedBudget, OverBudgetError
from quorum.connectors.documents import embeddings
from quorum.runtime.allowance import COMMAND, NEEDS_CONSENT, Allowance, NoConsentError
from quorum.schemas.base import MARKET, NS_PER_DAY, base_of
from quorum.schemas.book.book import Book
from quorum.schemas.book.texts import DEFAULT_SEARCHES_USD
from quorum.schemas.book.voters import SEARCHES_LIMIT, TITAN, BudgetSettings
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.documents import PassagesRequested
from quorum.schemas.events.parts import Passage

UNIT = 32_767
"""Euclidean norm to which an embedding is scaled before it is stored as integers."""
NEWNESS = 0.2
HALF_LIFE_NS = 90 * NS_PER_DAY
"""The recency bonus in a search: a new passage gains 0.2 in cosine similarity, and one that is 90 days old half of
that. A company's filings read so much alike that similarity alone would not favor the latest.
"""
_TABLES = """
create table if not exists model (name text not null);
create table if not exists passages (
    document text, place integer, key text, known_at integer, source text, title text, text text, vector blob,
    primary key (document, place));
create index if not exists by_key on passages (key collate nocase);
create table if not exists queries (text text primary key, vector blob);
"""


class Document(NamedTuple):
    """A document, cut into passages."""

    id: str
    key: str
    known_at: int
    source: str
    title: str
    passages: dict[int, str]
    """The text of each passage, by its number in the document, starting at 1."""


class Library:
    """A SQLite file of document passages and their embeddings, which can be searched by meaning.

    It is thread-safe. Its methods raise ArchiveError if the file is unusable.
    """

    def __init__(
        self, path: Path, sources: Collection[str] = (), create_with: str = "", budget: Budget | None = None
    ) -> None:
        """Searches find only these `sources`, if any are named. `create_with` names the model of a new library.

        `budget` pays for embeddings. Without one, they have no cap, and must fit into the command's allowance.
        """
        self._path = path
        self._lock = threading.RLock()
        self._sources = {each.casefold() for each in sources}
        self._filed: dict[str, tuple[list[Passage], np.ndarray, np.ndarray]] = {}
        """By key: its passages, their times and their embeddings, as last read."""
        self._version = None
        """SQLite's `data_version` at that read. It changes when another process writes."""
        self._budget = budget or CappedBudget(BudgetSettings(per_day_usd=None))
        with self._using():
            self._db = sqlite3.connect(path, check_same_thread=False)
            weakref.finalize(self, self._db.close)
            if create_with:
                self._db.executescript(_TABLES)
                with self._db:
                    if not self._db.execute("select 1 from passages").fetchone():
                        self._db.execute("replace into model (rowid, name) values (1, ?)", (create_with,))
            [(self.model,)] = self._db.execute("select name from model")

    @contextmanager
    def _using(self) -> Iterator[None]:
        try:
            with self._lock:
                yield
        except (sqlite3.Error, ValueError) as error:
            raise ArchiveError(f"{self._path}: is no usable library ({error}); see `quorum import documents`") from None

    def _embedded(self, text: str) -> bytes:
        """Embed a text. Raises NoConsentError or ArchiveError if that may not be paid for."""
        embed = embeddings.embedder(self.model)  # first, because a model that cannot be loaded costs nothing
        if usd := embeddings.worst_cost(self.model, text):
            self._pay(usd)
        vector = embed(text)
        return bytes(np.rint(UNIT * vector / np.linalg.norm(vector)).astype("<i2").tobytes())

    def _pay(self, usd: Decimal) -> None:
        try:
            hold = self._budget.reserve(TITAN, usd, time.time_ns())
        except OverBudgetError as error:
            if error.code == "needs_consent":
                raise NoConsentError(
                    f"{NEEDS_CONSENT}: add --yes, or set documents.per_day_usd in a trusted book"
                ) from None
            raise ArchiveError("today's budget for Titan is used up; raise documents.per_day_usd") from None
        self._budget.settle(hold, usd)

    def add(self, document: Document) -> None:
        """Add a document, or replace the one with its id. Only new passages are embedded."""
        id, *shared, passages = document
        with self._using(), self._db:
            known = dict(self._db.execute("select text, vector from passages where document = ?", (id,)))
            rows = [(id, n, *shared, text, known.get(text) or self._embedded(text)) for n, text in passages.items()]
            self._db.execute("delete from passages where document = ?", (id,))
            self._db.executemany("insert into passages values (?, ?, ?, ?, ?, ?, ?, ?)", rows)
            self._filed.clear()

    def holds(self, keys: Iterable[str]) -> bool:
        """Return whether the library has a searchable passage under any of these subjects, such as `BTC`."""
        with self._using():
            return any(self._under(key)[0] for key in keys)

    def search(self, query: str, as_of: int, keys: Collection[str], limit: int) -> tuple[Passage, ...]:
        """Return up to `limit` passages that are most similar to a query, best first, with a bonus for recent ones.

        Only passages that are filed under one of `keys`, such as `BTC`, and were known at `as_of`, in ns, count. Their
        text is untrusted. Raises QuorumError if the query is new and cannot be embedded.
        """
        ranked: list[tuple[float, str, Passage]] = []
        with self._using():
            for passages, times, vectors in map(self._under, dict.fromkeys(keys)):
                if count := int(times.searchsorted(as_of, "right")):
                    scores = vectors[:count] @ self._query(query) / UNIT**2
                    scores += NEWNESS * HALF_LIFE_NS / (HALF_LIFE_NS + as_of - times[:count])
                    ranked += [(-score, x.cites, x) for score, x in zip(scores.tolist(), passages, strict=False)]
        found: dict[str, Passage] = {}
        for *_, passage in sorted(ranked):
            if len(found) >= limit:
                break
            found.setdefault(passage.text, passage)  # filings repeat whole paragraphs
        return tuple(found.values())

    def _under(self, key: str) -> tuple[list[Passage], np.ndarray, np.ndarray]:
        """Return a key's passages, oldest first, with their times and embeddings. An import may add some meanwhile."""
        if self._version != (version := self._db.execute("pragma data_version").fetchone()):
            self._filed = {}
            self._version = version
        if key not in self._filed:
            passages = []
            vectors = []
            rows = self._db.execute("select * from passages where key = ? collate nocase order by known_at", (key,))
            for id, n, _, at, source, title, text, vector in rows:
                if not self._sources or source.casefold() in self._sources:
                    passages.append(Passage(cites=f"{id}/{n}", observed_at=at, source=source, title=title, text=text))
                    vectors.append(np.frombuffer(vector, "<i2"))
            self._filed[key] = passages, np.array([x.observed_at for x in passages], np.int64), np.array(vectors)
        return self._filed[key]

    def _query(self, text: str) -> np.ndarray:
        row = self._db.execute("select vector from queries where text = ?", (text,)).fetchone()
        vector = row[0] if row else self._embedded(text)
        if not row:
            with suppress(sqlite3.OperationalError), self._db:  # the file may be read-only
                self._db.execute("insert or ignore into queries values (?, ?)", (text, vector))
        return np.frombuffer(vector, "<i2").astype(np.float64)


def library_of(book: Book, allowance: Allowance = COMMAND) -> Library | None:
    """Open a book's library of documents, or return None if the book names none.

    `allowance` pays for searches that the user has not agreed to. Raises ArchiveError if the file is missing, or
    has no document that the book could use.
    """
    if book.documents is None:
        return None
    path = book.documents.library
    if not os.path.isfile(path):  # noqa: PTH113 - Path's raises if access is denied
        raise ArchiveError(f"{path}: no such library; create it with `quorum import documents`")
    is_agreed = TITAN in book.budget.agreed or covers_searches(book)
    payment = _Payment(book.name, book.documents.per_day_usd, is_agreed, allowance)
    library = _opened(path, book.text.sources, payment, Path(path).stat().st_ino, os.getpid())
    if not library.holds(key for each in book.instruments for key in keys_of(each.id)):
        raise ArchiveError(
            f"{path}: has no document for this book; import some with the --key of an instrument or `market`, and list"
            " their --source if the book has text.sources"
        )
    return library


def covers_searches(book: Book) -> bool:
    """Return whether a limit that the user has agreed to bounds the cost of a book's searches."""
    if book.documents is None or SEARCHES_LIMIT in book.budget.agreed_limits:
        return True

    # Searches do not count toward `budget`, so consent to it reaches only as far as their usual few cents.
    return book.budget.covers("") and book.documents.per_day_usd <= DEFAULT_SEARCHES_USD


def unbudgeted_searches(book: Book) -> set[str]:
    """Return the name of the embedding model if a book pays for searches, and no limit of the user's covers them."""
    if (book.retrieves or book.has_tools) and not covers_searches(book):
        with suppress(ArchiveError):  # a library that cannot be searched costs nothing
            if library := library_of(book):
                return {library.model} & {TITAN}
    return set()


class _Payment(NamedTuple):
    """How a book pays for its searches."""

    book: str
    per_day_usd: Decimal
    is_agreed: bool
    allowance: Allowance


@lru_cache(8)
def _opened(path: str, sources: tuple[str, ...], payment: _Payment, *_file_and_process: int) -> Library:
    budget = CappedBudget(
        BudgetSettings(per_day_usd=payment.per_day_usd),
        allowance=payment.allowance,
        agreed=[TITAN] if payment.is_agreed else [],
        payer=f"the searches of {payment.book}",
    )
    return Library(Path(path), sources, budget=budget)


def keys_of(instrument: str) -> tuple[str, ...]:
    """Return the subjects under which documents about an instrument may be filed.

    Their case does not matter. For `BTC/USDT@binance`, they are `market`, `BTC`, `BTC/USDT` and the id itself, in that
    order.
    """
    return MARKET, base_of(instrument), instrument.partition("@")[0], instrument


def undocumented(book: Book) -> Iterator[str]:
    """Yield a warning if some instruments have no document of their own. Raises as `library_of` does."""
    library = library_of(book)
    if bare := [
        each.id for each in book.instruments if library and each.traded and not library.holds(keys_of(each.id)[1:])
    ]:
        yield (
            f"Instruments without documents of their own: {len(bare):,}, such as {bare[0]}. If you imported some, check"
            f" that their --key is {base_of(bare[0])}."
        )


def passages_for(book: Book, request: PassagesRequested, allowance: Allowance = COMMAND) -> tuple[Passage, ...]:
    """Return the passages that best match a request; empty if the book has no library.

    Passages about the instrument alternate with those about the whole market, which the instrument's name in the query
    would otherwise crowd out. Raises QuorumError if the search fails.
    """
    if not (book.documents and (library := library_of(book, allowance))):
        return ()
    limit = book.documents.passages
    (market, *keys) = keys_of(request.key)
    own = library.search(request.query, request.observed_at, keys, limit)
    general = library.search(request.query.partition("\n")[0], request.observed_at, [market], limit)
    return tuple(each for pair in zip_longest(own, general) for each in pair if each)[:limit]
