"""Halts the books that a refused fill may belong to, because money may have moved that they know nothing of.

A refused record is often malformed, so its fields are read as far as they can be, and none is trusted to be valid.
"""

from collections.abc import Collection, Mapping, Sequence
from decimal import Decimal
from typing import Any, get_args

import msgspec

from quorum.ledger.money import plain
from quorum.ledger.order_states import SIGN
from quorum.schemas.base import derived_event, venue_of
from quorum.schemas.book.book import Book
from quorum.schemas.checks import check
from quorum.schemas.codec import UNREADABLE, plain_json
from quorum.schemas.errors import RefusedError
from quorum.schemas.events.execution import OrderFilled, PositionAdjusted, Side
from quorum.schemas.events.operations import RecordRefused
from quorum.schemas.events.placements import DifferenceFound
from quorum.schemas.fields import MAX_NOTE_CHARS, as_name
from quorum.schemas.migrations.codes import code_of
from quorum.schemas.refusals import DUPLICATE
from quorum.schemas.topics import FILLS, PAPER_FILLS, TOPIC_OF

TRADES = OrderFilled.__name__, PositionAdjusted.__name__
"""The types of the events that change a position."""
_OTHER_TYPES = tuple(event_type.__name__ for event_type in TOPIC_OF if event_type.__name__ not in TRADES)
MAX_DIGITS = 40
"""No decimal of an event has more, before or after its point."""
ADVICE = "Compare the position with the venue's, and have the executor report what the book lacks under a new id"


class FillReport(msgspec.Struct, frozen=True):
    """What a record says about a trade. A field is null if the record lacks it, or is not a JSON object."""

    type: Any = None
    id: Any = None
    key: Any = None
    book: Any = None
    order: Any = None
    side: Any = None
    quantity: Any = None
    price: Any = None
    leaves_quantity: Any = None

    @classmethod
    def read(cls, value: bytes) -> FillReport:
        """Read a record's value, whatever it is."""
        try:
            return msgspec.json.decode(plain_json(value), type=cls)
        except (*UNREADABLE, RefusedError):
            return cls()

    @property
    def signed_quantity(self) -> Decimal | None:
        """The reported change of the position, negative for a sale; None if the record gives no usable one."""
        try:
            quantity = msgspec.convert(self.quantity, Decimal)
        except msgspec.ValidationError:
            return None
        if not quantity.is_finite() or abs(quantity.adjusted()) > MAX_DIGITS:  # `adjusted` is the order of magnitude
            return None

        # An adjustment's quantity has a sign. A fill's is positive, and its side gives the sign.
        if self.type == PositionAdjusted.__name__:
            return plain(quantity)
        if self.side in get_args(Side) and quantity > 0:
            return plain(SIGN[self.side] * quantity)
        return None

    def halt(self, book: Book, reason: str, at: int) -> DifferenceFound:
        """Build the event that halts a book because this report of a fill was refused for `reason`, dated `at`."""
        is_books_instrument = any(instrument.id == self.key for instrument in book.instruments)
        fields = {
            "key": self.key if is_books_instrument else book.name,
            "cause": as_name(self.id) if isinstance(self.id, str) else "",
            "about": "trades",
            "text": f"a fill was not booked: {reason}"[:MAX_NOTE_CHARS],
            "advice": ADVICE,
        }

        # The halt's id follows from the report, so that a repeat counts once. A report without an id is always new.
        origin = repr(self) if self.id else f"{self!r}/{at}"
        halt = derived_event(DifferenceFound, origin, f"{book.name}/refused-fill", 0, book=book.name, at=at, **fields)

        # If possible, the halt also says which quantity the book lacks.
        unbooked = self.signed_quantity if is_books_instrument else None
        halt_with_quantity = msgspec.structs.replace(halt, unbooked=unbooked)
        try:
            check(halt_with_quantity)
        except RefusedError:  # the quantity may be the very reason for the refusal
            return halt
        return halt_with_quantity

    def suspects(self, books: Sequence[Book], all_book_names: Collection[str]) -> list[Book]:
        """Return the `books` that may have made this trade. `all_book_names` also has those of other partitions."""
        if self.type in _OTHER_TYPES:  # it clearly changes no position
            return []

        named_book = self.book or self.key
        if any(named_book == name for name in all_book_names):  # not `in`: a malformed field may be unhashable
            return [book for book in books if book.name == named_book]

        # It names no book. Quorum's executors always do, so it comes from an own executor. If it has no key either,
        # it may be about any instrument that such an executor trades.
        return [
            book for book in books if any(self.key in (None, instrument) for instrument in traded_by_own_executor(book))
        ]


def traded_by_own_executor(book: Book) -> list[str]:
    """Return the ids of a book's instruments whose account is of the kind `own`."""
    venues = {venue for venue, account in book.accounts.items() if account.kind == "own"}
    return [instrument.id for instrument in book.instruments if venue_of(instrument.id) in venues]


def halts_after(
    letter: RecordRefused, books: Sequence[Book], all_book_names: Collection[str], book_times: Mapping[str, int]
) -> list[DifferenceFound]:
    """Return an event that halts each of `books` whose fill this dead letter may contain; none for any other letter.

    `book_times` has the time of each book's last journal record, which a halt must not advance.
    """
    topic, _, _ = letter.position.partition("/")
    if topic not in (FILLS, PAPER_FILLS) or code_of(letter) == DUPLICATE:  # a duplicate is booked already
        return []
    report = FillReport.read(letter.payload)

    # Whoever may write `paper-fills` must not be able to halt a real account.
    started_books = [book for book in books if book.name in book_times]
    candidates = [book for book in started_books if topic == FILLS or not book.accounts]
    suspects = report.suspects(candidates, all_book_names)
    return [report.halt(book, letter.reason, book_times[book.name]) for book in suspects]
