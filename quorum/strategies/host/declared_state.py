"""Saves the state that a strategy declares as the default of a parameter, such as a record or a fitted model.

A record of numbers is saved as those. Anything else is pickled. Loading a pickle runs code, and a snapshot may come
from a topic or a run's folder, so each pickle is signed with a key that stays in this user's trust folder. Several
machines share one through QUORUM_STATE_KEY.
"""

import hmac
import pickle
import secrets
from collections.abc import Mapping
from contextlib import suppress
from functools import cache, reduce
from inspect import isroutine
from io import BytesIO
from pathlib import Path
from types import FunctionType, ModuleType
from typing import Any

from quorum.runtime.environment import VARIABLES
from quorum.schemas.errors import BookError
from quorum.series.graph import NodeInput, is_record
from quorum.strategies.host.errors import USER_MODULE
from quorum.strategies.host.history import Histories
from quorum.user_code.trust import trust_folder

Saved = list[bool | int | float] | bytes
SIGNATURE_BYTES = 32
_CONSTANT = int, float, str, bytes, tuple, frozenset, range, type, ModuleType, type(None)


def declared(arguments: Mapping[str, object]) -> dict[str, Any]:
    """Return the parameters that hold a strategy's state: those whose default is a named tuple or a mutable object."""
    own = {name: each for name, each in arguments.items() if not isinstance(each, NodeInput | Histories)}
    if sum(map(is_record, own.values())) > 1:
        raise TypeError("it has two named tuples as parameters; keep all that state in one")
    return {
        name: default
        for name, default in own.items()
        if is_record(default) or not (isinstance(default, _CONSTANT) or isroutine(default))
    }


def has_state(answer: tuple[Any, ...], record: object) -> bool:
    """Return whether a strategy has returned the pair `(position, new state)`, and not only a position."""
    return [type(each) for each in answer[1:]] == [type(record)]


def is_alike(one: Any, other: Any) -> bool:
    """Return whether an edited strategy can keep its saved state, given that state's old and new default.

    Named tuples must have the same fields. Any other defaults must be equal.
    """
    return bool(one._fields == other._fields if is_record(one) and is_record(other) else save(one) == save(other))


def save(state: Any) -> Saved:
    """Encode a state. Raises BookError if it cannot be pickled."""
    if is_record(state) and all(type(each) in (bool, int, float) for each in state):
        return list(state)
    try:
        data = BytesIO()
        _Pickler(data).dump(state)
    except (pickle.PicklingError, TypeError, AttributeError) as error:
        raise BookError(f"the strategy's state cannot be saved ({error}); keep only what can be pickled") from None
    return signature_of(data.getvalue()) + data.getvalue()


def restored(saved: Saved, default: Any, defined: Mapping[str, object]) -> Any:
    """Decode a strategy's saved state, using the classes in `defined`.

    Raises BookError if a pickle lacks this user's signature.
    """
    if not isinstance(saved, bytes):
        return default._make(saved)

    signature = saved[:SIGNATURE_BYTES]
    data = saved[SIGNATURE_BYTES:]
    if not hmac.compare_digest(signature, signature_of(data)):
        raise BookError(
            "the strategy's state was saved on another machine, and is not loaded because it could run code"
        )

    class Unpickler(pickle.Unpickler):
        def persistent_load(self, pid: str) -> object:
            name, *inner = pid.split(".")
            return reduce(getattr, inner, defined[name])

    return Unpickler(BytesIO(data)).load()


class _Pickler(pickle.Pickler):
    def persistent_id(self, obj: object) -> str | None:
        """Refer to a file's own classes and functions by name, since each run of the file makes new ones."""
        if isinstance(obj, type | FunctionType) and str(obj.__module__).startswith(USER_MODULE):
            return None if "<" in obj.__qualname__ else obj.__qualname__
        return None


def signature_of(data: bytes) -> bytes:
    """Return the HMAC of a pickle under this user's secret key, which proves on loading that they wrote it."""
    key = VARIABLES.get("QUORUM_STATE_KEY", "").encode() or _key(trust_folder() / "state-key")
    return hmac.digest(key, data, "sha256")


@cache
def _key(file: Path) -> bytes:
    """Return the secret key in `file`, and create it at its first use.

    If the folder is read-only, the new key lasts only as long as this process.
    """
    new = secrets.token_bytes(SIGNATURE_BYTES)
    with suppress(OSError):
        file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        file.touch(mode=0o600, exist_ok=False)
        file.write_bytes(new)
    with suppress(OSError):
        return file.read_bytes() or new
    return new
