"""Remembers that the user has said yes to a feed that charges, so that a restart need not ask again."""

from contextlib import suppress
from hashlib import sha256
from pathlib import Path

import msgspec

from quorum.connectors.feeds.settings import XFeed
from quorum.files.atomic_writes import atomic_write
from quorum.files.user_folders import books_folder

FOLDER = ".feeds"
"""Beside the books' logs. No book can have this name."""


class _Record(msgspec.Struct):
    agreed_sha256: str = ""
    """Of the settings to which the user has said yes."""


def has_agreed(name: str, feed: XFeed) -> bool:
    """Return whether the user has said yes to a feed with these very settings."""
    with suppress(OSError, msgspec.MsgspecError):
        return msgspec.json.decode(_path(name, feed).read_bytes(), type=_Record) == _record(feed)
    return False


def remember_yes(name: str, feed: XFeed) -> None:
    """Record the user's yes. If that fails, the next start asks again."""
    path = _path(name, feed)
    with suppress(OSError):
        for folder in (path.parent.parent, path.parent):  # the books' logs are private too
            folder.mkdir(parents=True, exist_ok=True, mode=0o700)
        with atomic_write(path) as draft:
            draft.write_bytes(msgspec.json.encode(_record(feed)))


def _record(feed: XFeed) -> _Record:
    return _Record(sha256(msgspec.json.encode(feed, order="sorted")).hexdigest())


def _path(name: str, feed: XFeed) -> Path:
    return books_folder() / FOLDER / sha256(f"{name} {feed.url}".encode()).hexdigest()[:32]
