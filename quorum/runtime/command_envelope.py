"""Stamps an operator's command with its id, time and sender."""

from __future__ import annotations

import getpass
import time
from typing import Any


def envelope(book: str, verb: str, operator: str) -> dict[str, Any]:
    """Return the fields that all commands share."""
    now = time.time_ns()
    who = operator or getpass.getuser()
    return {"id": f"{who}/{verb}/{now}", "key": book, "occurred_at": now, "observed_at": now, "operator": who}
