"""Runs a voter in a child process, so that a hang or a crash costs one answer and nothing else.

The process starts at the first question and answers one question at a time. It is killed if it misses a deadline, and
the next question starts a new one. It is not a sandbox: it has the user's rights, and their keys if trusted.
"""

import threading
import time
import weakref
from collections.abc import Callable
from multiprocessing.connection import Connection

from msgspec.structs import asdict, replace

from quorum.connectors.keys import without_venue_keys
from quorum.connectors.models.client import MIN_CALL_S, SPARE_S
from quorum.connectors.models.mask import as_shown, scaled_back
from quorum.connectors.models.own.function import FunctionVoter
from quorum.connectors.models.own.llama import LlamaVoter
from quorum.connectors.voters.protocol import NO_TURN, Answer, Failure, Opinion, no_opinion
from quorum.runtime.child_process import STDERR, ChildProcess, reply
from quorum.runtime.environment import VARIABLES, without_keys
from quorum.schemas.book.book import ModelSettings
from quorum.schemas.book.code import Code
from quorum.schemas.errors import BookError
from quorum.schemas.events.verdicts import VerdictRequested
from quorum.user_code.consent import gets_keys, guard_keys


class _Voted(Answer, frozen=True, kw_only=True, tag=True):
    """An answer on its way from the child. msgspec needs a tag to tell an opinion from a failure."""

    said: Opinion


class _Failed(Answer, frozen=True, kw_only=True, tag=True):
    said: Failure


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
            child.close()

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
        except EOFError, OSError:
            self.close()
            return no_opinion("unavailable", f"the process of {file} ended without an answer")

    def _ask(self, request: VerdictRequested, until: float) -> Answer:
        file = self._settings.file
        child = self._child = self._child or _Child(self._settings)
        is_first = not child.is_loaded
        if is_first:
            if not child.process.poll(until - time.monotonic()):  # not killed, or a slow load would never finish
                return no_opinion("unavailable", f"{file} is still loading", was_asked=False)
            if fault := child.process.receive(str):
                self.close()
                return no_opinion("unavailable", fault)
            child.is_loaded = True
        if child.owes_answer and child.process.poll(until - time.monotonic()):
            child.process.receive(_Voted | _Failed)
            child.owes_answer = False
        if not child.owes_answer:
            child.process.send(request)
            if child.process.poll(until - time.monotonic()):
                return Answer(**asdict(child.process.receive(_Voted | _Failed)))
        if is_first:  # loading took part of the time, and would do so again after every restart
            child.owes_answer = True
            return no_opinion("timeout", f"{file} did not load and answer by the deadline")
        self.close()
        return no_opinion("timeout", f"{file} did not answer by the deadline and was stopped")


class _Child:
    """A voter's process, which ends at the latest when this object is collected."""

    def __init__(self, settings: ModelSettings) -> None:
        # A voter's prints must not mix with a command's results.
        self.process = ChildProcess("voter", _serve, settings, environment=_environment(settings.code), output=STDERR)
        self.close = weakref.finalize(self, self.process.close)
        self.is_loaded = False
        self.owes_answer = False


def _environment(code: Code | None) -> dict[str, str]:
    """Return the variables of a voter's process. A GGUF model, which has no code, needs no keys."""
    if code is None:
        return without_keys()
    guard_keys(code)
    return without_venue_keys(VARIABLES if gets_keys(code) else without_keys())


def untrusted(code: Code) -> Answer:
    """Return the failure of a voter whose file may not run."""
    return no_opinion("unavailable", f"{code} is not trusted on this machine; run `{code.trust_command}`")


def _serve(pipe: Connection, settings: ModelSettings) -> None:
    """Load the voter, and tell the parent why that failed, or send an empty text. Then answer its questions."""
    try:
        voter = _load(settings)
    except BookError as error:
        reply(pipe, str(error))
        return
    reply(pipe, "")
    while True:
        answer = voter.answer(pipe.recv())
        kind = _Voted if isinstance(answer.said, Opinion) else _Failed
        reply(pipe, kind(**asdict(answer)))


def _load(settings: ModelSettings) -> FunctionVoter | LlamaVoter:
    if settings.code is not None:
        return FunctionVoter(settings.code)
    if settings.weights is not None:
        return LlamaVoter(settings.weights, settings)
    raise BookError("the model has neither code nor weights")
