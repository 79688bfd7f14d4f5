"""Runs a live book's strategy in a child process, so that a crash, a hang or endless output stops no other book.

The child gets none of Quorum's keys and no connection to the log. Its replies are validated like any other input. This
is not a sandbox: the code has all the permissions of the user who runs it.
"""

import subprocess
import threading
import time
from collections.abc import Iterable, Mapping
from logging import getLogger
from multiprocessing.connection import Connection
from signal import SIG_IGN, signal
from typing import IO, NoReturn

import msgspec

from quorum.runtime.child_process import ChildProcess, reply
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.codec import decode, decode_trusted, encode
from quorum.schemas.errors import QuorumError, RefusedError
from quorum.strategies.host.follower import Answer, StrategyRunner
from quorum.strategies.isolation import environment_for_own_code
from quorum.streams.supervisor.shutdown import SIGNALS

HUNG_S = 300.0
"""Seconds after which a call to the strategy's process counts as hung. The desk blocks new entries much sooner."""
POLL_S = 0.2
MAX_ANSWERS = 100
MAX_LINE_BYTES = 2_000
MAX_LINES_PER_MINUTE = 200
"""How much of the child's output is logged."""
log = getLogger("quorum.strategy")


class ProcessLostError(QuorumError):
    """The strategy's process has exited, is hanging, or has sent an invalid reply."""

    def __init__(self, reason: str, *, has_hung: bool = False) -> None:
        super().__init__(f"its process {reason}")
        self.has_hung = has_hung


class _Reply(msgspec.Struct):
    values: list[bytes]
    seq: int
    is_loaded: bool
    has_ended: bool


class FollowerProcess:
    """Runs a book's strategy (a `StrategyRunner`) in a child process, and forwards calls to it.

    A call raises ProcessLostError if the process fails. After that, only `close` may be called.
    """

    def __init__(self, name: str, banned: Mapping[str, str]) -> None:
        """Start the child. `banned` has the reasons for which it must not run some `code`."""
        self._name = name
        self.seq = 0
        self.is_loaded = False
        self.has_ended = False
        self.code = ""
        """Digests of the files that it has last begun to run."""
        environment = environment_for_own_code()
        self._process = ChildProcess(
            name, _serve, name, banned, environment=environment, shares_import_path=True, output=subprocess.PIPE
        )
        threading.Thread(target=_log_output, args=(name, self._process.output), daemon=True).start()
        log.info("strategy process started", extra={"book": name, "pid": self._process.pid})

    def feed(self, records: Iterable[Event]) -> None:
        """Pass journal records to the strategy in the child process."""
        self._call("feed", *map(encode, records))

    def answers(self, now: int) -> list[Event]:
        """Return the validated events that the strategy and the risk file want published at `now`, in ns."""
        return self.respond((), now)

    def respond(self, records: Iterable[Event], now: int) -> list[Event]:
        """Do `feed` and `answers` in one round trip."""
        try:
            answers = [*map(decode, self._call("respond", b"%d" % now, *map(encode, records))[:MAX_ANSWERS])]
        except RefusedError as error:
            raise ProcessLostError(f"has sent an invalid answer: {error}") from None
        if not all(isinstance(each, Answer) and each.book == self._name for each in answers):
            raise ProcessLostError("has sent an event that is not an answer for its book")
        return answers

    def snapshot(self) -> bytes:
        """Return the strategy's serialized state; empty if there is none to save."""
        return b"".join(self._call("snapshot"))

    def restore(self, data: bytes) -> bool:
        """Restore the strategy's state from a snapshot, and return whether that succeeded."""
        self._call("restore", data)
        return self.seq > 0

    def kill(self) -> None:
        """End the child. Any thread may call this."""
        self._process.kill()

    def close(self) -> None:
        """End the child, and free what it has used."""
        self._process.close()

    def _call(self, method: str, *values: bytes) -> list[bytes]:
        """Call a method of the follower in the child process, and return its results. Raises ProcessLostError."""
        self._process.send((method, values))
        waited_s = 0.0  # counted, because time also passes while both processes are suspended
        while waited_s < HUNG_S:
            if not self._process.poll(POLL_S):
                waited_s += POLL_S if self.code else 0.0  # only a user's code can count as hung
                continue
            try:
                message: _Reply | str = self._process.receive(_Reply | str)
            except EOFError:
                raise ProcessLostError("has crashed or was killed; see the worker's log") from None

            if isinstance(message, _Reply):
                self.seq = message.seq
                self.is_loaded = message.is_loaded
                self.has_ended = message.has_ended
                return message.values
            self.code = message  # before its reply, the child sends the digests of any code that it is about to load
        raise ProcessLostError(f"has not answered for {HUNG_S:g} s", has_hung=True)


def _log_output(book: str, output: IO[bytes]) -> None:
    """Log what the child prints. Beyond the limit it is dropped, slowly enough to cost the worker nothing."""
    lines = 0
    until_s = 0.0
    with output:
        while line := output.readline(MAX_LINE_BYTES):
            if time.monotonic() >= until_s:
                lines = 0
                until_s = time.monotonic() + 60
            lines += 1
            if lines <= MAX_LINES_PER_MINUTE:
                log.info("%s", line.decode(errors="replace").rstrip(), extra={"book": book})
            elif lines % MAX_LINES_PER_MINUTE == 1:
                time.sleep(0.01)


def _serve(pipe: Connection, name: str, banned: Mapping[str, str]) -> NoReturn:
    """Answer the parent's calls until it is gone."""
    for number in SIGNALS:  # systemd signals all processes, and the parent still needs the state
        signal(number, SIG_IGN)

    def objection(book: Book) -> str:
        """Tell the parent which code is about to be loaded, and return why it is banned, if it is."""
        code = " ".join(each.sha256 for each in book.hosted_code)
        reply(pipe, code)
        return banned.get(code, "")

    follower = StrategyRunner(name, objection=objection)
    while True:
        found: list[bytes] = []
        match pipe.recv():
            case "feed", lines:
                follower.feed(map(decode_trusted, lines))
            case "respond", [now, *lines]:
                found += map(encode, follower.respond(map(decode_trusted, lines), int(now)))
            case "snapshot", _:
                found.append(follower.snapshot())
            case "restore", [data]:
                follower.restore(data)
        reply(pipe, _Reply(found, follower.seq, follower.is_loaded, follower.has_ended))
