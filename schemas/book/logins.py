"""Keeps logins out of books, because settings are copied into every run and live log."""

from collections.abc import Iterator
from typing import Any

from msgspec import Struct
from msgspec.structs import astuple

from quorum.schemas.book.code import Code
from quorum.schemas.errors import BookError
from quorum.schemas.logins import has_login, without_logins

_WAYS = {
    "endpoint": "put the key into an environment variable, and bind that to the host with QUORUM_KEYS=HOST=VARIABLE",
    "archive": "S3 takes its keys from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
}
"""How to give the secret instead, by the setting's name."""
_USUAL_WAY = "keys go into environment variables, which QUORUM_KEYS binds to their hosts"


def refuse_logins(settings: object) -> None:
    """Raise BookError if any text in a book, or in a part of its file, has a URL with a login. It is not repeated."""
    for steps in _paths_to_logins(settings):
        path = ".".join(steps)
        way = _WAYS.get(path.rpartition(".")[2], _USUAL_WAY)
        raise BookError(
            f"{path} has a login in a URL, which every run and log would copy; remove it: {way} (docs/models.md#keys)"
        )


def has_logins(settings: object) -> bool:
    """Return whether any text in a book has a URL with a login."""
    return next(_paths_to_logins(settings), None) is not None


def with_hidden_logins(stored: Any) -> Any:  # noqa: ANN401 - any value of a parsed file
    """Return the settings of a stored book without the logins that an earlier release let in."""
    if isinstance(stored, dict) and not _is_code(stored):  # a Python file is known by the digest of its text
        return {name: with_hidden_logins(value) for name, value in stored.items()}
    if isinstance(stored, list | tuple):
        return type(stored)(map(with_hidden_logins, stored))
    return without_logins(stored) if isinstance(stored, str) else stored


def _paths_to_logins(value: object) -> Iterator[tuple[str, ...]]:
    """Yield the steps to each text with a login. Python files are left out, because code may build such a URL."""
    if isinstance(value, str):
        if has_login(value):
            yield ()
        return
    if isinstance(value, Struct) and not isinstance(value, Code):
        value = dict(zip(value.__struct_encode_fields__, astuple(value), strict=True))
    if not isinstance(value, dict | list | tuple) or (isinstance(value, dict) and _is_code(value)):
        return
    for name, inner in value.items() if isinstance(value, dict) else enumerate(value):
        if isinstance(name, str) and has_login(name):
            yield (without_logins(name),)
        for steps in _paths_to_logins(inner):
            yield str(name), *steps


def _is_code(section: dict[object, object]) -> bool:
    return {"file", "sha256", "source"} <= section.keys()
