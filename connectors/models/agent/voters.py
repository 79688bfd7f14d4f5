"""Voters that call tools or models before answering. They are thread-safe and keep no state between questions."""

import os
import subprocess
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from msgspec import json
from msgspec.structs import replace

from quorum.connectors.models.agent.environment import names_environment, python_of
from quorum.connectors.models.agent.server import POLL_S, serving
from quorum.connectors.models.agent.session import Means, StepError, ToolSession
from quorum.connectors.models.agent.tools import QUERIES, function_of
from quorum.connectors.models.answer_extraction import opinion_in
from quorum.connectors.models.answers import FORM, MAX_ANSWER_BYTES, answer_of
from quorum.connectors.models.chat import Chat, Message, OfferedTool, Turn
from quorum.connectors.models.client import SPARE_S, CallPosition
from quorum.connectors.models.mask import as_shown, scaled_back
from quorum.connectors.models.own.process import untrusted
from quorum.connectors.models.prompts import WITH_RESULTS, render, with_results
from quorum.connectors.models.provider import name_of, quotable
from quorum.connectors.voters.protocol import Answer, Opinion, no_opinion
from quorum.display import formats
from quorum.runtime.child_process import STDERR, kill_group
from quorum.runtime.import_path import safe_variables
from quorum.schemas.base import base_of
from quorum.schemas.book.code import Code
from quorum.schemas.errors import BookError
from quorum.schemas.events.verdicts import InstructionPart, VerdictRequested
from quorum.user_code.consent import guard_keys

RESEARCH = (
    "Before you are asked for that answer, you may call the tools to look up what the question lacks. Calls left:"
    " {left}. Do not answer yet: once you know enough, say only DONE."
)
BLIND = "none of the tools that it called had any data"
_INHERITED = ("PATH", "LANG", "LC_ALL", "LD_LIBRARY_PATH")
"""All that a program gets of the environment, which holds the keys of providers and venues."""


class SteppingVoter(ABC):
    """Base class of the voters that call tools or models before they answer. Each question gets a new `ToolSession`."""

    def __init__(self, means: Means) -> None:
        self._means = means
        self._open: set[ToolSession] = set()

    def answer(self, request: VerdictRequested, within_s: float) -> Answer:
        if self._means.settings.tool_names and any(type(p) is InstructionPart and p.mask for p in request.prompt):
            return no_opinion("unavailable", "tools cannot be masked", was_asked=False)
        session = ToolSession(self._means, request, time.monotonic() + within_s - SPARE_S)
        self._open.add(session)
        try:
            return session.end(self._answer(session))
        finally:
            session.until = 0.0
            self._open.discard(session)

    @property
    def pause_s(self) -> float:
        """Seconds until the providers of all its models take calls again."""
        return max((client.pause_s for client in self._means.clients.values()), default=0.0)

    def close(self) -> None:
        """End all sessions, and with them their programs."""
        for session in self._open.copy():
            session.until = 0.0

    @abstractmethod
    def _answer(self, session: ToolSession) -> Answer:
        """Take the steps, and return the answer without their cost."""


class ToolVoter(SteppingVoter):
    """A hosted model that calls tools for up to half of its time, and then votes as any other does.

    Every call repeats the question with the results so far, so no provider needs its earlier thinking sent back.
    """

    def _answer(self, session: ToolSession) -> Answer:
        ((name, client),) = self._means.clients.items()
        settings = self._means.settings
        prompt = render(session.request)
        half = (time.monotonic() + session.until) / 2
        tools = [OfferedTool(function_of(each)) for each in settings.tool_names]
        try:
            while (left := settings.most_steps - session.taken["tool"]) and time.monotonic() < half:
                user = f"{with_results(prompt, session.recorded).user}\n\n{RESEARCH.format(left=left)}"
                chat = Chat(model=name, messages=[Message("system", prompt.system), Message("user", user)], tools=tools)
                calls = json.decode(session.chat(chat).text, type=Turn).calls[:left]
                for call in calls:
                    session.tool(call.name, call.arguments)
                if not calls:
                    break
        except StepError as error:
            return no_opinion("timeout", str(error), was_asked=False)  # the session has its calls and other reasons
        step = CallPosition(session.id, session.taken.total() + 1, WITH_RESULTS, session.texts)
        return client.vote(session.request, with_results(prompt, session.recorded), session.until, step)


class ProgramVoter(SteppingVoter):
    """A voter of kind `agent`. Each question gets a new process and an empty home folder. It is not a sandbox."""

    def __init__(self, means: Means, code: Code, may_run: Callable[[Code], bool]) -> None:
        """`may_run` is asked before every question. Raises BookError if the agent's packages cannot be installed."""
        super().__init__(means)
        self._code = code
        self._may_run = may_run
        self._python = python_of(code) if may_run(code) else None  # now, because installing may outlast a deadline

    def _answer(self, session: ToolSession) -> Answer:
        code = self._code
        request = session.request
        if not self._may_run(code):
            return untrusted(code)
        guard_keys(code)  # it could read the environment of its parent
        with TemporaryDirectory(prefix="quorum-agent-", ignore_cleanup_errors=True) as home, serving(session) as found:
            task = code.file, code.source, tuple(QUERIES), _question_of(request) | {"models": [*self._means.clients]}
            Path(home, "question.json").write_bytes(json.encode(task))
            failure = self._run(session, home, found)
            text = _read(Path(home, "answer"))
            error = _read(Path(home, "error"))
            lacks_module = Path(home, "lacks-module").exists()
        if lacks_module and not names_environment(code.source):
            error += "; list its packages in a block `# /// script`, or name its Python in a first line `#!PATH`"
        if failure or not text:
            return failure or no_opinion("unavailable", quotable(error) or f"{code.file} ended without an answer")
        answer = answer_of(text, lambda said: scaled_back(opinion_in(said, request, session.texts), request))
        has_voted = isinstance(answer.said, Opinion) and answer.said.confidence > 0
        if has_voted and session.last_reply_fault:
            answer = no_opinion(session.last_reply_fault.reason, session.last_reply_fault.detail)
        elif has_voted and session.is_blind:
            answer = no_opinion("refused", f"{BLIND} ({', '.join(session.looked_up)}), so its vote does not count")
        return replace(answer, model_version=name_of(str(code)))

    def _run(self, session: ToolSession, home: str, variables: dict[str, str]) -> Answer | None:
        """Run the program until it or the session ends. Return a failure if it could not start or had to be stopped."""
        file = self._code.file
        inherited = {name: os.environ[name] for name in _INHERITED if name in os.environ}
        try:
            process = subprocess.Popen(  # noqa: S603 - see may_run
                [
                    *(self._python or python_of(self._code)),
                    "-uc",
                    Path(__file__).with_name("child.py").read_text("utf-8"),
                ],
                cwd=home,
                env=inherited | safe_variables() | variables | {"HOME": home, "TMPDIR": home, "PYTHONHASHSEED": "0"},
                stdin=subprocess.PIPE,
                stdout=STDERR,
                start_new_session=True,
            )
        except BookError as error:  # the file was trusted only after the start
            return no_opinion("unavailable", str(error))
        except OSError as error:
            return no_opinion("unavailable", f"{file}, line 1: its Python cannot be started: {error.strerror}")
        try:
            while process.poll() is None:
                if time.monotonic() >= session.until:
                    return no_opinion("timeout", f"{file} did not answer by the deadline and was stopped")
                time.sleep(POLL_S)
        finally:
            with process:  # closes its pipe, and waits for it
                kill_group(process.pid)
        return None


def _question_of(request: VerdictRequested) -> dict[str, object]:
    shown = as_shown(request)
    prompt = render(request)
    return {
        "instrument": shown.instrument,
        "symbols": list(prompt.symbols) or [base_of(shown.instrument)],
        "asked_at": shown.observed_at,
        "date": formats.day(shown.observed_at),
        "system": prompt.system if prompt.symbols else f"{prompt.system}\n\n{FORM}",
        "prompt": prompt.user,
    }


def _read(path: Path) -> str:
    with suppress(OSError), path.open("rb") as file:
        return file.read(MAX_ANSWER_BYTES + 1).decode(errors="replace")
    return ""
