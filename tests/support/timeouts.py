"""Gives every test a timeout, as a pytest plugin. A test that hangs fails with its stack and leaves no process behind.

pytest-timeout raises an exception in the test, so that its fixtures stop their servers. If that does not end it, as in
a call into C, its process prints its stacks and exits. Whatever is still running at the end of the run is killed.
"""

import faulthandler
import os
import secrets
import signal
import sys
from collections.abc import Generator
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest

from tests.support.patience import PATIENCE_S
from tests.support.tiers import TIER

TIMEOUT_S = 2 * PATIENCE_S if TIER in ("quick", "standard") else 3_600.0
"""Longer than `wait_for` waits, because that says more about a failure. Nightly tests may take many minutes."""
GRACE_S = 120.0
"""Time for the fixtures to stop their servers after a timeout."""
RUN = "TESTS_RUN"
"""The environment variable by which a run recognizes the processes that it has started."""
STDERR = pytest.StashKey[int]()


@pytest.hookimpl(tryfirst=True)  # before pytest-timeout reads its option
def pytest_configure(config: pytest.Config) -> None:
    if config.option.timeout is None:
        config.option.timeout = TIMEOUT_S

    # During a test, pytest captures the standard error, and what it has captured is lost if the process exits.
    config.stash[STDERR] = os.dup(sys.stderr.fileno())
    config.add_cleanup(partial(os.close, config.stash[STDERR]))

    if not hasattr(config, "workerinput"):
        os.environ[RUN] = secrets.token_hex(8)
        config.add_cleanup(partial(kill_processes_of, os.environ[RUN]))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    """Exit if a test outlasts its timeout. pytest-xdist then reports it as failed, and starts another process."""
    if timeout_s := item.config.option.timeout:
        faulthandler.dump_traceback_later(timeout_s + GRACE_S, exit=True, file=item.config.stash[STDERR])
    try:
        return (yield)
    finally:
        faulthandler.cancel_dump_traceback_later()


def kill_processes_of(run: str) -> None:
    """Kill the processes that have inherited a run's variable. Only Linux shows them."""
    variable = f"{RUN}={run}".encode()
    for path in Path("/proc").glob("[0-9]*/environ"):
        with suppress(OSError):  # it has ended, or is another user's
            if variable in path.read_bytes().split(b"\0"):
                os.kill(int(path.parent.name), signal.SIGKILL)
