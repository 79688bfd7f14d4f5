"""Keeps a user's executor running during the test, and kills it on request."""

import os
import shlex
import signal
import subprocess
import sys
import threading
from collections.abc import Sequence
from contextlib import suppress
from typing import Self

from quorum.schemas.errors import QuorumError

PAUSE_S = 0.5
"""Delay before a stopped executor is restarted."""


class Supervised:
    """Runs the executor in its own process group, and restarts it whenever it ends."""

    def __init__(self, command: Sequence[str], environment: dict[str, str]) -> None:
        self._command = command
        self._environment = environment
        self._process = self._start()
        self._closing = threading.Event()
        self._thread = threading.Thread(target=self._run_forever, daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._closing.set()
        self.kill()
        self._thread.join()
        self.kill()  # the thread may have restarted it meanwhile
        self._process.wait()

    def kill(self) -> None:
        """Kill the executor and its children, as a crash would."""
        with suppress(ProcessLookupError):
            os.killpg(self._process.pid, signal.SIGKILL)

    def _start(self) -> subprocess.Popen[bytes]:
        try:
            return subprocess.Popen(  # noqa: S603 - the user's own command
                self._command, env=self._environment, stdout=sys.stderr, start_new_session=True
            )
        except OSError as error:
            raise QuorumError(f"--run {shlex.join(self._command)}: {error}") from None

    def _run_forever(self) -> None:
        while not self._closing.is_set():
            status = self._process.wait()
            if not self._closing.wait(PAUSE_S):
                sys.stderr.write(f"the executor ended with status {status}; restarting it\n")
                self._process = self._start()
