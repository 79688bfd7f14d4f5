"""Stamps an operator's command with its id, time and sender."""

import getpass
import time
from typing import Any


def envelope(book: str, verb: str, operator: str) -> dict[str, Any]:
    """Return the id, key, times and sender of an operator's new command to a book, as fields of its event.

    `verb` names the command, such as `pause`. An empty `operator` means the user who is logged in.
    """
    now = time.time_ns()
    who = operator or getpass.getuser()
    return {"id": f"{who}/{verb}/{now}", "key": book, "occurred_at": now, "observed_at": now, "operator": who}
