"""Runs a live book's strategy in a child process, so that a crash, a hang or endless output stops no other book.

The child gets none of Quorum's keys and no connection to the log. Its replies are validated like any other input. This
is not a sandbox: the code has all the permissions of the user who runs it.
"""

import subprocess
import threading
import time
from collections.abc import Mapping, Sequence
from itertools import chain
from logging import getLogger
from multiprocessing.connection import Connection
from signal import SIG_IGN, signal
from typing import IO, NoReturn

import msgspec

from quorum.runtime.child_process import ChildProcess, reply
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.codec import decode, encode
from quorum.schemas.errors import QuorumError, RefusedError
from quorum.strategies.host.follower import Answer, StrategyRunner
from quorum.strategies.host.idle import IdlePeriod
from quorum.strategies.isolation import environment_for_own_code
from quorum.streams.supervisor.shutdown import SIGNALS
from quorum.streams.workers.strategy.batches import EncodedRecords

HUNG_S = 300.0
"""Seconds without progress after which the strategy's process counts as hung. The desk blocks entries much sooner."""
PROGRESS_EVERY_S = 1.0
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
    """The child's reply to a call: its encoded results, and the attributes of its `StrategyRunner` afterwards."""

    values: list[bytes]
    seq: int
    is_loaded: bool
    has_ended: bool
    has_answers: bool
    idle_period: IdlePeriod


class StrategyProcess:
    """Runs a book's strategy (a `StrategyRunner`) in a child process, and forwards calls to it.

    A call raises ProcessLostError if the process fails. After that, only `close` may be called.
    """

    def __init__(self, book: str, ban_reasons: Mapping[str, str]) -> None:
        """Start the child. `ban_reasons` says, by the digests of its files, which code it must not load and why."""
        self._book = book
        self.seq = 0
        self.is_loaded = False
        self.has_ended = False
        self.has_answers = False
        self.idle_period = IdlePeriod()
        self.sent_seq = 0
        """The last journal record of the newest call; 0 if that had none."""
        self.code_digests = ""
        """The digests of the user's files that the child has last begun to load; empty before the first."""

        environment = environment_for_own_code()
        self._process = ChildProcess(
            book, _serve, book, ban_reasons, environment=environment, shares_import_path=True, output=subprocess.PIPE
        )
        threading.Thread(target=_log_output, args=(book, self._process.output), daemon=True).start()
        log.info("strategy process started", extra={"book": book, "pid": self._process.pid})

    def feed(self, batches: Sequence[EncodedRecords]) -> None:
        """Pass journal records to the strategy in the child process."""
        self._call("feed", batches)

    def answers(self, now: int) -> list[Event]:
        """Return the validated events that the strategy and the risk file want published at `now`, in ns."""
        return self.respond((), now) if self.has_answers else []

    def respond(self, batches: Sequence[EncodedRecords], now: int) -> list[Event]:
        """Pass journal records to the strategy and return its answers, dated `now`, in one round trip."""
        # The child runs a user's code, so its answers are limited and validated like any other input.
        try:
            encoded_answers = self._call("respond", batches, now)
            answers = [*map(decode, encoded_answers[:MAX_ANSWERS])]
        except RefusedError as error:
            raise ProcessLostError(f"has sent an invalid answer: {error}") from None

        if not all(isinstance(answer, Answer) and answer.book == self._book for answer in answers):
            raise ProcessLostError("has sent an event that is not an answer for its book")
        return answers

    def snapshot(self) -> bytes:
        """Return the strategy's serialized state; empty if there is none to save."""
        return b"".join(self._call("snapshot"))

    def restore(self, snapshot: bytes) -> bool:
        """Restore the strategy's state from a snapshot, and return whether that succeeded."""
        self._call("restore", argument=snapshot)
        return self.seq > 0  # the reply has updated `seq`, which a new runner leaves at 0 if the snapshot is unreadable

    def kill(self) -> None:
        """End the child. Any thread may call this."""
        self._process.kill()

    def close(self) -> None:
        """End the child, and free what it has used."""
        self._process.close()

    def _call(self, method: str, batches: Sequence[EncodedRecords] = (), argument: object = None) -> list[bytes]:
        """Call a method of the strategy's runner in the child process, and return its encoded results.

        Raises ProcessLostError if the child has exited, or finishes no record within `HUNG_S`.
        """
        self.sent_seq = batches[-1].last_seq if batches else 0
        self._process.send((method, batches, argument))
        waited_s = 0.0  # counted and not read from a clock, which also runs while both processes are suspended
        while waited_s < HUNG_S:
            if not self._process.poll(POLL_S):
                has_begun_users_code = self.code_digests != ""
                if has_begun_users_code:  # only that can count as hung
                    waited_s += POLL_S
                continue

            try:
                message: _Reply | str | None = self._process.receive(_Reply | str | None)
            except EOFError:
                raise ProcessLostError("has crashed or was killed; see the worker's log") from None

            # Before its reply, the child sends the digests of any code that it is about to load.
            if isinstance(message, str):
                self.code_digests = message
                continue
            # A backlog may have many bars, and a slow strategy that gets through them is not hung.
            if message is None:
                waited_s = 0.0
                continue

            self.seq = message.seq
            self.is_loaded = message.is_loaded
            self.has_ended = message.has_ended
            self.has_answers = message.has_answers
            self.idle_period = message.idle_period
            return message.values
        raise ProcessLostError(f"has not answered for {HUNG_S:g} s", has_hung=True)


def _log_output(book: str, output: IO[bytes]) -> None:
    """Log what a book's strategy process prints, up to `MAX_LINES_PER_MINUTE`, until the process ends."""
    line_count = 0
    minute_ends_s = 0.0
    with output:
        while line := output.readline(MAX_LINE_BYTES):
            if time.monotonic() >= minute_ends_s:
                line_count = 0
                minute_ends_s = time.monotonic() + 60
            line_count += 1

            if line_count <= MAX_LINES_PER_MINUTE:
                log.info("%s", line.decode(errors="replace").rstrip(), extra={"book": book})
                continue

            # The other lines are dropped. A pause for every so many of them keeps endless output from taking a core.
            is_pause_due = line_count % MAX_LINES_PER_MINUTE == 1
            if is_pause_due:
                time.sleep(0.01)


def _serve(pipe: Connection, name: str, ban_reasons: Mapping[str, str]) -> NoReturn:
    """Run the strategy of the book `name` in the child process, and answer the parent's calls until it is gone."""
    for signal_number in SIGNALS:  # systemd signals all processes, and the parent still needs the state
        signal(signal_number, SIG_IGN)

    def announce_and_check_ban(book: Book) -> str:
        """Tell the parent which code is about to be loaded. Return why it is banned, or "" if it is not."""
        code_digests = " ".join(code.sha256 for code in book.hosted_code)
        reply(pipe, code_digests)
        return ban_reasons.get(code_digests, "")

    report_at_s = 0.0

    def report_progress() -> None:
        """Tell the parent that a record is finished, unless it has heard from this process lately."""
        nonlocal report_at_s
        if time.monotonic() >= report_at_s:
            report_at_s = time.monotonic() + PROGRESS_EVERY_S
            reply(pipe, None)

    runner = StrategyRunner(name, reason_not_to_load=announce_and_check_ban, on_progress=report_progress)
    while True:
        method, batches, argument = pipe.recv()
        report_at_s = time.monotonic() + PROGRESS_EVERY_S
        records = chain.from_iterable(map(EncodedRecords.decode, batches))

        results: list[bytes] = []
        match method:
            case "feed":
                runner.feed(records)
            case "respond":
                results += map(encode, runner.respond(records, now=argument))
            case "snapshot":
                results.append(runner.snapshot())
            case "restore":
                runner.restore(argument)
        state = runner.seq, runner.is_loaded, runner.has_ended, runner.has_answers, runner.idle_period
        reply(pipe, _Reply(results, *state))
