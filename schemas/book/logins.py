"""Keeps logins out of books, because settings and Python files are copied into every run, log and lake.

A login is an API key, or a password or token in a URL.
"""

import re
from collections.abc import Collection, Iterator
from typing import Any, NamedTuple

from msgspec import Struct
from msgspec.structs import astuple

from quorum.schemas.api_keys import FoundKey, is_key, keys_in_text
from quorum.schemas.errors import BookError
from quorum.schemas.logins import HIDDEN, has_login, without_logins

_WAYS = {
    "endpoint": "put the key into an environment variable, and bind that to the host with QUORUM_KEYS=HOST=VARIABLE",
    "archive": "S3 takes its keys from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
}
"""How to give the secret instead, by the setting's name."""
_USUAL_WAY = "keys go into environment variables, which QUORUM_KEYS binds to their hosts"
_WAY_IN_CODE = "put it into an environment variable, and read that from os.environ"
_ASSIGNED = re.compile(r"\s*([A-Za-z_]\w{0,60})\s*[:=]")


class LoginInBookError(BookError):
    """A setting or a Python file of a book contains a secret."""


class _Login(NamedTuple):
    """A secret in a book, and where it is."""

    secret: str
    """Only for comparing. It is never shown."""
    steps: tuple[str, ...] = ()
    """The path of its setting."""
    in_code: str = ""
    """The file and line, if it is in a Python file."""
    is_url: bool = False


def refuse_logins(settings: object, running: object = None, own_keys: Collection[str] = ()) -> None:
    """Raise LoginInBookError if a book, or a part of its file, contains a login. The error does not repeat it.

    The logins of the `running` book may stay: its log has them already, and its positions need their stops. `own_keys`
    are refused whatever their form.
    """
    logged = {login.secret for login in _logins(running, own_keys)}
    for login in _logins(settings, own_keys):
        if login.secret in logged:
            continue
        path = ".".join(login.steps)
        what = "a login in a URL" if login.is_url else "what looks like a secret key"
        way = _WAY_IN_CODE if login.in_code else _WAYS.get(path.rpartition(".")[2], _USUAL_WAY)
        raise LoginInBookError(
            f"{login.in_code or path} has {what}, which every run and log would copy; remove it: {way}"
            " (docs/models.md#keys)"
        )


def with_hidden_logins(stored: Any, name: str = "") -> Any:  # noqa: ANN401 - any value of a parsed file
    """Return the settings of a stored book without the logins that an earlier release let in."""
    if isinstance(stored, dict) and not _is_code(stored):  # a Python file is known by the digest of its text
        return {key: with_hidden_logins(value, str(key)) for key, value in stored.items()}
    if isinstance(stored, list | tuple):
        return type(stored)(map(with_hidden_logins, stored))
    if isinstance(stored, str):
        return HIDDEN if is_key(name, stored) else without_logins(stored)
    return stored


def _logins(value: object, own_keys: Collection[str], name: str = "") -> Iterator[_Login]:
    """Yield the logins in the value of the setting `name`, and in all its parts."""
    if isinstance(value, Struct):
        value = dict(zip(value.__struct_encode_fields__, astuple(value), strict=True))

    if isinstance(value, str):
        yield from _logins_in_text(value, own_keys, name)
    elif isinstance(value, dict) and _is_code(value):
        source = str(value.get("source"))
        for key in keys_in_text(source, own_keys):  # not every URL with a login, because code may only build one
            yield _Login(key.value, in_code=f"{value['file']}: {_line_of(key, source)}")
    elif isinstance(value, dict | list | tuple):
        for step, part in value.items() if isinstance(value, dict) else enumerate(value):
            for login in _logins_in_text(str(step), own_keys):
                yield login._replace(steps=(HIDDEN,))
            for login in _logins(part, own_keys, str(step)):
                yield login._replace(steps=(str(step), *login.steps))


def _logins_in_text(text: str, own_keys: Collection[str], name: str = "") -> Iterator[_Login]:
    if has_login(text):
        yield _Login(text, is_url=True)
    elif is_key(name, text):
        yield _Login(text)
    else:
        yield from (_Login(key.value) for key in keys_in_text(text, own_keys))


def _line_of(key: FoundKey, source: str) -> str:
    """Name the line of a key, with the variable that the line sets."""
    lines_before = source[: key.start].split("\n")
    assigned = _ASSIGNED.match(lines_before[-1])
    return f"line {len(lines_before)}" + (f" (`{assigned[1]}`)" if assigned else "")


def _is_code(section: dict[object, object]) -> bool:
    return {"file", "sha256", "source"} <= section.keys()
