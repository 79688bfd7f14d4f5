"""Takes the user's keys out of this process's environment, and keeps them for Quorum's own connectors.

This is no sandbox. It stops code that reads its environment, and not code that searches memory or the user's files.
"""

import os
import re
import sys
import threading
from collections import ChainMap
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager

from quorum.schemas.api_keys import is_key

BINDINGS = "QUORUM_KEYS"
"""Environment variable with the bindings: `HOST[:PORT]=VARIABLE`, separated by commas. The default port is 443."""
JOB = "QUORUM_JOB"
"""Environment variable that marks a job of `quorum serve`. It has the digests of the books that the server approved."""
WITHHELD: dict[str, str] = {}
"""The variables that were taken out of `os.environ`."""
VARIABLES: Mapping[str, str] = ChainMap(os.environ, WITHHELD)
"""All of the user's variables. Read a key from here, never from `os.environ`."""

_SECRET_NAME = re.compile(
    r"(KEY|SECRET|TOKEN|PASS|PASSWD|PASSWORD|PASSPHRASE|PASSFILE|CREDENTIAL|AUTHORIZATION|DSN)S?(?![A-Z])"
    r"|^QUORUM_(ALERT_|WEBHOOK_|KAFKA_USERNAME|KAFKA_CERTIFICATE)",
    re.IGNORECASE,
)
_ADDRESS_WITH_PASSWORD = re.compile(r"://[^/\s:]*:[^/\s]+@")
_KEPT = re.compile(rf"{BINDINGS}|QUORUM_TOKEN_(DIR|NAME)|RAY_AUTH_TOKEN(_PATH)?|(?i:(HTTPS?|WSS?|ALL)_PROXY)")
"""Settings that only look like keys, and the logins that Ray and HTTP clients take from the environment themselves."""
_moving = threading.Lock()


def is_job() -> bool:
    """Return whether the web server has started this process, so that it may do less than a person at a terminal."""
    return bool(os.environ.get(JOB))


def keys_in(environment: Mapping[str, str], named: Collection[str] = ()) -> list[str]:
    """Return the names of the environment variables that hold a secret, or say where one is.

    `named` lists further variables to count as secrets: those from which a book reads its API keys.
    """
    bound = [each.rpartition("=")[2].strip() for each in environment.get(BINDINGS, "").split(",")]
    return [
        name
        for name, value in environment.items()
        if value and not _KEPT.fullmatch(name)
        if name in (*bound, *named) or _SECRET_NAME.search(name) or _ADDRESS_WITH_PASSWORD.search(value)
    ]


def own_keys() -> set[str]:
    """Return the values of the user's variables that are keys, as opposed to those that say where one is."""
    values = (VARIABLES[name] for name in keys_in(VARIABLES))
    return {value for value in values if is_key("api_key", value) and not value.startswith(("/", "arn:"))}


def without_keys() -> dict[str, str]:
    """Return the environment for a child process that gets no keys."""
    with _moving:
        keys = keys_in(os.environ)
        return {name: value for name, value in os.environ.items() if name not in keys}


def withhold_keys(named: Collection[str] = ()) -> bool:
    """Remove all keys from the environment of this process and its future children. Return whether there were any."""
    with _moving:
        keys = keys_in(os.environ, named)
        for name in keys:
            WITHHELD[name] = os.environ[name]
            _erase(name)
            del os.environ[name]
    return bool(keys)


def erase_variables(prefix: str) -> None:
    """Remove the variables whose names begin so from this process and its future children, without keeping them."""
    with _moving:
        for name in [each for each in os.environ if each.startswith(prefix)]:
            _erase(name)
            del os.environ[name]


@contextmanager
def keys_restored() -> Iterator[None]:
    """On leaving the block, put back the API keys that `withhold_keys` removed from the environment inside it.

    A notebook needs its own keys again after a backtest.
    """
    earlier = set(WITHHELD)
    try:
        yield
    finally:
        with _moving:
            for name in WITHHELD.keys() - earlier:
                os.environ.setdefault(name, WITHHELD[name])
                del WITHHELD[name]


def _erase(name: str) -> None:
    """Overwrite a variable's value in place, because `ps e` and /proc/PID/environ still show one that was unset."""
    if sys.platform == "win32":
        return
    import ctypes  # noqa: PLC0415 - most commands withhold nothing

    getenv = ctypes.CDLL(None).getenv
    getenv.restype = ctypes.c_void_p
    if address := getenv(os.fsencode(name)):
        ctypes.memset(address, 0, len(ctypes.string_at(address)))
