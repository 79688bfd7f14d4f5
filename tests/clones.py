"""Other projects' recordings and documentation, which stay out of this repository.

`python -m tests.clones` prints the commands that fetch them into the folder that QUORUM_CLONES names.
"""

from __future__ import annotations

import os
import subprocess
from functools import cache
from pathlib import Path

import pytest

COMMITS = {
    "alpacahq/alpaca-docs": "2080c5e0efbb",
    "alpacahq/alpaca-py": "bd1fa9ea2fc3",
    "bybit-exchange/docs": "072c197d0c11",
    "gadicc/node-yahoo-finance2": "c9dbcb6f7dea",
    "hyperliquid-dex/hyperliquid-python-sdk": "7ee976d123b1",
    "JKorf/HyperLiquid.Net": "2d24abecc754",
    "JKorf/OKX.Net": "88611596354d",
    "nautechsystems/nautilus_trader": "a95c8042b001",
}


def _folder(repository: str) -> Path:
    return Path(os.environ.get("QUORUM_CLONES", ".."), repository.partition("/")[2])


@cache
def recorded(repository: str, path: str) -> str:
    """Return a file's text, or a folder's list of names. Skip the test without the clone."""
    if not _folder(repository).is_dir():
        pytest.skip(f"{repository} is not in QUORUM_CLONES; see `python -m tests.clones`")
    command = ["git", "-C", str(_folder(repository)), "show", f"{COMMITS[repository]}:{path}"]
    return subprocess.check_output(command, text=True)


if __name__ == "__main__":
    for name in COMMITS:
        print(f"git clone --bare --filter=blob:none https://github.com/{name} {_folder(name)}")  # noqa: T201
