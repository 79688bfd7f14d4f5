"""Remembers which Python files this user allowed to run on this machine, as a folder of their digests.

A live worker finds a book's code in a topic, which others may write to. It runs that code only if it is trusted here.
"""

from __future__ import annotations

from pathlib import Path

from quorum.connectors.files.code import copy_verified
from quorum.connectors.files.homes import user_path
from quorum.schemas.book.code import Code
from quorum.schemas.book.weights import Weights
from quorum.schemas.errors import BookError


def trust(code: Code) -> None:
    """Allow this exact text to run. Call it only for a file that the user named. Raises BookError if that fails."""
    if is_trusted(code):  # the folder may be read-only
        return
    folder = trust_folder()
    try:
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        for file in code.files or ():
            copy_verified(file, Path(file.path), trusted_copy(file))
        (folder / code.sha256).write_text(f"{code.file}\n", encoding="utf-8")
    except OSError as error:
        raise BookError(
            f"{folder}: cannot record that {code} is trusted: {error.strerror or error};"
            " set QUORUM_TRUST_DIR to a folder that only you can write to"
        ) from None


def is_trusted(code: Code) -> bool:
    """Return whether this exact text may run. If the folder cannot be read, nothing may."""
    try:
        return (trust_folder() / code.sha256).is_file() and all(trusted_copy(x).is_file() for x in code.files or ())
    except OSError:
        return False


def trusted_copy(file: Weights) -> Path:
    """Return where a trusted model's file is kept. It needs trust because a pickle is code.

    A live book reads only this copy, so training again changes nothing until the book is applied.
    """
    return trust_folder() / f"model-{file.sha256}"


def trust_folder() -> Path:
    """Return the folder of digests: the value of QUORUM_TRUST_DIR, or a folder in the user's configuration."""
    return user_path("QUORUM_TRUST_DIR", "CONFIG", "trusted")
