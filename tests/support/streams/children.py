"""Work for a child process, in a module that is quick to import."""

import os
import threading
from logging import getLogger
from pathlib import Path

from quorum.runtime.crashes import CRASHES
from quorum.streams.supervisor.monitoring import metrics
from quorum.streams.supervisor.monitoring.health import Health

SECRET = "open sesame"


def work(folder: Path, health: Health, stopping: threading.Event) -> None:
    """Leave a file at the start and at an orderly end, and something on each page."""
    (folder / f"{os.getpid()}.started").touch()
    getLogger("quorum.test").warning("the key is %s", SECRET)
    metrics.DESK_SEQ.labels("b").set(7)
    health.running("part")
    health.probe("journal", lambda: "behind")
    stopping.wait()
    (folder / f"{os.getpid()}.saved").touch()
    CRASHES.add("at the end")
