"""Ends a process that has used Kafka before Python tears itself down.

librdkafka's threads outlive the interpreter. One that then delivers an admin client's late answer crashes the process
without a word, so that a worker which has stopped cleanly would end with SIGSEGV.
"""

import atexit
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress


@contextmanager
def exit_before_teardown() -> Iterator[None]:
    """Put around a whole program: its exit code is then safe from Kafka's threads.

    The exit handlers that the block registers still run, and the process still waits for threads that are no daemons.
    """
    exit_code: int | None = None

    def exit_now() -> None:
        if exit_code is None or "confluent_kafka" not in sys.modules:
            return
        for stream in (sys.stdout, sys.stderr):
            with suppress(OSError, ValueError):  # its reader has gone, or it is closed
                stream.flush()
        os._exit(exit_code)

    atexit.register(exit_now)  # first, so that it runs last
    try:
        yield
    except SystemExit as ending:
        exit_code = ending.code if isinstance(ending.code, int) else None
        raise
