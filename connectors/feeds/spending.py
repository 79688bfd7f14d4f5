"""What a feed that charges has spent today, and whether the user has said yes to it. A file keeps both for restarts."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from decimal import Decimal
from hashlib import sha256

import msgspec

from quorum.connectors.feeds.settings import XFeed
from quorum.files.atomic_writes import atomic_write
from quorum.files.locks import lock_file
from quorum.files.user_folders import books_folder
from quorum.schemas.base import NS_PER_DAY

FOLDER = ".feeds"
"""Beside the books' logs. No book can have this name."""


class _Record(msgspec.Struct):
    day: int = 0
    """In UTC, counted from 1970."""
    usd: Decimal = Decimal(0)
    agreed_sha256: str = ""
    """Of the settings to which the user has said yes."""


class FeedSpending:
    """The bill of one feed, shared by all processes of this user. Without a writable folder, it is kept in memory."""

    def __init__(self, name: str, settings: XFeed) -> None:
        """Read nothing yet."""
        self._path = books_folder() / FOLDER / sha256(f"{name} {settings.url}".encode()).hexdigest()[:32]
        self._settings_sha256 = sha256(msgspec.json.encode(settings, order="sorted")).hexdigest()
        self._record = _Record()

    @property
    def is_agreed(self) -> bool:
        """Whether the user has said yes to the feed with these very settings."""
        self._load()
        return self._record.agreed_sha256 == self._settings_sha256

    def agree(self) -> None:
        """Remember the user's yes."""
        with self._changing():
            self._record.agreed_sha256 = self._settings_sha256

    def spent(self, now: int) -> Decimal:
        """Return the USD spent on the UTC day of `now`, in ns."""
        self._load()
        return self._record.usd if self._record.day >= now // NS_PER_DAY else Decimal(0)

    def charge(self, usd: Decimal, now: int) -> None:
        """Add to the day's spending."""
        with self._changing():
            self._record.usd = self.spent(now) + usd
            self._record.day = max(self._record.day, now // NS_PER_DAY)

    def _load(self) -> None:
        with suppress(OSError, msgspec.MsgspecError):
            stored = msgspec.json.decode(self._path.read_bytes(), type=_Record)
            if (stored.day, stored.usd) >= (self._record.day, self._record.usd):
                self._record = stored

    @contextmanager
    def _changing(self) -> Iterator[None]:
        with ExitStack() as locked:
            with suppress(OSError):
                for folder in (self._path.parent.parent, self._path.parent):  # the books' logs are private too
                    folder.mkdir(parents=True, exist_ok=True, mode=0o700)
                lock_file(locked.enter_context(self._path.with_suffix(".lock").open("wb")), wait=True)
            self._load()
            yield
            with suppress(OSError), atomic_write(self._path) as draft:
                draft.write_bytes(msgspec.json.encode(self._record))
