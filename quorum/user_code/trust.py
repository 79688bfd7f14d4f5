"""Remembers which code this user trusts on this machine: exact texts by their digests, and own files and folders.

An own file counts whatever its text, and so do the files in an own folder. Code in a topic, lake or run has no path. It
counts as the user's own if the same text has run from such a file or folder, and otherwise needs its digest.

The same trust makes the spending limits in a book, a matrix or a file of feeds the user's consent to pay.
"""

import os
import stat
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from hashlib import sha256
from pathlib import Path

from quorum.files.untrusted_paths import file_sha256
from quorum.files.user_folders import user_path
from quorum.schemas.book.code import Code
from quorum.schemas.book.weights import ModelFile
from quorum.schemas.errors import BookError
from quorum.user_code.code import copy_verified

WITHOUT_KEYS = "without-keys"
FOLDERS = "folders"
FILES = "files"
HAS_RUN = "has-run"
BUDGETS = "budgets"
COPIES = "copies"
"""Subfolders of the trust folder."""


def trust(code: Code) -> None:
    """Record that this exact source code may run with the user's API keys. Raises BookError if that cannot be saved."""
    _record(code, trust_folder())


def allow_without_keys(code: Code) -> None:
    """Record that live workers may run this exact source code, but without the user's API keys.

    This is for a book that the user has started but not trusted. Raises BookError if the record cannot be saved.
    """
    _record(code, trust_folder() / WITHOUT_KEYS)


def is_trusted(code: Code) -> bool:
    """Return whether the user has trusted this exact source code; False if the trust records are unreadable."""
    return _is_recorded(code, trust_folder())


def is_own_code(code: Code) -> bool:
    """Return whether code without a path, as from a run or a log, counts as the user's own.

    It does if they have trusted this exact text, or if the text has run from a file or folder that they still trust.
    """
    return is_trusted(code) or _has_run_from_own_folder(code)


def remember_run(code: Code, origin: Path) -> None:
    """Note that this source code has been read from the user's own file or folder `origin`, in order to run it.

    A failure is ignored: the code can still run now, and a later what-if says how to trust it.
    """
    if not _has_run_from_own_folder(code):
        with suppress(BookError), _recording(code, trust_folder() / HAS_RUN):
            (trust_folder() / HAS_RUN / code.sha256).write_bytes(os.fsencode(origin.resolve()))


def _has_run_from_own_folder(code: Code) -> bool:
    """Return whether this exact source code has run from a file or folder that the user still trusts.

    That is never enough for code that loads a trained model, because a stranger's run could name other files for it.
    """
    if code.files is not None:
        return False
    try:
        origin = os.fsdecode((trust_folder() / HAS_RUN / code.sha256).read_bytes())
    except OSError:
        return False
    return bool(origin) and (is_own_folder(Path(origin)) or is_own_file(Path(origin)))


def may_run_live(code: Code) -> bool:
    """Return whether a live worker may run this exact source code, with or without the user's API keys."""
    return is_trusted(code) or _is_recorded(code, trust_folder() / WITHOUT_KEYS)


def trusted_copy(file: ModelFile) -> Path:
    """Return the path of the copy of a model's file that was saved when its code was allowed to run live.

    A model needs trust because a pickle is code. A live book reads only this copy, so training again changes nothing
    until the book is applied.
    """
    copy = _copy_of(file, trust_folder())
    return copy if copy.is_file() else _copy_of(file, trust_folder() / WITHOUT_KEYS)


def own_folder(folder: Path) -> None:
    """Trust the files directly in a folder, also after edits. Raises BookError if that cannot be recorded."""
    _mark(folder, FOLDERS)


def own_file(file: Path) -> None:
    """Trust one file, also after edits. Raises BookError if that cannot be recorded."""
    _mark(file, FILES)


def is_own_file(file: Path) -> bool:
    """Return whether the user trusts the file at this path, apart from its folder."""
    return _exist(_mark_of(file, FILES))


def is_own_folder(folder: Path) -> bool:
    """Return whether the user trusts this folder. Its parent does not count: downloads are unpacked into subfolders."""
    return _exist(_mark_of(folder, FOLDERS))


def trust_budget(file: Path) -> None:
    """Record that the limits in this exact text of a file are the user's consent to pay. Raises BookError."""
    _mark_text(file, BUDGETS)


def note_copied_budget(file: Path) -> None:
    """Record that Quorum has copied a file's limits from what may be a stranger's. Raises BookError.

    They are no consent, even in the user's own folder, until the user edits or trusts the file.
    """
    _mark_text(file, COPIES)


def is_own_budget(file: Path) -> bool:
    """Return whether the spending limits in a file are the user's consent to pay."""
    try:
        digest = file_sha256(file, BookError)
    except BookError:
        return False
    if _exist(trust_folder() / BUDGETS / digest):
        return True
    is_own = is_own_file(file) or is_own_folder(file.resolve().parent)
    return is_own and not _exist(trust_folder() / COPIES / digest)


def is_shared_folder(folder: Path) -> bool:
    """Return whether other people's files commonly land in a folder, or anyone can write to it."""
    usual = [Path(each).expanduser() for each in ("~", "~/Desktop", "~/Downloads")]
    usual += [Path(os.environ[name]) for name in ("TMPDIR", "TEMP", "XDG_DOWNLOAD_DIR") if os.environ.get(name)]
    if folder.resolve() in (each.resolve() for each in usual):
        return True
    return sys.platform != "win32" and folder.exists() and bool(folder.stat().st_mode & stat.S_IWOTH)


def trust_folder() -> Path:
    """Return the folder that records which code is trusted: QUORUM_TRUST_DIR, or one in the user's configuration."""
    return user_path("QUORUM_TRUST_DIR", "CONFIG", "trusted")


def _record(code: Code, store: Path) -> None:
    if not _is_recorded(code, store):  # the folder may be read-only
        with _recording(code, store):
            for file in code.files or ():
                copy_verified(file, Path(file.path), _copy_of(file, store))
            (store / code.sha256).write_text(f"{code.file}\n", encoding="utf-8")


@contextmanager
def _recording(what: Code | Path, store: Path) -> Iterator[None]:
    try:
        trust_folder().mkdir(mode=0o700, parents=True, exist_ok=True)
        store.mkdir(exist_ok=True)
        yield
    except OSError as error:
        raise BookError(
            f"{trust_folder()}: cannot record that {what} is trusted: {error.strerror or error};"
            " set QUORUM_TRUST_DIR to a folder that only you can write to"
        ) from None


def _is_recorded(code: Code, store: Path) -> bool:
    return _exist(store / code.sha256, *(_copy_of(each, store) for each in code.files or ()))


def _exist(*files: Path) -> bool:
    try:
        return all(each.is_file() for each in files)
    except OSError:
        return False


def _copy_of(file: ModelFile, store: Path) -> Path:
    return store / f"model-{file.sha256}"


def _mark(path: Path, kind: str) -> None:
    if not _exist(_mark_of(path, kind)):
        with _recording(path, trust_folder() / kind):
            _mark_of(path, kind).write_bytes(os.fsencode(path.resolve()) + b"\n")


def _mark_text(file: Path, kind: str) -> None:
    mark = trust_folder() / kind / file_sha256(file, BookError)
    with _recording(file, mark.parent):
        mark.write_bytes(os.fsencode(file.resolve()) + b"\n")


def _mark_of(path: Path, kind: str) -> Path:
    return trust_folder() / kind / sha256(os.fsencode(path.resolve())).hexdigest()
