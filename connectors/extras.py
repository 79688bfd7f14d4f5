"""Tells the user how to install an optional dependency."""

from __future__ import annotations

import sys


def not_installed(module: str, extra: str) -> str:
    """Return the error for a module that comes with an extra.

    The command names this Python, whose pip reads the extra's requirements from the installed Quorum. Any other pip
    would look for Quorum on a package index.
    """
    python = f'"{sys.executable}"' if " " in sys.executable else sys.executable
    return f'{module} is not installed; run {python} -m pip install "quorum-trading[{extra}]"'
