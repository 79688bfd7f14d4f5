"""Runs a voter in a child process, so that a hang or a crash costs one answer and nothing else.

The process starts at the first question and answers one question at a time. It is killed if it misses a deadline, and
the next question starts a new one. It is not a sandbox: it has the user's rights, and their keys if trusted.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import threading
import time
import weakref
from collections.abc import Callable
from contextlib import suppress
from multiprocessing.connection import Connection, Pipe
from typing import cast

from msgspec.structs import replace

from quorum.connectors.keys import without_venue_keys
from quorum.connectors.models.client import MIN_CALL_S, SPARE_S
from quorum.connectors.models.mask import as_shown, scaled_back
from quorum.connectors.voters.protocol import NO_TURN, Answer, Opinion, no_opinion
from quorum.runtime.environment import VARIABLES, without_keys
from quorum.runtime.import_path import safe_variables
from quorum.schemas.book.book import ModelSettings
from quorum.schemas.book.code import Code
from quorum.schemas.codec import encode
from quorum.schemas.events.verdicts import VerdictRequested
from quorum.user_code.consent import gets_keys, guard_keys

STDERR = 2


class ProcessVoter:
    """A voter of kind `python` or `local`. Thread-safe."""

    def __init__(self, settings: ModelSettings, parameters_sha256: str, may_run: Callable[[Code], bool]) -> None:
        """`may_run` is asked before every question, so trust can be given and withdrawn without a restart."""
        self._settings = settings
        self._parameters = parameters_sha256
        self._may_run = may_run
        self._turn = threading.Lock()
        self._child: _Child | None = None

    def answer(self, request: VerdictRequested, within_s: float) -> Answer:
        until = time.monotonic() + within_s - SPARE_S
        with self._turn:
            answer = self._answer(as_shown(request), until)
        said = scaled_back(answer.said, request) if isinstance(answer.said, Opinion) else answer.said
        return replace(answer, said=said, parameters_sha256=self._parameters)

    def close(self) -> None:
        """End the process, even in the middle of an answer."""
        child = self._child
        self._child = None
        if child is not None:
            child.kill()

    def _answer(self, request: VerdictRequested, until: float) -> Answer:
        code = self._settings.code
        file = self._settings.file
        if code is not None and not self._may_run(code):
            self.close()
            return untrusted(code)
        if until - time.monotonic() < MIN_CALL_S:
            return no_opinion("timeout", NO_TURN, was_asked=False)
        try:
            return self._ask(request, until)
        except (EOFError, OSError):
            self.close()
            return no_opinion("unavailable", f"the process of {file} ended without an answer")

    def _ask(self, request: VerdictRequested, until: float) -> Answer:
        file = self._settings.file
        child = self._child = self._child or _Child(self._settings)
        is_first = not child.is_loaded
        if is_first:
            if not child.pipe.poll(until - time.monotonic()):  # not killed, or a slow load would never finish
                return no_opinion("unavailable", f"{file} is still loading", was_asked=False)
            if fault := child.pipe.recv_bytes():
                self.close()
                return no_opinion("unavailable", fault.decode())
            child.is_loaded = True
        if child.owes_answer and child.pipe.poll(until - time.monotonic()):
            child.pipe.recv_bytes()
            child.owes_answer = False
        if not child.owes_answer:
            child.pipe.send_bytes(encode(request))
            if child.pipe.poll(until - time.monotonic()):
                return cast("Answer", child.pipe.recv())
        if is_first:  # loading took part of the time, and would do so again after every restart
            child.owes_answer = True
            return no_opinion("timeout", f"{file} did not load and answer by the deadline")
        self.close()
        return no_opinion("timeout", f"{file} did not answer by the deadline and was stopped")


class _Child:
    """A running `connectors.models.own.child`. `multiprocessing` would run the user's main script again in it."""

    def __init__(self, settings: ModelSettings) -> None:
        self.pipe: Connection
        self.pipe, theirs = Pipe()
        self.is_loaded = self.owes_answer = False
        with theirs:
            process = subprocess.Popen(  # noqa: S603 - our own module
                [sys.executable, "-u", "-m", f"{__package__}.child", str(theirs.fileno())],
                env=_environment(settings.code) | safe_variables(),
                stdin=subprocess.PIPE,
                stdout=STDERR,  # a voter's prints must not mix with a command's results
                pass_fds=[theirs.fileno()],
                start_new_session=True,  # Ctrl-C lets the current answer finish
            )
        self.kill = weakref.finalize(self, kill_group, process)
        self.pipe.send_bytes(encode(settings))


def _environment(code: Code | None) -> dict[str, str]:
    """Return the variables of a voter's process. A GGUF model, which has no code, needs no keys."""
    if code is None:
        return without_keys()
    guard_keys(code)
    return without_venue_keys(VARIABLES if gets_keys(code) else without_keys())


def untrusted(code: Code) -> Answer:
    """Return the failure of a voter whose file may not run."""
    return no_opinion("unavailable", f"{code} is not trusted on this machine; run `{code.trust_command}`")


def kill_group(process: subprocess.Popen[bytes]) -> None:
    """Kill a process and those that it started, and wait for it."""
    with process, suppress(ProcessLookupError, PermissionError):  # macOS raises the latter for a process that ended
        os.killpg(process.pid, signal.SIGKILL)
