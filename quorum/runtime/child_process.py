"""Starts a function in a child process, talks to it, and ends it. The child exits as soon as its parent is gone.

The parent sends pickles. The child may run a user's code, so it answers in MessagePack, which is checked against a
type. This needs Unix. `multiprocessing.Process` would run the user's main script again in the child.
"""

import os
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from multiprocessing.connection import Connection, Pipe
from typing import IO, Any, NoReturn

import msgspec

from quorum.runtime.crashes import CRASHED
from quorum.runtime.import_path import safe_variables

MAX_REPLY_BYTES = 256_000_000
STDERR = 2


class ChildProcess:
    """A process that runs `main(pipe, *arguments)`. `main` gets further messages by `pipe.recv`, and uses `reply`."""

    def __init__(
        self,
        name: str,
        main: Callable[..., object],
        *arguments: object,
        environment: Mapping[str, str],
        shares_import_path: bool = False,
        shares_terminal: bool = False,
        folder: str | None = None,
        output: IO[bytes] | int | None = None,
    ) -> None:
        """Start the process. `ps` shows its `name`, and never the arguments.

        By default it imports nothing from the working directory, gets no Ctrl-C, and prints where this process does.
        """
        own_path = {"PYTHONPATH": os.pathsep.join(map(os.path.abspath, sys.path))}
        self._pipe, theirs = Pipe()
        with theirs:
            self._process = subprocess.Popen(  # noqa: S603 - our own module
                [sys.executable, "-Pum", __name__, name, str(theirs.fileno())],
                env={**environment, **(own_path if shares_import_path else safe_variables())},
                cwd=folder,
                stdin=subprocess.PIPE,  # never written to: it closes when this process ends, even if it is killed
                stdout=output,
                stderr=subprocess.STDOUT if output else None,
                pass_fds=[theirs.fileno()],
                start_new_session=not shares_terminal,
            )
        self.pid = self._process.pid
        self.output = self._process.stdout
        self.wait = self._process.wait
        self.poll = self._pipe.poll
        self.send((main, arguments))

    def send(self, message: object) -> None:
        """Send a message. If the child has ended, the next `receive` says so."""
        with suppress(OSError):
            self._pipe.send(message)

    def receive(self, kind: Any, max_bytes: int = MAX_REPLY_BYTES) -> Any:  # noqa: ANN401 - `kind` may be a union
        """Return the next reply. Raises EOFError if the child has ended, or if the reply is not of the type `kind`."""
        try:
            return msgspec.msgpack.decode(self._pipe.recv_bytes(max_bytes), type=kind)
        except (OSError, RecursionError, UnicodeDecodeError, msgspec.MsgspecError) as error:
            raise EOFError from error

    def kill(self) -> None:
        """Kill the child and, unless it shares the terminal, all that it started. Any thread may call this."""
        if self._process.returncode is None:  # afterwards, its id may be another process's
            kill_group(self.pid)
            self._process.kill()

    def close(self) -> None:
        """Kill the child, wait for it, and close the pipes to it. Whoever reads `output` closes that."""
        self.kill()
        self.wait()
        self._pipe.close()
        if self._process.stdin:
            self._process.stdin.close()


def reply(pipe: Connection, message: object) -> None:
    """Send a message from a child to its parent."""
    pipe.send_bytes(msgspec.msgpack.encode(message))


def kill_group(leader: int) -> None:
    """Kill the process group that `leader` leads, if there is one."""
    with suppress(ProcessLookupError, PermissionError):  # macOS raises the latter for a process that ended
        os.killpg(leader, signal.SIGKILL)


def _exit_with_parent(stdin: int) -> NoReturn:
    """Exit when standard input closes. Nothing is saved, because the parent's successor may be running already."""
    os.read(stdin, 1)
    kill_group(os.getpid())
    os._exit(CRASHED)


def _run(pipe: Connection) -> None:
    watcher = threading.Thread(target=_exit_with_parent, args=(os.dup(0),), daemon=True)
    watcher.start()
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)  # or `input()` in a user's code would wait forever
    try:
        main, arguments = pipe.recv()
        main(pipe, *arguments)
    except EOFError, ConnectionError:
        watcher.join(1)  # if the parent is gone, this ends the process without a traceback
        raise


if __name__ == "__main__":
    _run(Connection(int(sys.argv[2])))
