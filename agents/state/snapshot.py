"""How state is saved, and how a saved state follows a change in the book's instruments."""

from collections.abc import Sequence
from typing import Any

import msgspec
import numpy as np

NEVER = 2**63 - 1
"""A time that is never reached."""


def _to_wire(value: object) -> object:
    """Encode a numpy array, which msgpack cannot do by itself, as its type, shape and bytes."""
    if isinstance(value, np.ndarray):
        return [value.dtype.str, list(value.shape), value.tobytes()]
    raise NotImplementedError(f"no encoding for {type(value).__name__}")


def _from_wire(kind: type, value: Any) -> object:  # noqa: ANN401 # any value that msgpack decodes
    """Decode the output of `_to_wire`. The array is a copy, because one over the bytes would be read-only."""
    if kind is np.ndarray:
        dtype, shape, data = value
        return np.frombuffer(data, np.dtype(dtype)).reshape(shape).copy()
    raise NotImplementedError(f"no decoding for {kind.__name__}")


_encoder = msgspec.msgpack.Encoder(enc_hook=_to_wire, decimal_format="string")


def pack(state: object) -> bytes:
    """Encode a state record. Maps keep their order, which is part of the state."""
    return _encoder.encode(state)


def unpack[T](data: bytes | msgspec.Raw, kind: type[T]) -> T:
    """Decode the output of `pack`."""
    return msgspec.msgpack.Decoder(kind, dec_hook=_from_wire).decode(data)


class Reindex:
    """Maps the instruments of a saved state to the current book, whose settings may have changed since."""

    def __init__(self, saved_ids: Sequence[str], current_ids: Sequence[str]) -> None:
        """Take the saved and the current instrument ids, each in the book's order at the time."""
        current_index_of = {name: index for index, name in enumerate(current_ids)}
        self._new_index_of = {
            old_index: current_index_of[name] for old_index, name in enumerate(saved_ids) if name in current_index_of
        }
        """Saved index to current index, without instruments that have left the book."""

    def items[T](self, saved: Sequence[T], fresh: Sequence[T]) -> list[T]:
        """Return a list with one item per current instrument: its item in `saved`, or in `fresh` if it is new.

        `saved` is in the order of the snapshot's instruments, and `fresh` in that of the current book.
        """
        reordered = list(fresh)
        for old_index, new_index in self._new_index_of.items():
            reordered[new_index] = saved[old_index]
        return reordered


class Timed(msgspec.Struct, kw_only=True):
    """A piece of state with a timer: it has a time at which it next needs to be processed."""

    due: int = NEVER
    """Time of the next clock event that it needs, in ns."""
