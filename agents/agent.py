"""The contract of every agent: handle an event, answer with events, keep everything else in `state`.

A snapshot is the encoded state. Market data reaches an agent through `agents.bulk.scan`, which applies many rows in one
pass and leaves the same state, bit for bit, as one event at a time.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, ClassVar, Generic, Protocol, TypeVar

import msgspec
import numpy as np
from msgspec.structs import replace

from quorum.schemas.base import Event, derived_id
from quorum.schemas.book.book import Book
from quorum.schemas.events.operations import AlertRaised

NEVER = 2**63 - 1
"""A time that is never reached."""
MAX_ANSWERS = 10_000
"""Maximum number of answers to one journal entry. More than this means that agents answer each other in a loop."""


class State(msgspec.Struct, kw_only=True):
    """Everything that an agent remembers. `due` is the time of the next clock tick that it needs, in ns."""

    due: int = NEVER


E = TypeVar("E", bound=Event)
S = TypeVar("S", bound=State)
Handler = Callable[[Any], Iterable[Event]]


def _to_wire(value: object) -> object:
    if isinstance(value, np.ndarray):
        return [value.dtype.str, list(value.shape), value.tobytes()]
    raise NotImplementedError(f"no encoding for {type(value).__name__}")


def _from_wire(kind: type, value: Any) -> object:  # noqa: ANN401 # any value that msgpack decodes
    if kind is np.ndarray:
        dtype, shape, data = value
        return np.frombuffer(data, np.dtype(dtype)).reshape(shape).copy()
    raise NotImplementedError(f"no decoding for {kind.__name__}")


_encoder = msgspec.msgpack.Encoder(enc_hook=_to_wire, decimal_format="string")


def pack(state: msgspec.Struct) -> bytes:
    """Encode a state record. Maps keep their order, which is part of the state."""
    return _encoder.encode(state)


R = TypeVar("R", bound=msgspec.Struct)
K = TypeVar("K")
T = TypeVar("T")


class Indexed(Protocol):
    """A record about one instrument, given by its index in the book."""

    index: int


Placed = TypeVar("Placed", bound=Indexed)


def unpack(data: bytes, kind: type[R]) -> R:
    """Decode the output of `pack`."""
    return msgspec.msgpack.Decoder(kind, dec_hook=_from_wire).decode(data)


class Moves:
    """Maps the instruments of a saved state to the current book, whose settings may have changed since."""

    def __init__(self, saved: Sequence[str], now: Sequence[str]) -> None:
        """Take the saved and the current instrument ids, each in the book's order at the time."""
        places = {name: place for place, name in enumerate(now)}
        self.place_of = {old: places[name] for old, name in enumerate(saved) if name in places}
        """Saved index to current index, without instruments that have left the book."""

    def rows(self, saved: np.ndarray, fresh: np.ndarray) -> np.ndarray:
        """Return `fresh` with the saved value or row of each instrument that is still in the book.

        Later versions only append columns, so a row of another width is filled from the left.
        """
        for old, now in self.place_of.items():
            if saved.ndim == 1:
                fresh[now] = saved[old]
            else:
                width = min(saved.shape[1], fresh.shape[1])
                fresh[now, :width] = saved[old, :width]
        return fresh

    def indexed(self, saved: Mapping[K, Placed]) -> dict[K, Placed]:
        """Return the records whose instrument is still in the book, each with its current index."""
        kept = {key: record for key, record in saved.items() if record.index in self.place_of}
        for record in kept.values():
            record.index = self.place_of[record.index]
        return kept

    def items(self, saved: Sequence[T], fresh: Sequence[T]) -> list[T]:
        """Return `fresh` with the saved item of each instrument that is still in the book."""
        moved = list(fresh)
        for old, now in self.place_of.items():
            moved[now] = saved[old]
        return moved


class Agent(Generic[S]):
    """One decision maker of a book.

    Subclasses set `name`, build `state`, and return their event handlers from `handlers`. A handler depends only on the
    event and `state`, and answers with events created by `emit`.
    """

    name: ClassVar[str]
    by_instrument: ClassVar[tuple[str, ...]] = ()
    """Fields of `state` with one value or row per instrument, in the book's order."""
    state: S

    def __init__(self, book: Book, state: S) -> None:
        """Start from an initial state. All settings come from `book`."""
        self.book = book
        self.state = state
        self.index_of = {instrument.id: i for i, instrument in enumerate(book.instruments)}
        self.listings = book.listings
        self.lead_of = {name: self.listings[i][0] for name, i in self.index_of.items()}
        """Index of the instrument whose signal trades this one: its own, unless it is routed."""
        self._book_name = book.name
        self._author = f"{book.name}/{self.name}"
        self._cause = ""
        self._answer_index = 0

    def handlers(self) -> Mapping[type[Event], Handler]:
        """Return the handler of each event type that this agent subscribes to."""
        return {}

    def emit(self, kind: type[E], cause: Event, /, key: str = "", **fields: Any) -> E:  # noqa: ANN401
        """Create a derived event. Its id follows from the cause, the book, this agent and the index of the answer."""
        fields["id"], fields["key"] = "", key or self.book.name
        fields["occurred_at"] = fields["observed_at"] = 0
        return self.derive(kind(**fields), cause)

    def refusal(self, command: Event, text: str) -> AlertRaised:
        """Create the warning that a command has no effect."""
        return self.emit(AlertRaised, command, severity="warning", text=text, refuses=command.id)

    def derive(self, draft: E, cause: Event) -> E:
        """Complete a draft, which has its key and its own fields, as a derived event. Cheaper than `emit`."""
        cause_id, at = cause.id, cause.observed_at
        self._answer_index = self._answer_index + 1 if cause_id == self._cause else 0
        self._cause = cause_id
        return replace(
            draft,
            id=derived_id(cause_id, self._author, self._answer_index),
            occurred_at=at,
            observed_at=at,
            book=self._book_name,
            seq=cause.seq,
            cause=cause_id,
        )

    def snapshot(self) -> bytes:
        """Encode the state."""
        return pack(self.state)

    def restore(self, data: bytes, instruments: Sequence[str] = ()) -> None:
        """Restore a snapshot taken when the book had these `instruments`, by default the current ones."""
        now = tuple(self.index_of)
        self.state = self._moved(unpack(data, type(self.state)), Moves(instruments or now, now))
        self._restored()

    def _moved(self, saved: S, moves: Moves) -> S:
        """Return a saved state with its values in the current order of instruments."""
        for name in self.by_instrument:
            value, fresh = getattr(saved, name), getattr(self.state, name)
            arranged = moves.rows if isinstance(value, np.ndarray) else moves.items
            setattr(saved, name, arranged(value, fresh))
        return saved

    def _restored(self) -> None:
        """Rebuild the values that are derived from the state."""

    def adapt(self, before: Book) -> None:
        """Adjust a state that was saved under the settings `before` to the current settings."""
