"""Finds Quorum's files in the user's own folders."""

import os
from pathlib import Path

from quorum.runtime.environment import VARIABLES

BOOK_LOG = "log.sqlite"
"""The file of an embedded log, in its book's subfolder of `books_folder`."""
_HOMES = {"CACHE": ".cache", "CONFIG": ".config", "STATE": ".local/state"}


def user_path(variable: str, home: str, name: str = "") -> Path:
    """Return the path in an environment variable, or else `name` in Quorum's part of an XDG home, such as `STATE`."""
    if configured := VARIABLES.get(variable):
        return Path(configured)
    return Path(os.environ.get(f"XDG_{home}_HOME") or Path.home() / _HOMES[home]) / "quorum" / name


def cache_folder() -> Path:
    """Return the folder for whatever can be downloaded or compiled again."""
    return user_path("QUORUM_CACHE_DIR", "CACHE")


def books_folder() -> Path:
    """Return the folder of the embedded logs: QUORUM_PAPER_DIR, or one in the user's state folder."""
    return user_path("QUORUM_PAPER_DIR", "STATE", "paper")
