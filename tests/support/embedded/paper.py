"""Runs `quorum paper` as a process, and reads its journal."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from quorum.schemas.base import Event
from quorum.schemas.topics import JOURNAL
from quorum.streams.transports.embedded.log import EmbeddedLog
from tests.support.patience import wait_for

WITHOUT_KAFKA = """
import sys
sys.modules.update(dict.fromkeys(["confluent_kafka", "faust", "aiokafka", *sys.argv.pop(1).split()]))
from quorum.cli.__main__ import main
main()
"""


def arguments(*given: str | Path, lacking: str = "", command: str = "paper") -> list[str]:
    return [sys.executable, "-c", WITHOUT_KAFKA, lacking, command, *map(str, given), "--port", "0"]


@contextmanager
def paper(*given: str | Path, command: str = "paper") -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(arguments(*given, command=command), stdin=subprocess.DEVNULL) as process:
        try:
            yield process
        finally:
            process.kill()


def entries(book: str, kind: type[Event]) -> list[Any]:
    event_log = EmbeddedLog.of(book)
    with closing(event_log.store) as store:
        return [each for each in event_log.events(JOURNAL, book) if isinstance(each, kind)] if store.exists else []


def await_entries(process: subprocess.Popen[bytes], book: str, kind: type[Event], count: int = 1) -> None:
    wait_for(lambda: len(entries(book, kind)) >= count or process.poll() is not None)
    assert process.poll() is None
