"""Finds out what the book of an embedded log is doing, without reading its journal."""

from pathlib import Path

from quorum.runtime.namesakes import Activity
from quorum.schemas.errors import LogError


def activity_in_folder(folder: Path) -> Activity:
    """Return whether the book whose embedded log is in this folder is running, stopped or retired."""
    from quorum.streams.transports.embedded.log import EmbeddedLog  # noqa: PLC0415 - serving runs does without
    from quorum.streams.workers.sequencer.registry import loaded_registry  # noqa: PLC0415

    event_log = EmbeddedLog(folder)
    if event_log.store.is_running:
        return Activity.RUNNING
    try:
        return Activity.RETIRED if folder.name in loaded_registry(event_log).retired else Activity.STOPPED
    except LogError:  # one damaged log must not keep a command from reaching another book that runs
        return Activity.STOPPED
    finally:
        event_log.store.close()
