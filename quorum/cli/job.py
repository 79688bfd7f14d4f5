"""Runs the commands of a job of `quorum serve` in one process, up to the first that fails.

The end of standard input counts as Ctrl-C, so a job also stops if its server is killed.
"""

import json  # orjson refuses the lone surrogates of a path that is not UTF-8
import os
import signal
import sys
import threading

from quorum.cli.main import run_command
from quorum.display.console import ProgressBar
from quorum.runtime.environment import JOB
from quorum.strategies.confined_process import limit

MAX_BYTES = 8 << 30
"""Of memory, and of each file."""


def _watch_server(pipe: int) -> None:
    os.read(pipe, 1)
    os.kill(os.getpid(), signal.SIGINT)


def _main(commands: list[list[str]], digests: list[str]) -> None:
    signal.signal(signal.SIGINT, signal.default_int_handler)  # a server in the background passes it on as ignored
    threading.Thread(target=_watch_server, args=(os.dup(0),), daemon=True).start()
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    os.environ.setdefault("OPENBLAS_THREAD_TIMEOUT", "4")
    # This forbids other books, untrusted code and calls outside a budget, also in child processes.
    os.environ[JOB] = " ".join(digests) or "no-book"
    ProgressBar.is_watched = True
    if commands[-1][0] != "paper":
        limit(MAX_BYTES, MAX_BYTES)
    for arguments in commands:
        sys.argv[1:] = arguments
        try:
            run_command()
        except SystemExit as ending:
            if ending.code:
                raise


if __name__ == "__main__":
    _main(*json.loads(sys.argv[1]))
