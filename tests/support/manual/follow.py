"""Follows one page of the manual, without a network: `python -m tests.support.manual.follow PAGE FOLDER`.

A plain `quorum` command runs in a fork of this process, so that the libraries are imported once for the page.
"""

import atexit
import ctypes
import fcntl
import json
import os
import re
import shlex
import signal
import socket
import struct
import subprocess
import sys
import threading
import traceback
import warnings
from contextlib import suppress
from functools import cached_property
from importlib import import_module
from pathlib import Path
from typing import NoReturn, override

from quorum.cli.__main__ import main as run_quorum
from quorum.cli.commands import COMMANDS
from tests.support.manual.blocks import PageError, Step, commands_of, steps_of
from tests.support.manual.reader import KEEPS_RUNNING, PageReader
from tests.support.manual.terminal import COLUMNS, Process, screen_of
from tests.support.patience import wait_for

CANNOT_ISOLATE = 77
"""The exit code on a system that gives this user no network namespace."""
PROGRAMS = frozenset("cat cp curl cut date diff echo grep head ls mkdir printf python python3 quorum tail wc".split())
"""What a command may start with. Others, such as `pip`, `make` or `systemctl`, would change the tester's machine."""
_PLAIN = re.compile(r"""(?:exec )?(quorum (?:[\w\s./:@=,+%-]|'[^']*'|"[^"$`\\]*")*?)(?:\s#.*)?""")
"""A `quorum` command in which a shell would expand nothing."""
_SIOCSIFFLAGS, _IFF_UP = 0x8914, 1
_PR_SET_PDEATHSIG = 1


class ManualReader(PageReader):
    """Follows a page in the working folder, with the Quorum of this environment."""

    def __init__(self) -> None:
        super().__init__()
        self.folder = Path.cwd()
        self.variables = {}
        self.is_live = False

    @override
    def _run(self, step: Step) -> None:
        *others, last = commands_of(step.code)
        is_unwatched = any(map(KEEPS_RUNNING.match, others)) or (KEEPS_RUNNING.match(last) and step.shown is None)
        assert not is_unwatched, "a command that keeps running must end its block, and be followed by some output"
        self.is_live = self.is_live or bool(KEEPS_RUNNING.match(last))
        super()._run(step)

    @override
    def _start(self, line: str, terminal: int) -> Process:
        program = next(word for word in line.removeprefix("exec ").split() if "=" not in word)
        assert program in PROGRAMS, f"`{program}` is not run in a test; mark the block `not run`"
        if plain := _PLAIN.fullmatch(line):
            return _Fork(shlex.split(plain[1]), dict(self.variables), terminal)
        return subprocess.Popen(
            ["sh", "-c", line],
            env={**os.environ, **self.variables},
            stdin=terminal,
            stdout=terminal,
            stderr=terminal,
            start_new_session=True,
        )

    @override
    def _read_cell(self, step: Step) -> None:
        assert self._notebook.stdin
        assert self._notebook.stdout
        print(json.dumps([step.code, self.variables]), file=self._notebook.stdin, flush=True)
        has_worked, written = json.loads(self._notebook.stdout.readline())
        printed = screen_of(written.replace("\n", "\r\n"))
        assert has_worked, f"{step.code}\nfails:\n{printed}"
        if step.shown is not None:
            self._compare(step.code, step.shown, printed)

    @cached_property
    def _notebook(self) -> subprocess.Popen[str]:
        process = subprocess.Popen(
            [sys.executable, "-P", Path(__file__).with_name("cells.py")],
            env={**os.environ, "COLUMNS": str(COLUMNS)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        self._cleanup.callback(process.terminate)
        return process


class _Fork:
    """A `quorum` command in a copy of this process."""

    def __init__(self, words: list[str], variables: dict[str, str], terminal: int) -> None:
        import_module("quorum.replay.run")  # most commands need it, and import it only once they run
        if command := COMMANDS.get(words[1]):
            import_module(f"quorum.cli.{command.target.partition(':')[0]}")
        self._code: int | None = None
        self.pid = os.fork()
        if not self.pid:
            _become_command(words, variables, terminal)

    def poll(self) -> int | None:
        if self._code is None:
            pid, status = os.waitpid(self.pid, os.WNOHANG)
            self._code = os.waitstatus_to_exitcode(status) if pid else None
        return self._code

    def wait(self, _timeout: float, /) -> int:
        wait_for(lambda: self.poll() is not None)
        return self._code or 0

    def send_signal(self, number: int, /) -> None:
        os.kill(self.pid, number)


def _become_command(words: list[str], variables: dict[str, str], terminal: int) -> NoReturn:
    """Run a command, and end as an interpreter would, without returning to the reader's code."""
    code = 1
    try:
        os.setsid()
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)  # a test that times out leaves no book running
        for stream in range(3):
            os.dup2(terminal, stream)
        sys.stdin, sys.stdout, sys.stderr = (open(n, mode, 1, closefd=False) for n, mode in enumerate("rww"))  # noqa: SIM115
        signal.signal(signal.SIGINT, signal.default_int_handler)
        os.environ.update(variables)
        sys.argv = words
        run_quorum()
    except SystemExit as ending:
        code = int(ending.code or 0)
    except BaseException:  # noqa: BLE001
        traceback.print_exc()
    finally:
        with suppress(BaseException):
            vars(threading)["_shutdown"]()
            atexit._run_exitfuncs()
            sys.stdout.flush()
        os._exit(code)


def leave_the_network() -> None:
    """Move this process into a network namespace with only a loopback interface. Raises OSError or AttributeError.

    This also holds for `curl` and for native libraries, and keeps a page away from the tester's own broker.
    """
    user = os.geteuid()
    group = os.getegid()
    os.unshare(os.CLONE_NEWUSER | os.CLONE_NEWNET)
    Path("/proc/self/uid_map").write_text(f"{user} {user} 1", "ascii")
    Path("/proc/self/setgroups").write_text("deny", "ascii")
    Path("/proc/self/gid_map").write_text(f"{group} {group} 1", "ascii")
    with socket.socket() as any_socket:
        fcntl.ioctl(any_socket, _SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", _IFF_UP))


def main(page: str, folder: str) -> None:
    try:
        leave_the_network()
    except OSError, AttributeError:
        sys.exit(CANNOT_ISOLATE)

    warnings.filterwarnings("ignore", ".*use of fork")  # the other threads only wait for a terminal's output
    text = Path(page).read_text("utf-8")
    os.chdir(folder)
    try:
        ManualReader().do_all(steps_of(text))
    except PageError as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main(*sys.argv[1:])
