"""Finds Quorum's files in the user's own folders."""

import os
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from typing import NamedTuple

from quorum.runtime.environment import VARIABLES

BOOK_LOG = "log.sqlite"
"""The file of an embedded log, in its book's subfolder of `books_folder`."""
_HOMES = {"CACHE": ".cache", "CONFIG": ".config", "STATE": ".local/state"}
_ON_KAFKA = "Kafka at "


class KafkaNote(NamedTuple):
    """What this machine remembers of a book that was started on Kafka. It is the file NAME.kafka in a books folder."""

    path: Path
    address: str
    """The cluster, as `--log` takes it."""
    accounts: frozenset[str]

    @classmethod
    def read(cls, path: Path) -> KafkaNote:
        """Read a note. Raises OSError."""
        where, _, accounts = path.read_text("utf-8", "replace").partition("\n")
        return cls(path, f"kafka:{where.removeprefix(_ON_KAFKA)}", frozenset(accounts.splitlines()))

    @property
    def where(self) -> str:
        """The cluster, as messages name it."""
        return _ON_KAFKA + self.address.partition(":")[2]

    def write(self) -> None:
        """Write the note. Raises OSError."""
        self.path.write_text("".join(f"{line}\n" for line in (self.where, *sorted(self.accounts))), encoding="utf-8")


def user_path(variable: str, home: str, name: str = "") -> Path:
    """Return the path in an environment variable, or else `name` in Quorum's part of an XDG home, such as `STATE`."""
    if configured := VARIABLES.get(variable):
        return Path(configured)
    return _in_home(home, name)


def _in_home(home: str, name: str) -> Path:
    return Path(os.environ.get(f"XDG_{home}_HOME") or Path.home() / _HOMES[home]) / "quorum" / name


def cache_folder() -> Path:
    """Return the folder for whatever can be downloaded or compiled again."""
    return user_path("QUORUM_CACHE_DIR", "CACHE")


def books_folder() -> Path:
    """Return the folder in which new books get their logs: QUORUM_PAPER_DIR, or one in the user's state folder."""
    return user_path("QUORUM_PAPER_DIR", "STATE", "paper")


def bills_folder() -> Path:
    """Return the folder that records what each book has paid today."""
    return _in_home("STATE", "bills")


def is_books_folder_stated() -> bool:
    """Return whether the environment says where the books' logs are."""
    return bool(VARIABLES.get("QUORUM_PAPER_DIR"))


def add_books_folder_to_user_index() -> None:
    """Note where QUORUM_PAPER_DIR points, so that a shell without the variable finds the books there too."""
    folder = books_folder().resolve()
    if folder == _in_home("STATE", "paper").resolve():
        return
    with suppress(OSError):  # a service may have no home, and must still trade
        index = _in_home("STATE", "book-folders")
        index.mkdir(0o700, parents=True, exist_ok=True)
        (index / sha256(bytes(folder)).hexdigest()[:16]).write_bytes(bytes(folder))


def books_folders() -> list[Path]:
    """Return every folder in which this user has started books, beginning with `books_folder`."""
    folders = [books_folder(), _in_home("STATE", "paper")]
    for entry in sorted(_in_home("STATE", "book-folders").glob("*")):
        with suppress(OSError):
            folders.append(Path(os.fsdecode(entry.read_bytes())))
    return list(dict.fromkeys(folder.resolve() for folder in folders))


def log_folders(book: str = "") -> list[Path]:
    """Return the folders of this user's embedded logs: those of one book's name, or all."""
    folders: list[Path] = []
    for parent in books_folders():
        with suppress(OSError):
            names = sorted(os.listdir(parent))  # noqa: PTH208 - pathlib is slow, and a server asks often
            started = (name for name in names if book in ("", name) and os.path.isfile(f"{parent}/{name}/{BOOK_LOG}"))  # noqa: PTH113
            folders += (parent / name for name in started)
    return folders


def kafka_notes(book: str = "") -> list[KafkaNote]:
    """Return the notes of the books that this user has started on Kafka: those of one book's name, or all."""
    notes = []
    for path in (path for parent in books_folders() for path in sorted(parent.glob("*.kafka"))):
        if book in ("", path.stem):
            with suppress(OSError):
                notes.append(KafkaNote.read(path))
    return notes
